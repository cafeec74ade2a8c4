//! Finds how a standby's configuration differs from the source's, and what waits for a restart.

use std::collections::BTreeMap;

use crate::checks::MANAGED;
use crate::session::{Session, text};
use crate::{Error, literal};

/// Without those that belong to one host or one role. A free text can have a password, so it is not shown.
/// This session overrides some, such as the timeouts. For those the value is as the files spell it.
const SETTINGS: &str = "WITH files AS (SELECT DISTINCT ON (1) lower(name) lowered, setting written FROM pg_file_settings ORDER BY 1, seqno DESC) \
    SELECT name, CASE WHEN source IN ('client','session') THEN coalesce(written, boot_val) ELSE current_setting(name) END, \
      written IS NOT NULL OR source = 'command line', vartype='string' \
    FROM pg_settings LEFT JOIN files ON lowered = lower(name) WHERE name !~ '^(port|listen_addresses|cluster_name|log_filename|syslog_ident|wal_log_hints|\
    synchronized_standby_slots|(unix_socket|recovery_target).*|.*(file|_directory|_dir))$'";

#[derive(Debug, Clone, Default)]
struct Setting {
    value: String,
    is_configured: bool,
    is_text: bool,
}

/// A server's settings and `pg_hba.conf` rules, which are not replicated.
#[derive(Debug, Clone, Default)]
pub struct Configuration {
    settings: BTreeMap<String, Setting>,
    rules: Vec<String>,
}

impl Configuration {
    /// `agent` is the agents' role.
    pub async fn read(session: &Session, agent: &str) -> Result<Configuration, Error> {
        let mut settings = BTreeMap::new();
        for row in session.rows(SETTINGS).await? {
            let (is_configured, is_text) = (text(&row, 2) == "t", text(&row, 3) == "t");
            let setting = Setting { value: text(&row, 1).to_owned(), is_configured, is_text };
            settings.insert(text(&row, 0).to_owned(), setting);
        }
        Ok(Configuration { settings, rules: session.hba_rules(agent).await? })
    }

    /// Describes each difference from `source`, except for the settings in `skipped`.
    pub fn differences(&self, source: &Configuration, skipped: &[&str]) -> Vec<String> {
        let mut found = self.different_rules(source);
        for (name, own) in &self.settings {
            let Some(other) = source.settings.get(name) else { continue };
            let is_skipped = MANAGED.iter().chain(skipped).any(|one| *one == name.as_str());
            if own.value != other.value && (own.is_configured || other.is_configured) && !is_skipped
            {
                found.push(match own.is_text {
                    true => format!("{name}: not as at the source"),
                    false => {
                        format!("{name}: '{}', but '{}' at the source", own.value, other.value)
                    }
                });
            }
        }
        found
    }

    fn different_rules(&self, source: &Configuration) -> Vec<String> {
        let only_in = |one: &[String], other: &[String], verb: &str| {
            let mut rules = one.iter().filter(|rule| !other.contains(rule));
            let first = rules.next()?;
            Some(match rules.count() {
                0 => format!("pg_hba.conf: {verb} '{first:.200}'"),
                more => format!("pg_hba.conf: {verb} '{first:.200}' and {more} more"),
            })
        };
        let lacks = only_in(&source.rules, &self.rules, "lacks the source's rule");
        let adds = only_in(&self.rules, &source.rules, "has the additional rule");
        if lacks.is_none() && adds.is_none() && self.rules != source.rules {
            return vec!["pg_hba.conf: has the source's rules in another order".to_owned()];
        }
        lacks.into_iter().chain(adds).collect()
    }
}

impl Session {
    /// The rules in `pg_hba.conf` for TCP clients other than the role `agent`, without their options.
    pub async fn hba_rules(&self, agent: &str) -> Result<Vec<String>, Error> {
        let sql = format!(
            "SELECT concat_ws(' ', type, array_to_string(database, ','), array_to_string(user_name, ','), address, netmask, auth_method) \
             FROM pg_hba_file_rules WHERE type LIKE 'host%' AND user_name <> ARRAY[{}]",
            literal(agent)
        );
        self.column(&sql).await
    }

    /// Whether `pg_hba.conf`, as it is on disk, has a rule that can let `role` replicate over TCP. Addresses are not
    /// compared.
    pub async fn may_have_replication_rule(&self, role: &str) -> Result<bool, Error> {
        let sql = format!(
            "SELECT EXISTS(SELECT FROM pg_hba_file_rules, unnest(user_name) name WHERE type LIKE 'host%' \
             AND 'replication' = ANY(database) AND auth_method <> 'reject' AND (name IN ('all', {}) OR name ~ '^[+/]'))",
            literal(role)
        );
        self.holds(&sql).await
    }

    /// The settings that a restart would change.
    pub async fn pending_restart(&self) -> Result<Vec<String>, Error> {
        // Reading the files sets the flags in this session, also for changes that were not reloaded.
        self.rows("SELECT count(*) FROM pg_file_settings").await?;
        self.column("SELECT name FROM pg_settings WHERE pending_restart AND source<>'command line' ORDER BY 1").await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_of_rules_counts() {
        let with = |rules: &str| Configuration {
            rules: rules.split(' ').map(str::to_owned).collect(),
            ..Configuration::default()
        };
        let differences = |own| with(own).differences(&with("a b c"), &[]).join("; ");
        assert_eq!(differences("a b c"), "");
        assert_eq!(differences("b a c"), "pg_hba.conf: has the source's rules in another order");
        assert_eq!(
            differences("c d"),
            "pg_hba.conf: lacks the source's rule 'a' and 1 more; pg_hba.conf: has the additional rule 'd'"
        );
    }
}
