//! What the schema parser adds to the shared cursor.

use plimsoll_mysql::sql::Cursor;

use crate::schema::TableName;
use crate::schema::session::Session;

pub trait TableSyntax {
    fn table_name(&mut self, session: &Session) -> Option<TableName>;
    /// MariaDB's `WAIT n` or `NOWAIT`.
    fn skip_wait(&mut self);
}

impl TableSyntax for Cursor<'_> {
    fn table_name(&mut self, session: &Session) -> Option<TableName> {
        let (database, name) = self.qualified_name()?;
        Some(session.table_name(database.as_deref(), &name))
    }

    fn skip_wait(&mut self) {
        if self.eat("WAIT") && super::literal::number(self).is_none() {
            self.advance();
        }
        self.eat("NOWAIT");
    }
}
