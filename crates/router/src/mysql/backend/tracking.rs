//! Separates the session tracking that a client wants from the tracking that the router needs. [pure]
//!
//! Both use the same variables (`session_track_…`). The servers always track what the router needs. The client's
//! settings decide what it sees.

use plimsoll_mysql::protocol::server::ok::Wants;

use crate::statement::Setting;

/// Needed to parse SQL and for the session's token.
const NEEDED: [&str; 3] = ["character_set_client", "sql_mode", "last_gtid"];
/// Also tracked: to notice writes that bypass the binary log, and to end idle sessions.
pub const EXTRA: [&str; 2] = ["sql_log_bin", "wait_timeout"];
/// The token of what the session has written.
pub const TIMESTAMP: &str = "plimsoll_timestamp";

/// The names that a flavor's servers know.
fn needed(mariadb: bool) -> impl Iterator<Item = &'static str> {
    NEEDED.into_iter().chain(EXTRA).filter(move |name| mariadb || *name != "last_gtid")
}

/// A connection's first statement, which adds what the router needs to the server's own tracking. MySQL refuses to set
/// `session_track_gtids` within a transaction.
pub fn first(mariadb: bool, in_transaction: bool) -> String {
    let gtids = if mariadb || in_transaction { "" } else { "session_track_gtids='OWN_GTID', " };
    format!(
        "SET SESSION {gtids}session_track_state_change=ON, session_track_schema=ON, {}",
        with_needed("SESSION", mariadb)
    )
}

/// The tracked variables of a scope, plus the router's. MySQL refuses a name that is listed twice.
fn with_needed(scope: &str, mariadb: bool) -> String {
    let known = format!("@@{scope}.session_track_system_variables");
    let ours =
        needed(mariadb).map(|name| format!(", IF(FIND_IN_SET('{name}', {known}), NULL, '{name}')"));
    let ours: String = ours.collect();
    format!(
        "session_track_system_variables=IF({known} = '*', '*', \
         CONCAT_WS(',', NULLIF({known}, ''){ours}))"
    )
}

/// Notes what the client wants, and puts what the router needs in its place. `false` if these settings are
/// about something else.
pub fn adjust(settings: &mut [Setting], wants: &mut Wants, mariadb: bool) -> bool {
    let mut adjusted = false;
    for setting in settings.iter_mut().filter(|setting| !setting.computed) {
        let Some(value) = setting.sql.splitn(2, |byte| *byte == b'=').nth(1) else { continue };
        let value = String::from_utf8_lossy(value);
        let value = value.trim().trim_matches(['\'', '"']);
        let sql = match setting.name.as_str() {
            "session_track_gtids" => {
                wants.gtids = !is_off(value);
                let all = value == "2" || value.eq_ignore_ascii_case("all_gtids");
                let value = if all { "ALL_GTIDS" } else { "OWN_GTID" };
                format!("session_track_gtids='{value}'")
            }
            "session_track_state_change" => {
                wants.state = !is_off(value);
                "session_track_state_change=ON".to_owned()
            }
            "session_track_schema" => {
                wants.database = !is_off(value) || value.eq_ignore_ascii_case("default");
                "session_track_schema=ON".to_owned()
            }
            "session_track_system_variables" => variables(value, wants, mariadb),
            _ => continue,
        };
        setting.sql = sql.into_bytes();
        adjusted = true;
    }
    adjusted
}

/// Which of [`EXTRA`] the client does not track itself, if these settings say so.
pub fn hidden(settings: &[Setting]) -> Option<Vec<&'static str>> {
    let list = settings.iter().rfind(|one| one.name == "session_track_system_variables")?;
    let list = String::from_utf8_lossy(&list.sql).to_ascii_lowercase();
    let tracks =
        |name: &str| list.split([',', ' ', '=', '\'', '"']).any(|one| one == name || one == "*");
    Some(EXTRA.into_iter().filter(|name| !tracks(name)).collect())
}

fn is_off(value: &str) -> bool {
    ["", "0", "off", "false", "default"].iter().any(|off| value.eq_ignore_ascii_case(off))
}

fn variables(value: &str, wants: &mut Wants, mariadb: bool) -> String {
    if value.eq_ignore_ascii_case("default") {
        *wants =
            Wants { charset: true, sql_mode: false, last_gtid: false, timestamp: false, ..*wants };
        return with_needed("GLOBAL", mariadb);
    }
    let names: Vec<&str> =
        value.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
    let has = |name: &str| names.iter().any(|n| n.eq_ignore_ascii_case(name) || *n == "*");
    wants.charset = has("character_set_client");
    wants.sql_mode = has("sql_mode");
    wants.last_gtid = has("last_gtid");
    wants.timestamp = has(TIMESTAMP);
    let theirs = names.iter().filter(|name| !name.eq_ignore_ascii_case(TIMESTAMP)).copied();
    let mut all: Vec<&str> = theirs.collect();
    for name in needed(mariadb).filter(|name| !has(name)) {
        all.push(name);
    }
    format!("session_track_system_variables='{}'", quoted(&all.join(",")))
}

/// Removes quotes and backslashes, so that the text stays one string literal.
fn quoted(text: &str) -> String {
    text.replace(['\\', '\''], "")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn adjusted(name: &str, value: &str, mariadb: bool) -> (String, Wants) {
        let mut wants = Wants { changes: true, charset: true, ..Wants::default() };
        let sql = format!("SESSION {name} = {value}").into_bytes();
        let mut settings = [Setting { name: name.to_owned(), sql, computed: false }];
        assert!(adjust(&mut settings, &mut wants, mariadb));
        let [Setting { sql, .. }] = settings;
        (String::from_utf8(sql).unwrap(), wants)
    }

    #[test]
    fn the_server_is_asked_for_both() {
        let own = Wants { changes: true, charset: true, ..Wants::default() };
        let gtids = "session_track_gtids";
        assert_eq!(
            adjusted(gtids, "OFF", false),
            ("session_track_gtids='OWN_GTID'".to_owned(), own)
        );
        let with_gtids = Wants { gtids: true, ..own };
        assert_eq!(
            adjusted(gtids, "'ALL_GTIDS'", false),
            ("session_track_gtids='ALL_GTIDS'".to_owned(), with_gtids)
        );
        let variables = "session_track_system_variables";
        let (sql, wants) = adjusted(variables, "'time_zone, plimsoll_timestamp'", true);
        let expected =
            "time_zone,character_set_client,sql_mode,last_gtid,sql_log_bin,wait_timeout'";
        assert_eq!(sql, format!("{variables}='{expected}"));
        assert_eq!(wants, Wants { changes: true, timestamp: true, ..Wants::default() });
        let (sql, wants) = adjusted(variables, "'*'", false);
        assert_eq!(sql, format!("{variables}='*'"));
        assert!(wants.charset && wants.sql_mode && wants.last_gtid && wants.timestamp);
        let (sql, wants) = adjusted(variables, "DEFAULT", false);
        assert!(sql.contains("@@GLOBAL") && wants == own, "{sql}");
        let (sql, wants) = adjusted("session_track_state_change", "1", false);
        assert!(sql.ends_with("=ON") && wants.state);
    }

    #[test]
    fn other_settings_stay_as_they_are() {
        let mut settings =
            [Setting { name: "names".to_owned(), sql: b"NAMES utf8".to_vec(), computed: false }];
        assert!(!adjust(&mut settings, &mut Wants::default(), false));
        assert_eq!(settings[0].sql, b"NAMES utf8");
    }
}
