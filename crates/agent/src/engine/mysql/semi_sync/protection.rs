//! Evaluates the guard's successive checks of the server. Pure: the time is an argument.

use std::time::{Duration, Instant};

use plimsoll_mysql::binlog::GtidSet;
use plimsoll_mysql::server::{Flavor, SemiSync, Variables};
use plimsoll_mysql_backend::doctor;
use plimsoll_node::explain::{Code, Coded};

/// A COMMIT that returned without an ACK is reported for at least this long, so that monitoring sees it.
const REPORT_FOR: Duration = Duration::from_secs(30);

/// The input of one check.
pub(crate) struct Observation<'a> {
    pub flavor: Flavor,
    pub variables: &'a Variables,
    pub status: &'a Variables,
    pub now: Instant,
    /// Semi-sync is off on purpose.
    pub observing: bool,
}

/// The result of one check.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Assessment {
    /// Why COMMITs do not depend on our quorum alone.
    pub reasons: Vec<Coded>,
    /// COMMITs that have returned without an ACK since the last check.
    pub passed: u64,
}

/// State kept between checks, and across epochs.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    /// The server's count of COMMITs without an ACK, at the last check.
    passed: Option<u64>,
    /// When that count last grew, and by how much since the last quiet period.
    grew: Option<(Instant, u64)>,
    /// Every GTID that the server's binlog has held.
    executed: Option<GtidSet>,
}

impl Memory {
    pub fn observe(&mut self, seen: &Observation) -> Assessment {
        let mut assessment = Assessment {
            reasons: doctor::unprotected(seen.flavor, seen.variables, seen.status),
            ..Assessment::default()
        };
        let semi_sync = SemiSync::of(seen.variables, seen.status);
        if let Some(now) = &semi_sync {
            assessment.passed = self.count(now.passed, seen.now);
        }
        if let Some((_, commits)) = self.grew {
            let text = format!(
                "{commits} COMMITs returned without our acknowledgement (a KILL, or semi-sync was \
                 off): they are replicated as usual, but until then exist only on the source's \
                 disk"
            );
            assessment.reasons.push(Coded::new(Code::UNPROTECTED_PASSED, text));
        }
        if self.was_reset(seen.flavor, seen.variables) {
            let text = "the server's binlog was RESET while the agent was reading it: new \
                        transactions are not replicated, and protected COMMITs wait until a replica is \
                        promoted; then rebuild this member";
            assessment.reasons.push(Coded::new(Code::UNPROTECTED_RESET, text));
        }
        if seen.observing {
            self.forget_commits();
            assessment.reasons.retain(|reason| reason.code == Code::UNPROTECTED_RESET);
            return Assessment { reasons: assessment.reasons, ..Assessment::default() };
        }
        assessment
    }

    /// COMMITs that have returned without an ACK so far raise no alarm.
    pub fn forget_commits(&mut self) {
        (self.passed, self.grew) = (None, None);
    }

    /// Counts COMMITs that returned without our ACK (I3). The first check, and the first after a counter reset, only
    /// record the counter.
    fn count(&mut self, passed: u64, now: Instant) -> u64 {
        let more = passed.saturating_sub(self.passed.unwrap_or(passed));
        self.passed = Some(passed);
        let recent = self.grew.filter(|(since, _)| now.duration_since(*since) < REPORT_FOR);
        let before = recent.map_or(0, |(_, commits)| commits);
        self.grew = if more > 0 { Some((now, before + more)) } else { recent };
        more
    }

