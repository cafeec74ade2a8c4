//! `/metrics`: the status as Prometheus gauges, set when they are asked for.

use crate::status::Voting;
use metrics::{Unit, describe_gauge, gauge, with_local_recorder};
use metrics_exporter_prometheus::PrometheusBuilder;
use plimsoll_node::certificate::CertificateStatus;
use plimsoll_node::explain::Code;
use plimsoll_node::metrics as names;
use plimsoll_replication::report::{BinlogServer, Protection};

use crate::status::{MemberStatus, Status};

/// A standby reports nothing about the cluster, because its view is out of date.
pub(crate) fn of_standby() -> String {
    render(|| {
        describe_gauge!(names::COORDINATOR_LEADS, LEADS);
        gauge!(names::COORDINATOR_LEADS).set(flag(false));
    })
}

pub(crate) fn of_leader(status: &Status) -> String {
    render(|| {
        describe();
        set(status);
        gauge!(names::CLUSTER_RISKS).set(number(u64::try_from(status.risks.len()).ok()));
        let is_slow = status.alarms.iter().any(|alarm| alarm.code == Code::SLOW_FAILOVER);
        gauge!(names::CLUSTER_SLOW_FAILOVER).set(flag(is_slow));
        gauge!(names::CLUSTER_FAILOVER_PAUSED).set(flag(status.paused));
        status.certificates.iter().for_each(set_certificate);
        status.members.iter().for_each(set_member);
        for member in &status.members {
            member.binlog.iter().for_each(|binlog| set_readers(&member.name, binlog));
        }
        for consumer in &status.consumers {
            let lag = gauge!(names::CONSUMER_LAG, "consumer" => consumer.name.clone());
            lag.set(consumer.delivery_lag_seconds);
        }
    })
}

/// Each scrape gets a new recorder, so that a removed member's gauges disappear and its alerts end.
fn render(set_gauges: impl FnOnce()) -> String {
    let recorder = PrometheusBuilder::new().build_recorder();
    with_local_recorder(&recorder, set_gauges);
    recorder.handle().render()
}

const LEADS: &str = "1 if this coordinator is the leader, 0 if it is a standby";

fn describe() {
    describe_gauge!(names::COORDINATOR_LEADS, LEADS);
    describe_gauge!(names::CLUSTER_HEALTHY, "1 if the cluster can commit");
    let protected = "1 if a COMMIT returns only when the quorum has it";
    describe_gauge!(names::CLUSTER_PROTECTED, protected);
    describe_gauge!(names::CLUSTER_DEGRADED, "1 while an operator has degraded the quorum policy");
    describe_gauge!(names::CLUSTER_EPOCH, "The last epoch granted");
    describe_gauge!(
        names::CLUSTER_EPOCH_COMPLETE,
        "1 if that epoch's start is known to be committed"
    );
    describe_gauge!(names::CLUSTER_COMMIT_LSN, "The highest committed LSN reported");
    describe_gauge!(names::CLUSTER_ALARMS, Unit::Count, "Alarms in /v1/status");
    describe_gauge!(
        names::CLUSTER_WAITING_FOR,
        Unit::Count,
        "Members that the cluster is waiting for"
    );
    describe_gauge!(names::CLUSTER_RISKS, Unit::Count, "Single failures that would stop writes");
    describe_gauge!(names::CLUSTER_SLOW_FAILOVER, "1 if a failover is slow, or would be");
    describe_gauge!(names::CLUSTER_FAILOVER_PAUSED, "1 while automatic failover is paused");
    describe_gauge!(names::MEMBER_LIVE, "1 if the member's agent is connected and reports");
    describe_gauge!(names::MEMBER_COUNTS, "1 if the member is a voter");
    describe_gauge!(names::MEMBER_SERVING, "1 if the member's server may serve reads");
    describe_gauge!(names::MEMBER_POSTGRES, "1 if the member is a PostgreSQL replica");
    describe_gauge!(names::MEMBER_WRITTEN, "Last LSN written to the member's log");
    describe_gauge!(names::MEMBER_FLUSHED, "Last LSN fsynced to the member's log");
    describe_gauge!(names::MEMBER_APPLIED, "Last LSN applied to the member's server");
    describe_gauge!(
        names::MEMBER_LAG_RECORDS,
        Unit::Count,
        "Committed records that the member does not have"
    );
    describe_gauge!(
        names::MEMBER_LAG,
        Unit::Seconds,
        "Age of the oldest committed record that the member lacks"
    );
    describe_gauge!(names::READERS, Unit::Count, "Readers of the member's binlog port");
    let unsent = "Age of the oldest committed record that the binlog reader has not been sent";
    describe_gauge!(names::READER_LAG, Unit::Seconds, unsent);
    let undelivered =
        "How far the changes that the consumer has delivered are behind the commit point";
    describe_gauge!(names::CONSUMER_LAG, Unit::Seconds, undelivered);
    let expiry = "Time until the certificate expires";
    describe_gauge!(names::CERTIFICATE_EXPIRY, Unit::Seconds, expiry);
    describe_gauge!(names::MEMBER_REPORT_AGE, Unit::Seconds, "Age of the member's newest report");
}

