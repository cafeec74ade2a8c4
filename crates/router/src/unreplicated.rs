//! How both protocols report a statement that would bypass replication, or has.

use plimsoll_node::explain::Code;

/// `ER_NOT_SUPPORTED_YET`. Drivers take `ER_OPTION_PREVENTS_STATEMENT` for a failover, and retry.
pub const NUMBER: u16 = 1235;
pub const STATE: &str = "42000";

/// Gives 0 if stored code has left the session's binary log off.
pub const LOG_BIN_QUERY: &str = "SELECT CAST(@@sql_log_bin + 0 AS BINARY) LIMIT 1";

/// `text` with the error code that identifies it.
pub fn message(text: impl std::fmt::Display) -> String {
    format!("{text} ({})", Code::ROUTER_UNREPLICATED)
}

/// Logs that a statement has changed `sql_log_bin`. Returns the message for its client.
pub fn report() -> &'static str {
    tracing::error!(code = %Code::ROUTER_UNREPLICATED, "a client's statement changed sql_log_bin; its writes may not be replicated");
    "the statement changed sql_log_bin, so its writes may exist only on the source; remove the \
     assignment from the procedure or dynamic SQL, and run `plimsoll verify`"
}
