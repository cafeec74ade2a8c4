//! What must be known of a session to read its SQL as the server does.

use plimsoll_mysql::server::Flavor;

/// A session as it is before the statement runs. Servers report changes in their OK packets
/// (`session_track_system_variables`): pass them to [`Facts::note_variable`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    pub flavor: Flavor,
    /// How quotes are read.
    pub sql_mode: SqlMode,
    /// The character set of the client's SQL.
    pub charset: Charset,
    /// From the status flags of the last OK or EOF packet.
    pub transaction: Transaction,
    /// From the same flags: without it every read begins a transaction.
    pub autocommit: bool,
    /// An earlier statement left a [`Trace::Session`](super::Trace), so every statement goes to the source.
    pub pinned: bool,
    /// The default database is a server's own ([`is_local`]).
    pub local_database: bool,
}

impl Facts {
    /// A fresh session with the flavor's defaults.
    pub fn new(flavor: Flavor) -> Facts {
        Facts {
            flavor,
            sql_mode: SqlMode::default(),
            charset: Charset::Utf8,
            transaction: Transaction::None,
            autocommit: true,
            pinned: false,
            local_database: false,
        }
    }

    /// Records a session variable's new value. Variables that do not affect parsing are ignored.
    pub(crate) fn note_variable(&mut self, variable: &str, value: &str) {
        match variable {
            "sql_mode" => self.sql_mode = SqlMode::of(value),
            "character_set_client" => self.charset = Charset::of(value),
            _ => {}
        }
    }
}

/// Whether a transaction is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Transaction {
    #[default]
    None,
    /// May write, and runs at the source.
    ReadWrite,
    /// Cannot write, and stays where it began.
    ReadOnly,
}

/// How `sql_mode` affects parsing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SqlMode {
    /// ANSI_QUOTES: `"a"` is a name.
    pub ansi_quotes: bool,
    /// NO_BACKSLASH_ESCAPES: `'\'` is a string of one letter.
    pub no_backslash_escapes: bool,
    /// ORACLE or MSSQL: another grammar, which is not parsed here. Every statement goes to the source.
    pub foreign: bool,
}

impl SqlMode {
    /// Reads the variable's value.
    pub fn of(value: &str) -> SqlMode {
        let has = |mode: &str| value.split(',').any(|word| word.eq_ignore_ascii_case(mode));
        SqlMode {
            // Servers report combined modes such as ANSI together with their parts.
            ansi_quotes: has("ANSI_QUOTES"),
            no_backslash_escapes: has("NO_BACKSLASH_ESCAPES"),
            foreign: has("ORACLE") || has("MSSQL"),
        }
    }
}

/// What a byte above 127 may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Charset {
    /// Part of a letter.
    Utf8,
    /// A letter, or a blank; never a quote.
    Plain,
    /// The first half of a letter whose second half looks like ASCII.
    Shifting,
}

impl Charset {
    /// By the servers' name for it.
    pub fn of(name: &str) -> Charset {
        match name {
            "utf8" | "utf8mb3" | "utf8mb4" => Charset::Utf8,
            "big5" | "cp932" | "gb18030" | "gbk" | "sjis" => Charset::Shifting,
            _ => Charset::Plain,
        }
    }
}

/// Schemas whose tables differ by server, or are the server's own business.
const LOCAL: [&str; 5] = ["information_schema", "mysql", "performance_schema", "plimsoll", "sys"];

/// Whether a database's tables differ from server to server.
pub fn is_local(database: &[u8]) -> bool {
    LOCAL.iter().any(|name| database.eq_ignore_ascii_case(name.as_bytes()))
}
