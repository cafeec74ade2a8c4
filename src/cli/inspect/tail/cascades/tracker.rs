//! Keeps the index current from each line of the feed, and passes the lines on.

use std::io;
use std::sync::Arc;

use plimsoll_mysql_backend::feed::foreign_keys::{Attempt, Keys, Step};
use plimsoll_node::cut::parse_timestamp;

use super::super::head::{Head, split};
use super::follow::{Follow, reach};
use super::index::{Index, Moment};
use super::outlet::Outlet;
use super::refusal::{self, Why};
use super::setup::Setup;
use super::table::{Table, Tables};
use super::{Names, line, reading, rows};
use crate::explain::Code;
use crate::terminal::output::note;

pub(super) struct Tracker {
    pub setup: Setup,
    pub outlet: Outlet,
    /// From the first table on.
    pub index: Option<Index>,
    /// The last `foreign_keys` line.
    pub keys: Keys,
    /// The disk had no room for the index.
    pub is_off: bool,
    names: Names,
    /// Until then, a feed that is opened again may start elsewhere.
    has_lines: bool,
    /// The feed starts after this LSN, at which the index was read.
    start: u64,
}

impl Tracker {
    pub fn new(setup: Setup, outlet: Outlet) -> Tracker {
        let (keys, names) = Default::default();
        Tracker {
            setup,
            outlet,
            index: None,
            keys,
            is_off: false,
            names,
            has_lines: false,
            start: 0,
        }
    }

    /// Whether it has nothing to do with rows.
    pub fn is_idle(&self) -> bool {
        let has_tables = self.index.as_ref().is_some_and(|index| !index.tables.is_empty());
        !has_tables && self.keys.children.is_empty() && self.outlet.is_idle() && self.start == 0
    }

    pub fn take(&mut self, head: &Head<'_>, line: &[u8]) -> io::Result<()> {
        if head.op == Some("foreign_keys") {
            return self.keys(serde_json::from_slice(line)?);
        }
        let lsn = head.lsn.unwrap_or_default();
        self.has_lines = true;
        if lsn <= self.start && !head.snapshot {
            // The feed does not repeat such a warning at the next cascade.
            let misses_rows = head.warnings.iter().any(|warning| warning.cascade);
            return if misses_rows { self.pass_warnings(head, line) } else { Ok(()) };
        }
        self.start = 0;
        if let Some(index) = &mut self.index
            && (index.now.lsn() < lsn || index.time == 0)
        {
            index.now = index.now.max(Moment::new(lsn, false));
            let time = head.timestamp.and_then(parse_timestamp).ok_or_else(line::malformed)?;
            index.time = index.time.max(time.bits());
        }
        if self.is_idle() {
            self.passed(head);
            return self.outlet.sink.write(head, line);
        }
        if !head.warnings.is_empty() {
            self.warned(head)?;
        }
        let is_replaced = head.op == Some("cascade") && self.cascade(head, line)?;
        let mut waits = false;
        match head.op {
            Some("snapshot_end") => self.end_snapshot(head, line)?,
            Some("insert" | "update" | "delete" | "snapshot_table") => {
                waits = self.row(head, line)? && head.snapshot && self.setup.is_strict;
            }
            _ => {}
        }
        self.passed(head);
        if is_replaced { self.outlet.drop_line(head) } else { self.outlet.pass(head, line, waits) }
    }

    /// A snapshot's position may be stored before its first row.
    fn passed(&mut self, head: &Head<'_>) {
        let lsn = head.lsn.filter(|_| head.snapshot || head.end().is_some());
        if let Some((index, lsn)) = self.index.as_mut().zip(lsn) {
            index.passed(lsn);
        }
    }

    /// Forgets the tables of which the feed misses changes.
    fn warned(&mut self, head: &Head<'_>) -> io::Result<()> {
        let Some(index) = &mut self.index else { return Ok(()) };
        let mut tables = index.tables.clone();
        let is_past = |table: &Table| table.since >= index.now.lsn() || table.is_partial;
        for warning in head.warnings.iter().filter(|it| it.code == Code::FEED_UNLOGGED) {
            let named = Vec::from_iter(warning.tables.iter().map(|it| Names::fold(it, &self.keys)));
            tables
                .retain(|name, table| is_past(table) || !named.is_empty() && !named.contains(name));
        }
        index.set_tables(tables)
    }

