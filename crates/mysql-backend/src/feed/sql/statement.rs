//! Encodes the source's statements, with the session settings that they ran under.

use plimsoll_mysql::binlog::{self, Event, QueryEvent, QueryRole, StatusVars};
use plimsoll_mysql::changes::{Dialect, charset_of_collation, credentials};
use plimsoll_mysql::server::{Flavor, quote_name};

use super::{EncodedChange, Inexpressible, SESSION};
use crate::apply::ddl::rewrite::{self, Rewrite};
use crate::apply::sql::context;
use crate::apply::sql::statement::Statement;

/// MySQL appends this to a CREATE TABLE whose rows follow.
const GROUP: &[u8] = b" START TRANSACTION";

fn flavor(dialect: Dialect) -> Flavor {
    if dialect.mariadb { Flavor::Mariadb } else { Flavor::Mysql }
}

fn unreadable(error: binlog::Error) -> Inexpressible {
    Inexpressible(format!("a statement ({error})"))
}

/// Encodes a statement as the source ran it.
pub fn encode(
    event: &Event,
    dialect: Dialect,
    without_triggers: bool,
) -> Result<EncodedChange, Inexpressible> {
    let flavor = flavor(dialect);
    let query = event.body(dialect.checksum).and_then(QueryEvent::decode).map_err(unreadable)?;
    if matches!(query.role(), QueryRole::Savepoint | QueryRole::RollbackTo) {
        return Ok(EncodedChange { sql: [query.text, b";\n"].concat(), joins: true });
    }
    let vars = query.session().map_err(unreadable)?;
    let head = || {
        let text = String::from_utf8_lossy(query.text);
        let head: String = credentials::hide(&text, event).chars().take(80).collect();
        head.replace(['\n', '\r'], " ")
    };
    let statement = Statement::new(query.text, &vars, flavor);
    if statement.is_about_triggers() {
        if without_triggers {
            let sql = format!("-- skipped: {}\n", head()).into_bytes();
            return Ok(EncodedChange { sql, joins: false });
        }
        let what =
            "its effects on the source are already logged as rows and would be applied twice";
        return Err(Inexpressible(format!("a trigger or scheduled event ({:?}: {what})", head())));
    }
    if query.error_code != 0 && !rewrite::is_drop(&statement) {
        let error = query.error_code;
        return Err(Inexpressible(format!(
            "a statement that failed partway ({:?}: {error})",
            head()
        )));
    }
    let invoker = vars.invoker.map(|invoker| rewrite::account(invoker, flavor));
    // An object that the target lacks was missing at the source too.
    let text = Rewrite { invoker, missing_database: None, if_exists: true }.apply(&statement);
    let text = text.strip_suffix(GROUP).unwrap_or(&text);
    let uses_database = statement.uses_database(event.header.flags.0);
    let database = if uses_database { query.database } else { Default::default() };
    Ok(EncodedChange {
        sql: in_session(text, database, &vars, event.header.timestamp, flavor),
        joins: false,
    })
}

/// Creates an empty table in the place of a `CREATE TEMPORARY TABLE … SELECT`, unless that failed.
pub fn placeholder(event: &Event, dialect: Dialect) -> Result<Option<Vec<u8>>, Inexpressible> {
    let flavor = flavor(dialect);
    let query = event.body(dialect.checksum).and_then(QueryEvent::decode).map_err(unreadable)?;
    let vars = query.session().map_err(unreadable)?;
    let statement = Statement::new(query.text, &vars, flavor);
    let create: &[u8] = b"CREATE TEMPORARY TABLE IF NOT EXISTS ";
    let text = [create, statement.object_text(), b" (placeholder INT)"].concat();
    let sql = in_session(&text, query.database, &vars, event.header.timestamp, flavor);
    Ok((query.error_code == 0).then_some(sql))
}

/// Runs `text` with these settings and then restores [`SESSION`]. An empty `database` is not selected.
fn in_session(
    text: &[u8],
    database: &[u8],
    vars: &StatusVars<'_>,
    seconds: u32,
    flavor: Flavor,
) -> Vec<u8> {
    let end = delimiter(text);
    let mut sql = format!("DELIMITER {end}\n").into_bytes();
    let mut add = |parts: &[&[u8]]| {
        parts.iter().for_each(|part| sql.extend_from_slice(part));
        sql.extend_from_slice(format!("{end}\n").as_bytes());
    };
    let uses_database = !database.is_empty();
    if uses_database {
        add(&[b"USE ", &quote_name(database)]);
    }
    add(&[context::statement(vars, seconds, flavor).as_bytes()]);
    if let Some(after) = context::after_use(vars).filter(|_| uses_database) {
        add(&[after.as_bytes()]);
    }
    // The client needs the character set to find where strings end.
    let client = vars.charset.and_then(|charset| charset_of_collation(u64::from(charset.client)));
    let client = client.filter(|client| !client.starts_with("utf8"));
    if let Some(client) = client {
        add(&[format!("/*!\\C {client} */").as_bytes()]);
    }
    // On a line of its own: the text may end with a comment.
    add(&[text, b"\n"]);
    if client.is_some() {
        add(&[b"/*!\\C utf8mb4 */"]);
    }
    add(&[context::reset(vars, flavor).as_bytes()]);
    add(&[SESSION.as_bytes()]);
    sql.extend_from_slice(b"DELIMITER ;\n");
    sql
}

/// One that the text does not hold.
fn delimiter(text: &[u8]) -> String {
    let holds = |end: &str| text.windows(end.len()).any(|part| part == end.as_bytes());
    let longer = (1..).map(|count| "$".repeat(count + 1));
    longer.take(text.len()).find(|end| !holds(end)).unwrap_or_else(|| "$$".to_owned())
}
