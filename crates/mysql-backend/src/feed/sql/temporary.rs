//! Keeps each source connection's temporary tables apart at the target, with `pseudo_thread_id`.
//!
//! Setting that variable takes a privilege. Most statements therefore set it only if the target session has created
//! a temporary table. The session itself remembers that, in `@plimsoll_thread`, because it outlives a feed.

use plimsoll_mysql::binlog::{Event, QueryEvent};
use plimsoll_mysql::changes::statement::tokens;
use plimsoll_mysql::changes::{Dialect, THREAD_SPECIFIC};
use plimsoll_mysql::lexer::Lexer;

/// The id between statements. No source connection has it, whereas one may have the target session's own.
const NO_CONNECTION: u32 = 0;

fn starts_with(text: &str, keywords: &[&str]) -> bool {
    let tokens = tokens(Lexer::logged(text.as_bytes()));
    let mut tokens = tokens.filter(|token| !token.is_any(&["OR", "REPLACE"]));
    keywords.iter().all(|keyword| tokens.next().is_some_and(|token| token.is(keyword)))
}

/// Whether the statement creates a temporary table or sequence.
pub(super) fn is_created_by(text: &str) -> bool {
    starts_with(text, &["CREATE", "TEMPORARY"])
}

/// `sql`, which runs the statement `text` of `event`, under the id of its source connection if it may need that.
pub(super) fn in_connection(sql: Vec<u8>, event: &Event, text: &str, dialect: Dialect) -> Vec<u8> {
    let Ok(query) = event.body(dialect.checksum).and_then(QueryEvent::decode) else { return sql };
    let flagged = event.header.flags.has(THREAD_SPECIFIC);
    // The default of a new column goes into every row.
    let stores_id = flagged
        && starts_with(text, &["ALTER"])
        && tokens(Lexer::logged(text.as_bytes())).any(|token| token.is("CONNECTION_ID"));
    // The servers log a DROP of temporary tables separately, with TEMPORARY, but flag both kinds.
    let drops_permanent = ["TABLE", "SEQUENCE"].iter().any(|it| starts_with(text, &["DROP", it]));
    let may_use = flagged && !drops_permanent
        || starts_with(text, &["DROP", "TEMPORARY"])
        || dialect.mariadb
            && ["TABLE", "TABLES"].iter().any(|it| starts_with(text, &["RENAME", it]));
    let set = match (is_created_by(text) || stores_id, may_use) {
        (true, _) => set_id,
        (false, true) => set_id_if_used,
        (false, false) => return sql,
    };
    [set(query.thread_id).into_bytes(), sql, set(NO_CONNECTION).into_bytes()].concat()
}

fn set_id(id: u32) -> String {
    format!("SET @plimsoll_thread=0,pseudo_thread_id={id};\n")
}

fn set_id_if_used(id: u32) -> String {
    format!(
        "SET @plimsoll_sql=IF(@plimsoll_thread IS NULL,'DO 0','SET pseudo_thread_id={id}');\n\
         PREPARE plimsoll FROM @plimsoll_sql;\nEXECUTE plimsoll;\n"
    )
}
