//! Checks whether a server meets the cluster's requirements, and says how to fix it.
//!
//! In: a SQL session. Out: [`Finding`]s, each good, wrong with the statements that repair it,
//! impossible, or worth knowing. Three users of one table (`settings`): `plimsoll doctor`, the source's
//! agent before each epoch ([`quick`]), and its guard each second ([`unprotected`]).
//!
//! `probe` collects [`Facts`] (plain data) with read-only SQL; `checks` turns them into findings (pure); `fix` runs
//! statements at the operator's request, and `gtid_mode` runs those that enable GTIDs.
//!
//! Invariants: a probe changes nothing and never waits behind COMMITs that wait for an ACK. No statement
//! here makes a running source read-only or its COMMITs wait, switches semi-sync off or
//! restarts anything (I3). A server's own
//! files are read, never written.
//!
//! Does not: decide what an agent does about a finding.

mod checks;
mod connection_limit;
mod connections;
mod examine;
mod external;
mod facts;
pub mod filters;
mod finding;
mod fix;
pub mod gtid_mode;
mod probe;
pub mod protection;
mod rds;
mod settings;
mod waiting;

#[cfg(test)]
mod tests;

pub use checks::replica_binlog;
pub use checks::{Examined, all, members, quick};
pub use connection_limit::connection_limit;
pub use connections::FormatChange;
pub use examine::examine;
pub use external::{binlog_filter as external_binlog_filter, examine_external, missing_to_see_all};
pub use facts::{Account, Facts, Inventory, Listing, Reader, Role};
pub use finding::{Finding, Fix, Verdict, sound};
pub use fix::merged_option_file;
pub use fix::{option_file, run, statements};
pub use probe::lacking_privileges;
pub use probe::{facts, inventory, writers};
pub use waiting::read_only_source;

use plimsoll_mysql::server::{Flavor, Variables};
use plimsoll_node::explain::{Code, Coded};

/// The reasons why a running source's COMMITs do not depend on our quorum alone (I3), each as one sentence with its
/// fix. Empty if they do. Derived from the server's global variables and semi-sync counters.
pub fn unprotected(flavor: Flavor, variables: &Variables, status: &Variables) -> Vec<Coded> {
    let mut found = checks::demanded(flavor, variables);
    found.extend(checks::semi_sync(variables, status, 1));
    let wrong = found.iter().filter(|finding| finding.verdict <= Verdict::Wrong);
    let code = |finding: &Finding| finding.code.unwrap_or(Code::UNPROTECTED_SETTING);
    wrong.map(|finding| Coded::new(code(finding), finding.sentence())).collect()
}
