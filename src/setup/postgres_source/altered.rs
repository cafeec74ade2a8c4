//! The settings that set-up has changed with ALTER SYSTEM, kept beside the configuration for `plimsoll leave`.

use std::collections::BTreeMap;

use anyhow::Context;
use plimsoll_postgres::session::Session;
use serde::{Deserialize, Serialize};

use super::settings::Change;
use crate::setup::host::files::{Layout, cannot};

pub(crate) const FILE: &str = "postgres-settings.json";
/// With their old values, a server that has a replication slot may not start.
const FOR_SLOTS: [&str; 3] = ["wal_level", "max_wal_senders", "max_replication_slots"];

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Altered(BTreeMap<String, Setting>);

#[derive(Serialize, Deserialize)]
struct Setting {
    /// In `postgresql.auto.conf`.
    before: Option<String>,
    written: String,
}

impl Altered {
    pub fn read(layout: &Layout) -> anyhow::Result<Altered> {
        let altered = layout.secret(FILE)?.map(|text| serde_json::from_str(&text)).transpose();
        Ok(altered
            .with_context(|| cannot("read", &layout.beside_config(FILE)))?
            .unwrap_or_default())
    }

    /// Before the changes are made. A repeated run keeps the first old value.
    pub async fn record(
        layout: &Layout,
        session: &Session,
        changes: &[Change],
    ) -> anyhow::Result<()> {
        let (mut altered, now) = (Altered::read(layout)?, session.altered().await?);
        for Change { name, value, .. } in changes {
            let before =
                altered.0.remove(*name).map_or_else(|| now.get(*name).cloned(), |it| it.before);
            altered.0.insert((*name).to_owned(), Setting { before, written: value.clone() });
        }
        layout.write_secret(FILE, &serde_json::to_string(&altered)?)
    }

    pub fn names(&self) -> Vec<&str> {
        self.0.keys().map(String::as_str).collect()
    }

    /// Restores the settings that have not been changed since.
    pub async fn restore(&self, session: &Session) -> anyhow::Result<()> {
        let now = session.altered().await?;
        let has_slots = session.holds("SELECT EXISTS(SELECT FROM pg_replication_slots)").await?;
        let settings = self.0.iter().filter(|(name, setting)| {
            now.get(*name) == Some(&setting.written)
                && !(has_slots && FOR_SLOTS.contains(&name.as_str()))
        });
        let old: Vec<_> =
            settings.map(|(name, it)| (name.as_str(), it.before.as_deref())).collect();
        Ok(session.alter_system(&old).await?)
    }
}
