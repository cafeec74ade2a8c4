//! The handle on a member's PostgreSQL server that both roles share.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use plimsoll_node::cluster::MemberName;
use plimsoll_node::config::{AgentConfig, PostgresServerConfig, ServerConfig};
use plimsoll_postgres::client::Client;
use plimsoll_postgres::directory::DataDirectory;
use plimsoll_postgres::directory::copy::quote;
use plimsoll_postgres::facts::{Facts, State};
use plimsoll_postgres::protocol::Feedback;
use plimsoll_postgres::session::Session;
use plimsoll_postgres::standby::connection::Standby;
use plimsoll_postgres::standby::origin::{self, Origin};
use plimsoll_postgres::timeline::{System, Timeline};
use plimsoll_postgres::{Error, Kind, NAME, SOCKET_PORT, socket_in};
use plimsoll_replication::log::LogHandle;
use plimsoll_replication::report::Controls;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use wal::{Disk, Lsn};

use super::stored::{FILE, SlotOrigin, Step, Stored, Tail, Wrote};
use super::verdict::{Verdict, judge};
use crate::health::doubted::at;

/// `wal_retrieve_retry_interval`, in milliseconds. With the default of 5 s, a standby would be out of service for that
/// long after each restart of its agent.
const RETRY_MILLIS: &str = "500";
/// How long to wait for a standby's next attempt to connect.
const ASKS_WITHIN: Duration = Duration::from_secs(6);
/// How long a standby that gets WAL may take to accept logins after its start.
const OPENS_WITHIN: Duration = Duration::from_secs(5);

/// Clones share everything.
#[derive(Clone)]
pub(crate) struct Server {
    pub member: MemberName,
    pub directory: Arc<DataDirectory>,
    pub stored: watch::Sender<Stored>,
    pub standby: watch::Sender<Standby>,
    /// Counts the standby's connections that were refused because of [`Stored::wrote`].
    pub refused: watch::Sender<u64>,
    /// A new source knows its EpochStart to be committed before its own log does.
    pub committed: watch::Sender<Option<Lsn>>,
    /// The WAL location up to which the latest promotion must replay.
    pub replay_target: watch::Sender<u64>,
    /// What the copies of logical slots need of the source.
    pub slot_feedback: watch::Sender<Feedback>,
    /// An operator has asked for a rewind.
    pub retry: Arc<Notify>,
    socket_directory: PathBuf,
    /// When the starting server first refused a login, and [`Server::refused`] at that time.
    closed: watch::Sender<Option<(Instant, u64)>>,
}

impl Server {
    pub fn open(config: &AgentConfig, server: &PostgresServerConfig) -> anyhow::Result<Server> {
        let path = config.data_dir.join(FILE);
        let stored =
            Disk::system().read(&path)?.map(|text| serde_json::from_slice(&text)).transpose();
        let stored = stored.with_context(|| {
            format!(
                "cannot read {path:?}; delete it, and run `plimsoll member rebuild` for this member"
            )
        })?;
        let data_directory = std::path::absolute(&server.data_directory)?;
        let directory = DataDirectory {
            config: PostgresServerConfig { data_directory, ..server.clone() },
            work: config.data_dir.clone(),
        };
        Ok(Server {
            member: config.name.clone(),
            directory: Arc::new(directory),
            stored: watch::Sender::new(stored.unwrap_or_default()),
            standby: watch::Sender::default(),
            refused: watch::Sender::default(),
            replay_target: watch::Sender::new(0),
            committed: watch::Sender::default(),
            slot_feedback: watch::Sender::default(),
            retry: Arc::default(),
            closed: watch::Sender::default(),
            socket_directory: std::path::absolute(
                server.socket_directory.as_ref().unwrap_or(&config.data_dir),
            )?,
        })
    }

    pub fn config(&self) -> &PostgresServerConfig {
        &self.directory.config
    }

    /// The data and WAL directories, which need free space.
    pub fn directories(&self) -> Vec<std::path::PathBuf> {
        let data = &self.config().data_directory;
        vec![data.clone(), data.join("pg_wal")]
    }

