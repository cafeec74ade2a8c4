//! Whole table definitions as of a record: those that the log has recorded, with the DDL since (I31).

mod saved;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use plimsoll_mysql::binlog::Event;
use plimsoll_mysql::changes::statement::unicode_session;
use plimsoll_mysql::lexer::Lexer;
use plimsoll_mysql::sql::{Cursor, words};
use wal::{LogReader, Lsn};

use super::history::{Seen, read};
use super::record;
use crate::feed::Error;
use crate::feed::monitor::Monitor;
use crate::feed::xa::dialect_at;
use crate::gtids::lookup::back;
use crate::schema::{
    self, Context, Ddl, Doubt, Effect, Export, ExportedTable, ForeignKey, IndexKind, Kind, Schema,
    Table, TableName, has_unknown_labels, is_system_database,
};
use crate::snapshot::Storage;

/// The search goes back in steps that double from this many records.
const FIRST_STEP: u64 = 256;
/// It gives up after so much of the log. One that an older release has written may have no definitions at all.
const SEARCHED_BYTES: u64 = 4 << 30;
/// How many records it uses for the tables that were changing while the newest one was read.
const TRIED_MAX: usize = 4;
/// Stands for the default of a database that is not known, so that its new tables still get their types.
pub(super) const UNKNOWN_CHARSET: &str = "unknown";

/// The source's tables after a record.
#[derive(Debug)]
pub struct Tracked {
    schema: Schema,
    /// The tables that have no cascading foreign key and that nothing has named yet. Parsed, they take ten times the
    /// memory.
    unparsed: BTreeMap<TableName, ExportedTable>,
    /// The tables that may have other cascading foreign keys than the schema says.
    unknown_keys: BTreeSet<TableName>,
    at: Lsn,
    /// The definitions may have the effects of DDL up to this record.
    read_until: Option<Lsn>,
    /// Reading the definitions again would help.
    has_doubts: bool,
    /// They began with all of a server's tables. Otherwise they have only those that the log has created.
    pub(super) is_recorded: bool,
    /// They were read at another server than the record's.
    pub(super) is_inherited: bool,
    /// The tables whose cascades cannot be known after the last statement, and why.
    pub(super) stopped: Vec<(TableName, String)>,
    /// What the last statement has done. `None` if it was not followed.
    pub(super) changes: Option<Vec<schema::Change>>,
}

/// What a statement may have done to existing rows.
#[derive(Debug, Clone, Copy, Default)]
pub struct Rewrite {
    pub values: bool,
    /// Their keys have other columns or types, apart from the size of integers.
    pub keys: bool,
    /// The same, or a column of the key has become a BIGINT, which is a string in the feed, or the reverse.
    pub json_keys: bool,
}

fn may_cascade(table: &ExportedTable) -> bool {
    let sql = String::from_utf8_lossy(&table.definition.0);
    sql.contains(" CASCADE") || sql.contains(" SET NULL")
}

/// Whether reading it from the server would tell a feed more.
fn is_doubtful(table: &Table) -> bool {
    table.doubts(Doubt::Keys) || has_unknown_labels(table)
}

fn rewrites_values(change: &schema::Change) -> bool {
    let Some((before, after)) = change.before.as_ref().zip(change.after.as_ref()) else {
        return false;
    };
    after.lost.is_some()
        || after.doubts(Doubt::Columns) && !before.doubts(Doubt::Columns)
        || change.origins.iter().any(|origin| matches!(origin, schema::Origin::Cut { .. }))
}

