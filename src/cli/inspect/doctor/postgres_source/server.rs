//! The findings that SQL shows: settings, COMMITs that bypass the quorum, slots and unlogged tables.

use plimsoll_postgres::facts::{Facts, State};
use plimsoll_postgres::session::{Session, text};
use plimsoll_postgres::{Error, NAME, REWIND_SLOT, SLOT, checks};

use crate::doctor::{Finding, Verdict};
use crate::explain::Code;
use crate::setup::postgres_source::local_server::{Login, MAJORS};
use crate::setup::postgres_source::settings::Change;

/// The tables that a finding names, per database.
const TABLES_NAMED: usize = 5;

pub(super) async fn settings(
    session: &Session,
    facts: &Facts,
    free_bytes: Option<u64>,
) -> Result<Vec<Finding>, Error> {
    let (written, mut findings) = (session.altered().await?, Vec::new());
    for problem in checks::problems(facts) {
        let verdict = if problem.refuses { Verdict::Wrong } else { Verdict::Warning };
        let finding = Finding::new(problem.topic, verdict, problem.text).code(Code::POSTGRES_UNFIT);
        findings.push(match Change::of(problem.topic, facts, free_bytes) {
            Some(change)
                if change.at_restart && written.get(change.name) == Some(&change.value) =>
            {
                finding.by_hand("restart the server; ALTER SYSTEM has set it")
            }
            Some(change) => finding.run([change.statement()]),
            None => finding.by_hand(problem.fix),
        });
    }
    if facts.system.major > *MAJORS.end() {
        let what = format!(
            "PostgreSQL {} is not supported; {} is the newest",
            facts.system.major,
            MAJORS.end()
        );
        findings.push(
            Finding::new("server_version", Verdict::Impossible, what).code(Code::POSTGRES_UNFIT),
        );
    }
    if facts.number("recovery_min_apply_delay") > 0 {
        let what = "recovery_min_apply_delay is set, so token reads wait for it at this standby";
        findings.push(
            Finding::new("recovery_min_apply_delay", Verdict::Warning, what).by_hand("remove it"),
        );
    }
    if findings.is_empty() {
        findings.push(Finding::good(
            "settings",
            "the settings allow replication, failover and pg_rewind",
        ));
    }
    Ok(findings)
}

/// Checks for anything that lets a COMMIT return without the quorum, now or after `plimsoll protect on`.
pub(super) async fn commits(
    session: &Session,
    facts: &Facts,
    state: &State,
) -> Result<Vec<Finding>, Error> {
    let (topic, mut findings) = ("synchronous_commit", Vec::new());
    let unprotected =
        |verdict, what: String| Finding::new(topic, verdict, what).code(Code::POSTGRES_UNPROTECTED);
    let remote_apply =
        "which waits for the quorum and for no standby's replay; use tokens to read your writes";
    let level = facts.get(topic);
    if state.commits_locally {
        let finding = unprotected(
            Verdict::Wrong,
            format!("{topic} is {level}, so COMMITs do not wait for the quorum"),
        );
        findings.push(match Change::of(topic, facts, None) {
            Some(change) => finding.run([change.statement()]),
            None => finding.by_hand("set it to on"),
        });
    } else if level == "remote_apply" {
        findings.push(Finding::new(
            topic,
            Verdict::Warning,
            format!("{topic} is remote_apply, {remote_apply}"),
        ));
    } else {
        findings.push(Finding::good(topic, format!("{topic} is {level}")));
    }
    let overrides = "SELECT lower(split_part(setting,'=',2)), concat_ws(' in ', 'role '||rolname, 'database '||datname), \
          CASE WHEN setrole=0 AND setdatabase<>0 THEN format('DATABASE %I', datname) \
            ELSE concat_ws(' IN DATABASE ', 'ROLE '||coalesce(quote_ident(rolname),'ALL'), quote_ident(datname)) END \
        FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid=setrole LEFT JOIN pg_database d ON d.oid=setdatabase, \
          unnest(setconfig) setting WHERE split_part(setting,'=',1)='synchronous_commit' ORDER BY 2";
    for row in session.rows(overrides).await? {
        let (level, whom) = (
            text(&row, 0),
            Some(text(&row, 1)).filter(|whom| !whom.is_empty()).unwrap_or("all roles"),
        );
        if ["off", "local", "false", "no", "0"].contains(&level) {
            let what =
                format!("{topic} is {level} for {whom}, so a failover can lose those commits");
            let fix = format!(
                "unless that is intended, run ALTER {} RESET {topic} on the source",
                text(&row, 2)
            );
            findings.push(unprotected(Verdict::Warning, what).by_hand(fix));
        } else if level == "remote_apply" {
            findings.push(Finding::new(
                topic,
                Verdict::Warning,
                format!("{topic} is remote_apply for {whom}, {remote_apply}"),
            ));
        }
    }
    findings.extend(synchronous_standbys(state));
    Ok(findings)
}

fn synchronous_standbys(state: &State) -> Vec<Finding> {
    let (topic, mut findings) = ("synchronous_standby_names", Vec::new());
    if !state.standby_names.is_empty() && !state.names_agent() {
        let what = format!(
            "{topic} is {:?}; `plimsoll protect on` replaces it, and COMMITs then wait for the quorum, not for those standbys",
            state.standby_names
        );
        findings.push(Finding::new(topic, Verdict::Warning, what));
    }
    if state.impostors > 0 {
        let what = format!(
            "another replication client has the application_name {NAME:?}, and can release COMMITs"
        );
        findings.push(
            Finding::new(topic, Verdict::Wrong, what)
                .code(Code::POSTGRES_UNPROTECTED)
                .by_hand("rename it"),
        );
    }
    findings
}

