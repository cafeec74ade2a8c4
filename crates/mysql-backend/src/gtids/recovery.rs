//! Finds the GTIDs that a source lacks because an older release gave it only those of the retained log. [pure]

use plimsoll_mysql::binlog::GtidState;
use serde::{Deserialize, Serialize};
use wal::Gtid;

use super::server::{NO_OP, ServerGtids};

/// Another member's answer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Replica {
    #[serde(flatten)]
    pub gtids: ServerGtids,
    pub was_source: bool,
}

/// What the cluster's set lacks.
#[derive(Debug, Default)]
pub struct Missing {
    /// The cluster has executed these.
    pub certain: GtidState,
    /// Only an operator can tell.
    pub uncertain: GtidState,
}

impl Missing {
    /// The SQL with which an operator adds the uncertain GTIDs at the source; for MariaDB, those of the first domain.
    pub fn statement(&self) -> Option<String> {
        match self.uncertain.domains().iter().next() {
            Some(Gtid::Mariadb { domain, server, sequence }) => Some(format!(
                "SET gtid_domain_id={domain}, server_id={server}; SET gtid_seq_no={sequence}; {NO_OP}"
            )),
            _ if self.uncertain.is_empty() => None,
            _ => Some(format!("SET GLOBAL gtid_purged='+{}'", self.uncertain)),
        }
    }
}

/// Compares the cluster's set with the sets of its replicas. `source` is the source's UUID or `server_id`.
pub fn missing(cluster: &GtidState, source: &str, replicas: &[Replica]) -> Missing {
    let gaps = cluster.gaps();
    // A server generates its numbers in order, and would fill these gaps with new transactions.
    let mut found = Missing { certain: gaps.generated_by(source), uncertain: gaps.clone() };
    for Replica { gtids, was_source } in replicas {
        found.certain.merge(&gaps.mysql().intersect(gtids.executed.mysql()).into());
        // Its own other GTIDs are local statements, such as ANALYZE TABLE, unless its time as the source is forgotten.
        let forgotten = *was_source && cluster.generated_by(&gtids.origin).mysql().is_empty();
        let known =
            if forgotten { gtids.executed.clone() } else { gtids.executed.without(&gtids.own()) };
        found.uncertain.merge(&known.mysql().subtract(cluster.mysql()).into());
        found.uncertain.merge(&known.domains_not_in(cluster));
    }
    found.uncertain = found.uncertain.without(&found.certain);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A to D stand for UUIDs.
    fn text(short: &str) -> String {
        let uuid = |letter: char| format!("3e11fa47-71ca-11e1-9e33-c80aa942956{letter}");
        let long = |one: char| if one.is_uppercase() { uuid(one) } else { one.to_string() };
        short.chars().map(long).collect::<String>().to_lowercase()
    }

    #[test]
    fn only_what_the_cluster_must_have_executed_is_certain() {
        for (cluster, source, (origin, replica), certain, uncertain) in [
            ("A:1-9,B:1-5", "B", ("C", "A:1-4,C:1-2"), "", ""),
            ("A:7-9,B:1-5", "B", ("A", "A:1-10"), "A:1-6", ""),
            ("A:7-9,B:1:4-5", "B", ("C", "A:1-2"), "A:1-2,B:2-3", "A:3-6"),
            ("B:1-5", "B", ("C", "D:1-8"), "", "D:1-8"),
            ("0-2-50", "2", ("1", "0-1-51,7-1-9"), "", "7-1-9"),
            ("0-2-50", "2", ("3", "3-3-1"), "", ""),
            ("B:1-5", "B", ("A", "A:1-9"), "", "A:1-9"),
        ] {
            let executed = text(replica).parse().unwrap();
            let gtids = ServerGtids { origin: text(origin), executed };
            let replicas = [Replica { gtids, was_source: ["A", "1"].contains(&origin) }];
            let found = missing(&text(cluster).parse().unwrap(), &text(source), &replicas);
            assert_eq!(found.certain.to_string(), text(certain), "{cluster}");
            assert_eq!(found.uncertain.to_string(), text(uncertain), "{cluster}");
        }
    }
}
