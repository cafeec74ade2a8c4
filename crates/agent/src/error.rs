//! What ends an epoch, an applier or an agent.

use plimsoll_mysql::server;
use plimsoll_mysql::tail;
use plimsoll_mysql_backend::apply;
use plimsoll_node::cluster::ErrorClass;
use plimsoll_node::explain::Code;
use plimsoll_replication::log;
use plimsoll_replication::report;
use plimsoll_replication::ship;
use plimsoll_replication::stamp;
use plimsoll_replication::timestamp;
use wal::BinlogPosition;

/// An error of an agent's parts. Its class says what the supervisor does.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The server's SQL session.
    #[error(transparent)]
    Server(#[from] server::Error),
    /// `agent.server.start` in the configuration.
    #[error("agent.server.start")]
    StartSet(#[from] plimsoll_mysql::binlog::BadGtidSet),
    /// The server's binlog.
    #[error(transparent)]
    Tail(#[from] tail::Error),
    /// The members.
    #[error(transparent)]
    Ship(#[from] ship::Error),
    /// This member's log.
    #[error(transparent)]
    Log(#[from] log::Error),
    /// The timestamp servers.
    #[error(transparent)]
    Timestamp(#[from] timestamp::Error),
    /// Stamping.
    #[error(transparent)]
    Stamp(#[from] stamp::Error),
    /// The coordinator.
    #[error(transparent)]
    Coordinator(#[from] report::Error),
    /// The applier.
    #[error(transparent)]
    Apply(#[from] apply::Error),
    /// The server cannot be a source as it is.
    #[error("{host}:{port} cannot be the source yet: {problems}")]
    NotASource {
        /// Host.
        host: String,
        /// Port.
        port: u16,
        /// Each with its way out.
        problems: String,
    },
    /// The binlog ends before the adopted log, or holds something else there.
    #[error(
        "{server} has lost acknowledged data: the log has its transactions up to \
         {position}{gtid}, but {found}. It cannot be the source. Rebuild it from a replica's \
         backup, or promote another server"
    )]
    LostItsTail {
        /// The server's identity.
        server: String,
        /// The log's end in its binlog.
        position: BinlogPosition,
        /// The last transaction's GTID, in brackets.
        gtid: String,
        /// What stands there instead.
        found: String,
    },
    /// Another server than the one the log follows.
    #[error(
        "the log was captured from server {logged}, but this agent's server is {here}, which was \
         never a replica of it and cannot become the source"
    )]
    OtherServer {
        /// In the log.
        logged: String,
        /// Here.
        here: String,
    },
    /// Another server is the source, and clients may still write to this one.
    #[error(
        "another server is the source now, and this one still takes clients ({waiting} COMMITs \
         wait there and will never be acknowledged)"
    )]
    StillOpen {
        /// Sessions whose COMMIT waits.
        waiting: u64,
    },
    /// A former source has what no quorum had, and it is not undone automatically.
    #[error(
        "this server was the source, and after {end} it has {what}, which the cluster's log \
         lacks. That is not undone automatically: {why}. Run `plimsoll rejoin --replica NAME` to \
         see the transactions and to replay or drop them"
    )]
    Ahead {
        /// The log's end in its binlog.
        end: BinlogPosition,
        /// What comes behind it.
        what: String,
        /// What is in the way.
        why: String,
    },
    /// A source that is to hand over has a transaction that only its own XA COMMIT ends.
    #[error("the source has {what}: end it with XA COMMIT or XA ROLLBACK, then retry")]
    Prepared {
        /// Which.
        what: String,
    },
    /// A server does not go over to native replication, or come from it.
    #[error("{why}")]
    Native {
        /// What is missing, and what to do.
        why: String,
    },
    /// A file of rejoin in the agent's `data_dir` cannot be written or removed.
    #[error("cannot write to agent.data_dir")]
    StateFile(#[source] std::io::Error),
    /// A newer epoch was promised.
    #[error("this source is fenced: {by} has accepted a newer epoch")]
    Fenced {
        /// Who, or the coordinator.
        by: String,
    },
    /// The rule was changed without the consent of the one under which this epoch begins.
    #[error(
        "the quorum policy was replaced while this epoch was starting: a new epoch starts under \
         the new policy"
    )]
    RuleGivenUp,
    /// The server was restarted under the agent: a new shipper start (I17).
    #[error("the server has stopped or restarted")]
    Restarted,
    /// What this server had beyond the log was undone in the epoch that it began: the place where that
    /// began is no more (I17).
    #[error("the server's binlog was reset after an undo, so a new epoch starts")]
    BeginsAnew,
    /// The system gave a role no event queue.
    #[error("the agent cannot start a runtime: check the limits on open files and threads")]
    Runtime(#[source] std::io::Error),
    /// A panic in a task.
    #[error("a task of the agent failed")]
    RoleTask,
}

