//! The source interface for MySQL and MariaDB.

use std::sync::Arc;

use plimsoll_mysql::server::Session;
use plimsoll_mysql::tail::{Tail, Tailed};
use plimsoll_node::Error;
use plimsoll_node::cluster::Shipper;
use plimsoll_node::config::AgentServer;
use plimsoll_replication::log::LogState;
use plimsoll_replication::report::View;
use tokio::sync::{Mutex, oneshot};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use wal::{BinlogPosition, Body, Epoch, Lsn, TransactionClass};

use super::binlog_end::BinlogEnd;
use super::commit_probe::CommitProbe;
use super::cutover::{StoppedWrites, note_write};
use super::drain::drain;
use super::dump::{Dump, connection};
use super::executed::Executed;
use super::prepare::{self, Prepared};
use super::read_only::ReadOnly;
use super::rotation::Rotation;
use super::save_baseline::Saver;
use super::table_definitions::{Outbox, Recorder};
use super::{backlog, enable_writes, external, visibility};
use crate::engine::mysql::capture::attach::open_tail;
use crate::engine::mysql::capture::filter::StoredFilter;
use crate::engine::mysql::eligibility::publish::{PublishParts, publish};
use crate::engine::mysql::health::port_check;
use crate::engine::mysql::health::quiesced::Control;
use crate::engine::mysql::parts::MysqlParts;
use crate::engine::mysql::semi_sync::guard::Guard;
use crate::engine::mysql::semi_sync::switch;
use crate::engine::mysql::session::CONNECT;
use crate::error;
use crate::health::commits;
use crate::source::interface::{Connection, Resumed, Source, Task};
use crate::source::progress::Progress;
use crate::source::{SourceParts, catch_up, role, switchover};

/// Runs the source role until `stop`.
pub(crate) async fn run(
    parts: MysqlParts,
    server: AgentServer,
    stop: CancellationToken,
) -> Result<(), Error> {
    let control = Control::default();
    // They end with this role's thread.
    tokio::spawn(visibility::run(parts.clone(), server.connection.clone()));
    tokio::spawn(port_check::watch(server.connection.clone(), parts.shared.clone()));
    if server.connection.external {
        external::observe(&parts);
    } else {
        tokio::spawn(switch::watch(
            parts.semi_sync.clone(),
            server.connection.clone(),
            control.clone(),
        ));
        tokio::spawn(backlog::report_progress(parts.clone(), server.connection.clone()));
    }
    let source = Mysql {
        parts: parts.clone(),
        server,
        control,
        guard: None,
        guarding: None,
        prepared: None,
        dump: None,
        executed: Executed::default(),
        rotation: Rotation::new(&parts),
        definitions: Outbox::default(),
    };
    let ended = Box::pin(role::run(parts.source(), source, stop)).await;
    // It may hold a slot of the admin port.
    parts.monitor.quick.close();
    ended
}

/// Its sessions stay open between epochs: waiting COMMITs may use up every connection.
struct Mysql {
    parts: MysqlParts,
    server: AgentServer,
    control: Control,
    guard: Option<Guard>,
    guarding: Option<JoinHandle<Guard>>,
    /// From `prepare` until `resume`.
    prepared: Option<Prepared>,
    /// From `resume` on.
    dump: Option<Dump>,
    executed: Executed,
    rotation: Rotation,
    definitions: Outbox,
}

fn handing_over(
    parts: SourceParts,
    shipper: Shipper,
    writes: impl switchover::Writes + Send + 'static,
) -> Task<()> {
    Box::pin(
        async move { Box::pin(switchover::hand_over(&parts, shipper, &writes)).await.map(drop) },
    )
}

impl Mysql {
    /// The epoch's tasks at a server that is not external. `enable_writes::open` is the one that makes it writable.
    fn own_duties(
        &self,
        epoch: Epoch,
        position: BinlogPosition,
        progress: &Progress,
    ) -> Vec<Task<()>> {
        let (parts, server) = (&self.parts, &self.server.connection);
        let probe = CommitProbe {
            server: server.clone(),
            session: parts.monitor.slow.clone(),
            shared: parts.shared.clone(),
            progress: progress.clone(),
            meter: Default::default(),
            large: Default::default(),
            link: parts.link.clone(),
            was_broken: false,
            canary_due: Some(tokio::time::Instant::now()),
            epoch: epoch.get(),
        };
        let (reached, to_ack_task) = (progress.watch(), progress.ack_task.clone());
        vec![
            Box::pin(commits::watch(parts.shared.clone(), probe)),
            Box::pin(self.rotation.clone().run(parts.clone(), server.clone(), progress.clone())),
            Box::pin(self.publish()),
            Box::pin(self.recorder().run_in_service()),
            Box::pin(self.executed.clone().recover(parts.clone(), server.clone())),
            Box::pin(enable_writes::open(
                parts.clone(),
                server.clone(),
                (epoch, position),
                reached,
                to_ack_task,
            )),
        ]
    }

