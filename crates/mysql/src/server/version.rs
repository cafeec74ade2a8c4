//! Which server versions are supported, untested or refused. Pure.

use super::Flavor;

/// The tested versions, for messages.
pub const SUPPORTED: &str = "MariaDB 10.11 and 11.8, MySQL 8.0 (8.0.22 or later), 8.4 and 9.x";

/// How far a version is supported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    /// Within the range of the tested versions.
    Supported,
    /// Outside that range, with no known obstacle.
    Untested,
    /// Cannot work: MySQL before 8.0.22 lacks SHOW REPLICA STATUS, MariaDB before 10.3 built-in semi-sync.
    Refused,
}

/// Classifies `@@version`.
pub fn support(flavor: Flavor, version: &str) -> Support {
    let Some(found) = numbers(version) else { return Support::Untested };
    let (oldest, tested) = match flavor {
        Flavor::Mysql => ((8, 0, 22), (8, 0, 22)..(10, 0, 0)),
        // Started with `--version` to pass for MySQL: the number is not its own.
        Flavor::Mariadb if Flavor::detect(version, "") != flavor => return Support::Untested,
        Flavor::Mariadb => ((10, 3, 0), (10, 11, 0)..(11, 9, 0)),
    };
    match found {
        _ if found < oldest => Support::Refused,
        _ if tested.contains(&found) => Support::Supported,
        _ => Support::Untested,
    }
}

/// Whether it has its flavor's current order of accounts. MariaDB has `mysql.global_priv` since then too.
pub(crate) fn has_new_account_order(flavor: Flavor, version: &str) -> bool {
    match flavor {
        Flavor::Mysql => numbers(version) >= Some((8, 0, 23)),
        Flavor::Mariadb => numbers(version).is_none_or(|found| !matches!(found, (10, 3, _))),
    }
}

/// Major, minor and patch number.
pub fn numbers(version: &str) -> Option<(u32, u32, u32)> {
    let mut parts = version.split(|letter: char| !letter.is_ascii_digit());
    let mut next = || parts.next()?.parse().ok();
    Some((next()?, next()?, next()?))
}

/// Only an external source can be one.
pub fn is_mysql_5_7(flavor: Flavor, version: &str) -> bool {
    flavor == Flavor::Mysql && matches!(numbers(version), Some((5, 7, _)))
}

#[cfg(test)]
mod tests {
    use super::Support::{Refused, Supported, Untested};
    use super::*;

    #[test]
    fn only_versions_that_cannot_work_are_refused() {
        for (version, expected) in [
            ("5.7.44-log", Refused),
            ("8.0.21", Refused),
            ("8.0.33", Supported),
            ("8.4.6-6", Supported),
            ("9.7.4-2", Supported),
            ("26.1.0", Untested),
            ("hidden", Untested),
            ("5.5.68-MariaDB", Refused),
            ("10.2.44-MariaDB", Refused),
            ("10.6.1-MariaDB", Untested),
            ("10.11.19-MariaDB-0+deb12u1-log", Supported),
            ("11.8.9-MariaDB", Supported),
            ("12.3.1-MariaDB", Untested),
        ] {
            assert_eq!(support(Flavor::detect(version, ""), version), expected, "{version}");
        }
        assert_eq!(support(Flavor::Mariadb, "5.7.30"), Untested);
    }
}
