//! The names of all Prometheus metrics, and the exporter that renders them.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};

// Of an agent.

/// Last record of the log.
pub const LOG_WRITTEN: &str = "plimsoll_log_written_lsn";
/// Fsynced up to here.
pub const LOG_FLUSHED: &str = "plimsoll_log_flushed_lsn";
/// Bytes of all segments.
pub const LOG_BYTES: &str = "plimsoll_log_bytes";
/// Bytes of segments that retention would delete if no member or consumer needed them.
pub const LOG_HELD_BYTES: &str = "plimsoll_log_held_bytes";
/// Age of the oldest of those.
pub const LOG_HELD_SECONDS: &str = "plimsoll_log_held_age_seconds";
/// Bytes that are free on the log's disk.
pub const LOG_DISK_FREE: &str = "plimsoll_log_disk_free_bytes";
/// 1 while the log's disk is full.
pub const LOG_NO_ROOM: &str = "plimsoll_log_no_room";
/// Segments recompressed since the process started.
pub const LOG_RECOMPRESSED: &str = "plimsoll_log_recompressed_segments_total";
/// Bytes of disk that this saved.
pub const LOG_RECOMPRESSION_SAVED: &str = "plimsoll_log_recompression_saved_bytes_total";
/// Corrupt segments that were rewritten from another member's records.
pub const LOG_MENDED: &str = "plimsoll_log_mended_total";
/// This log is in the archive up to here.
pub const ARCHIVED_LSN: &str = "plimsoll_archived_lsn";
/// Bytes that this process has put into the archive.
pub const ARCHIVE_WRITTEN: &str = "plimsoll_archive_written_bytes_total";
/// Bytes that this process has read from the archive, including the verification of each upload.
pub const ARCHIVE_READ: &str = "plimsoll_archive_read_bytes_total";
/// Histogram: one fsync of the log.
pub const LOG_FSYNC: &str = "plimsoll_log_fsync_seconds";
/// Histogram, at the source: from shipped to acknowledged.
pub const COMMIT: &str = "plimsoll_commit_seconds";
/// At the source: transactions that the quorum has confirmed.
pub const TRANSACTIONS: &str = "plimsoll_transactions_total";
/// Committed up to here, as this member knows.
pub const COMMIT_LSN: &str = "plimsoll_commit_lsn";
/// Applied to this member's server up to here.
pub const APPLIED_LSN: &str = "plimsoll_applied_lsn";
/// Runs of a backlog that were given to parallel sessions, by `outcome`.
pub const APPLY_RUNS: &str = "plimsoll_apply_runs_total";
/// At a replica: the source's write rate as a fraction of what it can apply, once it is near that.
pub const APPLY_LOAD: &str = "plimsoll_apply_load";
/// At a replica: how many sessions were applying at the last commit of a backlog.
pub const APPLY_SESSIONS: &str = "plimsoll_apply_sessions";
/// At a replica: as `/v1/throttle` counts it.
pub const LAG: &str = "plimsoll_lag_seconds";
/// 1 while the server may serve reads.
pub const SERVING: &str = "plimsoll_serving";
/// At the source: 1 if COMMITs depend on our quorum alone.
pub const PROTECTED: &str = "plimsoll_protected";
/// At the source: COMMITs that returned without our ACK.
pub const UNACKNOWLEDGED_COMMITS: &str = "plimsoll_unacknowledged_commits_total";
/// How many alarms there are.
pub const ALARMS: &str = "plimsoll_alarms";
/// 1 while an alarm is active, by `topic`.
pub const ALARM: &str = "plimsoll_alarm";
/// At the source: 1 for each `member` that commits wait for.
pub const QUORUM_WAITS_FOR: &str = "plimsoll_quorum_waits_for";

// Of agents and coordinators.

/// Seconds until a certificate expires, by configuration `key`.
pub const CERTIFICATE_EXPIRY: &str = "plimsoll_certificate_expiry_seconds";

// Of a coordinator.

