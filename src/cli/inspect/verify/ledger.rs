//! The results accumulated over the rounds. [pure]

use std::collections::{BTreeMap, BTreeSet};

use wal::Lsn;

use super::member::Failure;
use super::report::{DefinitionReport, Report, TableReport};
use super::verdict::Verdict;
use crate::agent::Verified;
use crate::verify::{ObjectDifference, ObjectKind, Table, TableName};

/// All results of a verification.
pub(super) struct Ledger {
    at: Vec<Lsn>,
    replicas: BTreeMap<String, AtReplica>,
    /// The reason why a round failed.
    broken: Option<String>,
    /// The kinds of objects that the source's account may not see.
    pub unseen: Vec<ObjectKind>,
}

#[derive(Default)]
struct AtReplica {
    /// Why this replica can no longer be verified.
    lost: Option<String>,
    /// Differences of definition in the last round, and in the one before.
    now: Vec<ObjectDifference>,
    before: Vec<ObjectDifference>,
    tables: BTreeMap<TableName, Verdict>,
}

impl AtReplica {
    fn settled(&self) -> bool {
        let again = |verdict: &Verdict| matches!(verdict, Verdict::Unproven { again: true, .. });
        let same = self.now.iter().all(|difference| self.before.contains(difference));
        self.lost.is_some() || (same && !self.tables.values().any(again))
    }
}

