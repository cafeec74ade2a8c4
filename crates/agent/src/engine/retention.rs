//! What the engines need of the log when retention deletes segments.

use plimsoll_mysql_backend::apply;
use plimsoll_mysql_backend::feed::{Tracked, Unfinished};
use plimsoll_mysql_backend::gtids::lookup::Beginning;
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Coded;
use plimsoll_postgres::timeline::Timeline;
use plimsoll_replication::report::MemberRole;
use wal::postgres::holds_wal;
use wal::{LogReader, Lsn};

use super::{Backend, Engine};
use crate::parts::Parts;
use crate::storage::maintenance::{LogUser, blocking};
use crate::storage::retention::{self, Facts, Holder, Kind};
use crate::storage::spool;

pub(crate) struct Needs {
    engine: Engine,
    unfinished: Unfinished,
}

impl Needs {
    pub fn of(engine: &Engine) -> Needs {
        Needs { engine: engine.clone(), unfinished: Unfinished::default() }
    }
}

impl LogUser for Needs {
    async fn add_holders(&mut self, facts: &mut Facts) -> Result<(), Coded> {
        facts.holders.extend(own_needs(&self.engine).await?);
        let parts: &Parts = &self.engine.parts;
        // A spool deletes as fast as it captures. Reading every record again would slow both down.
        if parts.config.spool.is_some() && has_only_rows(parts, facts) {
            return Ok(());
        }
        let prepared = prepared_for_consumers(parts, facts, &mut self.unfinished).await?;
        facts.holders.extend(prepared);
        save_definitions(parts, facts).await
    }

    fn preserve<T>(
        log: &LogReader,
        through: Lsn,
        remove: impl FnOnce() -> Result<T, wal::Error>,
    ) -> Result<T, wal::Error> {
        // Neither a corrupt segment nor a full disk may keep segments from being deleted.
        let gtids = (!holds_wal(log)).then(|| Beginning::after(log, through).ok()?).flatten();
        let unsaved = gtids.filter(|gtids| gtids.store(log).is_err());
        let removed = remove()?;
        unsaved.map_or(Ok(()), |gtids| gtids.store(log))?;
        Ok(removed)
    }
}

/// Whether the log is known to have no DDL and no step of XA, and no table definitions that its reader has passed.
fn has_only_rows(parts: &Parts, facts: &Facts) -> bool {
    // In this order, a record of definitions is in one of the two.
    let definitions = *parts.shared.last_definitions.borrow();
    let only_rows_after = *parts.shared.only_rows_after.borrow();
    let reader = spool::position(&parts.config, &parts.shared, parts.view.borrow().as_ref());
    only_rows_after.is_some()
        && only_rows_after < facts.first
        && (definitions < facts.first || definitions > reader.max(last_deleted(facts)))
}

/// The last record that would be deleted.
fn last_deleted(facts: &Facts) -> Option<Lsn> {
    let index = retention::decide(facts).remove.checked_sub(1)?;
    facts.sealed.get(index).map(|sealed| sealed.last)
}

/// The feed of a spool needs the table definitions among the records to be deleted. An applier stores its own.
async fn save_definitions(parts: &Parts, facts: &Facts) -> Result<(), Coded> {
    let has_feed = parts.config.spool.is_some() && parts.config.log_reader.is_none();
    let Some(through) = last_deleted(facts).filter(|_| has_feed) else { return Ok(()) };
    let position = spool::position(&parts.config, &parts.shared, parts.view.borrow().as_ref());
    let until = position.unwrap_or(through);
    let log = parts.log.reader().clone();
    blocking(move || Tracked::save(&log, through, until)).await
}

/// Among the records to be deleted, the XA transactions whose commit the slowest consumer has not seen. Those that
/// other consumers need are among them, or come after this consumer's offset.
async fn prepared_for_consumers(
    parts: &Parts,
    facts: &Facts,
    unfinished: &mut Unfinished,
) -> Result<Option<Holder>, Coded> {
    let Some(last) = last_deleted(facts) else { return Ok(None) };
    let slowest = parts.view.borrow().as_ref().and_then(|view| {
        view.consumers.iter().min_by_key(|consumer| consumer.acknowledged).cloned()
    });
    // A consumer that has acknowledged nothing, or less than that, is given up if those records are deleted.
    let Some((slowest, acknowledged)) = slowest
        .and_then(|one| one.acknowledged.map(|acknowledged| (one, acknowledged)))
        .filter(|(_, acknowledged)| *acknowledged >= last)
    else {
        return Ok(None);
    };
    let (reader, mut reading) = (parts.log.reader().clone(), std::mem::take(unfinished));
    let (reading, needed) = blocking(move || {
        let needed = reading.first_needed(&reader, last, acknowledged);
        Ok((reading, needed))
    })
    .await?;
    let needed = needed.map_err(|error| Coded::new(error.code(), causes(&error)))?;
    *unfinished = reading;
    let name = slowest.name.to_string();
    Ok(needed.map(|lsn| Holder { kind: Kind::Consumer, name, lsn: Some(lsn) }))
}

/// What this member's own server will ask of the log again.
async fn own_needs(engine: &Engine) -> Result<Vec<Holder>, Coded> {
    let parts = &engine.parts;
    let mut holders = Vec::new();
    let me = parts.config.name.to_string();
    let log_state = parts.log.current_state().await;
    let log_state = log_state.map_err(|error| Coded::new(error.code(), causes(&error)))?;
    if let Some((tail, context)) = log_state.tail.zip(log_state.context.as_ref())
        && wal::postgres::timeline_of(&context.position.file).is_some()
    {
        let lsn = first_of_wal_segment(engine, tail.lsn, context.position.offset).await;
        holders.push(Holder { kind: Kind::Applier, name: me.clone(), lsn });
    }
    let last = log_state.context.and_then(|context| context.last_transaction);
    if let Some((lsn, _)) = last {
        holders.push(Holder { kind: Kind::Resume, name: me.clone(), lsn: Some(lsn) });
    }
    // Nothing is ever applied to an external source.
    if let Some(server) = engine.mysql_server().filter(|server| !server.external) {
        match apply::needs(server).await {
            Ok(needs) => {
                let kinds = [(Kind::Prepared, needs.prepared), (Kind::Applier, needs.next)];
                let there = kinds.into_iter().filter(|(_, lsn)| lsn.is_some());
                holders.extend(there.map(|(kind, lsn)| Holder { kind, name: me.clone(), lsn }));
            }
            // A server that is away may have parked anything.
            Err(_) => holders.push(Holder { kind: Kind::Prepared, name: me, lsn: None }),
        }
    }
    Ok(holders)
}

/// A PostgreSQL standby asks for WAL from the start of a segment: the one that it replays, or the log's last.
async fn first_of_wal_segment(
    Engine { parts, backend, .. }: &Engine,
    tail: Lsn,
    end: u64,
) -> Option<Lsn> {
    let follows = parts.shared.now().role == MemberRole::Replica;
    let position = match backend {
        Backend::Postgres(server) if follows => end.min(server.standby.borrow().replayed),
        _ => end,
    };
    let log = parts.log.reader().clone();
    let find = move || {
        let timeline = Timeline::at(&log, tail).ok()?;
        timeline.find(&log, timeline.system.segment_start(position)).ok()?
    };
    tokio::task::spawn_blocking(find).await.ok()?
}
