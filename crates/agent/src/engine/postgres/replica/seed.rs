//! Replaces the server's data with a `pg_basebackup` of another member's, on a durable request (I21).

use std::path::PathBuf;
use std::time::Duration;

use plimsoll_node::backoff::Backoff;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::{Code, Coded};
use plimsoll_postgres::client::Client;
use plimsoll_postgres::directory::staging::Staging;
use plimsoll_postgres::facts::Facts;
use plimsoll_postgres::session::{Session, text};
use plimsoll_postgres::{Error, Kind};
use plimsoll_replication::report::phase::{SEED_COPYING, SEED_STOPPED};
use plimsoll_replication::report::{MemberRole, Seeding};
use tokio::time::{Instant, sleep};

use super::copied::{becomes_committed, logged};
use super::copy_config::{self, Own, PathSetting};
use super::missing_wal;
use crate::engine::postgres::server::Server;
use crate::engine::postgres::stored::{Step, Stored};
use crate::replica::ReplicaParts;
use crate::replica::seed_request::Request;
use crate::state::Topic;

const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// The last attempt starts over. An unreachable donor does not count.
const ATTEMPTS: u32 = 3;
/// Time for the command that follows the progress to see why a request is dropped.
const SHOW_FAILURE: Duration = Duration::from_secs(5);
const FREE_SLOT: &str =
    "SELECT count(*) < current_setting('max_replication_slots')::int FROM pg_replication_slots";
/// Another member's copy, and a connection that does not stream, end by themselves.
const FREE_SENDERS: &str = "SELECT count(*) + 2 <= current_setting('max_wal_senders')::int FROM pg_stat_replication \
                            WHERE application_name <> 'plimsoll_seed' AND state <> 'startup'";

/// The databases that hold a user's data.
pub(crate) async fn databases(server: &Server) -> Result<Vec<String>, Error> {
    let sql = "SELECT datname FROM pg_database WHERE oid >= 16384 \
               OR datname = current_database() AND EXISTS(SELECT FROM pg_class WHERE oid >= 16384) ORDER BY 1";
    let rows = Session::connect(server.config()).await?.rows(sql).await?;
    Ok(rows.iter().map(|row| text(row, 0).to_owned()).collect())
}

/// Deletes an unfinished copy, if there is one.
pub(super) fn discard_copy(server: &Server) -> Result<(), Error> {
    let Some(tablespaces) = server.stored.borrow().staged.clone() else { return Ok(()) };
    Staging::new(&server.directory, &tablespaces).clear();
    server.store(|stored| stored.staged = None)
}

/// Returns when the request is complete or dropped. After a failure that leaves the server unusable it never returns.
pub(super) async fn run(parts: &ReplicaParts, server: &Server, request: &Request) {
    parts.shared.change(|state| (state.serving, state.in_role.is_former_source) = (false, false));
    let mut seed = Seed {
        parts,
        server,
        request,
        progress: Seeding::default(),
        lacks_room: false,
        failures: 0,
    };
    let mut pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    loop {
        seed.phase("waiting");
        let Err(Coded { code, text }) = Box::pin(seed.attempt()).await else { return };
        seed.lacks_room |= text.contains("No space left on device");
        seed.failures += u32::from(code == Code::POSTGRES_PROGRAM);
        let stopped = seed.failures >= ATTEMPTS
            || [Code::SEED_HAS_DATA, Code::SEED_REFUSED, Code::POSTGRES_UNFIT].contains(&code);
        let error = Coded::new(
            code,
            format!(
                "{}: {text}",
                if stopped { "seeding has stopped" } else { "seeding tries again" }
            ),
        );
        parts.shared.alarm(Topic::Applier, Some(error.clone()));
        seed.progress.error = Some(error);
        if stopped {
            seed.phase(SEED_STOPPED);
            sleep(SHOW_FAILURE).await;
            // An unchanged server goes back into service, and a later restart must not act on an old confirmation.
            let unstarted = parts.seed_requests.pending().is_some_and(|now| !now.started);
            if unstarted
                && request.options.overwrite
                && parts.seed_requests.complete(request).is_ok()
            {
                return;
            }
            std::future::pending::<()>().await;
        }
        seed.phase("waiting");
        pause.wait().await;
    }
}

