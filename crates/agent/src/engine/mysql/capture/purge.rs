//! Decides whether binlog files that were purged unread held anything that is not in the log (I17).
//!
//! The header of the server's oldest file lists the GTIDs of all purged files. Each must be in the log or
//! in the saved baseline (`gtid_baseline`), and the last logged transaction must be among them.

use std::path::{Path, PathBuf};

use plimsoll_mysql::binlog::GtidState;
use plimsoll_mysql::server::Session;
use plimsoll_node::Error;
use plimsoll_node::config::ServerConfig;
use plimsoll_replication::log::LogHandle;
use wal::{Gtid, LogReader, Lsn};

use super::gtid_baseline::{Baseline, server_gtids};
use crate::engine::mysql::session::CONNECT;

/// Why purged files cannot be skipped.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("its binlog history lacks {0}: it was reset or restored")]
    Reset(GtidState),
    #[error("the purged files held transactions that were not shipped: {0}")]
    NotShipped(GtidState),
    #[error(
        "without GTIDs (MySQL: gtid_mode=ON) nothing shows whether the purged files held more transactions"
    )]
    NoGtids,
}

/// What is known about a server's transactions.
#[derive(Debug, Default)]
pub(crate) struct Evidence {
    /// Its last transaction in the log.
    last: Option<Gtid>,
    /// Its GTIDs at an earlier time: each is in the log or older than the log.
    baseline: Option<GtidState>,
    /// The log's GTIDs, as spans.
    logged: Vec<(Gtid, Gtid)>,
    /// Transactions between the baseline and the log's first record may be unaccounted for.
    trimmed: bool,
    /// Its GTIDs now; `None` if it can commit without one.
    now: Option<GtidState>,
}

impl Evidence {
    /// Whether capture may go on after the files that held `purged`.
    pub fn allows(&self, purged: &GtidState) -> Result<(), Refusal> {
        let lost = match (&self.now, &self.last, &self.baseline) {
            (None, ..) | (_, None, None) => return Err(Refusal::NoGtids),
            (_, Some(last), _) => GtidState::from_iter([last.clone()]).not_in(purged),
            (Some(now), None, Some(baseline)) => baseline.not_in(now),
        };
        if let Some(lost) = lost {
            return Err(Refusal::Reset(lost));
        }
        let mut shipped = self.baseline.clone().unwrap_or_default();
        let last = self.last.clone().map(|last| (last.clone(), last));
        for (mut first, last) in self.logged.iter().cloned().chain(last) {
            // Servers count upwards, so lower numbers came before the log's.
            if let (Gtid::Mysql { number, .. }, true) = (&mut first, self.trimmed) {
                *number = 1;
            }
            shipped.add_span(&first, &last);
        }
        purged.not_in(&shipped).map_or(Ok(()), |more| Err(Refusal::NotShipped(more)))
    }
}

/// This member's record of what was shipped.
#[derive(Debug, Clone)]
pub(crate) struct ShippedLog {
    reader: LogReader,
    data_dir: PathBuf,
}

impl ShippedLog {
    pub fn of(log: &LogHandle, data_dir: &Path) -> ShippedLog {
        ShippedLog { reader: log.reader().clone(), data_dir: data_dir.to_owned() }
    }

    /// Collects the evidence for the server `uuid`, whose last logged transaction is `last`.
    pub async fn evidence(
        self,
        server: &ServerConfig,
        uuid: &str,
        last: Option<Gtid>,
    ) -> Result<Evidence, Error> {
        let mut session = Session::open(server, CONNECT).await?;
        let now = server_gtids(&mut session).await?;
        session.close().await;
        let uuid = uuid.to_owned();
        let read = tokio::task::spawn_blocking(move || {
            let (lsn, baseline) = Baseline::load(&self.data_dir, &uuid, &self.reader)?.unzip();
            let logged = self.reader.names()?;
            let trimmed = lsn.map(Lsn::next) < self.reader.first_lsn();
            Ok(Evidence { last, baseline, logged, trimmed, now })
        });
        read.await.map_err(|_| Error::task_failed())?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UUID: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";

    fn state(text: &str) -> GtidState {
        text.replace('U', UUID).parse().unwrap()
    }

    /// The server's own span comes first.
    fn evidence(baseline: &str, spans: &[(&str, &str)]) -> Evidence {
        let gtid = |text: &str| text.replace('U', UUID).parse::<Gtid>().unwrap();
        Evidence {
            last: spans.first().map(|(_, last)| gtid(last)),
            baseline: Some(state(baseline)),
            logged: spans.iter().map(|(first, last)| (gtid(first), gtid(last))).collect(),
            trimmed: false,
            now: Some(state(baseline)),
        }
    }

    #[test]
    fn only_shipped_transactions_may_be_purged() {
        let mariadb = evidence("0-1-4,7-9-2", &[("0-1-5", "0-1-9"), ("0-2-10", "0-2-30")]);
        let mysql = evidence("U:1-4:old:1-2", &[("U:7", "U:9")]);
        let not_shipped = |text| Err(Refusal::NotShipped(state(text)));
        for (evidence, purged, expected) in [
            (&mariadb, "0-1-9,7-9-2", Ok(())),
            // The next source has used the same sequence number.
            (&mariadb, "0-1-10,7-9-2", not_shipped("0-1-10")),
            (&mariadb, "0-1-9,7-9-2,8-1-1", not_shipped("8-1-1")),
            (&mariadb, "0-1-8", Err(Refusal::Reset(state("0-1-9")))),
            (&mysql, "U:1-4:7-9:old:1-2", Ok(())),
            (&mysql, "U:1-4:7-11", not_shipped("U:10-11")),
            (&mysql, "U:1-5:7-9", not_shipped("U:5")),
            (&mysql, "U:1-4:7-9:old:1-3", not_shipped("U:old:3")),
            (&mysql, "", Err(Refusal::Reset(state("U:9")))),
        ] {
            assert_eq!(evidence.allows(&state(purged)), expected, "{purged}");
        }
    }

    #[test]
    fn retention_does_not_make_shipped_transactions_unknown() {
        let trimmed = Evidence { trimmed: true, ..evidence("U:1-4", &[("U:70", "U:90")]) };
        assert_eq!(trimmed.allows(&state("U:1-90")), Ok(()));
        assert_eq!(trimmed.allows(&state("U:1-91")), Err(Refusal::NotShipped(state("U:91"))));
    }

    #[test]
    fn a_source_without_a_logged_transaction_is_judged_by_its_baseline() {
        let idle = || evidence("0-1-4", &[]);
        assert_eq!(idle().allows(&state("0-1-4")), Ok(()));
        assert_eq!(idle().allows(&state("0-1-5")), Err(Refusal::NotShipped(state("0-1-5"))));
        let reset = Evidence { now: Some(state("")), ..idle() };
        assert_eq!(reset.allows(&state("")), Err(Refusal::Reset(state("0-1-4"))));
        for unknown in [Evidence { baseline: None, ..idle() }, Evidence { now: None, ..idle() }] {
            assert_eq!(unknown.allows(&state("")), Err(Refusal::NoGtids));
        }
    }
}
