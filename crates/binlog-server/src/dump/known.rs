//! What a reader that positions by GTID already has, and whether that fits the cluster's history. [pure]

use std::collections::BTreeSet;

use plimsoll_mysql::binlog::{GtidState, MariadbGtidList};
use wal::Gtid;

use super::request::{Gtids, Until};
use crate::binlog::gtids::UNKNOWN_SERVER;
use crate::error::Error;

/// As many as a promotion logs as empty transactions.
const EMPTY_TRANSACTIONS_MAX: u64 = 10_000;
const DIVERGED: &str = "it read them directly from a failed source, or a forced promotion gave them up. Rebuild the reader";

impl Gtids {
    /// The part of `executed` that the reader lacks, as text.
    pub fn lacks(&self, executed: &GtidState) -> Option<String> {
        let missing = match self {
            Gtids::Mysql(set) => executed.mysql().subtract(set).to_string(),
            Gtids::Mariadb(list) => {
                let mut missing = MariadbGtidList::new();
                for last in executed.domains().iter().filter(|last| !reaches(list, last)) {
                    missing.add(&last);
                }
                missing.to_string()
            }
        };
        (!missing.is_empty()).then_some(missing)
    }

    /// Fails if the reader has transactions of this cluster's servers that are not in `executed`. Others are its
    /// own, or come from another channel. `uuid` is its `server_uuid`.
    pub(crate) fn check_within(&self, executed: &GtidState, uuid: &str) -> Result<(), Error> {
        let extra = match self {
            Gtids::Mysql(set) => {
                let extra = GtidState::from(set.subtract(executed.mysql()));
                let origins = executed
                    .mysql()
                    .iter()
                    .map(|(id, ..)| uuid::Uuid::from_bytes_ref(id).to_string());
                let mut ours = GtidState::default();
                origins
                    .filter(|origin| origin != uuid)
                    .for_each(|origin| ours.merge(&extra.generated_by(&origin)));
                ours
            }
            Gtids::Mariadb(list) => {
                let extra =
                    list.iter().filter(|last| !executed.contains(last)).collect::<GtidState>();
                extra.without(&extra.domains_not_in(executed))
            }
        };
        if extra.is_empty() { Ok(()) } else { Err(Error::Ahead(diverged(&extra))) }
    }
}

fn diverged(gtids: &dyn ToString) -> String {
    format!(
        "the reader has transactions that the cluster lacks ({:.200}): {DIVERGED}",
        gtids.to_string()
    )
}

fn parts(gtid: &Gtid) -> (u32, u32, u64) {
    match *gtid {
        Gtid::Mariadb { domain, server, sequence } => (domain, server, sequence),
        Gtid::Mysql { .. } => (0, 0, 0),
    }
}

/// Whether a MariaDB reader is at `gtid`, or after it. After a failover, two servers have used the same numbers.
fn reaches(list: &MariadbGtidList, gtid: &Gtid) -> bool {
    let (domain, server, sequence) = parts(gtid);
    list.last(domain).as_ref().map(parts).is_some_and(|(_, its_server, its_sequence)| {
        its_sequence > sequence
            || its_sequence == sequence && [its_server, UNKNOWN_SERVER].contains(&server)
    })
}

/// Whether a MariaDB state has `gtid`, if only by its sequence number.
fn includes(executed: &GtidState, gtid: &Gtid) -> bool {
    let (domain, _, sequence) = parts(gtid);
    executed.contains(gtid)
        || executed.contains(&Gtid::Mariadb { domain, server: UNKNOWN_SERVER, sequence })
}

/// Follows a reader's GTIDs through a dump.
#[derive(Debug)]
pub struct Known {
    has: Gtids,
    /// MariaDB: the domains in which the reader's position has not been reached.
    seeking: BTreeSet<u32>,
    until: Option<Until>,
}

impl Known {
    /// `executed` is the cluster's set where the dump starts.
    pub fn new(has: Gtids, executed: &GtidState, until: Option<Until>) -> Known {
        let seeking = match &has {
            Gtids::Mariadb(list) => list
                .iter()
                .filter(|last| !includes(executed, last))
                .map(|last| parts(&last).0)
                .collect(),
            Gtids::Mysql(_) => BTreeSet::new(),
        };
        Known { has, seeking, until }
    }

    /// Whether the log's next transaction is to be sent.
    pub fn needs(&mut self, gtid: Option<&Gtid>) -> Result<bool, Error> {
        let Some(gtid) = gtid else {
            let text =
                "the next transaction has no GTID; read by file and position, or set gtid_mode=ON";
            return Err(Error::Position(text.to_owned()));
        };
        let list = match &mut self.has {
            Gtids::Mysql(set) => return Ok(!set.contains(gtid) && set.add(gtid)),
            Gtids::Mariadb(list) => list,
        };
        let (domain, _, sequence) = parts(gtid);
        if let Some(own) = list.last(domain).filter(|_| self.seeking.contains(&domain)) {
            if *gtid == own {
                self.seeking.remove(&domain);
            }
            if sequence < parts(&own).2 || *gtid == own {
                return Ok(false);
            }
            return Err(Error::Position(diverged(&own)));
        }
        let is_wanted = |until: &Until| {
            until.last.contains(gtid)
                && !(until.is_exclusive && until.last.last(domain).as_ref() == Some(gtid))
        };
        Ok(self.until.as_ref().is_none_or(is_wanted))
    }