    /// Of a line that is left out. The sink may stop at them.
    fn pass_warnings(&mut self, head: &Head<'_>, line: &[u8]) -> io::Result<()> {
        if head.warnings.is_empty() {
            return Ok(());
        }
        let warnings = head.warnings.clone();
        self.outlet.sink.write(&Head { op: Some("progress"), warnings, ..Head::default() }, line)
    }

    /// Returns whether the line is replaced.
    fn cascade(&mut self, head: &Head<'_>, line: &[u8]) -> io::Result<bool> {
        self.pass_warnings(head, line)?;
        let Tracker { index, outlet, keys, setup, .. } = self;
        let mut follow = Follow { index: index.as_mut(), outlet, keys, setup, cause: (head, line) };
        if follow.line(&serde_json::from_slice(line)?)? {
            return Ok(true);
        }
        index.iter_mut().try_for_each(|index| index.set_tables(Tables::new())).map(|()| false)
    }

    /// Returns whether the index has the line's table.
    fn row(&mut self, head: &Head<'_>, line: &[u8]) -> io::Result<bool> {
        let Some(index) = &mut self.index else { return Ok(false) };
        let (name, rest) = split(line).ok_or_else(line::malformed)?;
        let (name, spelled) = self.names.read(name, &self.keys)?;
        let table = index.tables.get(name).filter(|table| Some(table.since) < head.lsn);
        let Some(table) = table.cloned() else { return Ok(false) };
        let images = line::images(rest)?;
        if !head.is_row() {
            return rows::doubt(index, &table, images[1].as_ref()).map(|()| false);
        }
        // Otherwise an earlier attempt may have left rows that are ahead of the feed, or the table lacks some.
        let is_exact = !self.keys.in_snapshot || self.keys.step == Step::Snapshot;
        let is_kept = rows::apply(index, &table, &images, (head.snapshot, is_exact))?;
        if !is_kept || table.spelled != *spelled {
            let (mut tables, table) =
                (index.tables.clone(), Table { spelled: spelled.clone(), ..(*table).clone() });
            tables.remove(name);
            tables.extend(is_kept.then(|| (name.clone(), Arc::new(table))));
            index.set_tables(tables)?;
        }
        index.make_room().map(|()| true)
    }

    /// A destination is told of the rows that an earlier attempt has sent, and that are gone. Other readers have removed them.
    fn end_snapshot(&mut self, head: &Head<'_>, line: &[u8]) -> io::Result<()> {
        let Tracker { index: Some(index), outlet, keys, setup, .. } = self else { return Ok(()) };
        index.commit(true)?;
        outlet.release()?;
        index.now = Moment::new(index.now.lsn(), true);
        let mut tables = index.tables.clone();
        for table in tables.values_mut().filter(|table| table.has_doubts || table.is_partial) {
            let child = keys.children.iter().find(|it| setup.is_strict && it.table == table.name);
            if table.has_doubts {
                let table: &Table = table;
                rows::sweep(index, table, |values| {
                    let Some(child) = child else { return Ok(()) };
                    outlet.add((head, line), "delete", |out| {
                        out.extend_from_slice(b",\"snapshot\":true,\"cascade\":true");
                        line::row((table, child), [Some(values), None], setup.has_all_columns, out)
                    })
                })?;
            }
            *table = Arc::new(Table { has_doubts: false, is_partial: false, ..(**table).clone() });
        }
        index.set_tables(tables)
    }

    fn keys(&mut self, mut keys: Keys) -> io::Result<()> {
        let starts = keys.step == Step::Snapshot || keys.step == Step::Start && !self.has_lines;
        // A feed that is opened again repeats a part of a transaction.
        let order = (keys.at, keys.step).cmp(&(self.keys.at, self.keys.step));
        if !starts && (order.is_lt() || order.is_eq() && keys.step != Step::Start) {
            return Ok(());
        }
        // The rows before the start are left out.
        keys.children.iter_mut().for_each(|child| child.is_empty &= keys.at > self.start);
        self.keys = keys;
        if self.setup.is_strict {
            self.refuse_unfit()?;
        }
        if starts {
            self.index = None;
        }
        self.open(starts)?;
        let read = self.follow_keys()?;
        if starts && let Attempt::First(token) = &self.keys.attempt {
            // From then on, a table that the index lacks shows that it was lost.
            self.index.iter_mut().try_for_each(|index| index.commit(true))?;
            if self.index.is_some() || self.keys.step == Step::Snapshot {
                self.setup.store(token)?;
            }
        }
        let Some(greeting) = self.setup.greeting.take() else { return Ok(()) };
        note(greeting);
        let Some(line) = read.filter(|_| !self.keys.in_snapshot) else { return Ok(()) };
        let head = Head::read(&line).ok_or_else(line::malformed)?;
        self.take(&head, &line)?;
        self.start = head.lsn.unwrap_or_default();
        Ok(())
    }