/// 1 if this coordinator leads, 0 if another one may.
pub const COORDINATOR_LEADS: &str = "plimsoll_coordinator_leads";
/// 1 if commits can go on.
pub const CLUSTER_HEALTHY: &str = "plimsoll_cluster_healthy";
/// Single failures that would stop writes.
pub const CLUSTER_RISKS: &str = "plimsoll_cluster_risks";
/// 1 if a failover is slow, or would be.
pub const CLUSTER_SLOW_FAILOVER: &str = "plimsoll_cluster_slow_failover";
/// 1 while `plimsoll pause` suspends automatic failover.
pub const CLUSTER_FAILOVER_PAUSED: &str = "plimsoll_cluster_failover_paused";
/// 1 if a COMMIT returns only when the quorum has it.
pub const CLUSTER_PROTECTED: &str = "plimsoll_cluster_protected";
/// 1 while an operator has weakened the quorum policy.
pub const CLUSTER_DEGRADED: &str = "plimsoll_cluster_quorum_degraded";
/// The last epoch granted.
pub const CLUSTER_EPOCH: &str = "plimsoll_cluster_epoch";
/// 1 if that epoch's start is known to be committed.
pub const CLUSTER_EPOCH_COMPLETE: &str = "plimsoll_cluster_epoch_complete";
/// The highest commit point reported.
pub const CLUSTER_COMMIT_LSN: &str = "plimsoll_cluster_commit_lsn";
/// Alarms in `/v1/status`.
pub const CLUSTER_ALARMS: &str = "plimsoll_cluster_alarms";
/// Members that are waited for.
pub const CLUSTER_WAITING_FOR: &str = "plimsoll_cluster_waiting_for";
/// 1 if the member's agent is connected and reports.
pub const MEMBER_LIVE: &str = "plimsoll_member_live";
/// 1 if the member is a voter: its log counts for commits and fencing.
pub const MEMBER_COUNTS: &str = "plimsoll_member_counts";
/// 1 if the member's server may serve reads.
pub const MEMBER_SERVING: &str = "plimsoll_member_serving";
/// 1 if the member is a PostgreSQL replica.
pub const MEMBER_POSTGRES: &str = "plimsoll_member_postgres";
/// Last record of the member's log.
pub const MEMBER_WRITTEN: &str = "plimsoll_member_written_lsn";
/// Fsynced in the member's log up to here.
pub const MEMBER_FLUSHED: &str = "plimsoll_member_flushed_lsn";
/// Applied to the member's server up to here.
pub const MEMBER_APPLIED: &str = "plimsoll_member_applied_lsn";
/// Committed records that the member does not have.
pub const MEMBER_LAG_RECORDS: &str = "plimsoll_member_lag_records";
/// How long the member has lacked a committed record.
pub const MEMBER_LAG: &str = "plimsoll_member_lag_seconds";
/// How long a reader of a binlog port has lacked a committed record, by `member` and `server_id`.
pub const READER_LAG: &str = "plimsoll_binlog_reader_lag_seconds";
/// Readers of a `member`'s binlog port.
pub const READERS: &str = "plimsoll_binlog_readers";
/// How far the changes that a `consumer` of the change feed has been given are behind the commit point.
pub const CONSUMER_LAG: &str = "plimsoll_consumer_lag_seconds";
/// Age of the member's newest report.
pub const MEMBER_REPORT_AGE: &str = "plimsoll_member_report_age_seconds";

// Of `tail --source` and `mirror`.

/// Age of the oldest commit that is not known to be delivered.
pub const DELIVERY_LAG: &str = "plimsoll_delivery_lag_seconds";
/// How many lasting errors there are.
pub const DELIVERY_ERRORS: &str = "plimsoll_delivery_errors";
/// 1 while an error lasts, by `code`.
pub const DELIVERY_ERROR: &str = "plimsoll_delivery_error";

// Of a router.

/// Clients that are logged in, or about to.
pub const ROUTER_SESSIONS: &str = "plimsoll_router_sessions";
/// Errors of the router's own, by `code`.
pub const ROUTER_ERRORS: &str = "plimsoll_router_errors_total";
/// Histogram: how long reads waited for a server that was fresh enough, if none was at once.
pub const ROUTER_WAIT: &str = "plimsoll_router_wait_seconds";
/// 1 if statements may go to this `server`.
pub const ROUTER_USABLE: &str = "plimsoll_router_server_usable";
/// 1 if this `server` takes the writes.
pub const ROUTER_SOURCE: &str = "plimsoll_router_server_source";
/// How long this `server` has lacked a transaction that is visible on another.
pub const ROUTER_LAG: &str = "plimsoll_router_server_lag_seconds";
/// Reads of this router at this `server` now.
pub const ROUTER_READS: &str = "plimsoll_router_server_reads";
/// The recent latency of reads at this `server`.
pub const ROUTER_READ: &str = "plimsoll_router_server_read_seconds";

/// Upper bounds, in seconds, of every histogram whose name ends in `_seconds`: from a fast disk's
/// fsync to a stall.
const SECONDS: [f64; 14] = [
    0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0,
];

/// The interval of `run_upkeep`, until which a histogram keeps every value. Without its own listener the exporter does
/// not call that, and the metrics may never be scraped.
const UPKEEP: Duration = Duration::from_secs(5);

/// Renders what the process has counted.
#[derive(Clone)]
pub struct Exporter(PrometheusHandle);

impl Exporter {
    /// Installs the process's recorder. Call it before anything is counted. Later calls return the same exporter.
    ///
    /// # Errors
    /// The process has another recorder.
    pub fn install() -> anyhow::Result<Exporter> {
        // `plimsoll mirror` runs several roles in one process.
        static INSTALLED: Mutex<Option<Exporter>> = Mutex::new(None);
        let mut installed = INSTALLED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(exporter) = installed.clone() {
            return Ok(exporter);
        }
        let builder = PrometheusBuilder::new()
            .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), &SECONDS)?;
        let exporter = Exporter(builder.install_recorder()?);
        let tidy = exporter.0.clone();
        let upkeep = move || loop {
            std::thread::sleep(UPKEEP);
            tidy.run_upkeep();
        };
        std::thread::Builder::new().name("metrics".to_owned()).spawn(upkeep)?;
        Ok(installed.insert(exporter).clone())
    }

    /// An exporter that is not installed globally, for tests.
    #[cfg(feature = "sim")]
    pub fn apart() -> Exporter {
        Exporter(PrometheusBuilder::new().build_recorder().handle())
    }

    /// The counters and histograms, and the gauges that `set` sets now. A gauge of a former role or a removed
    /// member disappears instead of keeping its last value.
    pub fn render_with(&self, set: impl FnOnce()) -> String {
        let gauges = PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&gauges, set);
        self.render() + &gauges.handle().render()
    }

    /// The Prometheus text format.
    pub fn render(&self) -> String {
        self.0.render()
    }
}
