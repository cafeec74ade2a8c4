//! Detects whether a server is MySQL or MariaDB.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A server's flavor. Within a flavor, features are probed for instead of being inferred from the version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Flavor {
    /// MySQL, and compatible servers such as Percona Server.
    Mysql,
    Mariadb,
}

impl Flavor {
    /// From `@@version` and `@@version_comment`. MariaDB puts its name in both. `--version` can override the first, so
    /// the second is checked too.
    pub fn detect(version: &str, comment: &str) -> Flavor {
        let names_mariadb = |text: &str| text.to_ascii_lowercase().contains("mariadb");
        if names_mariadb(version) || names_mariadb(comment) {
            Flavor::Mariadb
        } else {
            Flavor::Mysql
        }
    }
}

impl fmt::Display for Flavor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Flavor::Mysql => "MySQL",
            Flavor::Mariadb => "MariaDB",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flavor_is_detected_from_version_and_comment() {
        for (version, comment, flavor) in [
            ("10.11.19-MariaDB-0+deb12u1-log", "Debian 12", Flavor::Mariadb),
            ("8.0.30", "MariaDB Server", Flavor::Mariadb),
            ("9.7.4", "(Debian)", Flavor::Mysql),
            ("26.1.0", "MySQL Community Server - GPL", Flavor::Mysql),
            ("8.4.6-6", "Percona Server (GPL), Release 6", Flavor::Mysql),
        ] {
            assert_eq!(Flavor::detect(version, comment), flavor, "{version} {comment}");
        }
    }
}
