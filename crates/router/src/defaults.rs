//! The session variables that affect results, and the SET that gives a connection the source's values. [pure]
//!
//! `SET GLOBAL` is not replicated, and servers can have different option files.

use std::collections::BTreeMap;

use plimsoll_mysql::server::Flavor;

/// A server's major, minor and patch version.
pub type Version = (u16, u16, u16);

#[rustfmt::skip]
const COMMON: [&str; 25] = [
    "autocommit", "collation_server", "completion_type", "default_storage_engine", "default_week_format",
    "div_precision_increment", "foreign_key_checks", "group_concat_max_len", "innodb_lock_wait_timeout",
    "lc_messages", "lc_time_names", "lock_wait_timeout", "max_error_count", "max_join_size", "max_sort_length",
    "max_sp_recursion_depth", "sql_auto_is_null", "sql_big_selects", "sql_mode", "sql_notes",
    "sql_quote_show_create", "sql_safe_updates", "sql_select_limit", "time_zone", "wait_timeout",
];
const ANY: Version = (0, 0, 0);
/// With the first version that has each.
const MYSQL: [(&str, Version); 8] = [
    ("block_encryption_mode", ANY),
    ("cte_max_recursion_depth", ANY),
    ("default_collation_for_utf8mb4", ANY),
    ("explain_format", (8, 0, 32)),
    ("max_execution_time", ANY),
    ("max_points_in_geometry", ANY),
    ("show_gipk_in_create_table_and_information_schema", (8, 0, 30)),
    ("windowing_use_high_precision", ANY),
];
const MARIADB: [(&str, Version); 7] = [
    ("block_encryption_mode", (11, 2, 1)),
    ("character_set_collations", (11, 2, 1)),
    ("default_regex_flags", ANY),
    ("max_recursive_iterations", ANY),
    ("max_statement_time", ANY),
    ("old_mode", ANY),
    ("standard_compliant_cte", ANY),
];
pub const ISOLATION: &str = "transaction_isolation";
/// A login takes them from the client. MySQL's `COM_RESET_CONNECTION` takes the global values.
pub const CHARSETS: [&str; 3] =
    ["character_set_client", "character_set_results", "collation_connection"];

/// Pseudo-variable for the host's time zone, whose name changes with daylight saving time. Its value is the zone's
/// hours in winter and summer.
const SYSTEM_ZONE: &str = "system_zone";
const SYSTEM_HOURS: &str = "TIME(CONVERT_TZ('2024-01-15','+00:00','SYSTEM')),TIME(CONVERT_TZ('2024-07-15','+00:00','SYSTEM'))";

/// Whether `SET name = DEFAULT` can give another result on a replica.
pub fn affects_results(name: &str) -> bool {
    name == ISOLATION
        || COMMON.contains(&name)
        || MYSQL.iter().chain(&MARIADB).any(|(one, _)| *one == name)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    Global,
    Session,
}

/// Decides which variables a server has.
#[derive(Debug, Clone, Copy)]
pub struct Dialect {
    pub flavor: Flavor,
    pub version: Version,
}

impl Dialect {
    fn variable(self, name: &str) -> &str {
        let old = self.flavor == Flavor::Mariadb && self.version < (11, 1, 1);
        if old && name == ISOLATION { "tx_isolation" } else { name }
    }

    /// The query whose only value is for [`Variables::read`].
    pub fn query(self, scope: Scope) -> String {
        let own: &[_] = if self.flavor == Flavor::Mariadb { &MARIADB } else { &MYSQL };
        let own = own.iter().filter(|(_, since)| *since <= self.version).map(|(name, _)| *name);
        let (scope, more) = match scope {
            Scope::Global => (
                "GLOBAL.",
                "'interactive_timeout=',@@GLOBAL.interactive_timeout,';init_connect=',CRC32(@@init_connect)",
            ),
            Scope::Session => ("", "'sql_log_bin=',@@sql_log_bin"),
        };
        let mut sql = format!("SELECT CAST(CONCAT_WS(' ',{more},';{SYSTEM_ZONE}=',{SYSTEM_HOURS}");
        for name in COMMON.into_iter().chain(CHARSETS).chain([ISOLATION]).chain(own) {
            sql.extend([",';", name, "=',@@", scope, self.variable(name)]);
        }
        sql + ") AS BINARY) LIMIT 1"
    }
}

/// Values by name. None contains a quote or a backslash.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Variables(BTreeMap<String, String>);

impl Variables {
    pub fn read(value: &[u8]) -> Variables {
        let text = String::from_utf8_lossy(value);
        let pairs = text.split(';').filter(|pair| !pair.contains(['\'', '\\']));
        let pairs = pairs.filter_map(|pair| pair.split_once('='));
        Variables(pairs.map(|(name, value)| (name.to_owned(), value.trim().to_owned())).collect())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub fn set(&mut self, name: &str, value: &str) {
        self.0.insert(name.to_owned(), value.to_owned());
    }

    pub fn without(mut self, names: &[&str]) -> Variables {
        self.0.retain(|name, _| !names.contains(&name.as_str()));
        self
    }

    /// The SET that gives these values to a connection that has `found`, if any differ.
    pub fn statement(&self, found: &Variables, dialect: Dialect) -> Option<String> {
        let differs = |name| found.get(name).is_some() && found.get(name) != self.get(name);
        let mut assignments = Vec::new();
        for (name, value) in &self.0 {
            let value = match name.as_str() {
                "time_zone" if value == "SYSTEM" && differs(SYSTEM_ZONE) => self.system_zone(),
                // Setting max_join_size changes it.
                "sql_big_selects" if differs("max_join_size") => value,
                name if differs(name) && (affects_results(name) || CHARSETS.contains(&name)) => {
                    value
                }
                _ => continue,
            };
            assignments.push(format!("{}={}", dialect.variable(name), literal(value)));
        }
        // init_connect may have switched it off.
        if matches!(found.get("sql_log_bin"), Some("0" | "OFF")) {
            assignments.push("sql_log_bin=1".to_owned());
        }
        (!assignments.is_empty()).then(|| format!("SET SESSION {}", assignments.join(",")))
    }

    /// Only UTC can be named on another host. The server refuses any other, and the source serves the session.
    fn system_zone(&self) -> &str {
        let utc = |hours: &str| hours.bytes().all(|byte| b"0:. ".contains(&byte));
        if self.get(SYSTEM_ZONE).is_some_and(utc) {
            "+00:00"
        } else {
            "system time zone of the source"
        }
    }
}

/// A value of [`Variables`] as SQL.
pub fn literal(value: &str) -> String {
    match value {
        // '' is NULL under EMPTY_STRING_IS_NULL.
        "" => "SPACE(0)".to_owned(),
        _ if value.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') => value.to_owned(),
        _ => format!("'{value}'"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_differences_that_the_server_knows_are_set() {
        let dialect = Dialect { flavor: Flavor::Mariadb, version: (10, 11, 0) };
        let source = Variables::read(
            b"system_zone= 00:00 ;time_zone= SYSTEM;old_mode=;transaction_isolation=A",
        );
        assert_eq!(source.statement(&source, dialect), None);
        let replica = Variables::read(
            b"system_zone=01:00;time_zone=SYSTEM;transaction_isolation=B;sql_log_bin=0",
        );
        let expected = "SET SESSION time_zone='+00:00',tx_isolation='A',sql_log_bin=1";
        assert_eq!(source.statement(&replica, dialect).as_deref(), Some(expected));
    }
}
