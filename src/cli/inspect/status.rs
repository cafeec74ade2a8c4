//! `plimsoll status`: the cluster at a glance.

mod clusters;

use std::fmt::Write as _;
use std::io::{IsTerminal, Write};
use std::process::ExitCode;
use std::time::Duration;

use plimsoll_coordinator::{
    Candidate, CoordinatorState, MemberStatus, Mode, Status, Voting, successor_lines,
};
use plimsoll_node::address;
use plimsoll_node::config::Promotion;
use plimsoll_replication::report::Durability;
use plimsoll_replication::report::MemberRole;
use plimsoll_replication::report::phase::GONE;

use crate::cli::source::durability;
use crate::client::api::{Api, CoordinatorAddress};
use crate::cluster::AckWhen;
use crate::explain::{Code, Coded};
use crate::report::{PostgresServer, Protection};
use crate::terminal::escape::clean;
use crate::terminal::failure::coded;
use crate::terminal::output::note;

/// Exits with 1 if no member could be promoted.
fn successors(api: &Api) -> anyhow::Result<ExitCode> {
    let ranking: Vec<Candidate> = api.get_json("/v1/successors")?;
    let status = api.status()?;
    for risk in status.risks.iter().filter(|risk| risk.member == status.source) {
        note(clean(&format!("no automatic failover if {}: {}", risk.failure, risk.reason)));
    }
    let mut out = std::io::stdout().lock();
    for line in successor_lines(&ranking) {
        writeln!(out, "{}", clean(&line))?;
    }
    let any = ranking.first().is_some_and(|best| best.why_not.is_none());
    Ok(if any { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// How often `--watch` polls.
const EVERY: Duration = Duration::from_secs(1);

/// Show the cluster's health, alarms and members.
///
/// Shows each member's position and lag, and which members COMMITs are waiting for. Exits with 0 if
/// commits can proceed, and with 1 if they cannot or the coordinator does not answer.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    coordinator: CoordinatorAddress,
    /// Show one line for each of these clusters, and compare their clocks: configuration files or
    /// coordinator HTTP addresses, separated by commas. Exits with 1 also if the clocks differ by
    /// more than max_clock_skew.
    #[arg(long, value_name = "FILE|HOST:PORT", value_delimiter = ',', conflicts_with_all = ["address", "config", "if_source_died"])]
    clusters: Vec<String>,
    /// Refresh every second until interrupted.
    #[arg(long)]
    watch: bool,
    /// Rank the failover candidates, best first, with the reasons. Exits with 1 if there is none.
    #[arg(long, conflicts_with_all = ["watch", "json"])]
    if_source_died: bool,
    /// Print the coordinator's status as one line of JSON.
    #[arg(long)]
    json: bool,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let api = args.clusters.is_empty().then(|| Api::new(args.coordinator.clone())).transpose()?;
    if let Some(api) = api.as_ref().filter(|_| args.if_source_died) {
        return successors(api);
    }
    let terminal = std::io::stdout().is_terminal();
    loop {
        let shown = match &api {
            Some(api) => report(api, args.json, terminal),
            None => clusters::report(&args.clusters, &args.coordinator.credentials, args.json),
        };
        let mut out = std::io::stdout().lock();
        if !args.watch {
            let (text, healthy) = shown?;
            writeln!(out, "{}", text.trim_end())?;
            return Ok(if healthy { ExitCode::SUCCESS } else { ExitCode::FAILURE });
        }
        if terminal && !args.json {
            // Home and clear: redrawn in place.
            write!(out, "\x1b[H\x1b[2J")?;
        }
        match shown {
            Ok((text, _)) => writeln!(out, "{}", text.trim_end())?,
            Err(error) => {
                let Coded { code, text } = coded(&error, Code::SYSTEM);
                writeln!(out, "{code} {}", clean(&text))?;
            }
        }
        out.flush()?;
        drop(out);
        std::thread::sleep(EVERY);
    }
}

/// The text, and whether commits can proceed.
fn report(api: &Api, json: bool, colours: bool) -> anyhow::Result<(String, bool)> {
    if json {
        let text = api.get("/v1/status")?;
        let status: Status = serde_json::from_str(&text).or_else(|_| api.get_json("/v1/status"))?;
        return Ok((text, status.healthy));
    }
    let status = api.status()?;
    Ok((render(&status, colours), status.healthy))
}

const RED: &str = "\x1b[1;31m";
const GREEN: &str = "\x1b[32m";
const PLAIN: &str = "\x1b[0m";

/// Alarms on top, then the cluster, then a line for each member. ASCII; no colours unless asked for.
fn render(status: &Status, colours: bool) -> String {
    let paint = |colour: &'static str| if colours { (colour, PLAIN) } else { ("", "") };
    let mut out = String::new();
    let (state, colour) = match (status.healthy, status.alarms.is_empty()) {
        (true, true) => ("healthy", GREEN),
        (true, false) => ("commits succeed, but there are alarms", RED),
        (false, _) => ("NOT HEALTHY", RED),
    };
    let (on, off) = paint(colour);
    // Writing to a String cannot fail.
    let _ = writeln!(out, "cluster {}: {on}{state}{off}", clean(&status.name));
    let (on, off) = paint(RED);
    for alarm in &status.alarms {
        let _ = writeln!(out, "  {on}ALARM {}{off} {}", alarm.code, clean(&alarm.text));
    }
    let _ = writeln!(out);
    for (label, text) in facts(status).into_iter().chain(failover(status)) {
        let _ = writeln!(out, "{label:<12} {}", clean(&text));
    }
    let _ = writeln!(out);
    let mut rows = vec![HEADINGS.map(str::to_owned)];
    rows.extend(status.members.iter().map(|member| row(member, status)));
    let widths: [usize; COLUMNS] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].len()).max().unwrap_or(0));
    for (index, row) in rows.iter().enumerate() {
        let live = index.checked_sub(1).and_then(|index| status.members.get(index));
        let (on, off) = if live.is_some_and(|member| !member.live) { paint(RED) } else { ("", "") };
        let mut line = String::new();
        for (column, (text, &width)) in row.iter().zip(&widths).enumerate() {
            let _ = if NUMBERS.contains(&column) {
                write!(line, "{text:>width$}  ")
            } else {
                write!(line, "{text:<width$}  ")
            };
        }
        let _ = writeln!(out, "{on}{}{off}", line.trim_end());
    }
    out + &positions(status)
}

