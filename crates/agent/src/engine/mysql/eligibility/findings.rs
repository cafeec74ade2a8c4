//! What is known against a replica's data, and the decision that follows from it. [pure]

use std::collections::BTreeSet;
use std::fmt::Display;

use plimsoll_mysql_backend::apply::skip::history::SkippedTransaction;
use plimsoll_node::explain::{Code, Coded};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::inventory::{Object, Objects};
use crate::state::Decision;

/// Objects that one reason names.
const NAMED: usize = 5;

/// The result of one run of `plimsoll verify` for one replica. Objects are named like `table db.name`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Verified {
    /// The run's id.
    pub id: String,
    pub different: BTreeSet<String>,
    /// Left empty when the run is `complete`.
    pub equal: BTreeSet<String>,
    /// Everything that is not in `different` is proven equal.
    pub complete: bool,
}

impl Verified {
    /// Whether the run proved the whole replica equal to the source.
    pub(super) fn all_equal(&self) -> bool {
        self.complete && self.different.is_empty()
    }
}

/// What the server held when the agent first saw it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Start {
    #[default]
    Unknown,
    /// No tables, which is right only if the source had none where the log starts.
    Empty,
    /// It had tables, or has been compared with the source since.
    Settled,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Findings {
    pub start: Start,
    /// Tables that a replica which started empty never got. Creating them does not bring their rows.
    unseeded: Objects,
    /// The first local write.
    pub errant: Option<String>,
    /// A copy of the latest uncleared rows of the server's `plimsoll.skipped`, newest first.
    pub skipped: Vec<SkippedTransaction>,
    /// An operator has set the position, and no run of verify has confirmed it.
    pub unverified: bool,
    /// A source that has run without its binlog.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unlogged_at: Option<String>,
    different: BTreeSet<String>,
    missing: Objects,
    /// Missing objects that the operator has accepted.
    accepted: Objects,
    /// The checksum of the source's time zone tables, if the replica's differ.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_zones: Option<String>,
    /// The same, when the operator accepted that.
    #[serde(skip_serializing_if = "Option::is_none")]
    accepted_time_zones: Option<String>,
}

impl Findings {
    pub fn none() -> Findings {
        Findings { start: Start::Settled, ..Findings::default() }
    }

    pub(crate) fn lacks_objects(&self) -> bool {
        !self.missing.is_empty()
    }

    /// Whether the object's absence is on record already.
    pub fn knows(&self, object: &Object) -> bool {
        self.missing.contains(object) || self.accepted.contains(object)
    }

    /// The replica has these objects now.
    pub fn replica_has(&mut self, objects: &Objects) {
        self.missing.retain(|object| !objects.contains(object));
    }

    /// The source has `source`, and replication will not bring the replica the `missing` ones.
    pub fn compared(&mut self, source: &Objects, missing: Objects) {
        if std::mem::replace(&mut self.start, Start::Settled) == Start::Empty {
            self.unseeded = missing.iter().filter(|object| object.is_table()).cloned().collect();
        }
        self.missing.extend(missing);
        self.missing.retain(|object| source.contains(object));
        self.unseeded.retain(|object| source.contains(object));
    }

    /// `undisturbed`: there was no local write since the run began.
    pub fn verified(&mut self, run: Verified, undisturbed: bool) {
        self.different.retain(|name| !run.complete && !run.equal.contains(name));
        self.different.extend(run.different);
        if run.complete && self.different.is_empty() {
            self.unseeded.clear();
            self.errant.take_if(|_| undisturbed);
            self.unlogged_at.take_if(|_| undisturbed);
            self.unverified &= !undisturbed;
        }
    }

    /// The data was replaced. Objects that are still missing stay on record, and so do the skips
    /// that the server still lists and the need to verify.
    pub fn restored(&mut self) {
        let Findings { missing, skipped, unverified, time_zones, .. } = std::mem::take(self);
        *self = Findings { missing, skipped, unverified, time_zones, ..Findings::none() };
    }

