//! Writes every kind of transaction through a series of failovers.

use mysql_async::prelude::Queryable;

use crate::servers::failover::follows;
use crate::support::ledger::Ledger;
use crate::support::operator::{self, SOON};
use crate::support::playground::Server;
use crate::support::{Flavor, Playground, Result, Signal, sql, wait};

/// The ids of a round's orders are `10 * round` plus these.
const PLAIN: u64 = 1;
const CHUNKED: u64 = 2;
pub const COMPRESSED: u64 = 3;
const XA: u64 = 4;

pub struct Workload<'a> {
    play: &'a Playground,
    flavor: Flavor,
    pub source: Server,
    round: u64,
}

impl<'a> Workload<'a> {
    /// The cluster needs automatic promotion, and `shop.orders`.
    pub fn new(play: &'a Playground, flavor: Flavor) -> Result<Workload<'a>> {
        Ok(Workload { play, flavor, source: play.source()?, round: 0 })
    }

    /// Writes, and then replaces the source. Four rounds go through all ways, and leave no XA transaction prepared.
    pub async fn round(&mut self) -> Result<()> {
        self.round += 1;
        self.write().await?;
        let old = self.source.name.clone();
        let agent = format!("{old}-agent");
        match self.round % 4 {
            1 => self.replace_source(&[&old, &agent], None).await,
            2 => {
                self.replace_source(&[&old], None).await?;
                self.commit_xa(self.round - 1).await?;
                self.commit_xa(self.round).await
            }
            // With a prepared XA transaction, a switchover is refused, and a former source cannot undo its tail.
            step => {
                self.commit_xa(self.round).await?;
                let servers = self.play.ready()?.servers;
                let ledger = Ledger::start_following(&self.source, &servers, 2).await?;
                let killed: &[&str] = if step == 3 { &[&old] } else { &[] };
                self.replace_source(killed, Some(&ledger)).await?;
                ledger.stop().await.map(drop)
            }
        }
    }

    async fn write(&self) -> Result<()> {
        let (round, id) = (self.round, |kind: u64| 10 * self.round + kind);
        let insert =
            |kind, value| format!("INSERT INTO shop.orders VALUES ({}, {value})", id(kind));
        let mut statements = vec![
            insert(PLAIN, "NULL"),
            format!("CREATE TABLE shop.t{round} (id INT PRIMARY KEY)"),
            format!("ALTER TABLE shop.t{round} ADD v LONGBLOB"),
            "BEGIN".to_owned(),
            insert(CHUNKED, "NULL"),
        ];
        let large = |row| format!("INSERT INTO shop.t{round} VALUES ({row}, REPEAT('x', 500000))");
        statements.extend((0..4).map(large));
        let compression = match self.flavor {
            Flavor::Mariadb => "GLOBAL log_bin_compress",
            Flavor::Mysql => "binlog_transaction_compression",
        };
        statements.extend([
            "COMMIT".to_owned(),
            format!("SET {compression} = ON"),
            insert(COMPRESSED, "REPEAT('y', 5000)"),
            format!("SET {compression} = OFF"),
            "FLUSH NO_WRITE_TO_BINLOG BINARY LOGS".to_owned(),
            format!("XA START 'x{round}'"),
            insert(XA, "NULL"),
            format!("XA END 'x{round}'"),
            format!("XA PREPARE 'x{round}'"),
        ]);
        let mut session = sql::connect(&self.source).await?;
        for statement in statements {
            session.query_drop(statement).await?;
        }
        Ok(session.disconnect().await?)
    }

    async fn commit_xa(&self, round: u64) -> Result<()> {
        let commit = format!("XA COMMIT 'x{round}'");
        wait::until("its session has ended", SOON, async || {
            sql::run(&self.source, &[&commit]).await
        })
        .await
    }

    /// By a switchover if nothing is `killed`. `load` keeps COMMITs in flight meanwhile.
    async fn replace_source(&mut self, killed: &[&str], load: Option<&Ledger>) -> Result<()> {
        let (play, old) = (self.play, self.source.name.clone());
        let mut others = play.ready()?.servers;
        others.retain(|server| server.name != old);
        for other in &others {
            operator::promotable(play, &other.name).await?;
        }
        let replace = async {
            match killed {
                [] => operator::switchover(play, &others[0].name).await.map(drop),
                _ => operator::stop(play, killed, Signal::Kill).await,
            }
        };
        match load {
            Some(load) => load.during(replace).await?,
            None => replace.await?,
        }
        self.source = play.server(&operator::protected(play, &old).await?)?;
        operator::start(play, killed).await?;
        follows(play, &old).await?;
        // Readers at the other replica have to change members too.
        for replica in others.iter().filter(|server| server.name != self.source.name) {
            play.restart(&format!("{}-agent", replica.name)).await?;
            follows(play, &replica.name).await?;
        }
        Ok(())
    }
}
