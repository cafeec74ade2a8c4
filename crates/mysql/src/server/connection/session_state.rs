//! The session state that Plimsoll's own SQL relies on, set after every login.
//!
//! A new session inherits the server's global variables and whatever `init_connect` sets. Both belong to the operator
//! and may change at any time. Each statement here serves both flavors: MariaDB skips `/*!507xx` and `/*!8xxxx`
//! comments, MySQL skips `/*M!`. An unsupported old server accepts them too, so that it can be refused by name.
//!
//! `default_storage_engine` stays as it is: our tables name their engine, and replicated DDL must get the operator's
//! default, as with native replication.

use std::time::Duration;

/// Statements commit by themselves, COMMIT neither chains nor disconnects, and no result is cut short.
const COMMON: &str = "NAMES utf8mb4, time_zone='+00:00', autocommit=1, completion_type='NO_CHAIN', \
    sql_select_limit=18446744073709551615, sql_auto_is_null=0 \
    /*M!100300 , idle_transaction_timeout=0, idle_readonly_transaction_timeout=0, \
    idle_write_transaction_timeout=0 */";

/// Lifts the limits that are meant for applications. Our own deadlines bound our statements.
const NO_LIMITS: &str = "sql_safe_updates=0, max_join_size=18446744073709551615, sql_big_selects=1, \
    wait_timeout=31536000, net_read_timeout=600, net_write_timeout=600, group_concat_max_len=16777216 \
    /*!50708 , max_execution_time=0 */ /*M!100101 , max_statement_time=0 */";

/// How SQL is parsed and how definitions are shown.
const DIALECT: &str = "sql_mode='STRICT_TRANS_TABLES,NO_ENGINE_SUBSTITUTION', sql_quote_show_create=1 \
    /*!80030 , show_gipk_in_create_table_and_information_schema=1 */ /*M!100502 , sql_if_exists=0 */";

/// Lock timeouts. Code that shortens them goes back to these, not to DEFAULT.
pub const LOCK_WAITS: &str = "lock_wait_timeout=86400, innodb_lock_wait_timeout=50";

/// For the applier on MySQL, since it needs a privilege. The source logs a generated primary key with its CREATE TABLE.
/// It does not log whether it allowed a foreign key to a non-unique key, and a native applier always does.
pub const MYSQL_APPLIER: &str = "SET gtid_next='AUTOMATIC' /*!80030 , sql_generate_invisible_primary_key=0 */ \
    /*!80400 , restrict_fk_on_non_standard_key=0 */";

/// For an applier that writes a binlog, which would otherwise hold each row a second time, in base64.
pub const NO_STATEMENT_TEXT: &str =
    "SET /*!50708 binlog_rows_query_log_events=0 */ /*M! binlog_annotate_row_events=0 */";

/// The variables of an internal session, as one statement.
pub(crate) fn variables() -> String {
    format!("SET {COMMON}, {NO_LIMITS}, {DIALECT}, {LOCK_WAITS}")
}

/// Sets up a session of an agent or a subcommand. COMMIT ends a transaction that `init_connect` has left open.
pub fn internal() -> String {
    let transactions = "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ WRITE";
    format!("{}; COMMIT; {transactions}", variables())
}

/// Sets up a session of SQL over HTTP. It runs an application's statements, so the server's isolation level, lock
/// timeouts, `sql_safe_updates` and `max_join_size` still apply.
pub fn application(read_only: bool, max_statement: Duration, idle_seconds: usize) -> String {
    let access = if read_only { "READ ONLY" } else { "READ WRITE" };
    format!(
        "SET {COMMON}, wait_timeout={idle_seconds}, \
         sql_mode='STRICT_TRANS_TABLES,ERROR_FOR_DIVISION_BY_ZERO,NO_ENGINE_SUBSTITUTION' \
         /*!50708 , max_execution_time={} */ /*M! , max_statement_time={} */; \
         COMMIT; SET SESSION TRANSACTION {access}",
        max_statement.as_millis(),
        max_statement.as_secs_f64()
    )
}