/// The mode, and whether a dead source would be replaced.
fn failover(status: &Status) -> Vec<(&'static str, String)> {
    let mode = match status.mode {
        Mode::Protect => "protect",
        Mode::Observe => "observe: COMMITs do not wait for the quorum",
    };
    let mut risks = status.risks.iter().peekable();
    let of_source = risks.next_if(|risk| risk.member == status.source);
    let failover = match (status.mode, status.paused) {
        _ if status.external => "not by Plimsoll: the source is external",
        (Mode::Observe, true) => {
            "no automatic failover in observe mode, and paused; turn it on with `plimsoll protect on` and `plimsoll resume`"
        }
        (Mode::Observe, false) => {
            "no automatic failover in observe mode; turn it on with `plimsoll protect on`"
        }
        (Mode::Protect, true) => "paused: no automatic failover; turn it on with `plimsoll resume`",
        _ if status.automatic_failover != Some(true) => {
            "no automatic failover; turn it on with promote = \"auto\" in [coordinator]"
        }
        _ if !status.members.iter().any(|member| member.promotable) => {
            &format!("automatic, but no replica could replace {} now", status.source)
        }
        _ => &of_source.map_or("automatic".to_owned(), |risk| {
            format!("automatic, but not if {}: {}", risk.failure, risk.reason)
        }),
    };
    let mut lines = vec![("mode", mode.to_owned()), ("failover", failover.to_owned())];
    lines
        .extend(status.max_clock_skew.iter().map(|skew| ("clock skew", format!("at most {skew}"))));
    if status.durability == Durability::Quorum
        || status.members.iter().any(|one| one.flushes_relaxed)
    {
        lines.extend(durability::describe(status).into_iter().map(|text| ("durability", text)));
    }
    lines
        .extend(risks.map(|risk| ("writes stop", format!("if {}: {}", risk.failure, risk.reason))));
    for member in &status.members {
        let differences = member.differences.iter();
        lines.extend(differences.map(|text| ("differs", format!("{} in {text}", member.name))));
        if !member.pending_restart.is_empty() {
            let names = member.pending_restart.join(", ");
            lines.push(("restart", format!("pending at {} for {names}", member.name)));
        }
    }
    lines.extend((!status.coordinators.is_empty()).then(|| ("coordinators", coordinators(status))));
    let connected =
        status.routers.iter().map(|one| (one, one.problem.as_ref().map_or("", |_| " (failing)")));
    let missing = status.missing_routers.iter().map(|one| (one, " (not connected)"));
    let routers = connected.chain(missing).map(|(one, state)| match &one.listen {
        Some(listen) => crate::client::discovery::of_member(listen, &one.peer) + state,
        None => format!("one that connects from {}{state}", one.peer),
    });
    let routers = routers.collect::<Vec<_>>().join(", ");
    lines.extend((!routers.is_empty()).then_some(("routers", routers)));
    lines.extend(super::reader::status_lines(status));
    lines
}

