//! The findings that matter only once commits are protected. [pure]

use super::finding::{Finding, Verdict};

pub(super) const FLUSHES: [&str; 2] = ["sync_binlog", "innodb_flush_log_at_trx_commit"];

/// Whether the finding is about a setting that makes a COMMIT flush.
pub fn is_flush(finding: &Finding) -> bool {
    FLUSHES.contains(&finding.topic)
}

/// Whether a source in observe mode works whatever this finding says.
pub fn only_protects(finding: &Finding) -> bool {
    is_flush(finding) || finding.topic.contains("semi_sync") || finding.topic == "gtid_mode"
}

/// Turns those findings into notes, for an observed source that `plimsoll protect on` will prepare.
pub fn postpone(findings: &mut [Finding]) {
    let is_due = |one: &&mut Finding| matches!(one.verdict, Verdict::Wrong | Verdict::Warning);
    for finding in findings.iter_mut().filter(is_due).filter(|one| only_protects(one)) {
        let what = format!("not needed before `plimsoll protect on`: {}", finding.what);
        *finding = Finding::new(finding.topic, Verdict::Note, what);
    }
}
