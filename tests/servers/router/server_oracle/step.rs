//! What a sequence consists of. Any subset of its steps is a valid sequence too, so that it can be shrunk.

use std::fmt;

use crate::servers::router::raw_client::Login;

/// How many prepared statements a sequence can hold at a time.
pub const HANDLES: usize = 3;

#[derive(Debug, Clone)]
pub struct Sequence {
    /// How to repeat it.
    pub name: String,
    pub login: Login,
    pub steps: Vec<Step>,
}

#[derive(Debug, Clone)]
pub enum Step {
    Query(Sql),
    /// Into a handle. A statement that was there stays open.
    Prepare(usize, Sql),
    Execute(Execution),
    /// So many bytes for the first parameter.
    LongData(usize, usize),
    /// So many rows.
    Fetch(usize, u32),
    ResetStatement(usize),
    CloseStatement(usize),
    /// `COM_STMT_BULK_EXECUTE` with two rows.
    Bulk {
        handle: usize,
        resend_types: bool,
    },
    InitDb(&'static str),
    SetOption(u16),
    FieldList,
    Ping,
    Reset,
    ChangeUser {
        database: Option<&'static str>,
        collation: u8,
    },
    UnknownCommand(u8),
    /// The next so many commands are sent without waiting for replies, where a client can.
    Pipeline(usize),
    Switchover,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Execution {
    pub handle: usize,
    /// Of every parameter: 0 is NULL, odd values are integers, even values are strings.
    pub value: u8,
    pub cursor: bool,
    /// Even if the types have not changed.
    pub resend_types: bool,
    /// Uses MariaDB's id -1 for the statement that was prepared last.
    pub as_latest: bool,
    /// Makes the first parameter so long that the packet has this length.
    pub packet_len: Option<usize>,
}

/// Statements with the tags that `statements.txt` explains.
#[derive(Clone, Default)]
pub struct Sql {
    pub text: String,
    pub tags: Vec<&'static str>,
    /// Appends a comment so that the packet has this length.
    pub packet_len: Option<usize>,
}

impl Sql {
    pub fn new(text: &str) -> Sql {
        Sql { text: text.to_owned(), ..Sql::default() }
    }

    pub fn is(&self, tag: &str) -> bool {
        self.tags.contains(&tag)
    }

    pub fn parameters(&self) -> usize {
        self.text.matches('?').count()
    }
}

impl fmt::Debug for Sql {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.300}", self.text)?;
        self.packet_len.map_or(Ok(()), |len| write!(f, " /* up to {len} bytes */"))
    }
}

impl Step {
    /// The prepared statement whose id the step needs.
    pub fn handle(&self) -> Option<usize> {
        match *self {
            Step::Execute(Execution { handle, .. })
            | Step::LongData(handle, _)
            | Step::Fetch(handle, _)
            | Step::ResetStatement(handle)
            | Step::CloseStatement(handle)
            | Step::Bulk { handle, .. } => Some(handle),
            _ => None,
        }
    }

    /// The name of its variant.
    pub fn kind(&self) -> &'static str {
        match self {
            Step::Query(_) => "query",
            Step::Prepare(..) => "prepare",
            Step::Execute(_) => "execute",
            Step::LongData(..) => "long data",
            Step::Fetch(..) => "fetch",
            Step::ResetStatement(_) => "reset statement",
            Step::CloseStatement(_) => "close statement",
            Step::Bulk { .. } => "bulk execute",
            Step::InitDb(_) => "init db",
            Step::SetOption(_) => "set option",
            Step::FieldList => "field list",
            Step::Ping => "ping",
            Step::Reset => "reset",
            Step::ChangeUser { .. } => "change user",
            Step::UnknownCommand(_) => "unknown command",
            Step::Pipeline(_) => "pipeline",
            Step::Switchover => "switchover",
        }
    }
}

impl Sequence {
    pub fn generates_ids(&self) -> bool {
        self.steps.iter().any(
            |step| matches!(step, Step::Query(sql) | Step::Prepare(_, sql) if sql.is("generates")),
        )
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Login { flags, mariadb, collation, database } = self.login;
        let names = flags.iter_names().map(|(name, _)| name);
        let names = names.chain(mariadb.iter_names().map(|(name, _)| name));
        let names: Vec<_> = names.filter_map(|name| name.rsplit("CLIENT_").next()).collect();
        writeln!(f, "  login: database {database:?}, collation {collation}, {}", names.join(" "))?;
        self.steps.iter().enumerate().try_for_each(|(at, step)| writeln!(f, "  {at}: {step:?}"))
    }
}
