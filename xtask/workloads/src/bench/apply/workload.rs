//! The workloads of `bench apply`.

use anyhow::Result;

use super::super::Bench;
use super::order_entry;
use crate::bench::load::sysbench::{Load, SCHEMA, Tables, Until};
use crate::cluster::{Cluster, Flavor, Server};

/// Sessions that write the backlog.
const SESSIONS: u32 = 8;
/// One session writes it, because several would deadlock.
const UNIQUE_REUSE: [&str; 3] = [
    "CREATE TABLE sbtest.latest (id INT AUTO_INCREMENT PRIMARY KEY, name INT UNIQUE, pad CHAR(64))",
    "CREATE DATABASE generator",
    "CREATE PROCEDURE generator.run(wanted INT) WHILE wanted > 0 DO SET wanted = wanted - 1; \
     REPLACE INTO sbtest.latest (name, pad) VALUES (FLOOR(RAND() * 5000), SHA2(wanted, 256)); END WHILE",
];

/// What the backlog consists of, and how the replica is set up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Workload {
    /// sysbench write-only on 100,000 rows, all in the buffer pool.
    InMemory,
    /// The writing transactions of an order-entry system shaped like TPC-C, with 2 warehouses.
    OrderEntry,
    /// The same with TPC-C's foreign keys.
    ForeignKeys,
    /// REPLACE of one row, by a secondary unique key.
    UniqueReuse,
    /// sysbench write-only with uniform keys on 800,000 rows, a 32 MiB buffer pool and slow page reads.
    DiskBound,
    /// As disk-bound, at a cluster's only replica, which writes its own binlog. One session applies it.
    DiskBoundBinlog,
    /// As disk-bound, in transactions of 2,000 updates. One session applies each.
    DiskBoundLarge,
    /// As in-memory, at a replica that writes its own binlog. Our side has quorum durability.
    ReplicaBinlog,
    /// The same at a cluster's only replica, which flushes each commit.
    OnlyReplicaBinlog,
}

impl Workload {
    pub fn name(self) -> &'static str {
        match self {
            Workload::InMemory => "in-memory",
            Workload::OrderEntry => "order-entry",
            Workload::ForeignKeys => "foreign-keys",
            Workload::UniqueReuse => "unique-reuse",
            Workload::OnlyReplicaBinlog => "only-replica-binlog",
            Workload::DiskBound => "disk-bound",
            Workload::DiskBoundBinlog => "disk-bound-binlog",
            Workload::DiskBoundLarge => "disk-bound-large",
            Workload::ReplicaBinlog => "replica-binlog",
        }
    }

    /// The target for our rate divided by the native one.
    pub fn aim(self) -> f64 {
        match self {
            Workload::InMemory => 3.0,
            Workload::OrderEntry | Workload::ForeignKeys => 2.0,
            Workload::DiskBound | Workload::DiskBoundLarge => 1.5,
            Workload::UniqueReuse
            | Workload::ReplicaBinlog
            | Workload::OnlyReplicaBinlog
            | Workload::DiskBoundBinlog => 1.0,
        }
    }

    /// The default size of the backlog.
    pub fn transactions(self) -> u32 {
        match self {
            Workload::InMemory | Workload::UniqueReuse => 40_000,
            Workload::OrderEntry | Workload::ForeignKeys | Workload::ReplicaBinlog => 8_000,
            Workload::DiskBound | Workload::DiskBoundBinlog | Workload::OnlyReplicaBinlog => 4_000,
            Workload::DiskBoundLarge => 10,
        }
    }

    /// Lines for the replica's option file while it is measured.
    pub fn replica_options(self, flavor: Flavor) -> String {
        // Native asynchronous I/O would bypass the delay. With buffered reads, the delay is all that a read takes,
        // whatever the local disk. The default scan depth would keep half of so small a pool free.
        let small_pool = "innodb_buffer_pool_size=32M\ninnodb_lru_scan_depth=100\n\
                          innodb_use_native_aio=0\ninnodb_flush_method=fsync\n";
        let binlog = match flavor {
            Flavor::Mariadb => "log_slave_updates=ON\n",
            Flavor::Mysql => "log_replica_updates=ON\n",
        };
        let lines =
            [self.is_disk_bound().then_some(small_pool), self.has_binlog().then_some(binlog)];
        lines.into_iter().flatten().collect()
    }

    pub fn has_binlog(self) -> bool {
        matches!(
            self,
            Workload::ReplicaBinlog | Workload::OnlyReplicaBinlog | Workload::DiskBoundBinlog
        )
    }

    pub fn is_disk_bound(self) -> bool {
        matches!(self, Workload::DiskBound | Workload::DiskBoundBinlog | Workload::DiskBoundLarge)
    }

    pub fn is_order_entry(self) -> bool {
        matches!(self, Workload::OrderEntry | Workload::ForeignKeys)
    }

    /// Creates and fills the tables.
    pub async fn prepare(self, bench: Bench, source: &Server) -> Result<()> {
        Cluster::run(source, &format!("CREATE DATABASE {SCHEMA}")).await?;
        match self {
            Workload::OrderEntry | Workload::ForeignKeys => {
                order_entry::prepare(source, bench.size(100, 1), self == Workload::ForeignKeys)
                    .await
            }
            Workload::UniqueReuse => {
                for statement in UNIQUE_REUSE {
                    Cluster::run(source, statement).await?;
                }
                Ok(())
            }
            _ => self.sysbench(bench, source).prepare().await,
        }
    }

    /// Commits about `transactions`, and returns how many.
    pub async fn write(self, bench: Bench, source: &Server, transactions: u32) -> Result<u64> {
        let (load, until) = (self.sysbench(bench, source), Until::Transactions(transactions));
        Ok(match self {
            Workload::UniqueReuse => order_entry::run(source, 1, transactions).await?,
            Workload::OrderEntry | Workload::ForeignKeys => {
                order_entry::run(source, SESSIONS, transactions).await?
            }
            Workload::DiskBoundLarge => {
                // Several sessions would deadlock.
                let options =
                    ["--rand-type=uniform", "--index_updates=1000", "--non_index_updates=1000"];
                Load { threads: 1, ..load }.run_with(until, &options).await?.transactions
            }
            Workload::DiskBound | Workload::DiskBoundBinlog => {
                load.run_with(until, &["--rand-type=uniform"]).await?.transactions
            }
            _ => load.run(until).await?.transactions,
        })
    }

    fn sysbench(self, bench: Bench, server: &Server) -> Load<'_> {
        let rows = if self.is_disk_bound() { 200_000 } else { 25_000 };
        let tables = Tables { number: 4, rows: bench.size(rows, 1_000) };
        Load { server, tables, script: "oltp_write_only", threads: SESSIONS, rate: None }
    }
}
