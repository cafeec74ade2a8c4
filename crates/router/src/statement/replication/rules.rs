//! Which variables and statements are refused, and what to do instead.

use plimsoll_mysql::lexer::Token;

use crate::statement::set::is_off;
use crate::statement::tokens::Scanner;

pub const LOG_BIN: &str = "its writes would not be replicated; remove the assignment";
pub const RESETS_BINLOG: &str = "it deletes binary logs or GTID history that replication depends on; \
    use FLUSH LOGS (mysqladmin flush-logs) and PURGE BINARY LOGS";
const OWN_GTIDS: &str =
    "the source must assign every GTID; remove the assignment, as mysqlbinlog --skip-gtids does";
const GTID_STATE: &str = "the source would claim transactions that the cluster has not executed; \
    dump without GTIDs (MySQL: --set-gtid-purged=OFF; MariaDB: --master-data=2)";
const SEMI_SYNC: &str =
    "the agent manages semi-sync; use `plimsoll protect off` or `plimsoll protect on`";
const REQUIRED: &str = "replication depends on this setting; only the value that `plimsoll doctor` shows is accepted, as a literal";
const REPLACES_DATA: &str =
    "it replaces the source's data without the binary log; load a dump instead";

/// Nothing of the packet runs.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the router refuses {what}: {why}")]
pub struct Refusal {
    pub what: String,
    pub why: &'static str,
}

/// Why a variable must not get this value, which is empty unless it is a constant. Both are in lowercase.
pub fn of_variable(name: &str, value: &[u8]) -> Option<&'static str> {
    let (harmless, why) = match name {
        "sql_log_bin" => (matches!(value, b"1" | b"on" | b"true" | b"default"), LOG_BIN),
        "skip_replication" => (is_off(value) || value == b"default", LOG_BIN),
        "gtid_next" => (value.starts_with(b"automatic") || value == b"default", OWN_GTIDS),
        "gtid_seq_no" => (matches!(value, b"0" | b"default"), OWN_GTIDS),
        "server_id" => (false, OWN_GTIDS),
        "gtid_purged" | "gtid_binlog_state" | "gtid_slave_pos" => (false, GTID_STATE),
        "gtid_mode" => (value.starts_with(b"on"), REQUIRED),
        "sync_binlog" => (value == b"1", REQUIRED),
        "binlog_checksum" => (value == b"crc32", REQUIRED),
        _ => (!name.starts_with("rpl_semi_sync_"), SEMI_SYNC),
    };
    (!harmless).then_some(why)
}

/// For a statement other than SET. `tokens` is after its first word.
pub fn of_statement(first: Token<'_>, tokens: &mut Scanner<'_>) -> Option<Refusal> {
    if !first.is_any(&["CLONE", "FLUSH", "RESET", "UNINSTALL"]) {
        return None;
    }
    // FLUSH TABLES is followed by names.
    while !tokens.is("TABLE|TABLES") {
        let (token, span) = tokens.take_spanned()?;
        let is = |verb, object| first.is(verb) && token.is(object);
        let semi_sync = tokens.unquote(span).to_ascii_lowercase().starts_with(b"rpl_semi_sync_");
        let (what, why) = match () {
            () if is("RESET", "MASTER") => ("RESET MASTER", RESETS_BINLOG),
            () if is("RESET", "BINARY") => ("RESET BINARY LOGS AND GTIDS", RESETS_BINLOG),
            () if is("FLUSH", "MASTER") => ("FLUSH MASTER", RESETS_BINLOG),
            () if is("FLUSH", "DELETE_DOMAIN_ID") => ("DELETE_DOMAIN_ID", RESETS_BINLOG),
            () if is("CLONE", "INSTANCE") => ("CLONE INSTANCE", REPLACES_DATA),
            () if first.is("UNINSTALL") && semi_sync => ("UNINSTALL PLUGIN", SEMI_SYNC),
            () => continue,
        };
        return Some(Refusal { what: what.to_owned(), why });
    }
    None
}