fn coordinators(status: &Status) -> String {
    let each = status.coordinators.iter().map(|one| {
        let state = match one.state {
            CoordinatorState::Leader => "leader",
            CoordinatorState::Standby => "standby",
            CoordinatorState::Starting => "starting",
            CoordinatorState::Spare => "spare",
            CoordinatorState::NoEtcd => "etcd is missing or too old",
            CoordinatorState::Down => "down",
        };
        format!("{} ({state})", one.member)
    });
    each.collect::<Vec<_>>().join(", ")
}

/// A second table: each member's version, GTID and position at the source, and whether it could be promoted.
fn positions(status: &Status) -> String {
    let row = |member: &MemberStatus| {
        let promotable = match (&member.not_promotable, &member.blocked) {
            _ if member.name == status.source || member.role == MemberRole::Witness => {
                "-".to_owned()
            }
            _ if member.is_postgres_replica() => {
                let copy = member.seeding.as_ref().map(super::seed_progress::describe);
                let copy = copy.map(|copy| format!("; copy: {copy}")).unwrap_or_default();
                format!("never: PostgreSQL replica{copy}")
            }
            (Some(why), _) => match &member.seeding {
                Some(seeding) => {
                    format!("no: seeding, {}", super::seed_progress::describe(seeding))
                }
                None => format!("no: {why}"),
            },
            (None, Some(lock)) => format!("last choice: {lock}"),
            (None, None) if member.promotion == Promotion::Preferred => "yes, preferred".to_owned(),
            (None, None) => "yes".to_owned(),
        };
        let [gtid, position] =
            [&member.gtid, &member.position].map(|text| text.as_deref().unwrap_or("-"));
        let version = member.version.as_deref().unwrap_or("unknown");
        [member.name.as_str(), version, gtid, position, &promotable].map(clean)
    };
    let mut rows =
        vec![["MEMBER", "VERSION", "GTID", "SOURCE POSITION", "PROMOTABLE"].map(str::to_owned)];
    rows.extend(status.members.iter().map(row));
    let [a, b, c, d] =
        [0, 1, 2, 3].map(|column| rows.iter().map(|row| row[column].len()).max().unwrap_or(0));
    rows.iter().fold("\n".to_owned(), |out, [name, version, gtid, position, promotable]| {
        let gtid =
            if status.log_format.is_postgres() { String::new() } else { format!("{gtid:c$}  ") };
        out + &format!("{name:a$}  {version:b$}  {gtid}{position:d$}  {promotable}\n")
    })
}

fn facts(status: &Status) -> Vec<(&'static str, String)> {
    let epoch = match (status.epoch, status.complete) {
        (None, _) => "none yet".to_owned(),
        (Some(epoch), true) => format!("{epoch}"),
        (Some(epoch), false) => format!("{epoch}, not established yet"),
    };
    let ack = match status.ack {
        _ if status.mode == Mode::Observe => "COMMIT does not wait for the quorum",
        AckWhen::Flushed => "COMMIT waits for the quorum to flush",
        AckWhen::Applied => "COMMIT waits for the quorum to flush and apply",
    };
    let mut facts = vec![("source", status.source.clone()), ("epoch", epoch)];
    let rule = if status.rule.is_empty() { "not active yet" } else { &status.rule };
    facts.push(("quorum", format!("{rule}; {ack}")));
    facts.push(("commit LSN", number(status.commit_lsn)));
    let protection = match status.protection {
        Protection::Protected => "protected".to_owned(),
        Protection::Unprotected => {
            let reasons = status.reasons.iter();
            let reasons: Vec<String> =
                reasons.map(|reason| format!("{} {}", reason.code, reason.text)).collect();
            format!("UNPROTECTED: {}", reasons.join(". "))
        }
    };
    facts.push(("protection", protection));
    let newer = status.log_format_available.map_or_else(String::new, |newer| {
        format!(
            "; run `plimsoll upgrade finalize` for format {newer} once every member is upgraded"
        )
    });
    facts.push(("log format", format!("{}{newer}", status.log_format)));
    let servers = status.timestamps.servers.iter();
    let servers: Vec<String> = servers
        .map(|server| match server.state.as_str() {
            "serves" => server.member.clone(),
            state => format!("{} ({state})", server.member),
        })
        .collect();
    if !servers.is_empty() {
        let needed = status.timestamps.needed;
        facts.push(("timestamps", format!("{needed} of {}", servers.join(", "))));
    }
    for known in &status.consumers {
        let lag = number(known.lag_records);
        facts.push((
            "consumer",
            format!("{}: {lag} records behind, last seen {}", known.name, known.since),
        ));
    }
    if !status.waiting_for.is_empty() {
        facts.push(("waiting for", status.waiting_for.join(", ")));
    }
    facts
}