impl Ledger {
    pub fn new<'a>(replicas: impl Iterator<Item = &'a str>) -> Ledger {
        let replicas = replicas.map(|name| (name.to_owned(), AtReplica::default())).collect();
        Ledger { at: Vec::new(), replicas, broken: None, unseen: Vec::new() }
    }

    /// A round begins with snapshots at `at`.
    pub fn round(&mut self, at: Lsn) {
        self.at.push(at);
        self.broken = None;
    }

    /// Records that the round failed.
    pub fn broken(&mut self, failure: Failure) {
        self.broken = Some(failure.error);
    }

    /// Records that a replica can no longer be verified.
    pub fn lost(&mut self, replica: &str, failure: &Failure) {
        if let Some(at) = self.replicas.get_mut(replica) {
            at.lost = Some(failure.error.clone());
        }
    }

    /// Records a round's comparison of definitions. `tables` lists all tables that exist now.
    pub fn definitions(
        &mut self,
        replica: &str,
        differences: &[ObjectDifference],
        tables: &[Table],
    ) {
        let there: BTreeSet<&TableName> = tables.iter().map(|table| &table.name).collect();
        let Some(at) = self.replicas.get_mut(replica) else { return };
        at.before = std::mem::replace(&mut at.now, differences.to_vec());
        at.tables.retain(|name, _| there.contains(name));
    }

    pub fn verdict(&mut self, table: &TableName, replica: &str, verdict: Verdict) {
        if let Some(at) = self.replicas.get_mut(replica) {
            at.tables.insert(table.clone(), verdict);
        }
    }

    /// Whether the table is still to be compared there.
    pub fn open(&self, table: &TableName, replica: &str) -> bool {
        let at = self.replicas.get(replica).filter(|at| at.lost.is_none());
        let known = at.map(|at| at.tables.get(table));
        matches!(known, Some(None | Some(Verdict::Unproven { again: true, .. })))
    }

    /// Whether a replica still has anything to verify.
    pub fn wants(&self, replica: &str) -> bool {
        let found = self.replicas.get(replica);
        found.is_some_and(|at| at.lost.is_none() && (self.at.is_empty() || !self.done(at)))
    }

    /// Whether another round would add nothing.
    pub fn settled(&self) -> bool {
        self.replicas.values().all(|at| self.done(at))
    }

    fn done(&self, at: &AtReplica) -> bool {
        at.lost.is_some() || (self.broken.is_none() && at.settled())
    }

    /// The result for the replica's agent to store. `whole`: the run was not limited to some tables.
    pub fn verified(&self, replica: &str, whole: bool) -> Option<Verified> {
        let at = self.replicas.get(replica)?;
        let complete = whole && at.lost.is_none() && self.done(at);
        let mut run = Verified { complete, ..Verified::default() };
        let confirmed = at.now.iter().filter(|difference| at.before.contains(difference));
        run.different.extend(confirmed.map(|one| format!("{} {}", one.kind, one.name)));
        for (table, verdict) in &at.tables {
            let name = format!("table {table}");
            match verdict {
                Verdict::Equal { .. } | Verdict::EqualLoosely { .. } => run.equal.extend([name]),
                Verdict::Different(_) => run.different.extend([name]),
                Verdict::Unproven { .. } => run.complete = false,
            }
        }
        if run.complete {
            run.equal.clear();
        }
        (run != Verified::default()).then_some(run)
    }

    pub fn report(&self, source: String) -> Report {
        let mut report = Report {
            source,
            replicas: self.replicas.keys().cloned().collect(),
            records: self.at.clone(),
            outcome: super::report::Outcome::Equal,
            definitions: Vec::new(),
            tables: Vec::new(),
            unproven: Vec::new(),
            postgres: Vec::new(),
            unseen: self.unseen.clone(),
        };
        // Only views are known to exist.
        if self.unseen.contains(&ObjectKind::View) {
            let why = "the source has views that its account may not read, so the replicas may lack them: \
                       grant it SHOW VIEW ON *.*, and rebuild them";
            report.unproven.push(why.to_owned());
        }
        let lost = "nothing was verified";
        for (replica, at) in &self.replicas {
            if let Some(why) = at.lost.as_ref().or(self.broken.as_ref()) {
                report.unproven.push(format!("{replica}: {lost}: {why}"));
            }
            for difference in &at.now {
                if at.before.contains(difference) {
                    let (replica, difference) = (replica.clone(), difference.clone());
                    report.definitions.push(DefinitionReport { replica, difference });
                } else {
                    let (kind, name) = (difference.kind, &difference.name);
                    let why = "its definition kept changing";
                    report.unproven.push(format!("{replica}: {kind} {name}: {why}"));
                }
            }
            for (table, verdict) in &at.tables {
                let (table, replica) = (table.to_string(), replica.clone());
                report.tables.push(TableReport { table, replica, verdict: verdict.clone() });
            }
        }
        report.settle();
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::inspect::verify::report::Outcome;
    use crate::cli::inspect::verify::verdict::Found;
    use crate::explain::Code;
    use crate::verify::Presence;

    fn name() -> TableName {
        TableName { schema: "a".into(), name: "t".into() }
    }

    fn table() -> Table {
        Table {
            name: name(),
            estimate: 0,
            key: vec![],
            primary: false,
            columns: vec![],
            transactional: true,
            versioned: false,
        }
    }

    fn missing() -> ObjectDifference {
        let (kind, name) = (ObjectKind::View, "a.v".to_owned());
        ObjectDifference { kind, name, presence: Presence::Missing }
    }

    fn round(ledger: &mut Ledger, differences: &[ObjectDifference], verdict: Verdict) {
        ledger.round(Lsn::FIRST);
        ledger.definitions("s2", differences, &[table()]);
        ledger.verdict(&name(), "s2", verdict);
    }

    const EQUAL: Verdict = Verdict::Equal { rows: 1, chunks: 1 };

    #[test]
    fn a_difference_of_definition_counts_when_it_is_seen_twice() {
        let mut ledger = Ledger::new(["s2"].into_iter());
        round(&mut ledger, &[missing()], EQUAL);
        assert!(!ledger.settled());
        assert_eq!(ledger.report("s1".into()).outcome, Outcome::Unproven);
        round(&mut ledger, &[missing()], EQUAL);
        assert!(ledger.settled());
        assert_eq!(ledger.report("s1".into()).outcome, Outcome::Different);
        round(&mut ledger, &[], EQUAL);
        assert_eq!(ledger.report("s1".into()).outcome, Outcome::Equal);
    }

    #[test]
    fn what_changed_is_read_again_and_never_called_equal() {
        let mut ledger = Ledger::new(["s2"].into_iter());
        assert!(ledger.wants("s2"));
        round(&mut ledger, &[], Verdict::Unproven { why: "x".into(), again: true });
        assert!(ledger.open(&name(), "s2") && ledger.wants("s2") && !ledger.settled());
        assert_eq!(ledger.report("s1".into()).outcome, Outcome::Unproven);
        round(&mut ledger, &[], EQUAL);
        assert!(!ledger.open(&name(), "s2") && ledger.settled() && !ledger.wants("s2"));
        ledger.broken(Failure { error: "x".into(), code: Code::VERIFY_NOT_PROVEN, again: true });
        assert!(!ledger.settled());
        assert_eq!(ledger.report("s1".into()).outcome, Outcome::Unproven);
    }

    #[test]
    fn a_lost_replica_is_not_proven() {
        let mut ledger = Ledger::new(["s2", "s3"].into_iter());
        round(&mut ledger, &[], EQUAL);
        ledger.lost(
            "s3",
            &Failure { error: "it is down".into(), code: Code::PEER_UNREACHABLE, again: false },
        );
        assert!(ledger.settled());
        let report = ledger.report("s1".into());
        assert_eq!(report.outcome, Outcome::Unproven);
        assert!(report.text().contains("s3") && report.text().contains("it is down"));
    }

    #[test]
    fn a_table_without_snapshots_is_equal_loosely_or_not_known() {
        let myisam = Table { transactional: false, ..table() };
        assert_eq!(EQUAL.anchored(&table()), EQUAL);
        assert!(matches!(EQUAL.anchored(&myisam), Verdict::EqualLoosely { .. }));
        let found = Found {
            range: String::new(),
            source_rows: 1,
            replica_rows: 2,
            rows: vec![],
            more_rows: 0,
            truncated: true,
            stopped_early: false,
        };
        let different = Verdict::Different(found);
        assert!(matches!(different.anchored(&myisam), Verdict::Unproven { again: true, .. }));
    }
}