    /// Changes what is stored. It is durable before anybody sees it.
    pub fn store(&self, change: impl FnOnce(&mut Stored)) -> Result<(), Error> {
        let mut written = Ok(());
        self.stored.send_if_modified(|stored| {
            let mut next = stored.clone();
            change(&mut next);
            if next == *stored {
                return false;
            }
            let text = serde_json::to_vec(&next).expect("plain data");
            written = Disk::system().replace(&self.directory.work.join(FILE), &text);
            if written.is_ok() {
                *stored = next;
            }
            written.is_ok()
        });
        Ok(written?)
    }

    pub fn step(&self) -> Option<Step> {
        self.stored.borrow().step.clone()
    }

    pub(crate) fn set_step(&self, step: Option<Step>) -> Result<(), Error> {
        self.store(|stored| stored.step = step)
    }

    /// `None` if the server has not been a primary.
    pub fn tail(&self) -> Option<Tail> {
        self.stored.borrow().wrote.map(|wrote| wrote.tail)
    }

    pub(crate) fn set_tail(&self, tail: Tail) -> Result<(), Error> {
        self.store(|stored| stored.wrote.iter_mut().for_each(|wrote| wrote.tail = tail))
    }

    pub(crate) fn set_overwrites(&self, overwrites: bool) -> Result<(), Error> {
        self.store(|stored| stored.overwrites = overwrites)
    }

    pub(crate) fn set_slot_origin(&self, name: &str, origin: SlotOrigin) -> Result<(), Error> {
        self.store(|stored| stored.slots.extend([(name.to_owned(), origin)]))
    }

    /// The server has nothing beyond the log, and gets WAL again.
    pub(super) fn set_following(&self, step: Option<Step>) -> Result<(), Error> {
        let slots = self.directory.slot_names();
        self.store(|stored| {
            stored.step = step.or(stored.step.take());
            if stored.wrote.take().is_some() {
                stored.slots = slots.into_iter().map(|name| (name, SlotOrigin::Left)).collect();
            }
        })
    }

    /// The operator gives up what the server has beyond the log.
    pub(crate) fn allow_rewind(&self) -> Result<(), Error> {
        self.set_tail(Tail::GivenUp)?;
        self.retry.notify_one();
        Ok(())
    }

    /// Logs in, and checks that the server is the one in the data directory.
    pub async fn connect(&self) -> Result<(Session, Facts), Error> {
        let session = Session::connect(self.config()).await?;
        let facts = Facts::read(&session).await?;
        self.directory.confirm(&facts.pid_file)?;
        self.directory.remember_process();
        self.directory.set_temporarily(&[])?;
        Ok((session, facts))
    }

    /// As [`Server::connect`]. `None`: the server is in recovery and asks for WAL, but accepts no logins. PostgreSQL does that
    /// if it starts during a transaction with more than 64 subtransactions, until it has replayed that one's end.
    pub(super) async fn connect_unless_closed(&self) -> Result<Option<(Session, Facts)>, Error> {
        let (asked, closed) = (*self.refused.borrow(), self.closed.send_replace(None));
        let error = match self.connect().await {
            Err(error) if error.kind == Kind::Down => error,
            other => return other.map(Some),
        };
        let is_running = self.directory.is_running();
        if !is_running && self.tail().is_some() {
            self.directory.unreserve_timelines()?;
        }
        if !is_running || self.directory.is_stopping() {
            return Err(error);
        }
        let (since, asked_before) = closed.unwrap_or((Instant::now(), asked));
        self.closed.send_replace(Some((since, asked_before)));
        let stays_closed = match self.tail() {
            // It asks for WAL only at the end of its own, and may open just after the first time.
            Some(_) => asked >= asked_before + 2,
            None => self.standby.borrow().timeline.is_some() && since.elapsed() > OPENS_WITHIN,
        };
        if stays_closed { Ok(None) } else { Err(error) }
    }

