//! `PARTITION BY`, and lists of partitions.

use super::Cursor;
use super::literal::number;
use crate::schema::session::Session;
use crate::schema::{DateFunction, Partition, PartitionKey, Partitioning, Values, temporal};

/// The servers allow no more.
const PARTITIONS_MAX: usize = 8192;

/// Reads what follows `PARTITION BY`, up to the end of the statement.
pub fn partitioning(sql: &mut Cursor<'_>, session: &Session) -> Partitioning {
    let read = sql.attempt(|sql| {
        sql.eat_any(&["RANGE", "LIST"]).then_some(())?;
        sql.eat("COLUMNS");
        let key = single(sql, key)?;
        while !(sql.at(b'(') && sql.ahead().is("PARTITION")) {
            sql.token()?;
            sql.skip();
        }
        Some(Partitioning {
            key: Some(key),
            parts: definitions(sql, session)?,
            is_unvalidated: false,
        })
    });
    while !sql.at_end() {
        sql.skip();
    }
    read.unwrap_or_default()
}

/// One item in parentheses.
fn single<T>(sql: &mut Cursor<'_>, item: impl FnMut(&mut Cursor<'_>) -> Option<T>) -> Option<T> {
    let [one] = <[T; 1]>::try_from(sql.tuple(item)?).ok()?;
    Some(one)
}

fn function(sql: &mut Cursor<'_>) -> Option<DateFunction> {
    let all = [
        ("TO_DAYS", DateFunction::ToDays),
        ("YEAR", DateFunction::Year),
        ("MONTH", DateFunction::Month),
        ("UNIX_TIMESTAMP", DateFunction::UnixTimestamp),
    ];
    let is_call = sql.ahead().at(b'(');
    all.into_iter().find(|(name, _)| is_call && sql.eat(name)).map(|(_, function)| function)
}

fn key(sql: &mut Cursor<'_>) -> Option<PartitionKey> {
    let function = function(sql);
    let column = if function.is_some() { single(sql, |sql| sql.name()) } else { sql.name() }?;
    Some(PartitionKey { function, column: column.to_lowercase() })
}

/// `(PARTITION name VALUES …, …)`.
pub fn definitions(sql: &mut Cursor<'_>, session: &Session) -> Option<Vec<Partition>> {
    let one = |sql: &mut Cursor<'_>| {
        sql.eat("PARTITION");
        let name = sql.name()?;
        let values = sql.attempt(|sql| values(sql, session)).unwrap_or(Values::Unknown);
        sql.skip_item();
        Some(Partition { name, values })
    };
    sql.tuple(one).filter(|all| all.len() <= PARTITIONS_MAX)
}

fn values(sql: &mut Cursor<'_>, session: &Session) -> Option<Values> {
    if sql.eat("VALUES IN") {
        let value = |sql: &mut Cursor<'_>| {
            if sql.eat("NULL") { Some(None) } else { constant(sql, session).map(Some) }
        };
        let mut all = sql.tuple(value)?;
        all.sort();
        return Some(Values::In(all));
    }
    sql.expect("VALUES LESS THAN")?;
    if sql.eat("MAXVALUE") {
        return Some(Values::Maxvalue);
    }
    single(sql, |sql| {
        if sql.eat("MAXVALUE") {
            Some(Values::Maxvalue)
        } else {
            constant(sql, session).map(Values::LessThan)
        }
    })
}

fn constant(sql: &mut Cursor<'_>, session: &Session) -> Option<String> {
    match function(sql) {
        Some(function) => temporal::computed(session, function, &single(sql, |sql| sql.string())?)
            .map(|number| number.to_string()),
        None => sql.string().or_else(|| Some(number(sql)?.parse::<i128>().ok()?.to_string())),
    }
}