const COLUMNS: usize = 10;
const HEADINGS: [&str; COLUMNS] =
    ["MEMBER", "ROLE", "VOTER", "WRITTEN", "FLUSHED", "APPLIED", "LAG", "DELAY", "SERVER", "STATE"];
/// Columns that are set to the right.
const NUMBERS: std::ops::RangeInclusive<usize> = 3..=7;

/// `postgres://HOST:PORT/DATABASE`.
fn postgres_url(PostgresServer { host, port, database, .. }: &PostgresServer) -> String {
    format!("postgres://{}/{database}", address::join(host, *port))
}

fn row(member: &MemberStatus, status: &Status) -> [String; COLUMNS] {
    let server = member.server.as_ref().map(|server| address::join(&server.host, server.port));
    let server = server.or(member.postgres.as_ref().map(postgres_url));
    let behind = member.lag_records.is_some_and(|records| records > 0);
    let waited = status.waiting_for.contains(&member.name);
    [
        clean(&member.name),
        member.role.as_str().to_owned(),
        voter(member.standing).to_owned(),
        number(member.written_lsn),
        number(member.flushed_lsn),
        if member.role == MemberRole::Witness {
            "-".to_owned()
        } else {
            number(member.applied_lsn)
        },
        number(member.lag_records),
        member
            .lag_seconds
            .filter(|_| behind)
            .map_or_else(|| "-".to_owned(), |s| format!("{s:.1} s")),
        clean(server.as_deref().unwrap_or("-")),
        clean(&format!("{}{}", state(&member.state), if waited { " (waited for)" } else { "" })),
    ]
}

/// The table's word for a `standing` of the JSON status.
fn voter(standing: Voting) -> &'static str {
    match standing {
        Voting::Counts => "yes",
        Voting::Joining => "joining",
        Voting::Excluded => "excluded",
        Voting::Unknown => "unknown",
    }
}

/// The table's word for a `state` of the JSON status.
fn state(state: &str) -> &str {
    match state {
        GONE => "disconnected",
        other => other,
    }
}

