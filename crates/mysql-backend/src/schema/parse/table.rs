//! What follows the name in CREATE TABLE.

use super::column::ColumnSpec;
use super::{Alteration, Cursor, Key, Options};
use crate::schema::Partitioning;
use crate::schema::session::Session;

#[derive(Debug, Clone, Default)]
pub struct TableBody {
    pub columns: Vec<ColumnSpec>,
    /// In the order of the text, with those of the columns.
    pub keys: Vec<Key>,
    pub options: Options,
    pub unknown_option: bool,
    pub partitions: Option<Partitioning>,
}

pub fn table_body(sql: &mut Cursor<'_>, session: &Session) -> Option<TableBody> {
    let mut all = Alteration::default();
    all.add_list(sql, session, false)?;
    let columns = all.columns.into_iter().map(|column| column.spec).collect();
    let mut body = TableBody { columns, keys: all.keys, ..TableBody::default() };
    // MySQL logs CREATE TABLE … SELECT with START TRANSACTION.
    while !sql.at_end() && !sql.is("PARTITION BY") {
        let known = sql.eat_symbol(b',')
            || sql.eat("START TRANSACTION")
            || sql.attempt(|sql| body.options.read(sql)).is_some();
        if !known {
            body.unknown_option = true;
            sql.skip();
        }
    }
    body.partitions = sql.eat("PARTITION BY").then(|| super::partition::partitioning(sql, session));
    Some(body)
}
