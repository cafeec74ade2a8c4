//! The packets of consecutive transactions at a replica that writes its own binlog. Pure.
//!
//! A BINLOG statement must be the last of its packet, so a transaction takes at least one. It commits by autocommit, or
//! with a COMMIT at the head of the next packet.

use plimsoll_mysql::server::Flavor;

use super::engines::Engines;
use crate::apply::plan::changes::Changes;
use crate::apply::plan::packet::{self, PacketLimit};
use crate::apply::plan::work::Apply;
use crate::gtids::server::log_as;

const COMMIT: &str = "COMMIT;";

pub struct Encoder {
    flavor: Flavor,
    /// A failure is retried in this session, which must know what has committed. So COMMIT is a packet of its own.
    retries: bool,
    checksum: bool,
    limit: PacketLimit,
    /// The statements that gave the last transaction its GTID.
    named: Vec<String>,
    /// That transaction waits for its COMMIT.
    open: bool,
}

impl Encoder {
    pub fn new(flavor: Flavor, retries: bool, checksum: bool, limit: PacketLimit) -> Encoder {
        Encoder { flavor, retries, checksum, limit, named: Vec::new(), open: false }
    }

    /// When their first statement has succeeded, the transaction before this one is committed.
    pub fn packets(&mut self, apply: &Apply, engines: &Engines) -> Vec<Vec<u8>> {
        let named = log_as(apply.origin.gtid.as_ref());
        let same = named.iter().zip(&self.named).take_while(|(new, old)| new == old).count();
        // The last statement holds for one transaction only.
        let head = format!("{}{};", self.commit(), named[same.min(named.len() - 1)..].join(";"));
        self.named = named;
        let Changes { parts, tables, .. } = &apply.changes;
        // Under autocommit, MySQL neither logs nor releases the GTID of a BINLOG statement that changes no row.
        if self.flavor == Flavor::Mariadb
            && !self.retries
            && tables.iter().all(|table| engines.rolls_back(table))
            && let Some(packet) = packet::one_statement(&head, parts, self.checksum, self.limit)
        {
            return vec![packet];
        }
        let begin = head + "BEGIN;";
        let mut packets = packet::packets(&begin, parts.iter(), COMMIT, self.checksum, self.limit);
        self.open = !self.retries && packets.pop_if(|last| last == COMMIT.as_bytes()).is_some();
        packets
    }

    /// The packet after the last transaction's.
    pub fn end(mut self) -> String {
        [self.commit(), stop_logging(self.flavor)].concat()
    }

    fn commit(&mut self) -> &'static str {
        if std::mem::take(&mut self.open) { COMMIT } else { "" }
    }
}

pub fn stop_logging(flavor: Flavor) -> &'static str {
    match flavor {
        Flavor::Mysql => "SET gtid_next='AUTOMATIC';SET sql_log_bin=0",
        Flavor::Mariadb => "SET sql_log_bin=0",
    }
}