/// The columns that may identify a row, each with as much of its type as shows in a value. Integers up to
/// `same_bytes` look the same.
fn key_form(table: &Table, same_bytes: u8) -> Vec<(&str, Kind)> {
    let has_primary = table.indexes.iter().any(|index| index.kind == IndexKind::Primary);
    let kind = if has_primary { IndexKind::Primary } else { IndexKind::Unique };
    let names = table.indexes.iter().filter(|it| it.kind == kind).flat_map(|it| &it.columns);
    let form = |kind: &Kind| match *kind {
        Kind::Integer { bytes, .. } => {
            Kind::Integer { bytes: bytes.max(same_bytes), unsigned: false }
        }
        Kind::Decimal { scale, .. } => Kind::Decimal { precision: 0, scale },
        Kind::Text { .. } | Kind::Enum(_) => {
            Kind::Text { length: 0, fixed: false, charset: String::new() }
        }
        Kind::Binary { fixed: false, .. } => Kind::Binary { length: 0, fixed: false },
        _ => kind.clone(),
    };
    let columns = names.filter_map(|name| table.columns.get(table.position(name)?));
    columns.map(|column| (column.name.as_str(), form(&column.kind))).collect()
}

fn rewrites_keys(change: &schema::Change, same_bytes: u8) -> bool {
    let both = change.before.as_ref().zip(change.after.as_ref());
    both.is_some_and(|(before, after)| key_form(before, same_bytes) != key_form(after, same_bytes))
}

/// Whether a CREATE may have found its object there already.
pub(super) fn is_conditional(ddl: &Ddl, text: &str) -> bool {
    ddl.kind.starts_with("create_") && words(text.as_bytes()).any(|word| word == "exists")
}

/// The first record that a search from `position` reads.
fn search_start(log: &LogReader, position: Lsn) -> Lsn {
    let (mut start, mut bytes) = (position, 0);
    for segment in log.segments_in_memory().iter().rev().filter(|it| it.base_lsn <= position) {
        (start, bytes) = (segment.base_lsn, bytes + segment.bytes);
        if bytes >= SEARCHED_BYTES {
            break;
        }
    }
    start
}

impl Tracked {
    /// The definitions in a snapshot.
    pub fn new(export: Export) -> Tracked {
        let context = schema::context_of(&export);
        let mut tracked = Tracked {
            read_until: export.read_until,
            is_recorded: true,
            ..Tracked::empty(context, export.lsn)
        };
        let mut changing = BTreeSet::new();
        for mut exported in export.tables.into_iter().filter(|it| !is_system_database(&it.database))
        {
            // No snapshot reads the rows of such an engine, but the binlog has them.
            if matches!(exported.storage, Storage::Unsupported(_)) {
                exported.storage = Storage::NonTransactional;
            }
            let name = tracked.context().table_name(&exported.database, &exported.name);
            if !exported.changing && !may_cascade(&exported) {
                tracked.unparsed.insert(name, exported);
                continue;
            }
            let table = schema::table_of(tracked.context(), &exported);
            if table.stale.is_some() && may_cascade(&exported) {
                tracked.unknown_keys.insert(name.clone());
            }
            changing.extend(exported.changing.then(|| name.clone()));
            tracked.schema.tables.insert(name, table);
        }
        for table in tracked.schema.tables.values_mut() {
            if changing.contains(&table.name) {
                table.make_stale(Doubt::Columns, "DDL ran while its definition was read");
            } else if table.foreign_keys.iter().any(|key| changing.contains(&key.parent)) {
                // A parent's new name shows in its children.
                table.make_stale(Doubt::Keys, "DDL ran while its definition was read");
            }
        }
        tracked.has_doubts = !changing.is_empty();
        tracked
    }

    fn empty(context: Context, at: Lsn) -> Tracked {
        Tracked {
            schema: Schema { context, tables: BTreeMap::new() },
            unparsed: BTreeMap::new(),
            unknown_keys: BTreeSet::new(),
            stopped: Vec::new(),
            changes: None,
            at,
            read_until: None,
            has_doubts: false,
            is_recorded: false,
            is_inherited: false,
        }
    }

    /// Whether some table's definition is unknown.
    pub fn has_doubts(&self) -> bool {
        self.has_doubts
    }

    /// Whether they have every table's columns, as far as the server's text is understood.
    pub(super) fn has_all_columns(&self) -> bool {
        let is_settled = |table: &Table| !table.doubts(Doubt::Columns) || table.columns.is_empty();
        self.is_recorded && self.schema.tables.values().all(is_settled)
    }

