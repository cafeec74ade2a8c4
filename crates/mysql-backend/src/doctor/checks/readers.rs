//! Checks the other readers of the source's binlog, and whether their ACKs can complete a COMMIT (I3).

use plimsoll_mysql::server::{Flavor, SemiSync, Variables};
use plimsoll_node::explain::Code;

use super::super::facts::{Facts, Reader, Role};
use super::super::finding::{Finding, Verdict};

/// Whether COMMITs wait, and for us alone. `own_clients`: how many acknowledging replicas are ours.
pub(in super::super) fn semi_sync(
    variables: &Variables,
    status: &Variables,
    own_clients: u32,
) -> Option<Finding> {
    let topic = "semi_sync";
    let Some(now) = SemiSync::of(variables, status) else {
        if own_clients == 0 {
            let what = "the semi-sync plugin is not loaded; the agent installs it before it enables semi-sync";
            return Some(Finding::new(topic, Verdict::Note, what));
        }
        let what = "the server has no semi-sync plugin: COMMITs return without the quorum";
        let wrong = Finding::new(topic, Verdict::Wrong, what).code(Code::UNPROTECTED_NO_PLUGIN);
        return Some(wrong.by_hand("restart the agent: it installs the plugin"));
    };
    let own = own_clients;
    if !now.enabled && own == 0 {
        let what =
            "semi-sync is off; the agent arms it once it ships to a quorum, except in observe mode";
        return Some(Finding::new(topic, Verdict::Note, what));
    }
    if !now.enabled {
        let what = "semi-sync is off: COMMITs return without the quorum";
        // Never for `--fix`: without a quorum it would hold every COMMIT.
        let set = format!(
            "run `plimsoll protect on`, or while the quorum is up: SET GLOBAL {}=ON;",
            now.switch
        );
        return Some(
            Finding::new(topic, Verdict::Wrong, what).code(Code::UNPROTECTED_OFF).by_hand(set),
        );
    }
    if !now.active {
        let what = "the server has fallen back to asynchronous replication: COMMITs return without the \
                    quorum";
        let way_out = "set its semi-sync timeout to 4294967295 and restart the agent";
        let wrong = Finding::new(topic, Verdict::Wrong, what).code(Code::UNPROTECTED_FALLEN_BACK);
        return Some(wrong.by_hand(way_out));
    }
    if now.clients > own.max(1) {
        let what = format!(
            "{} semi-sync replicas are attached, {own} of them Plimsoll's: an ACK from any other \
             replica lets every COMMIT return without the quorum",
            now.clients
        );
        let way_out = "at the other replicas, switch semi-sync off and restart the I/O thread: SET \
                       GLOBAL rpl_semi_sync_slave_enabled=0 (MySQL: rpl_semi_sync_replica_enabled), \
                       STOP REPLICA IO_THREAD, START REPLICA IO_THREAD; MySQL notices with \
                       its next transactions";
        let wrong = Finding::new(topic, Verdict::Wrong, what).code(Code::UNPROTECTED_FOREIGN_ACK);
        return Some(wrong.by_hand(way_out).refusing());
    }
    if now.clients > own {
        // It may also be the agent's previous connection, whose loss the server has not noticed yet.
        let what = "a semi-sync replica is attached, and the agent is not: its ACK lets every COMMIT \
             return without the quorum";
        return Some(Finding::new(topic, Verdict::Warning, what).by_hand(
            "check again; if this persists, switch semi-sync off at that replica and restart its \
             I/O thread",
        ));
    }
    Some(Finding::good(
        topic,
        "COMMIT waits for an ACK, and no other semi-sync replica is attached",
    ))
}

/// Native asynchronous replicas and readers of changes.
pub(super) fn asynchronous(facts: &Facts) -> Finding {
    let topic = "other_readers";
    let names = outside_readers(facts);
    if names.is_empty() {
        return Finding::good(topic, "no other client reads the binlog");
    }
    let what = format!(
        "other clients read the binlog, {}: {}. They see a transaction before the quorum has it, \
         and keep it even if a failover discards it",
        names.len(),
        names.join(", ")
    );
    let way_out = "point them at a replica with replica_binlog = true instead";
    Finding::new(topic, Verdict::Warning, what).by_hand(way_out)
}

fn outside_readers(facts: &Facts) -> Vec<String> {
    let name = |reader: &Reader| format!("{}@{}", reader.user, reader.host);
    facts.readers.iter().filter(|reader| !reader.ours).map(name).collect()
}

/// What `agent.server.replica_binlog` means for the server's binlog readers and backups.
pub fn replica_binlog(facts: &Facts, on: bool) -> Vec<Finding> {
    let warning = |what: &str| Finding::new("replica_binlog", Verdict::Warning, what);
    let (mut found, readers) = (Vec::new(), outside_readers(facts).join(", "));
    if on && facts.flavor == Flavor::Mysql && !facts.variables.is_on("gtid_mode") {
        let what = "without GTIDs, a replica's binlog includes its updates of plimsoll.checkpoint";
        found.push(
            warning(what)
                .by_hand("give its native replicas replicate-wild-ignore-table=plimsoll.%"),
        );
    }
    if !on && !readers.is_empty() {
        let what = format!(
            "only the source and a former source log changes for these binlog readers: {readers}"
        );
        let fix =
            "set replica_binlog = true on every member, which makes replicas apply more slowly";
        found.push(warning(&what).code(Code::READER_LEFT).by_hand(fix));
    }
    if !on && facts.role == Role::Replica {
        let what = "a backup of this replica records a binlog position and GTIDs that are older than its data";
        let fix = "include the schema plimsoll and run `plimsoll backup-position`, or set replica_binlog = true";
        found.push(warning(what).code(Code::REPLICA_BACKUP_GTIDS).by_hand(fix));
    }
    if on && facts.role == Role::Replica && facts.flavor == Flavor::Mariadb {
        let what = "mariadb-backup records an empty or old GTID on this replica, though its binlog file and position are right";
        let fix = "after each backup, save the result of SELECT BINLOG_GTID_POS('FILE', POS)";
        found.push(warning(what).code(Code::REPLICA_BACKUP_GTIDS).by_hand(fix));
    }
    found
}