struct Seed<'a> {
    parts: &'a ReplicaParts,
    server: &'a Server,
    request: &'a Request,
    progress: Seeding,
    /// An attempt has filled a disk.
    lacks_room: bool,
    failures: u32,
}

/// The server that is copied.
struct Donor {
    server: ServerConfig,
    facts: Facts,
    timeline: u32,
    tablespaces: Vec<PathBuf>,
    paths: Vec<PathSetting>,
    has_free_slot: bool,
}

fn unwritable(error: std::io::Error) -> Coded {
    Coded::new(Code::SEED_INTERRUPTED, format!("cannot write to agent.data_dir: {error}"))
}

impl Seed<'_> {
    fn phase(&mut self, phase: &str) {
        phase.clone_into(&mut self.progress.phase);
        self.parts.shared.phase(MemberRole::Replica, format!("seeding: {phase}"));
        self.parts.seed_requests.show(self.request.id, self.progress.clone());
    }

    async fn attempt(&mut self) -> Result<(), Coded> {
        let coded = |error: Error| error.coded();
        let (requests, directory) = (&self.parts.seed_requests, &self.server.directory);
        let donor = Box::pin(self.donor()).await.map_err(coded)?;
        let control = directory.control().await.ok();
        let is_member =
            control.is_some_and(|control| control.system_id == donor.facts.system.system_id);
        let is_started = requests.pending().is_some_and(|now| now.started);
        if !is_started && is_member && !self.request.options.overwrite {
            return requests.complete(self.request).map_err(unwritable);
        }
        if self.server.step() == Some(Step::Rewinding) {
            // Its output, which the copy replaces, is the only record of how far it got.
            let broken = Step::Broken("a rebuild has interrupted pg_rewind".to_owned());
            self.server.set_step(Some(broken)).map_err(coded)?;
        }
        directory.clear_output().await.map_err(coded)?;
        let (staging, mut beside) = (Staging::new(directory, &donor.tablespaces), false);
        // A standby's backup may begin before the WAL that the log has.
        let continues = self.request.options.from.is_none()
            && self.server.stored.borrow().staged.as_ref() == Some(&donor.tablespaces)
            && staging.has_files()
            && self.failures < ATTEMPTS - 1;
        if !continues {
            discard_copy(self.server).map_err(coded)?;
            staging.clear();
        }
        if !is_started && !matches!(self.server.step(), Some(Step::Copying { .. })) {
            self.may_overwrite().await?;
            let fits = Box::pin(self.check_host(&donor, is_member, continues));
            beside = fits.await.map_err(coded)? && !self.lacks_room;
        }
        self.server
            .store(|stored| stored.staged = Some(donor.tablespaces.clone()))
            .map_err(coded)?;
        self.parts.shared.alarm(Topic::Applier, None);
        self.progress.error = None;
        self.phase("preparing");
        if !beside {
            self.delete_data(&donor, is_member).await.map_err(coded)?;
        } else if is_member && directory.is_running() {
            // It starts again if the copy fails or is canceled.
            self.server.stop().await.map_err(coded)?;
        }
        Box::pin(self.copy(&donor, &staging, continues)).await.map_err(coded)?;
        if beside {
            self.may_overwrite().await?;
            self.delete_data(&donor, is_member).await.map_err(coded)?;
        }
        Box::pin(self.install(&donor, staging, is_member)).await.map_err(coded)?;
        requests.complete(self.request).map_err(unwritable)
    }

    /// Checks everything that the copy needs, before anything is deleted.
    async fn donor(&mut self) -> Result<Donor, Error> {
        let (server, from) = (self.server, self.request.options.from.as_ref());
        server.directory.owner()?;
        // From here on the log has the WAL that follows the copy.
        let log = logged(self.parts).await?;
        plimsoll_postgres::login::expect_major(log.system.major);
        let controls = self.parts.link.controls();
        self.progress.from =
            from.or(controls.source.as_ref()).map(ToString::to_string).unwrap_or_default();
        let donor = server.of_member(&controls, from)?;
        let session = Session::connect_to(&donor, &server.config().database).await?;
        let facts = Facts::read(&session).await?;
        log.system.admit(&facts.system)?;
        // Two containers can have the same process id, path and start second.
        let is_foreign = server
            .directory
            .control()
            .await
            .is_ok_and(|own| own.system_id != facts.system.system_id);
        if !is_foreign && server.directory.confirm(&facts.pid_file).is_ok() {
            return Err(Error::new(
                Kind::Unfit,
                "agent.postgres_server.data_directory is the directory of the server that is to be copied",
            ));
        }
        if !session.holds(FREE_SENDERS).await? {
            let why = "pg_basebackup needs two free WAL senders at the server that is copied: raise max_wal_senders, or stop \
                       other replication clients";
            return Err(Error::new(Kind::Unfit, why));
        }
        let mut client = Client::connect(&donor).await?;
        let timeline = client.timeline(&facts.system).await?.number;
        client.close().await;
        if timeline != log.number || from.is_none() && session.in_recovery().await? {
            return Err(Error::new(Kind::Server, "the log does not have the donor's timeline yet"));
        }
        server.directory.check_programs(facts.system.major).await?;
        let sql = "SELECT location FROM pg_tablespace, pg_tablespace_location(oid) location WHERE location LIKE '/%'";
        let tablespaces = session.rows(sql).await?.iter().map(|row| text(row, 0).into()).collect();
        let has_free_slot = session.holds(FREE_SLOT).await?;
        let paths = copy_config::path_settings(&session, &facts).await?;
        Ok(Donor { server: donor, facts, timeline, tablespaces, paths, has_free_slot })
    }

    /// Returns whether there is old data that can stay until the copy is complete.
    async fn check_host(
        &self,
        donor: &Donor,
        is_member: bool,
        continues: bool,
    ) -> Result<bool, Error> {
        let (directory, major) = (&self.server.directory, donor.facts.system.major);
        let session = Session::connect_to(&donor.server, &self.server.config().database).await?;
        session.check_readable(false).await?;
        if is_member {
            directory.check_own_files().await?;
        } else {
            directory.check_donors_files(&session, major).await?;
        }
        // The unfinished copy takes up the room that was checked for it.
        if continues {
            return Ok(true);
        }
        directory.check_room(&donor.tablespaces, major)?;
        directory.check_disk_space(&session).await?;
        Ok(!directory.is_empty()?
            && directory.has_room_beside(&session, &donor.tablespaces).await?)
    }

    async fn may_overwrite(&self) -> Result<(), Coded> {
        let (options, directory) = (&self.request.options, &self.server.directory);
        if self.request.repair
            && let Some(why) = super::repair::obstacle(self.parts, self.server)
        {
            return Err(Coded::new(Code::SEED_HAS_DATA, why));
        }
        if directory.is_empty().map_err(|error| error.coded())? {
            return Ok(());
        }
        let path = directory.path().display();
        if directory.major().is_none() {
            return Err(Coded::new(
                Code::SEED_REFUSED,
                format!("{path} is neither empty nor a PostgreSQL data directory"),
            ));
        }
        let unconfirmed = match (databases(self.server).await, options.confirmed()) {
            (Ok(found), Some(confirmed)) => found
                .into_iter()
                .filter(|name| !confirmed.contains(name))
                .collect::<Vec<_>>()
                .join(", "),
            (Err(_), _) if !options.overwrite => path.to_string(),
            _ => String::new(),
        };
        if unconfirmed.is_empty() {
            return Ok(());
        }
        let why = format!(
            "the server holds data ({unconfirmed}): run `plimsoll member rebuild` for this member to replace it"
        );
        Err(Coded::new(Code::SEED_HAS_DATA, why))
    }

    async fn delete_data(&self, donor: &Donor, is_member: bool) -> Result<(), Error> {
        let (server, directory, facts) = (self.server, &self.server.directory, &donor.facts);
        let started = self.parts.seed_requests.start(self.request);
        started.map_err(|error| Error::new(Kind::Server, unwritable(error).text))?;
        directory.stop().await?;
        let (wal_directory, tablespaces) = match server.step() {
            Some(Step::Copying { wal_directory, tablespaces }) => (wal_directory, tablespaces),
            step => {
                // An unfinished rewind has the source's configuration, and has saved the server's own.
                if !matches!(step, Some(Step::Broken(_))) {
                    directory.save_config(is_member)?;
                }
                (
                    directory.wal_directory(),
                    [directory.tablespaces(), donor.tablespaces.clone()].concat(),
                )
            }
        };
        let step = Some(Step::Copying {
            wal_directory: wal_directory.clone(),
            tablespaces: tablespaces.clone(),
        });
        server.store(|stored| {
            *stored =
                Stored { step, wrote: None, overwrites: false, detached: false, ..stored.clone() }
        })?;
        directory.wipe(wal_directory.as_deref(), &tablespaces, facts.system.major)?;
        directory.set_startable(false)
    }

    async fn copy(
        &mut self,
        donor: &Donor,
        staging: &Staging,
        continues: bool,
    ) -> Result<(), Error> {
        let (server, directory, facts) = (self.server, &self.server.directory, &donor.facts);
        self.phase(SEED_COPYING);
        let (began, places) = (Instant::now(), (staging, self.request.options.max_rate));
        let progress = |bytes: u64, total: u64| {
            let left = u128::from(total.saturating_sub(bytes)) * began.elapsed().as_millis() / 1000;
            self.progress.eta_seconds =
                left.checked_div(bytes.into()).and_then(|left| left.try_into().ok());
            (self.progress.bytes, self.progress.bytes_total) = (bytes, total);
            self.phase(SEED_COPYING);
        };
        let (start, end) = if continues {
            let session = Session::connect_to(&donor.server, &server.config().database).await?;
            let (start, end) = Box::pin(directory.resume_backup(&session, places, progress))
                .await
                .map_err(|error| {
                    // Only a lost connection is retried without limit.
                    if session.is_closed() { error } else { Error::new(Kind::Program, error.text) }
                })?;
            if session.holds("SELECT current_setting('data_checksums')::bool").await? {
                Box::pin(Client::verify_checksums(&donor.server)).await.map_err(|error| {
                    let text = format!("cannot verify the source's checksums: {error}");
                    Error::new(Kind::Program, text)
                })?;
            }
            // The backup's end closes its segment.
            (Some(start), facts.system.segment_start(end - 1) + facts.system.segment_bytes + 1)
        } else {
            let source = (&donor.server, facts.system.major, donor.has_free_slot);
            (None, directory.base_backup(source, places, progress).await?)
        };
        self.phase("finishing");
        if !becomes_committed(self.parts, server, (donor.timeline, end)).await? {
            return Err(Error::new(Kind::Server, "a failover has removed the end of the copy"));
        }
        match start {
            Some(start) => {
                missing_wal::for_copy(self.parts, server, donor.timeline, start..end - 1).await
            }
            None => Ok(()),
        }
    }

    async fn install(&self, donor: &Donor, staging: Staging, is_member: bool) -> Result<(), Error> {
        let (server, directory, facts) = (self.server, &self.server.directory, &donor.facts);
        staging.move_in()?;
        server.store(|stored| stored.staged = None)?;
        directory.write_history(&logged(self.parts).await?.up_to(donor.timeline))?;
        let own = Own {
            has_config: directory.restore_config()?,
            is_member,
            listen: &self.parts.config.listen,
        };
        Box::pin(copy_config::adapt(directory, &own, (&donor.server, facts, &donor.paths))).await?;
        server.standby.send_modify(|standby| standby.error = None);
        server.set_step(Some(Step::Starting))
    }
}
