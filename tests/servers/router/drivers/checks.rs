//! What every driver must be able to do through the router. Each check uses its own rows of the table `t`.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::catalog::{Cancel, Driver};
use super::program::{POOL_SIZE, Program};
use crate::servers::router::connect;
use crate::support::operator::SOON;
use crate::support::{Playground, Result, compare, ensure, sql, wait};

/// Fills a new database.
pub const SCHEMA: [&str; 2] = [
    "CREATE TABLE t (id INT PRIMARY KEY, v VARCHAR(40) NOT NULL DEFAULT 'new') CHARSET utf8mb4",
    "INSERT INTO t (id) VALUES (1), (2), (3), (4), (5), (6)",
];
/// The table after all checks and the switchover.
pub const FINAL_ROWS: &str = "1,read only;2,token;3,committed;4,second;5,multi;6,after;\
                              10,it's ü 🚢 \\;11,new;12,new;13,new;20,new;21,new;22,new";

const SELECT: &str = "SELECT v FROM t WHERE id = ?";
const UPDATE: &str = "UPDATE t SET v = ? WHERE id = ?";
/// Outlasts every deadline of the test. It has one row, because a server takes 5 s for each SLEEP to notice a disconnect.
const SLOW_QUERY: &str = "SELECT id FROM t WHERE id < 2 AND SLEEP(500) = 1";

const ER_BAD_FIELD_ERROR: u16 = 1054;
const ER_DUP_ENTRY: u16 = 1062;
const ER_QUERY_INTERRUPTED: u16 = 1317;
const ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION: u16 = 1792;

/// The checks before the switchover. A program has a connection in every slot before and after each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    Statements,
    ReadsAtReplica,
    NoStaleReads,
    Token,
    Transactions,
    ReadOnlyTransactions,
    MultiStatements,
    Cancel,
    QueryTimeout,
}

impl Check {
    pub const ALL: [Check; 9] = [
        Check::Statements,
        Check::NoStaleReads,
        Check::Token,
        Check::Transactions,
        Check::ReadOnlyTransactions,
        Check::MultiStatements,
        Check::Cancel,
        Check::QueryTimeout,
        // Last, to show that nothing before has pinned a session to the source.
        Check::ReadsAtReplica,
    ];
}

/// One driver's program, with a database of its own.
pub struct Application<'a> {
    pub play: &'a Playground,
    pub driver: &'a Driver,
    pub database: String,
    pub program: Program,
}

