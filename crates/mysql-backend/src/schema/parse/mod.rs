//! Reads the parts of DDL that the server has accepted. `None` means that a part is not understood.

mod alter;
mod column;
mod cursor;
mod data_type;
mod formula;
mod key;
mod literal;
mod options;
mod partition;
mod table;

pub use alter::{
    Alteration, ColumnChange, ColumnNames, Dropped, Exchange, Position, alteration, create_index,
};
pub use cursor::TableSyntax;
pub use data_type::{fit_varchar, sequence_type};
pub use key::{ForeignKeySpec, IndexSpec, Key};
pub use options::{Options, charset_clause};
pub use plimsoll_mysql::sql::Cursor;
pub use table::{TableBody, table_body};