fn number(value: Option<u64>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::LogFormat;
    use plimsoll_coordinator::{
        ConsumerStatus, ServerStatus, TimestampServerStatus, TimestampStatus,
    };

    fn member(name: &str, role: MemberRole, applied: Option<u64>) -> MemberStatus {
        let witness = role == MemberRole::Witness;
        MemberStatus {
            name: name.to_owned(),
            role,
            standing: Voting::Counts,
            reason: None,
            listen: "127.0.0.1:7001".to_owned(),
            http: None,
            server: (!witness).then(|| ServerStatus {
                host: "127.0.0.1".to_owned(),
                port: 3306,
                flavor: None,
            }),
            live: applied.is_some(),
            state: if applied.is_some() { "well" } else { "gone" }.to_owned(),
            written_lsn: applied,
            flushed_lsn: applied,
            applied_lsn: applied,
            applied_timestamp: None,
            lag_records: applied.map(|applied| 1000 - applied),
            lag_seconds: applied.map(|_| 1.25),
            serving: true,
            alarms: Vec::new(),
            report_age_ms: Some(9),
            ..MemberStatus::default()
        }
    }

    fn example() -> Status {
        Status {
            cluster: "00".repeat(16),
            name: "orders".to_owned(),
            healthy: false,
            mode: Mode::Protect,
            paused: false,
            durability: Durability::Local,
            max_clock_skew: None,
            automatic_failover: Some(false),
            external: false,
            switchover_refused: None,
            commit_timestamp_text: None,
            coordinators: Vec::new(),
            routers: Vec::new(),
            missing_routers: Vec::new(),
            source_change: None,
            failed_without_loss: false,
            risks: Vec::new(),
            epoch: Some(7),
            shipper: Some("s1".to_owned()),
            complete: true,
            protection: Protection::Unprotected,
            reasons: vec![Coded::new(Code::UNPROTECTED_OFF, "semi-sync is off")],
            source: "s1".to_owned(),
            handing_over: false,
            rule: "2 of s1, s2, s3 flushed (1 may be lost, 1 may be away)".to_owned(),
            generation: Some(1),
            joining_generation: None,
            ack: AckWhen::Flushed,
            log_format: LogFormat::FIRST,
            log_format_available: Some(LogFormat::CURRENT),
            commit_lsn: Some(1000),
            commit_timestamp: None,
            waiting_for: vec!["s3".to_owned()],
            alarms: vec![Coded::new(Code::MEMBER_AWAY, "s3: \x1b[2Jgone")],
            certificates: Vec::new(),
            members: vec![
                member("s1", MemberRole::Source, Some(1000)),
                member("s2", MemberRole::Replica, Some(20)),
                member("s3", MemberRole::Witness, None),
            ],
            consumers: vec![ConsumerStatus {
                name: "search".to_owned(),
                acknowledged_lsn: Some(900),
                token: None,
                since: "2026-11-21T12:00:00.000000Z".to_owned(),
                lag_records: Some(100),
                lag_seconds: 2.0,
                delivery_lag_seconds: 2.0,
            }],
            timestamps: TimestampStatus {
                configuration: Some(1),
                next: None,
                waiting_for: Vec::new(),
                needed: 2,
                servers: [("s1", "serves"), ("s2", "serves"), ("s3", "away")]
                    .map(|(member, state)| TimestampServerStatus {
                        member: member.to_owned(),
                        id: 0,
                        state: state.to_owned(),
                    })
                    .to_vec(),
            },
        }
    }

    #[test]
    fn a_table_that_a_person_reads() {
        let expected = "\
cluster orders: NOT HEALTHY
  ALARM PLM710 s3: ?[2Jgone

source       s1
epoch        7
quorum       2 of s1, s2, s3 flushed (1 may be lost, 1 may be away); COMMIT waits for the quorum to flush
commit LSN   1000
protection   UNPROTECTED: PLM220 semi-sync is off
log format   1; run `plimsoll upgrade finalize` for format 2 once every member is upgraded
timestamps   2 of s1, s2, s3 (away)
consumer     search: 100 records behind, last seen 2026-11-21T12:00:00.000000Z
waiting for  s3
mode         protect
failover     no automatic failover; turn it on with promote = \"auto\" in [coordinator]

MEMBER  ROLE     VOTER  WRITTEN  FLUSHED  APPLIED  LAG  DELAY  SERVER          STATE
s1      source   yes       1000     1000     1000    0      -  127.0.0.1:3306  well
s2      replica  yes         20       20       20  980  1.2 s  127.0.0.1:3306  well
s3      witness  yes          -        -        -    -      -  -               disconnected (waited for)

MEMBER  VERSION  GTID  SOURCE POSITION  PROMOTABLE
s1      unknown  -     -                -
s2      unknown  -     -                yes
s3      unknown  -     -                -
";
        assert_eq!(render(&example(), false), expected);
    }

    #[test]
    fn a_cluster_without_automatic_failover_says_how_to_turn_it_on() {
        for (mode, paused, fix) in [
            (Mode::Observe, false, "`plimsoll protect on`"),
            (Mode::Protect, true, "`plimsoll resume`"),
            (Mode::Protect, false, "promote = \"auto\""),
        ] {
            let status = Status { mode, paused, ..example() };
            let text = render(&status, false);
            assert!(text.contains("no automatic failover") && text.contains(fix), "{text}");
        }
    }

    #[test]
    fn a_member_that_reports_no_version_shows_as_unknown() {
        let mut status = example();
        status.members[0].version = Some("0.3.0".to_owned());
        let text = positions(&status);
        assert!(
            text.contains("\ns1      0.3.0    -") && text.contains("\ns2      unknown  -"),
            "{text}"
        );
    }

    #[test]
    fn colours_only_where_asked_for() {
        let coloured = render(&example(), true);
        assert!(coloured.contains(RED) && coloured.contains(PLAIN));
        assert!(!render(&example(), false).contains('\x1b'));
        let mut well = example();
        (well.healthy, well.alarms, well.waiting_for) = (true, Vec::new(), Vec::new());
        assert!(
            render(&well, true).starts_with("cluster orders: \x1b[32mhealthy\x1b[0m\n\nsource")
        );
    }
}