    /// After a transaction was sent or skipped. Until then, [`Known::list`] must not have it.
    pub fn passed(&mut self, gtid: &Gtid) {
        if let Gtids::Mariadb(list) = &mut self.has
            && !self.seeking.contains(&parts(gtid).0)
        {
            list.add(gtid);
        }
    }

    /// The GTIDs of a set record that no transaction in the log has given the reader, such as those that a promoted
    /// server had of its own. It gets them as empty transactions, or it could not reconnect once this record is deleted.
    pub fn missing(&mut self, executed: &GtidState) -> Result<Vec<Gtid>, Error> {
        let set = match &self.has {
            Gtids::Mysql(set) => executed.mysql().subtract(set),
            Gtids::Mariadb(list) => {
                let is_ahead =
                    |domain: &u32| list.last(*domain).is_some_and(|own| !includes(executed, &own));
                self.seeking.retain(is_ahead);
                return Ok(executed.domains().iter().filter(|last| !list.contains(last)).collect());
            }
        };
        if set.count() > EMPTY_TRANSACTIONS_MAX || set.iter().any(|(_, tag, _)| !tag.is_empty()) {
            return Err(Error::Position(format!(
                "the source has GTIDs without transactions in the log. If the reader has their data, run there: \
                 SET GLOBAL gtid_purged='+{set}'"
            )));
        }
        let each = set.iter().flat_map(|(uuid, _, intervals)| {
            let numbers = intervals.iter().flat_map(|interval| interval.start..interval.end);
            numbers.map(|number| Gtid::Mysql { uuid: *uuid, tag: String::new(), number })
        });
        Ok(each.collect())
    }

    /// A MariaDB reader's position.
    pub fn list(&self) -> Option<&MariadbGtidList> {
        if let Gtids::Mariadb(list) = &self.has { Some(list) } else { None }
    }

    /// Whether it has all that its UNTIL condition asks for, and the dump has reached its position.
    pub fn is_done(&self) -> bool {
        let is_reached = |last: Gtid| !self.seeking.contains(&parts(&last).0);
        let until = self.until.as_ref().map(|until| &until.last).zip(self.list());
        until.is_some_and(|(last, list)| last.is_subset(list) && last.iter().all(is_reached))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "3e11fa47-71ca-11e1-9e33-c80aa942956a";
    const B: &str = "3e11fa47-71ca-11e1-9e33-c80aa942956b";

    fn mariadb(text: &str) -> Gtids {
        Gtids::Mariadb(text.parse().unwrap())
    }

    /// The GTIDs that are sent, or `!` where the reader is refused.
    fn sent(has: &str, executed: &str, log: &str, until: Option<&str>) -> String {
        let mut known = Known::new(
            mariadb(has),
            &executed.parse().unwrap(),
            until.map(|text| Until { last: text.parse().unwrap(), is_exclusive: false }),
        );
        let mut sent = Vec::new();
        for gtid in log.split(' ') {
            let parsed = gtid.parse().unwrap();
            match known.needs(Some(&parsed)) {
                Ok(needed) => sent.extend(needed.then_some(gtid)),
                Err(_) => return "!".to_owned(),
            }
            known.passed(&parsed);
        }
        sent.join(" ")
    }

    #[test]
    fn a_mariadb_reader_resumes_only_within_the_clusters_history() {
        let log = "0-1-5 7-1-1 0-2-6 0-2-7 0-1-9";
        for (has, executed, expected) in [
            ("0-1-4", "0-1-4", log),
            ("0-1-4", "0-0-4", log),
            ("0-1-5", "0-1-4", "7-1-1 0-2-6 0-2-7 0-1-9"),
            ("0-2-7,7-1-1", "0-1-4", "0-1-9"),
            // Server 1 had logged these before it failed.
            ("0-1-6", "0-1-4", "!"),
            ("0-1-8", "0-1-4", "!"),
        ] {
            assert_eq!(sent(has, executed, log, None), expected, "{has}");
        }
        assert_eq!(sent("0-1-4", "0-1-4", log, Some("0-2-6")), "0-1-5 0-2-6");
        assert_eq!(sent("0-1-4", "0-1-4", "0-1-5 0-3-2", None), "0-1-5 0-3-2", "out of order");
    }

    #[test]
    fn only_gtids_of_the_clusters_servers_put_a_reader_ahead() {
        let mysql = |text: String| Gtids::Mysql(text.parse().unwrap());
        let executed = format!("{A}:1-9").parse().unwrap();
        assert!(mysql(format!("{A}:1-9,{B}:1-4")).check_within(&executed, "").is_ok());
        assert!(matches!(
            mysql(format!("{A}:1-10")).check_within(&executed, ""),
            Err(Error::Ahead(_))
        ));
        assert!(
            mysql(format!("{A}:1-10")).check_within(&executed, A).is_ok(),
            "circular replication"
        );
        let executed = "0-1-5,0-2-9".parse().unwrap();
        assert!(mariadb("0-1-5,4-9-1").check_within(&executed, "").is_ok());
        assert!(mariadb("0-1-6").check_within(&executed, "").is_err());
    }

    #[test]
    fn gtids_without_transactions_are_sent_up_to_a_limit() {
        let has = Gtids::Mysql(format!("{A}:1-9").parse().unwrap());
        let mut known = Known::new(has, &GtidState::default(), None);
        assert_eq!(known.missing(&format!("{A}:1-9,{B}:1-2").parse().unwrap()).unwrap().len(), 2);
        let refusal = known.missing(&format!("{B}:1-10001").parse().unwrap()).unwrap_err();
        assert!(refusal.to_string().contains(&format!("gtid_purged='+{B}:1-10001'")), "{refusal}");
    }
}