    fn external_duties(
        &self,
        uuid: &str,
        position: BinlogPosition,
        progress: &Progress,
    ) -> Vec<Task<()>> {
        let (parts, server, moved) =
            (&self.parts, &self.server.connection, CancellationToken::new());
        let probe = external::Probe {
            parts: parts.clone(),
            server: server.clone(),
            uuid: uuid.to_owned(),
            moved: moved.clone(),
        };
        let recorder = self.recorder();
        let (mut view, publish) = (parts.view.clone(), self.publish());
        let has_replica = |view: &Option<View>| {
            view.iter().flat_map(|view| &view.members).filter(|it| it.has_server).count() > 1
        };
        vec![
            Box::pin(commits::watch(parts.shared.clone(), probe)),
            Box::pin(external::watch_dump(parts.clone(), server.clone(), progress.clone())),
            Box::pin(external::serve(parts.clone(), progress.clone(), position, recorder)),
            // Listing the server's objects is for MySQL and MariaDB replicas alone.
            Box::pin(async move {
                view.wait_for(has_replica).await.map(drop).map_err(|_| Error::task_failed())?;
                publish.await
            }),
            Box::pin(async move {
                moved.cancelled().await;
                Err(error::source_moved())
            }),
        ]
    }

    fn recorder(&self) -> Recorder {
        Recorder::new(&self.parts, &self.server.connection, self.definitions.clone())
    }

    fn publish(&self) -> impl Future<Output = Result<(), Error>> + use<> {
        let publishing = PublishParts {
            monitor: self.parts.monitor.clone(),
            shared: self.parts.shared.clone(),
            catch_up: self.parts.catch_up.clone(),
            eligibility: self.parts.eligibility.clone(),
        };
        publish(publishing, self.server.connection.clone())
    }
}

impl Source for Mysql {
    type Stream = Tail;

    async fn prepare(&mut self) -> Result<(), Error> {
        let external = self.server.connection.external;
        if external {
            // Open sessions may be at a server that has lost the address.
            self.parts.monitor.quick.close();
            self.parts.monitor.slow.close();
        }
        let control = match self.control.send_replace(None) {
            Some(kept) if !external && kept.lock().await.ping().await.is_ok() => kept,
            _ => {
                self.guard = None;
                Arc::new(Mutex::new(Session::open(&self.server.connection, CONNECT).await?))
            }
        };
        if self.guard.is_none() && !external {
            self.guard = Some(Guard::connect(&self.parts.monitor, &self.server.connection).await?);
        }
        self.control.send_replace(Some(control.clone()));
        let mut control = control.lock().await;
        self.prepared = Some(prepare::prepare(&self.parts, &mut control, &self.server).await?);
        Ok(())
    }

    async fn resume(
        &mut self,
        log: &LogState,
        cancellation: &CancellationToken,
    ) -> Result<Resumed, Error> {
        let (control, prepared) = self
            .control
            .borrow()
            .clone()
            .zip(self.prepared.take())
            .ok_or_else(Error::task_failed)?;
        let mut control = control.lock().await;
        let logged = Executed::logged(self.parts.log.reader(), log.tail).await;
        let resuming = prepare::resume_at(
            &self.parts,
            &mut control,
            &self.server,
            prepared,
            (log, logged.clone()),
        );
        let (resumed, mut dump) = Box::pin(resuming).await?;
        let (config, continues_log) = (&self.parts.config, log.context.is_some());
        dump.filter =
            Box::pin(StoredFilter::open(config, &mut control, &resumed.start, continues_log))
                .await?;
        let trusts_source =
            log.tail.is_none() || dump.gap.is_some() || self.server.connection.external;
        self.executed = Executed::new(logged.filter(|_| dump.gap.is_none()), trusts_source);
        (self.dump, self.definitions) = (Some(dump), Outbox::default());
        self.parts.shared.only_rows_after.send_replace(None);
        let (server, shared) = (self.server.connection.clone(), self.parts.shared.clone());
        self.guarding = self
            .guard
            .take()
            .map(|guard| tokio::spawn(guard.run(server, shared, cancellation.clone())));
        Ok(resumed)
    }