    /// Why a standby that accepts no logins would wait for WAL forever.
    pub(super) fn missing_wal(&self) -> Option<Error> {
        if self.tail().is_some() || !self.directory.is_running() {
            return None;
        }
        let refused = self.standby.borrow().error.clone();
        refused.filter(|error| error.kind == Kind::Missing).or_else(|| {
            let name = self.directory.short_wal_file()?;
            let text = format!(
                "the standby does not open, and its WAL file {name} is cut short: run `plimsoll member rebuild` for \
                 this member"
            );
            Some(Error::new(Kind::Missing, text))
        })
    }

    /// Opens a replication connection. After an SQL login, a refusal comes from this server's own `pg_hba.conf`.
    pub(crate) async fn connect_for_replication(&self) -> Result<Client, Error> {
        Client::connect(&self.config().connection).await.map_err(|error| match error.kind {
            Kind::Login => Error::new(Kind::Unfit, error.text),
            _ => error,
        })
    }

    /// The timeline that the server writes or replays.
    pub async fn timeline(&self, system: &System) -> Result<Timeline, Error> {
        let mut client = self.connect_for_replication().await?;
        let timeline = client.timeline(system).await;
        client.close().await;
        timeline
    }

    /// The agent's own login at the server of `member`.
    pub fn of_member(
        &self,
        controls: &Controls,
        member: Option<&MemberName>,
    ) -> Result<ServerConfig, Error> {
        let address =
            member.or(controls.source.as_ref()).and_then(|member| controls.servers.get(member));
        let server = address.and_then(|address| at(&self.config().connection, address));
        server.ok_or_else(|| {
            Error::new(Kind::Server, "the coordinator has not named the source's server yet")
        })
    }

    pub(crate) async fn connect_to_source(&self, controls: &Controls) -> Result<Session, Error> {
        Session::connect_to(&self.of_member(controls, None)?, &self.config().database).await
    }

    /// Where the standby connects.
    pub fn socket(&self) -> PathBuf {
        socket_in(&self.socket_directory)
    }

    /// The `primary_conninfo` that leads there.
    pub fn conninfo(&self) -> String {
        format!(
            "host={} port={SOCKET_PORT} user={NAME}",
            quote(&self.socket_directory.to_string_lossy())
        )
    }

    /// What makes a standby get WAL from the agent alone. An archive could have WAL that a failover removes.
    pub(crate) fn standby_settings(&self) -> Vec<(&'static str, String)> {
        vec![
            ("primary_slot_name", String::new()),
            ("wal_receiver_create_temp_slot", "off".to_owned()),
            ("restore_command", String::new()),
            ("wal_retrieve_retry_interval", RETRY_MILLIS.to_owned()),
            ("primary_conninfo", self.conninfo()),
        ]
    }

