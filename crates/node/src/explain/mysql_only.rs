//! What a cluster with a PostgreSQL source does not offer, and what to use instead (PLM577).

use super::{Code, Coded};

/// A feature that needs a binlog, or servers that speak MySQL's protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MysqlOnly {
    Accept,
    Adopt,
    Applier,
    ChangeFeed,
    Gtid,
    PostgresReplica,
    Rejoin,
    Restore,
    Router,
    Statements,
    Undo,
    Verify,
}

impl MysqlOnly {
    /// The error for a request of it.
    pub fn refusal(self) -> Coded {
        let (feature, instead) = match self {
            MysqlOnly::Accept => (
                "`plimsoll accept`",
                "`plimsoll status` shows why a standby cannot be promoted, and `plimsoll member rebuild` copies it again",
            ),
            MysqlOnly::Adopt => (
                "`plimsoll adopt`",
                "start the backup as a standby, and its agent finds its position; or run `plimsoll member rebuild`",
            ),
            MysqlOnly::Applier => (
                "`plimsoll replica show|retry|skip`",
                "a standby replays WAL itself and cannot skip any, so see `plimsoll status` and the server's log",
            ),
            MysqlOnly::ChangeFeed => {
                ("the change feed", "use logical decoding, for example with pg_recvlogical")
            }
            MysqlOnly::Gtid => (
                "a search by GTID",
                "WAL has none. Get a token from the source's agent without gtid, or use `plimsoll log find --wal-location`",
            ),
            MysqlOnly::PostgresReplica => (
                "[agent.postgres]",
                "this member acts only as a witness. A standby uses [agent.postgres_server]",
            ),
            MysqlOnly::Rejoin => (
                "`plimsoll rejoin`",
                "the agent of a former primary runs pg_rewind; if it asks for consent, run `plimsoll rewind`",
            ),
            MysqlOnly::Restore => (
                "`plimsoll restore`",
                "use PostgreSQL's point-in-time recovery, with a base backup and archive_command; \
                 --log DIR --until timestamp:TIME prints its target",
            ),
            MysqlOnly::Router => (
                "the router, with SQL over HTTP,",
                "remove [router], and let clients list all servers with target_session_attrs=read-write, or use /v1/role",
            ),
            MysqlOnly::Statements => (
                "a search for statements or rows",
                "WAL has no SQL text. Search by --time or --wal-location, or use pg_waldump",
            ),
            MysqlOnly::Undo => ("`plimsoll log undo`", "use PostgreSQL's point-in-time recovery"),
            MysqlOnly::Verify => (
                "`plimsoll verify`",
                "standbys are physical copies; check them with pg_amcheck and data checksums",
            ),
        };
        let text = format!("{feature} is not available with a PostgreSQL source: {instead}");
        Coded::new(Code::NOT_FOR_POSTGRES, text)
    }
}
