//! Facts in, findings out. Pure: a table or a rule in each file.

mod members;
mod privileges;
mod readers;
mod replica;
mod server;
mod settings;
mod tables;

use super::facts::{Facts, Inventory, Role};
use super::finding::Finding;

pub use members::{Examined, members};
pub(super) use privileges::lacking_for_promotion;
pub use readers::replica_binlog;
pub(super) use readers::semi_sync;
pub(super) use replica::inbound_channel;
pub(super) use server::{KEPT_SECONDS, binlog_number};
pub(super) use settings::demanded;

/// An agent's checks before an epoch: settings, now and after a restart, and the binlog's readers.
pub fn quick(facts: &Facts) -> Vec<Finding> {
    let mut found = settings::settings(facts);
    found.extend(server::server_id(facts));
    found.extend(server::engine_binlog(facts));
    found.push(server::expiry(facts));
    if facts.role == Role::Source {
        found.extend(readers::semi_sync(&facts.variables, &facts.status, facts.own_clients));
        found.push(readers::asynchronous(facts));
    }
    found
}

pub fn all(facts: &Facts, inventory: &Inventory) -> Vec<Finding> {
    let mut found = vec![server::version(facts)];
    found.extend(quick(facts));
    found.extend(server::plugin(facts));
    found.extend(server::encryption_at_rest(facts));
    found.push(server::spare_port(facts, inventory));
    found.extend(privileges::privileges(facts, &inventory.account));
    found.extend(tables::tables(inventory));
    found.extend(replica::replica(facts, inventory));
    found
}