    /// Changes those of `wanted` that differ, and remembers what they were.
    pub async fn configure(
        &self,
        session: &Session,
        wanted: &[(&'static str, String)],
    ) -> Result<(), Error> {
        let facts = Facts::read(session).await?;
        let differs = wanted.iter().filter(|(name, value)| facts.get(name) != value);
        let changes: Vec<(&str, Option<&str>)> =
            differs.map(|(name, value)| (*name, Some(value.as_str()))).collect();
        if changes.is_empty() {
            return Ok(());
        }
        let altered = session.altered().await?;
        self.store(|stored| {
            for (name, _) in &changes {
                let before = altered.get(*name).filter(|before| *before != NAME).cloned();
                stored.replaced.entry((*name).to_owned()).or_insert(before);
            }
        })?;
        let names: Vec<&str> = changes.iter().map(|(name, _)| *name).collect();
        tracing::info!(settings = names.join(", "), "changing the server's settings");
        session.alter_system(&changes).await
    }

    /// Makes the server's COMMITs wait for the agent whenever it is a primary, or for nobody.
    pub(crate) async fn set_synchronous(&self, session: &Session, on: bool) -> Result<(), Error> {
        self.configure(
            session,
            &[("synchronous_standby_names", if on { NAME } else { "" }.to_owned())],
        )
        .await
    }

    /// Compares this server's timeline and WAL position with the log.
    pub(super) fn judge(&self, place: (u32, u64), log: &Timeline) -> Verdict {
        if self.stored.borrow().overwrites {
            return Verdict::SameNumber;
        }
        let first_own = self.stored.borrow().wrote.map(|wrote| wrote.first_timeline);
        judge(place, first_own, self.member.as_str(), log)
    }

    /// Compares a running standby with the committed `log`. A former primary that can follow gets WAL again.
    pub(super) async fn examine(
        &self,
        session: &Session,
        log: &Timeline,
    ) -> Result<Verdict, Error> {
        let verdict = self.judge(self.place(session, log).await?, log);
        if verdict != Verdict::Follows || self.tail().is_none() {
            return Ok(verdict);
        }
        // It asks for WAL only after replaying all of its own, and never during a promotion.
        let mut refused = self.refused.subscribe();
        self.configure(session, &self.standby_settings()).await?;
        let late =
            |_| Error::new(Kind::Timeout, "the former primary is still replaying its own WAL");
        drop(timeout(ASKS_WITHIN, refused.changed()).await.map_err(late)?);
        let verdict = self.judge(self.place(session, log).await?, log);
        if verdict == Verdict::Follows {
            self.directory.set_standby_signal(true)?;
            self.set_following(None)?;
        }
        Ok(verdict)
    }

    /// The timeline and the position, read again if the timeline changes in between.
    async fn place(&self, session: &Session, log: &Timeline) -> Result<(u32, u64), Error> {
        let mut timeline = self.timeline(&log.system).await?.number;
        loop {
            let lsn = State::read(session).await?.lsn;
            // Up to its fork, the position is right for any later timeline too.
            if log.fork(timeline).is_none_or(|(fork, _)| lsn <= fork) {
                return Ok((timeline, lsn));
            }
            let again = self.timeline(&log.system).await?.number;
            if std::mem::replace(&mut timeline, again) == again {
                return Ok((timeline, lsn));
            }
        }
    }

    /// A standby without that file was promoted while the agent was away.
    async fn set_standby_signal(&self) -> Result<(), Error> {
        let directory = &self.directory;
        if self.tail().is_none()
            && !directory.has_standby_signal()
            && !directory.is_being_restored()
        {
            self.record_promotion(directory.control().await?.timeline).await?;
        }
        directory.set_standby_signal(true)
    }

    /// The same for a server that is a standby again, which only its WAL shows. It is a former primary from then on.
    pub(super) async fn check_origin(&self, log: &LogHandle) -> Result<Origin, Error> {
        let log_state = log.current_state().await;
        let log_state = log_state.map_err(|error| Error::new(Kind::Server, error.to_string()))?;
        let Some((tail, context)) = log_state.tail.zip(log_state.context) else {
            return Ok(Origin::Unknown);
        };
        let found =
            origin::of(self.directory.clone(), log.reader().clone(), (tail.lsn, context)).await?;
        if let Origin::Own(timeline) = found {
            tracing::info!(timeline, "the standby is on a timeline that is not the cluster's");
            self.record_promotion(timeline).await?;
        }
        Ok(found)
    }

    async fn record_promotion(&self, first_timeline: u32) -> Result<(), Error> {
        let waits = self.directory.commits_would_wait().await;
        let tail = if waits { Tail::Unacknowledged } else { Tail::Unprotected };
        self.store(|stored| stored.wrote = stored.wrote.or(Some(Wrote { first_timeline, tail })))
    }

    /// Starts the stopped server as a standby, and ends the step.
    pub(super) async fn start_as_standby(&self) -> Result<(), Error> {
        if !self.directory.is_running() {
            self.set_standby_signal().await?;
            self.directory.set_offline(&self.standby_settings())?;
            self.directory.unreserve_timelines()?;
            self.directory.set_startable(true)?;
            tracing::info!("starting the server as a standby");
            self.directory.start().await?;
        }
        self.set_step(None)
    }

    /// Stops the server, which restarts as a standby whoever starts it.
    pub(super) async fn stop(&self) -> Result<(), Error> {
        self.closed.send_replace(None);
        self.set_step(Some(Step::Stopped))?;
        self.set_standby_signal().await?;
        self.directory.stop().await
    }
}