impl Application<'_> {
    pub async fn check(&mut self, check: Check) -> Result<()> {
        match check {
            Check::Statements => self.statements().await,
            Check::ReadsAtReplica => self.reads_at_replica().await,
            Check::NoStaleReads => self.no_stale_reads().await,
            Check::Token => self.token().await,
            Check::Transactions => self.transactions().await,
            Check::ReadOnlyTransactions => self.read_only_transactions().await,
            Check::MultiStatements => self.multi_statements().await,
            Check::Cancel => self.cancel().await,
            Check::QueryTimeout => self.query_timeout().await,
        }
    }

    async fn statements(&mut self) -> Result<()> {
        let (program, text) = (&mut self.program, "it's ü 🚢 \\");
        let insert = ["execute", "INSERT INTO t VALUES (?, ?)", "10", text];
        program.expect(0, &insert, "1").await?;
        program.expect_error(0, &insert, ER_DUP_ENTRY).await?;
        let bad = ["execute", "SELECT nonsense FROM t WHERE id = ?", "1"];
        program.expect_error(0, &bad, ER_BAD_FIELD_ERROR).await?;
        program.call(0, &["batch", "INSERT INTO t (id) VALUES (?)", "11", "12", "13"]).await?;
        program.expect(0, &["query", "SELECT id FROM t WHERE id > 9"], "10;11;12;13").await?;
        program.call(0, &["prepare", SELECT]).await?;
        for (id, expected) in [("10", text), ("13", "new"), ("99", "")] {
            program.expect(0, &["run", id], expected).await?;
        }
        Ok(())
    }

    /// The router may use the source while the replica is slow, so each kind of read is repeated until it gets there.
    async fn reads_at_replica(&mut self) -> Result<()> {
        let (program, replica) = (&mut self.program, self.play.replicas()?.remove(0).name);
        let text = ["query", "SELECT v FROM t WHERE id = 11"];
        let prepared = ["execute", SELECT, "11"];
        for slot in 0..POOL_SIZE {
            for (read, in_transaction) in
                [(&text[..], false), (&prepared, false), (&prepared, true)]
            {
                let what = format!("{read:?} at the replica, in a transaction: {in_transaction}");
                // The inner result ends the waiting: no attempt may fail.
                let reached = wait::until(&what, SOON, async || {
                    let server = server_of_read(program, slot, read, in_transaction).await;
                    ensure!(!server.as_ref().is_ok_and(|name| *name != replica), "at the source");
                    Ok(server)
                });
                reached.await??;
            }
        }
        Ok(())
    }

    /// Until the returned connection is dropped, the replica cannot apply a change of this row, or anything after it.
    async fn stall_replica(&self, id: u8) -> Result<Conn> {
        compare::caught_up(self.play).await?;
        let mut conn = sql::connect(&self.play.replicas()?[0]).await?;
        let lock = format!("SELECT v FROM {}.t WHERE id = {id} LOCK IN SHARE MODE", self.database);
        conn.query_drop("BEGIN").await?;
        conn.query_drop(lock).await?;
        Ok(conn)
    }

    async fn no_stale_reads(&mut self) -> Result<()> {
        let lock = self.stall_replica(1).await?;
        let program = &mut self.program;
        for slot in 0..POOL_SIZE {
            // A session whose last statement ran at the source would see the write at any level.
            program.expect(slot, &["execute", SELECT, "1"], "new").await?;
        }
        program.expect(0, &["query", "UPDATE t SET v = 'text' WHERE id = 1"], "1").await?;
        program.expect(1, &["query", "SELECT v FROM t WHERE id = 1"], "text").await?;
        program.expect(1, &["execute", UPDATE, "prepared", "1"], "1").await?;
        program.borrow_again(2).await?;
        program.expect(2, &["execute", SELECT, "1"], "prepared").await?;
        program.call(2, &["begin", "REPEATABLE READ", "READ WRITE"]).await?;
        program.expect(2, &["execute", UPDATE, "read only", "1"], "1").await?;
        program.call(2, &["commit"]).await?;
        program.call(0, &["begin", "REPEATABLE READ", "READ ONLY"]).await?;
        program.expect(0, &["execute", SELECT, "1"], "read only").await?;
        program.call(0, &["commit"]).await?;
        Ok(lock.disconnect().await?)
    }

    /// At the level `token`, nothing but the token keeps the read from the stalled replica.
    async fn token(&mut self) -> Result<()> {
        let lock = self.stall_replica(2).await?;
        let program = &mut self.program;
        program.expect(0, &["execute", UPDATE, "token", "2"], "1").await?;
        program.call(0, &["prepare", "SHOW PLIMSOLL TIMESTAMP"]).await?;
        let token = program.call(0, &["run"]).await?;
        ensure!(!token.is_empty(), "no token after a write");
        program.call(1, &["execute", "SET plimsoll_timestamp = ?", ""]).await?;
        program.call(1, &["execute", "SET plimsoll_timestamp = ?", &token]).await?;
        let select = "SELECT /* plimsoll: consistency=token */ v FROM t WHERE id = ?";
        program.expect(1, &["execute", select, "2"], "token").await?;
        Ok(lock.disconnect().await?)
    }

    async fn transactions(&mut self) -> Result<()> {
        let program = &mut self.program;
        for (end, value, expected) in
            [("rollback", "rolled back", "new"), ("commit", "committed", "committed")]
        {
            program.call(0, &["begin", "READ COMMITTED", "READ WRITE"]).await?;
            program.expect(0, &["execute", UPDATE, value, "3"], "1").await?;
            program.expect(0, &["execute", SELECT, "3"], value).await?;
            program.expect(1, &["execute", SELECT, "3"], "new").await?;
            program.call(0, &[end]).await?;
            program.expect(1, &["execute", SELECT, "3"], expected).await?;
        }
        isolation_levels(program, "READ WRITE").await
    }

    async fn read_only_transactions(&mut self) -> Result<()> {
        let program = &mut self.program;
        isolation_levels(program, "READ ONLY").await?;
        program.call(0, &["begin", "REPEATABLE READ", "READ ONLY"]).await?;
        program.expect(0, &["execute", SELECT, "4"], "second").await?;
        let response = program.exchange(0, &["execute", UPDATE, "refused", "4"]).await?;
        let by_server = format!("error {ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION} ");
        // MySQL's Connector/J does not send the statement.
        let by_driver = "error 0 java.sql.SQLException: Connection is read-only";
        ensure!(response.starts_with(&by_server) || response.starts_with(by_driver), "{response}");
        program.call(0, &["rollback"]).await?;
        // The session can write again.
        program.call(0, &["execute", UPDATE, "second", "4"]).await.map(drop)
    }

    async fn multi_statements(&mut self) -> Result<()> {
        let program = &mut self.program;
        let read = "SELECT v FROM t WHERE id = 5";
        let mixed = format!("{read}; UPDATE t SET v = 'multi' WHERE id = 5; {read}");
        program.expect(0, &["multi", &mixed], "new|multi").await?;
        program.expect(1, &["query", read], "multi").await?;
        program.expect(0, &["multi", &format!("SELECT 1, 2; {read}")], "1,2|multi").await?;
        let failing = "SELECT 1; SELECT nonsense; DELETE FROM t";
        program.expect_error(0, &["multi", failing], ER_BAD_FIELD_ERROR).await?;
        program.expect(0, &["query", read], "multi").await
    }

    async fn cancel(&mut self) -> Result<()> {
        if self.driver.cancel == Cancel::FromOutside {
            let id = self.program.call(0, &["query", "SELECT CONNECTION_ID()"]).await?;
            self.program.send(0, &["query", SLOW_QUERY]).await?;
            self.wait_for_slow_queries(1).await?;
            connect(&self.play.router()?).await?.query_drop(format!("KILL QUERY {id}")).await?;
            let response = self.program.receive().await?;
            ensure!(response.starts_with(&format!("error {ER_QUERY_INTERRUPTED} ")), "{response}");
        } else {
            self.program.call(0, &["start", SLOW_QUERY]).await?;
            self.wait_for_slow_queries(1).await?;
            self.program.expect(0, &["cancel"], "cancelled").await?;
        }
        self.continue_after_interruption().await
    }

    async fn query_timeout(&mut self) -> Result<()> {
        self.program.expect(0, &["timeout", SLOW_QUERY], "timed out").await?;
        self.continue_after_interruption().await
    }

    async fn continue_after_interruption(&mut self) -> Result<()> {
        self.wait_for_slow_queries(0).await?;
        if self.driver.cancel == Cancel::ClosesConnection {
            self.program.borrow_again(0).await?;
        }
        self.program.expect(0, &["execute", SELECT, "6"], "new").await
    }

    /// Counts on all servers.
    async fn wait_for_slow_queries(&self, expected: u64) -> Result<()> {
        let count = format!(
            "SELECT COUNT(*) FROM information_schema.processlist \
             WHERE db = '{}' AND state = 'User sleep'",
            self.database
        );
        wait::until(&format!("{expected} slow queries run"), SOON, async || {
            let mut running = 0;
            for server in self.play.ready()?.servers {
                running += sql::number(&server, &count).await?;
            }
            ensure!(running == expected, "{running} run");
            Ok(())
        })
        .await
    }

    /// Returns all connections to the pool but that of slot 0, which keeps a setting and a prepared statement.
    /// Returns the connection ids.
    pub async fn before_switchover(&mut self) -> Result<Vec<String>> {
        self.program.call(0, &["query", "SET time_zone = '+03:00'"]).await?;
        self.program.call(0, &["prepare", "SELECT v, @@time_zone FROM t WHERE id = ?"]).await?;
        self.program.expect(0, &["run", "6"], "new,+03:00").await?;
        for slot in 0..POOL_SIZE {
            // Every session has a connection to the old source.
            self.program.call(slot, &["execute", UPDATE, "new", "6"]).await?;
        }
        let ids = self.connection_ids().await?;
        for slot in 1..POOL_SIZE {
            self.program.call(slot, &["release"]).await?;
        }
        Ok(ids)
    }

    /// Pools replace a broken connection silently, so the ids must be those from before.
    pub async fn after_switchover(&mut self, ids: &[String]) -> Result<()> {
        for slot in 1..POOL_SIZE {
            self.program.call(slot, &["borrow"]).await?;
        }
        for slot in 0..POOL_SIZE {
            let (id, reader) = (format!("2{slot}"), (slot + 1) % POOL_SIZE);
            let insert = ["execute", "INSERT INTO t (id) VALUES (?)", &id];
            self.program.expect(slot, &insert, "1").await?;
            self.program.expect(reader, &["execute", SELECT, &id], "new").await?;
        }
        self.program.call(1, &["begin", "READ COMMITTED", "READ WRITE"]).await?;
        self.program.expect(1, &["execute", UPDATE, "after", "6"], "1").await?;
        self.program.call(1, &["commit"]).await?;
        self.program.expect(0, &["run", "6"], "after,+03:00").await?;
        let now = self.connection_ids().await?;
        ensure!(now == ids, "the pool had the connections {ids:?}, and now has {now:?}");
        self.reads_at_replica().await
    }

    async fn connection_ids(&mut self) -> Result<Vec<String>> {
        let mut ids = Vec::new();
        for slot in 0..POOL_SIZE {
            ids.push(self.program.status(slot, "connection_id").await?);
        }
        ids.sort();
        Ok(ids)
    }
}

/// Runs a read of an unchanged row, alone or in a read-only transaction, and returns the server that ran it.
async fn server_of_read(
    program: &mut Program,
    slot: u8,
    read: &[&str],
    in_transaction: bool,
) -> Result<String> {
    if in_transaction {
        program.call(slot, &["begin", "REPEATABLE READ", "READ ONLY"]).await?;
    }
    program.expect(slot, read, "new").await?;
    let server = program.status(slot, "last_statement_at").await?;
    if in_transaction {
        program.call(slot, &["commit"]).await?;
    }
    Ok(server)
}

/// Only READ COMMITTED shows what another connection commits during the transaction.
async fn isolation_levels(program: &mut Program, access: &str) -> Result<()> {
    for (isolation, expected) in [("READ COMMITTED", "second"), ("REPEATABLE READ", "first")] {
        program.expect(1, &["execute", UPDATE, "first", "4"], "1").await?;
        program.call(0, &["begin", isolation, access]).await?;
        program.expect(0, &["execute", SELECT, "4"], "first").await?;
        program.expect(1, &["execute", UPDATE, "second", "4"], "1").await?;
        program.expect(0, &["execute", SELECT, "4"], expected).await?;
        program.call(0, &["commit"]).await?;
    }
    Ok(())
}
