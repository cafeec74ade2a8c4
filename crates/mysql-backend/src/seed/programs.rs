//! Creates stored programs and single views as the donor has them.

use plimsoll_mysql::server::{self, Session, quote, quote_bytes};

use super::objects::{SQL_MODE, run};
use crate::apply::ddl::overrides::Override;
use crate::snapshot::outline::find;
use crate::snapshot::{Catalog, Error, Program, ProgramKind, quoted};

/// A function is not declared safe for statement-format logging.
const UNSAFE_ROUTINE: u16 = 1418;
const UNKNOWN_COLUMN: u16 = 1054;

/// Creates the routines, triggers or events.
pub(super) async fn create_programs(
    session: &mut Session,
    catalog: &Catalog,
    kind: ProgramKind,
) -> Result<(), Error> {
    for program in catalog.programs.iter().filter(|program| program.kind == kind) {
        let (action, mut removals) = (format!("create {}", program.label), Vec::new());
        // A trigger outlives a column that it names, but cannot be created without it.
        while let Err(source) = Box::pin(create(session, catalog, program)).await {
            let Some((table, column)) = program.table.as_ref().zip(unknown_column(&source)) else {
                return Err(Error::Statement { action, source });
            };
            let alter = format!("ALTER TABLE {}.{}", quoted(&program.database), quoted(table));
            run(session, format!("{alter} ADD {} INT", quoted(column)), &action).await?;
            removals.push(format!("{alter} DROP {}", quoted(column)));
        }
        for removal in removals {
            run(session, removal, &action).await?;
        }
    }
    Ok(())
}

fn unknown_column(error: &server::Error) -> Option<&str> {
    let server::Error::Server { code: UNKNOWN_COLUMN, message, .. } = error else { return None };
    Some(message.strip_prefix("Unknown column '")?.rsplit_once("' in '")?.0)
}

/// The definition, all in its client's character set. SHOW CREATE leaves the beginning of some in UTF-8.
async fn statement(session: &mut Session, program: &Program) -> Result<Vec<u8>, server::Error> {
    let sql = &program.definition.0;
    let end = match program.kind {
        ProgramKind::Event => find(sql, b" DO "),
        ProgramKind::Routine => find(sql, b"("),
        ProgramKind::View | ProgramKind::Trigger => None,
    };
    let (head, rest) = sql.split_at(end.unwrap_or(0));
    if head.is_ascii() || str::from_utf8(head).is_err() || program.charset.starts_with("utf8") {
        return Ok(sql.clone());
    }
    let (text, charset) = (quote_bytes(head), quote(&program.charset));
    let converted = session
        .row(format!("SELECT CAST(CONVERT(_utf8mb4 {text} USING {charset}) AS BINARY)"))
        .await?;
    Ok([converted.first().and_then(Option::as_deref).unwrap_or(head), rest].concat())
}

/// A program stores the settings of the session, and the default collation of its database.
pub(super) async fn create(
    session: &mut Session,
    catalog: &Catalog,
    program: &Program,
) -> Result<(), server::Error> {
    let database = quoted(&program.database);
    let current =
        catalog.databases.iter().find(|one| one.name == program.database).map(|one| &one.collation);
    let other = program.database_collation.as_ref().zip(current).filter(|(then, now)| then != now);
    let alter =
        |collation: &str| format!("ALTER DATABASE {database} COLLATE {}", quoted(collation));
    session.execute(format!("USE {database}")).await?;
    if let Some((then, _)) = other {
        session.execute(alter(then)).await?;
    }
    let context = format!(
        "SET sql_mode={}, character_set_client={}, collation_connection={}, time_zone={}",
        quote(&program.sql_mode),
        quote(&program.charset),
        quote(&program.collation),
        quote(program.time_zone.as_deref().unwrap_or("+00:00"))
    );
    let (sql, mut trusting) = (statement(session, program).await?, false);
    let created = loop {
        session.execute(&context).await?;
        let created = session.execute(&sql).await;
        session.execute(format!("SET NAMES utf8mb4, time_zone='+00:00', {SQL_MODE}")).await?;
        if trusting
            || created.as_ref().err().and_then(server::Error::number) != Some(UNSAFE_ROUTINE)
        {
            break created;
        }
        Override::FunctionCreators.enable(session, "").await?;
        trusting = true;
    };
    if trusting {
        Override::FunctionCreators.revert(session).await?;
    }
    if let Some((_, now)) = other {
        session.execute(alter(now)).await?;
    }
    created.map(drop)
}
