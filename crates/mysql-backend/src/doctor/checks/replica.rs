//! Checks that apply to replicas.

use plimsoll_mysql::server::Flavor;

use super::super::facts::{Facts, Inventory, Role};
use super::super::finding::{Finding, Verdict};

pub(super) fn replica(facts: &Facts, inventory: &Inventory) -> Vec<Finding> {
    let mut found = vec![privileged_events(inventory)];
    found.extend(skipped_errors(facts));
    if facts.role == Role::Source {
        return found;
    }
    found.push(writers(inventory));
    found.push(native(facts, inventory));
    found
}

/// The option also holds for the applier's BINLOG statements, and a source can become a replica.
fn skipped_errors(facts: &Facts) -> Option<Finding> {
    let set =
        |name| Some((name, facts.variables.get(name).filter(|it| !["", "OFF"].contains(it))?));
    let (name, errors) = ["replica_skip_errors", "slave_skip_errors"].into_iter().find_map(set)?;
    let what = format!(
        "{name}={errors}: this server would drop rows with these errors, so the agent applies nothing to it as a replica"
    );
    let fix = "remove it from the option file and restart the server; `plimsoll replica skip` skips one transaction";
    let verdict = if facts.role == Role::Source { Verdict::Warning } else { Verdict::Wrong };
    Some(Finding::new("skip_errors", verdict, what).by_hand(fix))
}

/// Native replication into the source, from `upstream`.
pub(in super::super) fn inbound_channel(facts: &Facts, upstream: &str) -> Finding {
    let topic = "inbound_replication";
    let logged =
        ["log_replica_updates", "log_slave_updates"].map(|name| facts.variables.is_on(name));
    if !logged.contains(&true) {
        let what = format!(
            "the source replicates natively from {upstream} without log_slave_updates: no replica gets those changes"
        );
        return Finding::new(topic, Verdict::Wrong, what)
            .by_hand("add log_slave_updates to the option file, and restart the server");
    }
    let what = format!(
        "the source replicates natively from {upstream}: a switchover is refused, and a failover does not move the channel"
    );
    Finding::new(topic, Verdict::Warning, what)
        .by_hand("after a failover, set the channel up on the new source, and remove it here")
}

/// These events write even while the server is read-only: after a restart of the source, and at a replica.
fn privileged_events(inventory: &Inventory) -> Finding {
    let topic = "privileged_events";
    if inventory.privileged_events.count == 0 {
        return Finding::good(topic, "no enabled event writes under read_only");
    }
    let what = format!(
        "enabled events whose definer may write under read_only, {}: they write on any read-only \
         server where the event scheduler runs",
        inventory.privileged_events.text()
    );
    let way_out = "give them a definer without SUPER, CONNECTION_ADMIN or READ_ONLY ADMIN, or keep \
         event_scheduler=OFF in the option files of all servers and switch it on at the source \
         once, with SET GLOBAL: the agents preserve that across restarts and failovers";
    Finding::new(topic, Verdict::Warning, what).by_hand(way_out)
}

fn writers(inventory: &Inventory) -> Finding {
    let topic = "writers";
    if inventory.writers.count == 0 {
        return Finding::good(topic, "only the agent may write under read_only");
    }
    let what = format!(
        "accounts that may write at this replica although it is read_only, {}",
        inventory.writers.text()
    );
    let way_out =
        "reserve them for administrators; their writes on this replica are not replicated";
    Finding::new(topic, Verdict::Note, what).by_hand(way_out)
}

fn native(facts: &Facts, inventory: &Inventory) -> Finding {
    let topic = "native_replication";
    let Some(sources) = &inventory.native_sources else {
        let what = "cannot check whether native replication is running on this server";
        let unseen = Finding::new(topic, Verdict::Warning, what);
        return unseen.by_hand("grant SLAVE MONITOR to the agent's account");
    };
    if sources.count == 0 {
        return Finding::good(topic, "native replication is not running on this server");
    }
    let what = format!(
        "native replication is running on this server, from {}: it and the agent apply the same \
         transactions",
        sources.text()
    );
    let way_out = match facts.flavor {
        Flavor::Mysql => {
            "STOP REPLICA; RESET REPLICA ALL, once the agent knows the position (plimsoll adopt)"
        }
        Flavor::Mariadb => {
            "STOP ALL SLAVES; RESET SLAVE ALL, once the agent knows the position (plimsoll adopt)"
        }
    };
    Finding::new(topic, Verdict::Wrong, what).by_hand(way_out)
}
