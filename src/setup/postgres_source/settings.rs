//! The ALTER SYSTEM statements that fix what `plimsoll_postgres::checks` finds. [pure]

use std::net::IpAddr;

use plimsoll_postgres::facts::Facts;

/// A new value for a setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Change {
    pub name: &'static str,
    /// Has no quotes.
    pub value: String,
    /// It takes effect when the server next starts.
    pub at_restart: bool,
}

impl Change {
    /// The fix for the setting `name`. `None` if it needs a person. `free_bytes` is the space on the disk of `pg_wal`.
    pub fn of(name: &'static str, facts: &Facts, free_bytes: Option<u64>) -> Option<Change> {
        let (value, at_restart) = match name {
            "wal_level" => ("replica".to_owned(), true),
            "max_wal_senders" => ("10".to_owned(), true),
            "max_replication_slots" => ((facts.other_slots + 10).to_string(), true),
            "hot_standby" | "wal_log_hints" => ("on".to_owned(), true),
            "full_page_writes" | "fsync" | "synchronous_commit" => ("on".to_owned(), false),
            // The limit would also invalidate the slots of others.
            "max_slot_wal_keep_size" if facts.other_slots == 0 => (slot_limit(free_bytes?)?, false),
            _ => return None,
        };
        Change { name, value, at_restart }.if_possible(facts)
    }

    /// Adds one address to those at which the server listens.
    pub fn listen_at(address: IpAddr, facts: &Facts) -> Option<Change> {
        let name = "listen_addresses";
        let value = format!("{},{address}", facts.get(name)).trim_start_matches(',').to_owned();
        Change { name, value, at_restart: true }.if_possible(facts)
    }

    fn if_possible(self, facts: &Facts) -> Option<Change> {
        let is_fixed =
            facts.settings.get(self.name).is_some_and(|one| one.source == "command line");
        (!is_fixed && facts.get("allow_alter_system") != "off").then_some(self)
    }

    pub fn statement(&self) -> String {
        format!("ALTER SYSTEM SET {} = '{}'", self.name, self.value)
    }
}

/// Half of the free space, unless that is less than a few WAL segments.
fn slot_limit(free_bytes: u64) -> Option<String> {
    match (free_bytes / 2) >> 20 {
        ..64 => None,
        megabytes @ 64..4096 => Some(format!("{megabytes}MB")),
        megabytes => Some(format!("{}GB", (megabytes >> 10).min(1 << 20))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_gets_half_of_the_free_space() {
        let limits = [100 << 20, 3 << 30, 101 << 30, u64::MAX]
            .map(|free| slot_limit(free).unwrap_or_default());
        assert_eq!(limits, ["", "1536MB", "50GB", "1048576GB"]);
    }
}