/// Whether WAL flows, and how much the agent's slot holds back.
pub(super) async fn replication(
    session: &Session,
    facts: &Facts,
    state: &State,
) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    let is_read = format!(
        "SELECT EXISTS(SELECT FROM pg_replication_slots WHERE slot_name='{SLOT}' AND active)"
    );
    if !session.holds(&is_read).await?
        && state.names_agent()
        && (state.slots > 0 || !state.in_recovery)
    {
        let effect = if state.in_recovery {
            "the source has restarted, and stays read-only"
        } else {
            "COMMITs wait"
        };
        let finding =
            Finding::new("agent", Verdict::Wrong, format!("the agent is not connected: {effect}"));
        findings.push(
            finding
                .code(Code::SOURCE_WAITS_FOR_AGENT)
                .by_hand("start the agent, or run `plimsoll release`"),
        );
    }
    let receives = "SELECT EXISTS(SELECT FROM pg_stat_wal_receiver WHERE status='streaming')";
    if state.in_recovery && state.slots == 0 && !session.holds(receives).await? {
        let finding = Finding::new(
            "wal_receiver",
            Verdict::Warning,
            "this standby receives no WAL, so its data gets stale",
        );
        findings.push(
            finding.by_hand(
                "start its agent; if it is no member, point primary_conninfo at the primary",
            ),
        );
    }
    if let Some(alarm) = checks::retention(facts, state) {
        let finding = Finding::new("retained_wal", Verdict::Warning, alarm.text).code(alarm.code);
        findings.push(finding.by_hand("bring back the members that `plimsoll status` names"));
    } else if state.slots > 0 {
        let what = format!("the agent's slot holds back {} MB of WAL", state.retained_bytes >> 20);
        findings.push(Finding::good("retained_wal", what));
    }
    Ok(findings)
}

/// The slots that are not the agent's.
pub(super) async fn other_slots(
    session: &Session,
    facts: &Facts,
    state: &State,
    failover_slots: bool,
) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    let foreign = format!(
        "SELECT slot_name, active, slot_type, pg_size_pretty(greatest('{}' - restart_lsn, 0)) FROM pg_replication_slots \
         WHERE slot_name NOT IN ('{SLOT}','{REWIND_SLOT}') AND NOT temporary ORDER BY 1",
        wal::postgres::lsn_text(state.lsn)
    );
    for row in session.rows(&foreign).await? {
        let (name, kind, size) = (text(&row, 0), text(&row, 2), text(&row, 3));
        let moves = failover_slots && facts.system.major >= 16 && kind == "logical";
        findings.push(match text(&row, 1) {
            // The agent knows which of them are copies, and reports the stranded ones.
            _ if moves && state.in_recovery => Finding::new(
                "slots",
                Verdict::Note,
                format!("the logical slot {name} holds back {size} of WAL on this standby"),
            ),
            "t" if moves => Finding::good(
                "slots",
                format!(
                    "the logical slot {name} moves with a failover, unless status shows PLM581"
                ),
            ),
            "t" => Finding::new(
                "slots",
                Verdict::Note,
                format!("the {kind} slot {name} does not move with a failover"),
            ),
            _ => Finding::new(
                "slots",
                Verdict::Warning,
                format!("the {kind} slot {name} is inactive, and holds back {size} of WAL"),
            )
            .by_hand(format!("if nothing needs it, run SELECT pg_drop_replication_slot('{name}')")),
        });
    }
    Ok(findings)
}

pub(super) async fn unlogged_tables(
    session: &Session,
    login: &Login,
) -> Result<Vec<Finding>, Error> {
    let (topic, mut findings) = ("unlogged_tables", Vec::new());
    let sql = format!(
        "SELECT oid::regclass, count(*) OVER () FROM pg_class WHERE relpersistence='u' AND relkind='r' \
         ORDER BY relname LIMIT {TABLES_NAMED}"
    );
    for database in
        session.column("SELECT datname FROM pg_database WHERE datallowconn ORDER BY 1").await?
    {
        let rows = async { login.open(&database).await?.rows(&sql).await };
        match rows.await.as_deref() {
            Ok([]) => {}
            Ok(rows @ [first, ..]) => {
                let (count, names) =
                    (text(first, 1), rows.iter().map(|row| text(row, 0)).collect::<Vec<_>>());
                let what = format!(
                    "database {database} has unlogged tables ({count}), which are empty after a failover, and after a restart without `plimsoll pause`: {}",
                    names.join(", ")
                );
                let fix = "if their rows matter, run ALTER TABLE ... SET LOGGED on the source";
                findings.push(Finding::new(topic, Verdict::Warning, what).by_hand(fix));
            }
            Err(error) => findings.push(Finding::new(
                topic,
                Verdict::Note,
                format!("database {database} was not checked: {error}"),
            )),
        }
    }
    if findings.is_empty() {
        findings.push(Finding::good(topic, "no database has unlogged tables"));
    }
    Ok(findings)
}
