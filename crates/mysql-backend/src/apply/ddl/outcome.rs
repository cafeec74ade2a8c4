//! Compares a statement's error number here with the one logged at the source, as native appliers do. Pure.

use plimsoll_mysql::server::Flavor;

use crate::apply::sql::statement::Statement;

/// A network error, a shutdown, KILL or a time limit.
const INTERRUPTED: [u16; 7] = [1053, 1158, 1160, 1184, 1317, 1927, 1969];
/// A lock wait timeout or a deadlock, which a single applier does not meet again.
const CONCURRENCY: [u16; 3] = [1205, 1213, 1614];
/// Duplicate keys and exhausted AUTO_INCREMENT counters, which MariaDB treats as one error.
const DUPLICATE: [u16; 4] = [1022, 1062, 1467, 1586];
const AUTO_INCREMENT_RANGE: u16 = 167;
const UNKNOWN_TABLE: u16 = 1109;
const IS_A_VIEW: u16 = 1965;
/// An account, grant or role grant that already exists or no longer does; a password that was used before.
const ALREADY_DONE: [u16; 7] = [1141, 1147, 1269, 1396, 1403, 1819, 1962];

/// Whether the source stopped the statement at a point that no replica can reproduce.
pub fn was_interrupted(expected: u16) -> bool {
    INTERRUPTED.contains(&expected)
}

/// Whether the statement ended as at the source. Success is 0.
pub fn agrees(expected: u16, found: u16, flavor: Flavor) -> bool {
    if CONCURRENCY.contains(&expected) {
        return found == 0;
    }
    let duplicate = DUPLICATE.contains(&found) || found == AUTO_INCREMENT_RANGE;
    let equivalent = DUPLICATE.contains(&expected) && duplicate
        || (expected, found) == (UNKNOWN_TABLE, IS_A_VIEW);
    expected == found || flavor == Flavor::Mariadb && equivalent
}

/// Whether a missing table is no error. MariaDB logs a DROP that met one as if it had not.
pub fn ignores_missing_tables(statement: &Statement<'_>, expected: u16) -> bool {
    let lenient = statement.flavor == Flavor::Mariadb || statement.has_modifier("TEMPORARY");
    expected == 0 && lenient && statement.does(&["DROP"], &["TABLE", "TABLES", "SEQUENCE"])
}

/// Whether existing rows go unchecked. Older MariaDB releases do not log `check_constraint_checks`, and
/// the source has accepted the rows. ALTER IGNORE needs the checks, because it deletes the rows that fail them.
pub fn skips_check_constraints(statement: &Statement<'_>, expected: u16) -> bool {
    let alters = statement.does(&["ALTER"], &["TABLE"]) && !statement.has_modifier("IGNORE");
    expected == 0 && statement.flavor == Flavor::Mariadb && alters
}

/// Whether a repeated account statement failed only because its first run had done that part.
pub fn is_already_done(statement: &Statement<'_>, found: u16) -> bool {
    statement.is_about_accounts() && ALREADY_DONE.contains(&found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_agree_as_on_a_native_replica() {
        for (expected, found, on_mariadb, on_mysql) in [
            (0, 0, true, true),
            (1396, 1396, true, true),
            (1396, 0, false, false),
            (0, 1396, false, false),
            (1062, 1586, true, false),
            (1213, 0, true, true),
            (1205, 1205, false, false),
        ] {
            let agree =
                [Flavor::Mariadb, Flavor::Mysql].map(|flavor| agrees(expected, found, flavor));
            assert_eq!(agree, [on_mariadb, on_mysql], "{expected} and {found}");
        }
    }
}
