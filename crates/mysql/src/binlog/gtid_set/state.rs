//! The GTID state of a binlog, precise enough to tell two servers' transactions apart.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use wal::Gtid;

use super::{BadGtidSet, MariadbGtidList, MysqlGtidSet};

/// MySQL's GTID set, or MariaDB's `gtid_binlog_state`. Unlike [`super::GtidSet`] it has a sequence number
/// for each MariaDB server: after a failover, two servers have used the same numbers of a domain.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GtidState {
    mysql: MysqlGtidSet,
    /// (domain, server) to sequence number.
    mariadb: BTreeMap<(u32, u32), u64>,
}

impl GtidState {
    /// The `server_id` under which a MariaDB replica logs the table of a CREATE TABLE ... SELECT, before its rows get
    /// the statement's GTID. That half is no transaction of the cluster, so no state includes it.
    pub const TABLE_HALF: u32 = u32::from_be_bytes(*b"PLMC");

    /// Adds the GTIDs from `first` to `last`, which differ in their number only.
    pub fn add_span(&mut self, first: &Gtid, last: &Gtid) {
        match *last {
            Gtid::Mysql { .. } => self.mysql.add_span(first, last),
            Gtid::Mariadb { server: GtidState::TABLE_HALF, .. } => {}
            Gtid::Mariadb { domain, server, sequence } => {
                let known = self.mariadb.entry((domain, server)).or_default();
                *known = sequence.max(*known);
            }
        }
    }

    pub fn add(&mut self, gtid: &Gtid) {
        self.add_span(gtid, gtid);
    }

    /// Adds all of `other`.
    pub fn merge(&mut self, other: &GtidState) {
        self.mysql = self.mysql.union(&other.mysql);
        other.mariadb().for_each(|gtid| self.add(&gtid));
    }

    pub fn is_empty(&self) -> bool {
        self.mysql.is_empty() && self.mariadb.is_empty()
    }

    pub fn contains(&self, gtid: &Gtid) -> bool {
        match *gtid {
            Gtid::Mysql { .. } => self.mysql.contains(gtid),
            Gtid::Mariadb { domain, server, sequence } => {
                self.mariadb.get(&(domain, server)) >= Some(&sequence)
            }
        }
    }

    /// The part of this state that `other` lacks.
    #[must_use]
    pub fn without(&self, other: &GtidState) -> GtidState {
        let mut mariadb = self.mariadb.clone();
        mariadb.retain(|origin, sequence| other.mariadb.get(origin).copied() < Some(*sequence));
        GtidState { mysql: self.mysql.subtract(&other.mysql), mariadb }
    }

    /// As [`GtidState::without`], unless nothing is left.
    pub fn not_in(&self, other: &GtidState) -> Option<GtidState> {
        Some(self.without(other)).filter(|left| !left.is_empty())
    }

    /// The GTIDs that one server generated. `origin` is its `server_uuid` (MySQL) or `server_id` (MariaDB).
    #[must_use]
    pub fn generated_by(&self, origin: &str) -> GtidState {
        let mut own = GtidState::default();
        for (first, last) in self.spans() {
            let found = match &last {
                Gtid::Mysql { uuid, .. } => uuid::Uuid::from_bytes_ref(uuid).to_string(),
                Gtid::Mariadb { server, .. } => server.to_string(),
            };
            if found == origin {
                own.add_span(&first, &last);
            }
        }
        own
    }

    /// The missing numbers below the highest one of each UUID and tag. MariaDB's state cannot show any.
    #[must_use]
    pub fn gaps(&self) -> GtidState {
        let mut whole = GtidState::default();
        for (mut first, last) in self.spans() {
            if let Gtid::Mysql { number, .. } = &mut first {
                *number = 1;
            }
            whole.add_span(&first, &last);
        }
        whole.without(self)
    }

    /// The MariaDB domains of which `other` has no GTID.
    #[must_use]
    pub fn domains_not_in(&self, other: &GtidState) -> GtidState {
        let (known, mut mariadb) = (other.domains(), self.mariadb.clone());
        mariadb.retain(|(domain, _), _| known.last(*domain).is_none());
        GtidState { mariadb, ..GtidState::default() }
    }

    pub fn mysql(&self) -> &MysqlGtidSet {
        &self.mysql
    }

    /// The last GTID of each MariaDB domain.
    pub fn domains(&self) -> MariadbGtidList {
        let mut last = MariadbGtidList::new();
        for gtid in self.mariadb() {
            last.add(&gtid);
        }
        last
    }

    /// As a replica's position is set: for `gtid_purged` (MySQL) or `gtid_slave_pos` (MariaDB).
    pub fn position(&self) -> String {
        format!("{}{}", self.mysql, self.domains())
    }

    /// In ascending order within each domain: `gtid_binlog_state` takes the last one as the domain's position.
    pub fn mariadb(&self) -> impl Iterator<Item = Gtid> + use<> {
        let entries = self.mariadb.iter();
        let mut all: Vec<_> =
            entries.map(|(&(domain, server), &sequence)| (domain, sequence, server)).collect();
        all.sort_unstable();
        all.into_iter().map(|(domain, sequence, server)| Gtid::Mariadb { domain, server, sequence })
    }

    fn spans(&self) -> impl Iterator<Item = (Gtid, Gtid)> {
        let mysql = self.mysql.iter().flat_map(|(uuid, tag, intervals)| {
            let gtid = move |number| Gtid::Mysql { uuid: *uuid, tag: tag.to_owned(), number };
            intervals.iter().map(move |part| (gtid(part.start), gtid(part.end - 1)))
        });
        mysql.chain(self.mariadb().map(|gtid| (gtid.clone(), gtid)))
    }
}

impl From<MysqlGtidSet> for GtidState {
    fn from(mysql: MysqlGtidSet) -> GtidState {
        GtidState { mysql, ..GtidState::default() }
    }
}

impl FromIterator<Gtid> for GtidState {
    fn from_iter<I: IntoIterator<Item = Gtid>>(gtids: I) -> GtidState {
        let mut state = GtidState::default();
        gtids.into_iter().for_each(|gtid| state.add(&gtid));
        state
    }
}

impl FromStr for GtidState {
    type Err = BadGtidSet;

    fn from_str(text: &str) -> Result<GtidState, BadGtidSet> {
        if text.contains(':') {
            return text.parse::<MysqlGtidSet>().map(GtidState::from);
        }
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        parts.map(|part| part.parse::<Gtid>().map_err(|_| BadGtidSet(text.to_owned()))).collect()
    }
}

impl fmt::Display for GtidState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.mysql.fmt(f)?;
        for (index, gtid) in self.mariadb().enumerate() {
            let comma = if index > 0 { "," } else { "" };
            write!(f, "{comma}{gtid}")?;
        }
        Ok(())
    }
}

impl Serialize for GtidState {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for GtidState {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<GtidState, D::Error> {
        String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
    }
}