    pub(crate) fn context(&self) -> &Context {
        &self.schema.context
    }

    /// The record after which they hold.
    pub(super) fn lsn(&self) -> Lsn {
        self.at
    }

    /// Whether they have no effect of this record or a later one.
    pub(super) fn holds_before(&self, lsn: Lsn) -> bool {
        self.at < lsn && self.read_until < Some(lsn)
    }

    /// Follows the DDL up to the log's end.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn catch_up(&mut self, log: &LogReader) -> Result<(), Error> {
        let end = log.written().map_or(self.at, |last| last.lsn);
        self.advance(log, end, &Monitor::default())
    }

    pub(super) fn advance(
        &mut self,
        log: &LogReader,
        to: Lsn,
        monitor: &Monitor,
    ) -> Result<(), Error> {
        read(log, self.at.next()..=to, monitor, |lsn, seen| {
            match seen {
                Seen::Ddl { database, text, event } => {
                    self.follow(lsn, (database, text), event);
                }
                Seen::Gap => self.forget(),
                Seen::NewServer => self.is_inherited = true,
                Seen::Definitions(_) => {}
            }
            ControlFlow::Continue(())
        })?;
        self.at = self.at.max(to);
        Ok(())
    }

    /// Any DDL may be missing.
    pub(super) fn forget(&mut self) {
        let mut context = std::mem::take(&mut self.schema.context);
        context.databases.clear();
        context.collations.clear();
        *self = Tracked { has_doubts: true, ..Tracked::empty(context, self.at) };
    }

    /// Ignores a record that it has followed already.
    pub(super) fn follow(
        &mut self,
        lsn: Lsn,
        (database, text): (&str, &str),
        event: &Event,
    ) -> Rewrite {
        self.stopped.clear();
        self.changes = None;
        if lsn <= self.at {
            return Rewrite::default();
        }
        (self.at, self.schema.context.is_ahead) = (lsn, Some(lsn) <= self.read_until);
        let ddl = Ddl::of(database, text, event);
        if !self.is_recorded && is_conditional(&ddl, text) {
            return Rewrite::default();
        }
        self.prepare(&ddl, (database, text), event);
        let Ok(outcome) = schema::follow_event(&mut self.schema, (database, text), event) else {
            self.forget();
            return Rewrite { values: true, ..Rewrite::default() };
        };
        let rewrite = Rewrite {
            values: outcome.changes.iter().any(rewrites_values),
            keys: outcome.changes.iter().any(|it| rewrites_keys(it, 8)),
            json_keys: outcome.changes.iter().any(|it| rewrites_keys(it, 4)),
        };
        let mut changed = outcome.changes.iter().filter_map(|change| change.after.as_ref());
        self.has_doubts |= outcome.incomplete.is_some() || changed.any(is_doubtful);
        let mut still_unknown = Vec::new();
        for change in &outcome.changes {
            // A later statement shows only if this one is forgotten.
            let table =
                change.after.as_ref().and_then(|after| self.schema.tables.get_mut(&after.name));
            if let Some(table) = table
                && let Some(lost) =
                    table.lost.take().filter(|it| it.cause == schema::Cause::Differs)
            {
                self.stopped.push((table.name.clone(), lost.why));
            }
            if change.before.as_ref().is_some_and(|before| self.unknown_keys.remove(&before.name)) {
                still_unknown.extend(change.after.as_ref().map(|after| after.name.clone()));
            }
        }
        self.unknown_keys.extend(still_unknown);
        self.changes = outcome.incomplete.is_none().then_some(outcome.changes);
        let is_renamed = matches!(ddl.effect, Effect::Alter { renames: true, .. });
        let child = if is_renamed { ddl.tables.last() } else { ddl.tables.first() };
        if let Some((database, name)) = child.filter(|_| ddl.adds_cascade) {
            let name = self.context().table_name(database, name);
            let is_doubted = self.schema.tables.get(&name).is_none_or(|it| it.doubts(Doubt::Keys));
            if is_doubted && !is_system_database(&name.database) {
                self.has_doubts = true;
                self.doubt_keys(name);
            }
        }
        rewrite
    }

    /// Gives the schema what following the statement needs.
    fn prepare(&mut self, ddl: &Ddl, (database, text): (&str, &str), event: &Event) {
        let (session, flavor) = unicode_session(event);
        let mut sql = Cursor::new(Lexer::in_session(text.as_bytes(), &session, flavor));
        // Any name may be a table's, also in a statement that is not understood.
        while sql.token().is_some() {
            if let Some((own, name)) = sql.clone().qualified_name() {
                let name = self.context().table_name(own.as_deref().unwrap_or(database), &name);
                self.parse(&name);
            }
            sql.advance();
        }
        if let Effect::DropDatabase(dropped) = &ddl.effect {
            let dropped = self.context().table_name(dropped, "").database;
            self.unparsed.retain(|name, _| name.database != dropped);
        }
        for (database, name) in &ddl.tables {
            let name = self.context().table_name(database, name);
            self.parse(&name);
            let creates = ddl.kind == "create_table";
            if !self.is_recorded && !creates && !self.schema.tables.contains_key(&name) {
                // `lower_case_table_names` is not known, so another spelling may or may not be the same table.
                let lower = |it: &TableName| (it.database.to_lowercase(), it.name.to_lowercase());
                let wanted = lower(&name);
                self.schema.tables.retain(|other, _| lower(other) != wanted);
            }
            if creates && !self.context().databases.contains_key(&name.database) {
                self.has_doubts |= !is_system_database(&name.database);
                self.schema.context.databases.insert(name.database, UNKNOWN_CHARSET.to_owned());
            }
        }
    }

    fn parse(&mut self, name: &TableName) {
        if let Some(exported) = self.unparsed.remove(name) {
            let table = schema::table_of(&self.schema.context, &exported);
            self.schema.tables.insert(name.clone(), table);
        }
    }

    /// It may be in doubt.
    pub(super) fn get(&mut self, name: &TableName) -> Option<&Table> {
        self.parse(name);
        self.schema.tables.get(name)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &TableName> {
        self.schema.tables.keys().chain(self.unparsed.keys())
    }

    /// `None` if its columns are in doubt.
    pub(crate) fn table(&mut self, name: &TableName) -> Option<Table> {
        self.get(name).filter(|it| !it.doubts(Doubt::Columns) && !it.columns.is_empty()).cloned()
    }

    /// Takes a definition from elsewhere, which holds at the same record.
    pub(super) fn adopt(&mut self, table: Table) {
        self.unparsed.remove(&table.name);
        self.unknown_keys.remove(&table.name);
        self.schema.tables.insert(table.name.clone(), table);
    }

    pub(super) fn doubt_keys(&mut self, name: TableName) {
        if self.get(&name).is_none() {
            let mut table = Table { name: name.clone(), ..Table::default() };
            table.make_stale(Doubt::Columns, "only its name is known");
            self.schema.tables.insert(name.clone(), table);
        }
        self.unknown_keys.insert(name);
    }

    pub(super) fn has_unknown_keys(&self, name: &TableName) -> bool {
        self.unknown_keys.contains(name)
    }

    /// The tables that have a cascading foreign key, or may have one.
    pub(super) fn children(&self) -> BTreeSet<TableName> {
        let tables = self.schema.tables.values();
        let known = tables.filter(|table| table.foreign_keys.iter().any(ForeignKey::cascades));
        known.map(|table| &table.name).chain(&self.unknown_keys).cloned().collect()
    }

    /// Takes the tables that it lacks or doubts from older definitions, which were followed to the same record.
    fn complete(&mut self, mut older: Tracked) {
        let is_open = |name: &&TableName| {
            !self.unparsed.contains_key(*name)
                && self.schema.tables.get(*name).is_none_or(|table| table.doubts(Doubt::Keys))
        };
        let names = older.schema.tables.keys().chain(older.unparsed.keys());
        for name in names.filter(is_open).cloned().collect::<Vec<_>>() {
            let table = older.table(&name).filter(|table| !table.doubts(Doubt::Keys));
            if let Some(table) = table.filter(|_| !older.has_unknown_keys(&name)) {
                self.is_inherited |= older.is_inherited;
                self.adopt(table);
            }
        }
    }

    /// At `position`, from the definitions that the log has before it.
    pub(super) fn before(log: &LogReader, position: Lsn, monitor: &Monitor) -> Option<Tracked> {
        loop {
            let (first, mut found) = (log.first_lsn(), None);
            let searched = Tracked::search(log, position, monitor, &mut found);
            // Retention may have deleted what was being read.
            if found.is_some() || searched.is_ok() || log.first_lsn() == first {
                return found;
            }
        }
    }

    fn search(
        log: &LogReader,
        position: Lsn,
        monitor: &Monitor,
        found: &mut Option<Tracked>,
    ) -> Result<(), Error> {
        let mut add = |older: Tracked| match found.as_mut() {
            Some(newest) => newest.complete(older),
            None => *found = Some(older),
        };
        let first = search_start(log, position);
        let (mut end, mut step, mut tried) = (Some(position), FIRST_STEP, 0);
        while let Some(last) = end.filter(|end| *end >= first) {
            let start = back(last, step).max(first);
            for lsn in record::find(log, start..=last, monitor)?.into_iter().rev() {
                let Some(export) = record::read(log, lsn, monitor)? else { continue };
                let mut tracked = Tracked::new(export);
                let is_whole = !tracked.has_doubts;
                tracked.advance(log, position, monitor)?;
                add(tracked);
                tried += 1;
                if is_whole || tried == TRIED_MAX {
                    return Ok(());
                }
            }
            (end, step) = (start.previous(), step.saturating_mul(2));
        }
        if let Some(saved) = Tracked::saved(log, position, monitor)? {
            add(saved);
        }
        Ok(())
    }

    /// At `position`, from the DDL alone.
    pub(super) fn learn(log: &LogReader, position: Lsn, monitor: &Monitor) -> Tracked {
        let start = search_start(log, position);
        let dialect = dialect_at(log, log.first_lsn().map_or(start, |first| first.max(start)));
        let context = Context { mariadb: dialect.is_ok_and(|it| it.mariadb), ..Context::default() };
        let mut tracked = Tracked::empty(context.clone(), start);
        match tracked.advance(log, position, monitor) {
            Ok(()) => tracked,
            Err(_) => Tracked::empty(context, position),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::snapshot::Blob;

    #[test]
    fn a_table_that_no_snapshot_reads_has_its_definition() {
        let table = |name: &str, definition: &str| {
            json!({
                "database": "d", "name": name, "definition": Blob(definition.into()), "columns": [],
                "storage": Storage::Unsupported("its engine".to_owned()), "has_triggers": false, "bytes": 0,
            })
        };
        let shown = "CREATE TABLE `t` (`a` int unsigned) ENGINE=ROCKSDB DEFAULT CHARSET=latin1";
        let export = json!({
            "lsn": Lsn::FIRST, "timestamp": wal::Timestamp::new(7, 1).unwrap(), "mariadb": true,
            "lower_case_names": false, "version": 101_114, "default_engine": "InnoDB", "system_time_zone": "UTC",
            "views": [], "databases": [], "tables": [table("t", shown), table("broken", "")], "functions": [],
            "programs_set_savepoints": false, "missing_settings": [],
        });
        let mut tracked = Tracked::new(serde_json::from_str(&export.to_string()).unwrap());
        let name = |name: &str| TableName { database: "d".to_owned(), name: name.to_owned() };
        assert_eq!(tracked.table(&name("t")).unwrap().columns[0].name, "a");
        assert!(tracked.table(&name("broken")).is_none());
    }
}