impl Error {
    /// What the supervisor does.
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Server(error) => error.class(),
            Error::Tail(error) => error.class(),
            Error::Ship(error) => error.class(),
            Error::Log(error) => error.class(),
            Error::Timestamp(error) => error.class(),
            Error::Stamp(error) => error.class(),
            Error::Coordinator(error) => error.class(),
            Error::Apply(error) => error.class(),
            Error::Fenced { .. } => ErrorClass::Fenced,
            Error::Restarted | Error::BeginsAnew | Error::RuleGivenUp => ErrorClass::Reconnect,
            Error::NotASource { .. }
            | Error::StillOpen { .. }
            | Error::Prepared { .. }
            | Error::Native { .. } => ErrorClass::Retry,
            Error::Ahead { .. } => ErrorClass::Fatal,
            Error::StateFile(_) => ErrorClass::Retry,
            Error::LostItsTail { .. } | Error::OtherServer { .. } => ErrorClass::Fatal,
            Error::StartSet(_) | Error::Runtime(_) | Error::RoleTask => ErrorClass::Fatal,
        }
    }

    /// Its page.
    pub fn code(&self) -> Code {
        match self {
            Error::Server(error) => error.code(),
            Error::StartSet(_) => Code::CONFIG_VALUE,
            Error::Tail(error) => error.code(),
            Error::Ship(error) => error.code(),
            Error::Log(error) => error.code(),
            Error::Timestamp(error) => error.code(),
            Error::Stamp(error) => error.code(),
            Error::Coordinator(error) => error.code(),
            Error::Apply(error) => error.code(),
            Error::NotASource { .. } => Code::NOT_A_SOURCE,
            Error::LostItsTail { .. } => Code::LOST_ITS_TAIL,
            Error::OtherServer { .. } => Code::OTHER_SERVER,
            Error::StillOpen { .. } => Code::FORMER_OPEN,
            Error::Ahead { .. } => Code::FORMER_AHEAD,
            Error::Prepared { .. } => Code::SWITCHOVER,
            Error::Native { .. } => Code::NATIVE_REFUSED,
            Error::StateFile(_) => Code::LOG_IO,
            Error::Fenced { .. } => Code::FENCED,
            Error::Restarted => Code::SERVER_RESTARTED,
            Error::BeginsAnew => Code::UNDONE,
            Error::RuleGivenUp => Code::QUORUM_DEGRADED,
            Error::Runtime(_) => Code::NO_THREAD,
            Error::RoleTask => Code::DEFECT,
        }
    }
}

/// What ends an epoch. [`Error`] is public, and cannot gain a variant for PostgreSQL.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error(transparent)]
    Agent(Error),
    #[error(transparent)]
    Postgres(#[from] plimsoll_postgres::Error),
    /// The binlog does not continue the log.
    #[error("{}", .0.text)]
    Discontinuous(plimsoll_node::explain::Coded),
    #[error("the source's address leads to another server now")]
    Moved,
    #[error("a transaction has just arrived")]
    StillWritten,
}

impl<E: Into<Error>> From<E> for Failure {
    fn from(error: E) -> Failure {
        Failure::Agent(error.into())
    }
}

impl Failure {
    pub fn class(&self) -> ErrorClass {
        match self {
            Failure::Agent(error) => error.class(),
            Failure::Postgres(error) => error.class(),
            Failure::Discontinuous(_) => ErrorClass::Fatal,
            // The next epoch starts at once, without an alarm.
            Failure::Moved => ErrorClass::Fenced,
            Failure::StillWritten => ErrorClass::Retry,
        }
    }

    pub fn code(&self) -> Code {
        match self {
            Failure::Agent(error) => error.code(),
            Failure::Postgres(error) => error.code(),
            Failure::Discontinuous(why) => why.code,
            Failure::Moved => Code::OTHER_SERVER,
            Failure::StillWritten => Code::CUTOVER,
        }
    }
}
