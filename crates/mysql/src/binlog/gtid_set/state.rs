//! The GTID state of a binlog, precise enough to tell two servers' transactions apart.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use wal::Gtid;

use super::{BadGtidSet, MysqlGtidSet};

/// MySQL's GTID set, or MariaDB's `gtid_binlog_state`. Unlike [`super::GtidSet`] it has a sequence number
/// for each MariaDB server: after a failover, two servers have used the same numbers of a domain.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct GtidState {
    mysql: MysqlGtidSet,
    /// (domain, server) to sequence number.
    mariadb: BTreeMap<(u32, u32), u64>,
}

impl GtidState {
    /// Adds the GTIDs from `first` to `last`, which differ in their number only.
    pub fn add_span(&mut self, first: &Gtid, last: &Gtid) {
        match *last {
            Gtid::Mysql { .. } => self.mysql.add_span(first, last),
            Gtid::Mariadb { domain, server, sequence } => {
                let known = self.mariadb.entry((domain, server)).or_default();
                *known = sequence.max(*known);
            }
        }
    }

    /// The part of this state that `other` lacks, if any.
    pub fn not_in(&self, other: &GtidState) -> Option<GtidState> {
        let mut mariadb = self.mariadb.clone();
        mariadb.retain(|origin, sequence| other.mariadb.get(origin).copied() < Some(*sequence));
        let left = GtidState { mysql: self.mysql.subtract(&other.mysql), mariadb };
        (left != GtidState::default()).then_some(left)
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
        gtids.into_iter().for_each(|gtid| state.add_span(&gtid, &gtid));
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
        for (index, ((domain, server), sequence)) in self.mariadb.iter().enumerate() {
            let comma = if index > 0 { "," } else { "" };
            write!(f, "{comma}{domain}-{server}-{sequence}")?;
        }
        Ok(())
    }
}