    fn second_record(&mut self) -> Option<Body> {
        self.dump.as_mut()?.gap.take().map(Body::Transaction)
    }

    fn drain(&self, start: Lsn, committed: oneshot::Receiver<()>) -> Task<BinlogPosition> {
        let draining = Box::pin(drain(self.parts.clone(), self.server.clone(), start, committed));
        Box::pin(draining)
    }

    fn drained(&mut self, position: &BinlogPosition) -> Option<Body> {
        self.dump.as_mut().map(|dump| dump.drained(position))
    }

    fn connect(
        &mut self,
        released: oneshot::Receiver<()>,
        cancellation: &CancellationToken,
    ) -> Task<Connection<Tail>> {
        let (next, cancellation) = (
            self.dump.as_mut().map(Dump::next_connection).zip(self.control.borrow().clone()),
            cancellation.clone(),
        );
        Box::pin(async move {
            let ((mut reader, from), control) = next.ok_or_else(Error::task_failed)?;
            let opened =
                open_tail(&mut *control.lock().await, &mut reader, from, released, cancellation)
                    .await?;
            Ok(connection(&reader, opened))
        })
    }

    fn connected(&self, tail: Result<&Tail, &Error>) {
        self.dump.iter().for_each(|dump| dump.connected(tail));
    }

    fn must_reconnect(&self) -> bool {
        self.dump.as_ref().is_some_and(Dump::must_reconnect)
    }

    fn record(&mut self, tailed: Tailed) -> Option<(Body, u64)> {
        let record = self.dump.as_mut().expect("an epoch has resumed").record(tailed);
        record.inspect(|(body, _)| {
            self.executed.lock().count(body);
            self.parts.file_sync.logged(body);
            self.rotation.logged(body);
            self.definitions.logged(body);
            if let Body::Transaction(one) | Body::ChunkEnd(one) = body
                && one.class != TransactionClass::Rows
            {
                self.parts.shared.only_rows_after.send_replace(None);
            }
            if self.server.connection.external {
                note_write(&self.parts, body);
            }
        })
    }

    fn state_record(&mut self, last: Lsn) -> Option<Body> {
        let newest = |view: &View| view.config.iter().map(|config| config.generation).max();
        let generation = self.parts.view.borrow().as_ref().and_then(newest);
        let mut executed = self.executed.lock();
        executed.follow_members(generation);
        let only_rows_after = &self.parts.shared.only_rows_after;
        if only_rows_after.borrow().is_none() {
            only_rows_after.send_replace(Some(last));
        }
        executed.due(last).or_else(|| {
            let definitions = self.definitions.take()?;
            executed.count(&definitions);
            let last_definitions = &self.parts.shared.last_definitions;
            only_rows_after.send_modify(|after| *after = (*after).max(*last_definitions.borrow()));
            last_definitions.send_replace(Some(last.next()));
            Some(definitions)
        })
    }

    fn epoch_tasks(
        &self,
        shipper: Shipper,
        position: BinlogPosition,
        progress: Progress,
    ) -> Vec<Task<()>> {
        let Some(Dump { reader, .. }) = &self.dump else { return Vec::new() };
        let (parts, server, epoch) =
            (self.parts.clone(), self.server.connection.clone(), shipper.epoch);
        let mut epoch_tasks = match server.external {
            true => self.external_duties(&reader.uuid, position, &progress),
            false => self.own_duties(epoch, position, &progress),
        };
        let end = BinlogEnd { parts: parts.clone(), server, uuid: reader.uuid.clone() };
        let read_end = move |kept| end.clone().read(kept);
        epoch_tasks.push(Box::pin(catch_up::serve(
            parts.catch_up.clone(),
            progress.clone(),
            read_end,
        )));
        let executed = self.executed.clone();
        let saver = Saver { parts, reader: reader.clone(), epoch, progress, executed };
        epoch_tasks.push(Box::pin(saver.run()));
        epoch_tasks
    }

    fn hand_over(&self, shipper: Shipper, progress: Progress) -> Task<()> {
        let (parts, server) = (self.parts.clone(), self.server.connection.clone());
        let source = parts.source();
        if server.external {
            let uuid = self.dump.as_ref().map(|dump| dump.reader.uuid.clone()).unwrap_or_default();
            return handing_over(source, shipper, StoppedWrites { parts, server, uuid, progress });
        }
        let executed = self.executed.clone();
        handing_over(source, shipper, ReadOnly { parts, server, progress, executed })
    }

    async fn epoch_ended(&mut self) {
        if let Some(guarding) = self.guarding.take() {
            self.guard = guarding.await.ok();
        }
    }
}