    /// A binlog only grows. After a RESET both flavors keep our connection open and send nothing.
    fn was_reset(&mut self, flavor: Flavor, variables: &Variables) -> bool {
        let name = match flavor {
            Flavor::Mysql => "gtid_executed",
            Flavor::Mariadb => "gtid_binlog_pos",
        };
        let text: String = variables.get(name).unwrap_or_default().split_whitespace().collect();
        let now: Option<GtidSet> = if text.is_empty() { None } else { text.parse().ok() };
        if let Some(before) = self.executed.as_ref().filter(|before| !before.is_empty()) {
            let grown = now.as_ref().is_some_and(|now| before.is_within(now));
            if !grown {
                return true;
            }
        }
        self.executed = now;
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Rig {
        memory: Memory,
        start: Instant,
        observing: bool,
        variables: Vec<(&'static str, String)>,
        status: Vec<(&'static str, String)>,
    }

    impl Rig {
        fn new() -> Rig {
            let variables = [
                ("rpl_semi_sync_master_enabled", "ON"),
                ("rpl_semi_sync_master_timeout", "4294967295"),
                ("rpl_semi_sync_master_wait_point", "AFTER_SYNC"),
                ("rpl_semi_sync_master_wait_no_slave", "ON"),
                ("sync_binlog", "1"),
                ("gtid_binlog_pos", "0-1-7"),
            ];
            let status = [
                ("rpl_semi_sync_master_status", "ON"),
                ("rpl_semi_sync_master_clients", "1"),
                ("rpl_semi_sync_master_no_tx", "3"),
                ("rpl_semi_sync_master_wait_sessions", "0"),
            ];
            let own = |pairs: &[(&'static str, &str)]| {
                pairs.iter().map(|(name, value)| (*name, (*value).to_owned())).collect()
            };
            let (variables, status) = (own(&variables), own(&status));
            Rig {
                memory: Memory::default(),
                start: Instant::now(),
                observing: false,
                variables,
                status,
            }
        }

        fn set(&mut self, name: &'static str, value: &str) {
            let at = if self.status.iter().any(|(known, _)| *known == name) {
                &mut self.status
            } else {
                &mut self.variables
            };
            at.retain(|(known, _)| *known != name);
            at.push((name, value.to_owned()));
        }

        fn observe(&mut self, seconds: u64) -> Assessment {
            let variables = self.variables.iter().cloned().collect();
            let status = self.status.iter().cloned().collect();
            self.memory.observe(&Observation {
                flavor: Flavor::Mariadb,
                variables: &variables,
                status: &status,
                now: self.start + Duration::from_secs(seconds),
                observing: self.observing,
            })
        }
    }

    #[test]
    fn a_quiet_source_is_protected() {
        let mut rig = Rig::new();
        for second in 0..20 {
            assert_eq!(rig.observe(second), Assessment::default());
        }
    }

    #[test]
    fn each_dangerous_change_is_a_reason_until_it_is_fixed() {
        for (name, bad, good) in [
            ("rpl_semi_sync_master_enabled", "OFF", "ON"),
            ("rpl_semi_sync_master_status", "OFF", "ON"),
            ("rpl_semi_sync_master_clients", "2", "1"),
            ("rpl_semi_sync_master_timeout", "10000", "4294967295"),
            ("rpl_semi_sync_master_wait_point", "AFTER_COMMIT", "AFTER_SYNC"),
            ("rpl_semi_sync_master_wait_no_slave", "OFF", "ON"),
            ("rpl_semi_sync_master_wait_for_slave_count", "2", "1"),
            ("sync_binlog", "0", "1"),
            ("innodb_flush_log_at_trx_commit", "2", "1"),
            ("binlog_format", "MIXED", "ROW"),
            ("binlog_checksum", "NONE", "CRC32"),
        ] {
            let mut rig = Rig::new();
            assert_eq!(rig.observe(0).reasons, [], "{name}");
            rig.set(name, bad);
            assert_eq!(rig.observe(1).reasons.len(), 1, "{name}");
            rig.set(name, good);
            assert_eq!(rig.observe(2).reasons, [], "{name}");
        }
    }

    #[test]
    fn a_commit_without_our_ack_is_reported_for_a_while() {
        let mut rig = Rig::new();
        rig.observe(0);
        rig.set("rpl_semi_sync_master_no_tx", "5");
        let assessment = rig.observe(1);
        assert_eq!(assessment.passed, 2);
        assert!(assessment.reasons[0].text.starts_with("2 COMMITs returned"), "{assessment:?}");
        assert_eq!(rig.observe(2).reasons.len(), 1);
        assert_eq!(rig.observe(40), Assessment::default());
        // A restarted server counts from 0.
        rig.set("rpl_semi_sync_master_no_tx", "0");
        assert_eq!(rig.observe(41), Assessment::default());
    }

    #[test]
    fn observe_mode_reports_only_a_reset() {
        let mut rig = Rig::new();
        rig.observe(0);
        for (observing, enabled, passed) in [(true, "OFF", "5"), (false, "ON", "9")] {
            rig.observing = observing;
            rig.set("rpl_semi_sync_master_enabled", enabled);
            rig.set("rpl_semi_sync_master_no_tx", passed);
            assert_eq!(rig.observe(1), Assessment::default());
        }
        rig.observing = true;
        rig.set("gtid_binlog_pos", "");
        assert_eq!(rig.observe(2).reasons[0].code, Code::UNPROTECTED_RESET);
    }

    #[test]
    fn a_binlog_that_shrinks_was_reset() {
        for now in ["", "0-1-1", "0-2-2"] {
            let mut rig = Rig::new();
            rig.observe(0);
            rig.set("gtid_binlog_pos", now);
            assert!(rig.observe(1).reasons[0].text.contains("RESET"), "{now}");
            // The reason remains until the binlog has its former GTIDs again.
            assert_eq!(rig.observe(2).reasons.len(), 1, "{now}");
        }
        let mut rig = Rig::new();
        rig.observe(0);
        rig.set("gtid_binlog_pos", "0-1-9,3-1-1");
        assert_eq!(rig.observe(1), Assessment::default());
    }
}