    /// Skips stay until they are cleared in the server.
    pub fn accept(&mut self) {
        let accepted = &self.accepted | &self.missing;
        let skipped = std::mem::take(&mut self.skipped);
        let accepted_time_zones = self.time_zones.take().or(self.accepted_time_zones.take());
        *self = Findings { accepted, skipped, accepted_time_zones, ..Findings::none() };
    }

    pub fn decide(&self) -> Decision {
        const RESTORE: &str = "run `plimsoll member rebuild`";
        const REPAIR: &str = "repair it with sql_log_bin=0 and run `plimsoll verify`";
        let missing =
            |accounts| self.missing.iter().filter(move |one| one.is_account() == accounts);
        let unseeded = list(self.unseeded.iter()).map(|names| {
            format!("the replica was never seeded with the source's data ({names}): {RESTORE}")
        });
        let errant = self.errant.as_ref().map(|first| {
            format!(
                "the replica has errant transactions of its own ({first}): {REPAIR}, or {RESTORE}"
            )
        });
        let different = list(self.different.iter()).map(|names| {
            format!("verify found the replica different from the source ({names}): {REPAIR}, or {RESTORE}")
        });
        let skipped = self.skipped.split_first().map(|(last, earlier)| {
            let SkippedTransaction { lsn, at, by, reason, .. } = last;
            let earlier = if earlier.is_empty() { "" } else { ", and earlier ones" };
            format!(
                "the replica skipped the transaction at LSN {lsn} (by {by} at {at}: {reason})\
                 {earlier}: {REPAIR}, which does not compare passwords or grants; if the source is \
                 lost, `plimsoll accept` overrides this"
            )
        });
        let schemas = list(missing(false))
            .filter(|_| unseeded.is_none())
            .map(|names| format!("the replica lacks the source's {names}: {RESTORE}"));
        let accounts = list(missing(true)).map(|names| {
            format!(
                "the replica lacks the source's {names}, so logins would fail after a failover: run \
                 CREATE USER and GRANT there with sql_log_bin=0"
            )
        });
        let pending = (self.start != Start::Settled)
            .then(|| "the replica is new and has not been compared with the source yet".to_owned());
        let unverified = self.unverified.then(|| {
            "the replica was adopted and has not been verified since: run `plimsoll verify`, or \
             `plimsoll accept` to trust its position"
                .to_owned()
        });
        let unlogged = self.unlogged_at.as_ref().map(|source| {
format!("the replica lacks whatever {source} committed while its binlog was off: restart that server, then {RESTORE}")
});
        let differs = self.time_zones.is_some() && self.time_zones != self.accepted_time_zones;
        let time_zones = differs.then(|| {
            format!(
                "the replica's time zone tables differ from the source's: unless the agent copies \
                 them within a minute, {RESTORE}"
            )
        });
        let reasons = [
            (Code::UNLOGGED_COMMITS, unlogged),
            (Code::NOT_SEEDED, unseeded),
            (Code::ERRANT_TRANSACTIONS, errant),
            (Code::FOUND_DIFFERENT, different),
            (Code::TRANSACTION_SKIPPED, skipped),
            (Code::SCHEMAS_MISSING, schemas),
            (Code::TIME_ZONES_DIFFER, time_zones),
            (Code::ACCOUNTS_MISSING, accounts),
            (Code::NOT_VERIFIED, unverified),
            (Code::NOT_COMPARED, pending),
        ];
        let reasons = reasons.into_iter().filter_map(|(code, text)| Some(Coded::new(code, text?)));
        Decision { reasons: reasons.collect() }
    }
}