fn set(status: &Status) {
    gauge!(names::COORDINATOR_LEADS).set(flag(true));
    gauge!(names::CLUSTER_HEALTHY).set(flag(status.healthy));
    gauge!(names::CLUSTER_PROTECTED).set(flag(status.protection == Protection::Protected));
    let degraded = status.alarms.iter().any(|alarm| alarm.code == Code::QUORUM_DEGRADED);
    gauge!(names::CLUSTER_DEGRADED).set(flag(degraded));
    gauge!(names::CLUSTER_EPOCH).set(status.epoch.unwrap_or(0));
    gauge!(names::CLUSTER_EPOCH_COMPLETE).set(flag(status.complete));
    gauge!(names::CLUSTER_COMMIT_LSN).set(number(status.commit_lsn));
    gauge!(names::CLUSTER_ALARMS).set(number(u64::try_from(status.alarms.len()).ok()));
    gauge!(names::CLUSTER_WAITING_FOR).set(number(u64::try_from(status.waiting_for.len()).ok()));
}

fn set_certificate(certificate: &CertificateStatus) {
    let key = certificate.key.clone();
    gauge!(names::CERTIFICATE_EXPIRY, "key" => key).set(certificate.seconds_left as f64);
}

fn set_member(member: &MemberStatus) {
    let name = || member.name.clone();
    gauge!(names::MEMBER_LIVE, "member" => name()).set(flag(member.live));
    gauge!(names::MEMBER_COUNTS, "member" => name()).set(flag(member.standing == Voting::Counts));
    gauge!(names::MEMBER_SERVING, "member" => name()).set(flag(member.serving));
    gauge!(names::MEMBER_POSTGRES, "member" => name()).set(flag(member.is_postgres_replica()));
    gauge!(names::MEMBER_WRITTEN, "member" => name()).set(number(member.written_lsn));
    gauge!(names::MEMBER_FLUSHED, "member" => name()).set(number(member.flushed_lsn));
    gauge!(names::MEMBER_APPLIED, "member" => name()).set(number(member.applied_lsn));
    // Unknown is not zero: a member that never reported has no lag gauge.
    if let (Some(records), Some(seconds)) = (member.lag_records, member.lag_seconds) {
        gauge!(names::MEMBER_LAG_RECORDS, "member" => name()).set(number(Some(records)));
        gauge!(names::MEMBER_LAG, "member" => name()).set(seconds);
    }
    if let Some(age) = member.report_age_ms {
        gauge!(names::MEMBER_REPORT_AGE, "member" => name()).set(number(Some(age)) / 1000.0);
    }
}

fn set_readers(member: &str, binlog: &BinlogServer) {
    gauge!(names::READERS, "member" => member.to_owned())
        .set(number(u64::try_from(binlog.readers.len()).ok()));
    // A reader without a `server_id`, such as `mysqlbinlog`, is not expected to keep up.
    for reader in binlog.readers.iter().filter(|reader| reader.server_id != 0) {
        let lag = gauge!(names::READER_LAG, "member" => member.to_owned(), "server_id" => reader.server_id.to_string());
        lag.set(number(Some(reader.lag_ms)) / 1000.0);
    }
}

fn flag(on: bool) -> f64 {
    if on { 1.0 } else { 0.0 }
}

/// Prometheus has only doubles: exact up to 2^53.
#[expect(clippy::cast_precision_loss, reason = "a gauge for people")]
fn number(value: Option<u64>) -> f64 {
    value.unwrap_or(0) as f64
}
