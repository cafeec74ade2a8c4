//! The source interface for the simulated server, which speaks the binlog protocol and no SQL.

use plimsoll_mysql::tail::{StartAt, Tail, Tailed};
use plimsoll_node::Error;
use plimsoll_node::cluster::Shipper;
use plimsoll_replication::log::LogState;
use plimsoll_replication::report::{Commits, MemberRole};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use wal::{BinlogPosition, Body, EpochStart, Lsn};

use super::applied::Applied;
use super::events;
use super::server::Server;
use crate::engine::mysql::capture::reader::{From, Reader, replica_uuid};
use crate::engine::mysql::capture::resume::{Resume, resume};
use crate::engine::mysql::source::dump::{Dump, connection, last_transaction};
use crate::source::SourceParts;
use crate::source::interface::{Connection, Resumed, Source, Task};
use crate::source::progress::{Progress, begun};

pub(super) struct Simulated {
    parts: SourceParts,
    server: Server,
    dump: Option<Dump>,
}

impl Simulated {
    pub fn new(parts: SourceParts, server: Server) -> Simulated {
        Simulated { parts, server, dump: None }
    }
}

impl Source for Simulated {
    type Stream = Tail;

    async fn prepare(&mut self) -> Result<(), Error> {
        // Semi-sync that is off goes unreported, so that failovers leave tails for rejoin to judge.
        self.parts.shared.change(|state| state.in_role.commits = Some(Commits::Protected));
        Ok(())
    }

    async fn resume(&mut self, log: &LogState, _: &CancellationToken) -> Result<Resumed, Error> {
        let (parts, server, context) = (&self.parts, &self.server, log.context.as_ref());
        let was_replica = context.is_some_and(|context| {
            *context.server_uuid != *server.uuid || server.source_epoch().is_none()
        });
        let resume = match was_replica {
            true => Resume::At(server.end()),
            false => resume(context, last_transaction(parts, context)?.as_ref(), &server.uuid)?,
        };
        let (position, from, known) = match resume {
            Resume::First => (Server::beginning(), Server::beginning(), None),
            Resume::At(end) => (end.clone(), end, None),
            Resume::After { from, known, end } => (end, from, known),
        };
        let start = EpochStart {
            member: parts.config.name.to_string(),
            server_uuid: server.uuid.to_string(),
            server_version: "9.7.4".to_owned(),
            position,
            last_gtid: context.and_then(|context| context.last_gtid.clone()),
            end_crc: context.filter(|_| !was_replica).and_then(|context| context.end_crc),
            format_description: events::format_description(),
        };
        let config = parts.config.server().cloned().ok_or_else(Error::task_failed)?;
        let reader = Reader::new(config, server.uuid.to_string(), replica_uuid(&parts.log));
        self.dump = Some(Dump::new(
            &parts.shared,
            reader,
            From { start: StartAt::Position(from), known },
            &start,
        ));
        Ok(Resumed { start, was_replica })
    }

    fn drain(&self, start: Lsn, committed: oneshot::Receiver<()>) -> Task<BinlogPosition> {
        let (log, server) = (self.parts.log.clone(), self.server.clone());
        Box::pin(async move {
            begun(&log, start, committed).await?;
            let mut applied = Applied::default();
            applied.read(&log, start)?;
            server.apply(&applied.numbers);
            Ok(server.end())
        })
    }

    fn drained(&mut self, position: &BinlogPosition) -> Option<Body> {
        self.dump.as_mut().map(|dump| dump.drained(position))
    }

    fn connect(
        &mut self,
        released: oneshot::Receiver<()>,
        _: &CancellationToken,
    ) -> Task<Connection<Tail>> {
        let next = self.dump.as_mut().map(Dump::next_connection);
        Box::pin(async move {
            let (mut reader, from) = next.ok_or_else(Error::task_failed)?;
            released.await.map_err(|_| Error::task_failed())?;
            let opened = reader.open(&from).await?;
            Ok(connection(&reader, opened))
        })
    }

    fn connected(&self, tail: Result<&Tail, &Error>) {
        self.dump.iter().for_each(|dump| dump.connected(tail));
    }

    fn record(&mut self, tailed: Tailed) -> Option<(Body, u64)> {
        self.dump.as_mut().expect("an epoch has resumed").record(tailed)
    }

    fn epoch_tasks(
        &self,
        shipper: Shipper,
        _: BinlogPosition,
        progress: Progress,
    ) -> Vec<Task<()>> {
        let (shared, server) = (self.parts.shared.clone(), self.server.clone());
        vec![Box::pin(async move {
            progress.committed(&server.end()).await?;
            server.open(shipper.epoch.get());
            shared.change(|state| (state.serving, state.in_role.cannot_start) = (true, false));
            shared.phase(MemberRole::Source, "shipping");
            Ok(())
        })]
    }

    fn hand_over(&self, shipper: Shipper, _: Progress) -> Task<()> {
        let link = self.parts.link.clone();
        let why = "the simulated server has no switchover".to_owned();
        Box::pin(async move { Ok(link.handed_over(shipper, Some(why)).await?) })
    }
}