    fn refuse_unfit(&self) -> io::Result<()> {
        let mut unfit =
            self.keys.children.iter().filter_map(|it| Some((&it.table, it.unfit.as_ref()?)));
        let tables = reach(&self.keys, unfit.clone().map(|(table, _)| table).collect());
        let Some((table, why)) = unfit.next() else { return Ok(()) };
        Err(refusal::at((self.keys.at, &self.keys), table, &tables, &Why::Unfit(why.clone())))
    }

    /// Opens the file if there is one at the start, or else once a table needs it.
    fn open(&mut self, starts: bool) -> io::Result<()> {
        let Keys { cluster, at, step, in_snapshot, children, .. } = &self.keys;
        let mut fit = children.iter().filter(|child| child.unfit.is_none());
        let is_needed = fit.any(|child| self.setup.is_strict || child.is_read || child.is_empty);
        let exists = starts && self.setup.path(cluster).is_ok_and(|path| path.exists());
        if self.index.is_some() || self.is_off || !is_needed && !exists {
            return Ok(());
        }
        let path = self.setup.path(cluster)?;
        if path.exists() && (!starts || *step == Step::Snapshot) {
            std::fs::remove_file(&path)?;
        }
        if !path.exists() {
            if !is_needed {
                return Ok(());
            }
            note(format!(
                "plimsoll tail: keeping an index of the rows that foreign keys can change, in {}",
                path.display()
            ));
        }
        let at = match step {
            Step::Record(_) => Moment::new(at.saturating_sub(1), true),
            _ => Moment::new(*at, !in_snapshot),
        };
        self.index = Some(Index::open(&path, &self.setup.identity(cluster), at)?);
        Ok(())
    }

    /// Gives the index the tables of the last `foreign_keys` line. Returns the position of a snapshot, if it took one.
    fn follow_keys(&mut self) -> io::Result<Option<Vec<u8>>> {
        let Tracker { index: Some(index), keys, setup, .. } = self else { return Ok(None) };
        (index.now, index.time) =
            (index.now.max(Moment::new(keys.at, false)), index.time.max(keys.time));
        let is_ahead = |table: &Table| table.since >= keys.at.max(1);
        let mut tables = index.tables.clone();
        tables.retain(|name, table| {
            // Its snapshot was given up.
            let is_abandoned = (table.is_partial || table.has_doubts) && !keys.in_snapshot;
            setup.tables.wants_name(&name.database, &name.name)
                && !is_abandoned
                && (is_ahead(table) || !keys.gone.contains(name))
        });
        for moved in &keys.moved {
            let old = index.tables.get(&moved.from).filter(|table| !is_ahead(table));
            if let Some(table) = old.and_then(|table| table.moved(moved)) {
                tables.entry(table.name.clone()).or_insert_with(|| Arc::new(table));
            }
        }
        let (mut missing, mut lost) = (Vec::new(), Vec::new());
        let is_resumed = keys.attempt == Attempt::Resumed;
        for child in &keys.children {
            let is_new = child.is_empty || child.is_read;
            let fits =
                |table: &Arc<Table>| if is_ahead(table) { !is_new } else { table.serves(child) };
            let table = match tables.remove(&child.table).filter(fits) {
                _ if child.unfit.is_some() => continue,
                Some(mut table) => {
                    if !is_ahead(&table) && Arc::make_mut(&mut table).add_links(child) {
                        index.link(&table)?;
                    }
                    table
                }
                None if is_resumed && !child.is_empty && (is_new || keys.step == Step::Start) => {
                    lost.push(&child.table);
                    continue;
                }
                None if is_new => {
                    let mut table = Table::new(child, keys.at, 0);
                    table.is_partial = !child.is_empty;
                    Arc::new(table)
                }
                None => {
                    missing.push(&child.table);
                    continue;
                }
            };
            tables.insert(child.table.clone(), table);
        }
        if !lost.is_empty() {
            return Err(refusal::lost(&reach(keys, lost)));
        }
        index.set_tables(tables)?;
        (setup.is_strict && !missing.is_empty())
            .then(|| reading::read(index, (&*setup, &*keys), &missing))
            .transpose()
    }
}
