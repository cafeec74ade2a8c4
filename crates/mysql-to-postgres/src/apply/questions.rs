//! Asks the source what its log does not say about a statement or a row.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_mysql_backend::seed::message::{Answer, Question};
use plimsoll_mysql_backend::snapshot::Offsets;
use tokio::time::{Instant, sleep_until};
use wal::Lsn;

use super::replica::Replica;
use super::source::{ZoneCheck, needs_zone};
use crate::schema::{self, Lost, Statement, TableName};

/// Between two questions for the default time zone, and after one that got no answer.
const ZONE_PAUSE: Duration = Duration::from_millis(100);
const ZONE_RETRY: Duration = Duration::from_secs(10);
/// A named time zone's rules are read again this often.
const ZONE_RULES_AGE_MAX: Duration = Duration::from_secs(10);

impl Replica {
    /// Whether the zone must be asked for before the record after the position is applied. While the source does not
    /// answer, the records go on with the last zone.
    fn zone_is_outdated(&self) -> bool {
        let ZoneCheck { next, name, through } = &self.zone;
        match name {
            Some(_) => *through <= self.position.map(|at| at.lsn),
            None => next.is_none_or(|next| next <= Instant::now()),
        }
    }

    /// `committed` is a record that the source has committed already.
    pub(super) async fn ask_default_zone(&mut self, committed: Option<Lsn>) {
        sleep_until(self.zone.next.unwrap_or_else(Instant::now)).await;
        let known = self.zone.name.take().filter(|(_, read)| read.elapsed() < ZONE_RULES_AGE_MAX);
        let known_zone = known.as_ref().map(|(name, _)| name.clone());
        let question = Question { default_zone: true, known_zone, ..Question::default() };
        let (answer, now) = (self.source.send(question).await, Instant::now());
        let (name, rules) = answer.map_or((None, None), |it| (it.zone_name, it.default_zone));
        let name = if rules.is_some() { name.map(|name| (name, now)) } else { name.and(known) };
        let next = Some(now + if name.is_some() { ZONE_PAUSE } else { ZONE_RETRY });
        self.zone = ZoneCheck { next, name, through: committed };
        self.set_default_zone(rules);
    }

    /// Whether the source has not been asked since the session or the epoch began.
    pub(super) fn zone_is_unknown(&self) -> bool {
        self.zone.next.is_none()
    }

    /// The last of the `visible` records whose tokens may be honored with the zone that is known.
    pub(super) async fn in_known_zone(&mut self, visible: Lsn) -> Lsn {
        if self.position.is_some_and(|at| at.lsn < visible) && self.zone_is_outdated() {
            self.ask_default_zone(Some(visible)).await;
        }
        self.zone.through.filter(|_| self.zone.name.is_some()).unwrap_or(visible).min(visible)
    }

    /// All tables that follow have the recorded zone. Another one changes their virtual columns in all rows.
    pub(super) fn set_default_zone(&mut self, zone: Option<Offsets>) {
        let known = &mut self.catalog.schema.context.default_zone;
        let Some(zone) = zone.filter(|zone| known.as_ref() != Some(zone)) else { return };
        let has_changed = known.replace(zone).is_some();
        self.catalog.touch(None);
        let tables = self.catalog.schema.tables.values();
        let local = tables.filter(|table| has_changed && needs_zone(table));
        for name in local.map(|table| table.name.clone()).collect::<Vec<_>>() {
            self.withdraw(&name, Lost::unknown("the source has another default time zone"));
        }
    }

    /// Returns whether the statement at `lsn` is about permanent tables.
    pub(super) async fn clarify(&mut self, lsn: Lsn, statement: &Statement<'_>) -> bool {
        let context = &mut self.catalog.schema.context;
        let uses_system_zone =
            statement.session.time_zone.is_some_and(|zone| zone.eq_ignore_ascii_case(b"SYSTEM"));
        let is_from_current_source =
            || self.log.epochs().iter().rev().nth(1).is_none_or(|previous| previous.lsn < lsn);
        if uses_system_zone && context.system_zone_is_outdated && is_from_current_source() {
            context.system_zone_is_outdated = false;
            let answer = self.source.ask(&[], None).await;
            context.system_utc_offset =
                answer.filter(|answer| answer.system_time_zone == "UTC").map(|_| 0);
        }
        let pairs = schema::ambiguous_renames(context, statement);
        pairs.is_empty() || !self.renames_temporary_tables(lsn, &pairs).await
    }

    /// If that is not certain, the statement is followed, and the definitions are read again.
    async fn renames_temporary_tables(
        &mut self,
        lsn: Lsn,
        pairs: &[(TableName, TableName)],
    ) -> bool {
        let schema = &self.catalog.schema;
        let exists = |name: &TableName| {
            schema.tables.contains_key(name) || schema.context.views.contains(name)
        };
        let names: BTreeSet<&TableName> = pairs.iter().flat_map(|(from, to)| [from, to]).collect();
        let names: Vec<&TableName> = names.into_iter().collect();
        // Statement format logs temporary tables, and they are known.
        let is_settled_otherwise = |name: &&TableName| {
            schema.context.temporary_tables.contains(name)
                || schema::is_system_database(&name.database)
        };
        if self.catalog.incomplete.is_some()
            || schema.context.is_ahead
            || names.iter().any(is_settled_otherwise)
        {
            return false;
        }
        let remain: BTreeMap<&TableName, bool> =
            pairs.iter().flat_map(|(from, to)| [(from, false), (to, true)]).collect();
        let vanishes = |name: &TableName| {
            pairs
                .iter()
                .find(|(from, to)| [from, to].contains(&name))
                .is_some_and(|(from, _)| from == name)
                && !remain[name]
        };
        if !names.iter().any(|name| vanishes(name)) {
            return false;
        }
        let answer = self.source.ask(&names, None).await;
        let is_as_before = |answer: &Answer| {
            names.iter().map(|name| exists(name)).eq(answer.exist.iter().copied())
        };
        if answer.as_ref().is_some_and(is_as_before) {
            let again = self.source.ask(&names, Some(lsn)).await;
            if again.is_some_and(|again| is_as_before(&again) && !again.changed) {
                return true;
            }
        }
        if answer.is_none_or(|answer| {
            names.iter().zip(answer.exist).any(|(name, exists)| exists && vanishes(name))
        }) {
            self.read_definitions_again("RENAME TABLE may have meant a temporary table".to_owned());
        }
        false
    }
}