/// The first names and a count of the rest; `None` if there are none.
fn list(mut names: impl Iterator<Item = impl Display>) -> Option<String> {
    let first: Vec<String> =
        names.by_ref().take(NAMED).map(|name| format!("{name:.200}")).collect();
    (!first.is_empty()).then(|| match names.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Objects {
        [Object::Table("d".into(), "t".into())].into()
    }

    fn codes(findings: &Findings) -> Vec<Code> {
        findings.decide().reasons.iter().map(|reason| reason.code).collect()
    }

    fn all_equal() -> Verified {
        Verified { complete: true, ..Verified::default() }
    }

    #[test]
    fn an_empty_replica_waits_for_its_first_comparison_without_an_alarm() {
        let mut findings = Findings { start: Start::Empty, ..Findings::default() };
        assert!(findings.decide().unreadable().is_some() && findings.decide().alarm().is_none());
        findings.compared(&table(), Objects::new());
        assert_eq!(codes(&findings), []);
    }

    #[test]
    fn creating_the_tables_does_not_seed_a_replica() {
        let mut findings = Findings { start: Start::Empty, ..Findings::default() };
        findings.compared(&table(), table());
        findings.replica_has(&table());
        findings.compared(&table(), Objects::new());
        assert_eq!(codes(&findings), [Code::NOT_SEEDED]);
        findings.verified(all_equal(), true);
        assert_eq!(codes(&findings), []);
    }

    #[test]
    fn a_missing_object_is_cleared_by_either_server_or_the_operator() {
        let clears: [fn(&mut Findings); 3] = [
            |findings| findings.replica_has(&table()),
            |findings| findings.compared(&Objects::new(), Objects::new()),
            Findings::accept,
        ];
        for clear in clears {
            let mut findings = Findings::none();
            findings.compared(&table(), table());
            assert_eq!(codes(&findings), [Code::SCHEMAS_MISSING]);
            clear(&mut findings);
            assert_eq!(codes(&findings), []);
        }
    }

    #[test]
    fn missing_accounts_prevent_promotion_but_not_reads() {
        let accounts: Objects =
            (0..7).map(|n| Object::Account(format!("u{n}"), "%".into())).collect();
        let mut findings = Findings::none();
        findings.compared(&accounts, accounts.clone());
        assert_eq!(findings.decide().unreadable(), None);
        assert!(findings.decide().alarm().unwrap().text.contains("'u4'@'%' and 2 more"));
    }

    #[test]
    fn an_adopted_replica_needs_a_full_verify_for_reads_and_promotion() {
        let mut findings = Findings { unverified: true, ..Findings::none() };
        assert!(findings.decide().unreadable().is_some());
        findings.verified(Verified::default(), true);
        findings.verified(all_equal(), false);
        assert_eq!(codes(&findings), [Code::NOT_VERIFIED]);
        findings.verified(all_equal(), true);
        assert_eq!(codes(&findings), []);
    }

    #[test]
    fn other_time_zones_are_accepted_only_until_the_source_changes_its_own() {
        let mut findings = Findings { time_zones: Some("a".into()), ..Findings::none() };
        assert_eq!(findings.decide().unreadable().unwrap().code, Code::TIME_ZONES_DIFFER);
        findings.accept();
        for (checksum, found) in [("a", 0), ("b", 1)] {
            findings.time_zones = Some(checksum.into());
            assert_eq!(codes(&findings).len(), found);
        }
    }

    #[test]
    fn a_skip_stays_until_it_is_cleared_in_the_server() {
        let skipped = vec![SkippedTransaction { lsn: 7, ..SkippedTransaction::default() }];
        let mut findings = Findings { skipped, ..Findings::none() };
        findings.restored();
        findings.accept();
        findings.verified(all_equal(), true);
        assert_eq!(findings.decide().unreadable().unwrap().code, Code::TRANSACTION_SKIPPED);
    }

    #[test]
    fn verify_clears_only_what_it_has_proven() {
        let names = |name: &str| BTreeSet::from([name.to_owned()]);
        let mut findings = Findings { errant: Some("0-2-1".into()), ..Findings::none() };
        findings.verified(Verified { different: names("table d.t"), ..all_equal() }, true);
        findings.verified(Verified { equal: names("table d.u"), ..Verified::default() }, true);
        assert_eq!(codes(&findings), [Code::ERRANT_TRANSACTIONS, Code::FOUND_DIFFERENT]);
        findings.verified(Verified { equal: names("table d.t"), ..Verified::default() }, true);
        findings.verified(all_equal(), false);
        assert_eq!(codes(&findings), [Code::ERRANT_TRANSACTIONS]);
        findings.verified(all_equal(), true);
        assert_eq!(codes(&findings), []);
    }
}
