//! Reads the tables that the index lacks from a snapshot of their own, while the feed waits.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql_backend::feed::foreign_keys::Keys;
use plimsoll_mysql_backend::schema::TableName;

use super::super::agents::{Agent, End};
use super::super::follower::encoded;
use super::super::head::{Head, split};
use super::super::stale::entry;
use super::follow::reach;
use super::index::Index;
use super::setup::Setup;
use super::table::{Table, Tables};
use super::{Names, line, outlet, refusal, rows};
use crate::explain::Coded;
use crate::terminal::output::note;

/// Between attempts, at the next agent each time.
const PAUSE: Duration = Duration::from_millis(500);
/// How often the snapshot itself may fail, as at DDL.
const ATTEMPTS: u32 = 10;
/// The space on disk is checked after so many rows.
const CHECK_EVERY: u64 = 1 << 16;

struct Reading<'a> {
    index: &'a mut Index,
    setup: &'a Setup,
    wanted: &'a [&'a TableName],
    names: Names,
    keys: Keys,
    tables: Tables,
    failures: u32,
}

/// Adds the tables to the index, unless they have ceased to be children. Returns the snapshot's position, as a line.
pub(super) fn read(
    index: &mut Index,
    (setup, feed): (&Setup, &Keys),
    wanted: &[&TableName],
) -> io::Result<Vec<u8>> {
    let mut content = setup.content.clone();
    content.filters.tables = wanted.iter().map(|name| entry(name)).collect();
    (content.destination, content.topics, content.describe_tables) = (None, false, false);
    note(format!(
        "plimsoll tail: reading {} for the cascade index",
        content.filters.tables.join(", ")
    ));
    let mut path = String::from("/v1/changes?snapshot=true");
    content.parameters(true, false, |name, value| path += &format!("&{name}={}", encoded(value)));
    let (names, keys, tables) = Default::default();
    let mut reading = Reading { index, setup, wanted, names, keys, tables, failures: 0 };
    for (attempt, agent) in (1..).zip(setup.agents.iter().cycle()) {
        match reading.attempt(agent, &path)? {
            Ok(position) => {
                reading.tables.extend(reading.index.tables.clone());
                return reading.index.set_tables(reading.tables).map(|()| position);
            }
            Err(_) if agent.is_disk_full() => {
                return Err(refusal::backlog(&reach(feed, wanted.to_vec())));
            }
            Err(End::Refused(why)) => return Err(io::Error::other(why)),
            Err(lost) if attempt == setup.agents.len() => {
                note(format!("plimsoll tail: {}; trying again", agent.failure(lost.text())));
            }
            Err(_) => {}
        }
        std::thread::sleep(PAUSE);
    }
    Err(io::Error::other("no agent has registered"))
}

impl Reading<'_> {
    fn attempt(&mut self, agent: &Agent, path: &str) -> io::Result<Result<Vec<u8>, End>> {
        let chunks =
            match agent.open(path, self.setup.content.filters.masked.key.as_ref(), Duration::MAX) {
                Ok(chunks) => chunks,
                Err(end) => return Ok(Err(end)),
            };
        let mut line = Vec::new();
        for chunk in chunks.map_while(Result::ok) {
            for part in chunk.split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(part);
                if line.ends_with(b"\n") {
                    if let Some(ended) = self.take(&line)? {
                        return Ok(ended);
                    }
                    line.clear();
                }
            }
        }
        Ok(Err(End::Lost("the snapshot for the cascade index has ended early".to_owned())))
    }

    fn take(&mut self, line: &[u8]) -> io::Result<Option<Result<Vec<u8>, End>>> {
        let head = Head::read(line).ok_or_else(line::malformed)?;
        if let Some((error, code)) = head.error.clone().zip(head.code) {
            self.failures += 1;
            return Ok(Some(Err(match self.failures < ATTEMPTS {
                true => End::Lost(error),
                false => End::Refused(Coded::new(
                    code,
                    format!("cannot read the cascade index: {error}"),
                )),
            })));
        }
        match head.op {
            Some("foreign_keys") => {
                self.keys = serde_json::from_slice(line)?;
                let Keys { at, children, .. } = &self.keys;
                if *at < self.index.now.lsn() {
                    return Ok(Some(Err(End::Lost("its server is behind the feed".to_owned()))));
                }
                // With this filter, a table may only seem unfit.
                let wanted = children.iter().filter(|child| self.wanted.contains(&&child.table));
                let tables = wanted.map(|child| Arc::new(Table::new(child, *at, *at)));
                self.tables = tables.map(|table| (table.name.clone(), table)).collect();
            }
            Some("snapshot_end") => return Ok(Some(Ok(outlet::progress(&head)))),
            Some("insert") => self.row(&head, line)?,
            _ => {}
        }
        Ok(None)
    }

    fn row(&mut self, head: &Head<'_>, line: &[u8]) -> io::Result<()> {
        let (name, rest) = split(line).ok_or_else(line::malformed)?;
        let (name, spelled) = self.names.read(name, &self.keys)?;
        let Some(table) = self.tables.get_mut(name) else { return Ok(()) };
        if table.spelled != *spelled {
            Arc::make_mut(table).spelled.clone_from(spelled);
        }
        if !rows::apply(self.index, table, &line::images(rest)?, (true, true))? {
            self.tables.remove(name);
        }
        if head.index.is_multiple_of(CHECK_EVERY) && self.index.is_short_of_space()? {
            return Err(refusal::no_space(&self.setup.path(&self.keys.cluster)?));
        }
        self.index.make_room()
    }
}
