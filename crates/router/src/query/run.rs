//! Runs one statement, from its request to its response.

use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use plimsoll_mysql::server::Flavor;
use plimsoll_node::token::Token;
use tokio::time::{Instant, sleep, timeout};

use super::answer::AnswerWriter;
use super::once::{self, ANSWER_MAX, Claim};
use super::pools::Access;
use super::request::{Key, QueryRequest};
use super::transactions::{Location, Open};
use super::{Api, Error, limits};
use crate::fleet::{Admission, Commit, Need, READ_ATTEMPTS, Reading, Requirement, Seen, Target};
use crate::level::{Level, ReadOptions};
use crate::statement::{Destination, Facts, Impact, calls_nothing, classify};
use crate::unreplicated;

/// Between retries while servers change roles.
const PAUSE: Duration = Duration::from_millis(50);
/// How long to wait for a response's token. After that the response is sent without one.
const TOKEN_WITHIN: Duration = Duration::from_secs(1);
/// Timeout for closing a connection.
const CLOSED_WITHIN: Duration = Duration::from_secs(1);
/// After these the server has undone the whole transaction, or may have.
const ROLLED_BACK: [u16; 2] = [1205, 1213];

const NEEDS_SESSION: &str = "this statement changes session state, but HTTP requests have no session: qualify tables with \
     their database, begin a transaction with POST /v1/transactions, and set consistency in \
     headers";
const ONLY_READS: &str = "this transaction is read-only and may be running on a replica: begin a read-write \
     transaction for this statement";
const COMMITS: &str =
    "this statement may end its transaction implicitly: send it without Plimsoll-Transaction";
/// A marker that the statement has begun would only turn a lost response into another error. The client would still
/// have to check.
const NO_ONCE: &str = "this statement may commit implicitly, so its response cannot be stored atomically with its \
     changes: send it without Idempotency-Key, and make it safe to repeat (IF NOT EXISTS, IF \
     EXISTS, or a procedure that records your own key)";

impl Api {
    /// Runs a statement and writes its result. Returns a token that covers what it read or changed. The caller passes
    /// an error to [`AnswerWriter::fail`].
    pub(super) async fn answer(
        &self,
        request: &QueryRequest,
        writer: &mut AnswerWriter,
    ) -> Result<Option<Token>, Error> {
        // Servers' settings do not change how SQL is read here: `Pools` sets them.
        let facts = Facts::new(self.flavor().await?);
        let verdict = classify(request.sql.as_bytes(), &facts)?;
        let options = verdict.options.or(request.options.clone());
        self.check_token(&options)?;
        if let Some(name) = &request.transaction {
            return self.in_transaction(name, request, &verdict.destination, writer).await;
        }
        let deadline = Instant::now() + options.max_wait.unwrap_or(self.config.max_wait);
        self.guard_replication(request, &facts, deadline).await?;
        match (verdict.destination, &request.key) {
            (Destination::Read, _) => self.read(request, &options, writer, deadline).await,
            (Destination::Source { .. }, None) => self.write(request, writer, deadline).await,
            (Destination::Source { .. }, Some(key)) if request.stays_in_transaction() => {
                self.write_once(request, key, writer, deadline).await
            }
            (Destination::Source { .. }, Some(_)) => Err(Error::Statement(NO_ONCE)),
            _ => Err(Error::Statement(NEEDS_SESSION)),
        }
    }

    /// The servers' flavor, queried once.
    pub(super) async fn flavor(&self) -> Result<Flavor, Error> {
        let detect = async || {
            let deadline = Instant::now() + self.config.max_wait;
            let reading = self.fleet.reader(Need::Any, &Seen::default(), deadline).await?;
            let mut conn = self.pools.get(&reading.target, Access::Read, deadline).await?;
            let versions = conn.query_first("SELECT @@version, @@version_comment").await;
            let (version, comment): (String, String) =
                versions.map_err(Error::driver)?.unwrap_or_default();
            Ok(Flavor::detect(&version, &comment))
        };
        self.flavor.get_or_try_init(detect).await.copied()
    }

    /// A write does not wait for the request's token, but that must still be valid for this cluster.
    fn check_token(&self, options: &ReadOptions) -> Result<(), Error> {
        if let Some(token) = &options.after {
            self.fleet.entry(token)?;
        }
        Ok(())
    }

    /// A server that is fresh enough for a read. A request has no session: its tokens say what it has seen.
    async fn reader(&self, options: &ReadOptions, deadline: Instant) -> Result<Reading, Error> {
        // A strong read satisfies any `request_token`.
        let level = options.request_token.as_ref().map(|_| Level::Strong).or(options.level);
        let level = level.unwrap_or(Level::of(self.config.consistency));
        let (level, token) = self.fleet.level_and_token(level, options.after.as_deref())?;
        let required = Requirement::new(level, token)?;
        loop {
            let routed = self.fleet.route(&required, deadline).await?;
            if let Some(reading) = routed.or_else(|| self.fleet.observed_reader()) {
                return Ok(reading);
            }
            // In observe mode, with a source that has just failed: a replica may be fresh, or the source come back.
            match self.fleet.proven_reader(&required, deadline.min(Instant::now() + PAUSE)).await {
                Ok(reading) => return Ok(reading),
                Err(error) if Instant::now() >= deadline => return Err(error.into()),
                _ => {}
            }
        }
    }

    /// As [`Api::reader`], with a connection.
    async fn connected_reader(
        &self,
        options: &ReadOptions,
        deadline: Instant,
    ) -> Result<(Reading, Conn), Error> {
        loop {
            let reading = self.reader(options, deadline).await?;
            if !self.pools.note_read(&reading.target) {
                self.compare_defaults(&reading.target).await;
            }
            match self.pools.get(&reading.target, Access::Read, deadline).await {
                Err(Error::Connection(_)) if Instant::now() < deadline => reading.failed(),
                conn => return Ok((reading, conn?)),
            }
            sleep(PAUSE).await;
        }
    }

    /// Reads at a server that is fresh enough. Retries if the connection breaks before the response has begun.
    async fn read(
        &self,
        request: &QueryRequest,
        options: &ReadOptions,
        writer: &mut AnswerWriter,
        deadline: Instant,
    ) -> Result<Option<Token>, Error> {
        let mut lost = 0;
        loop {
            let (reading, conn) = self.connected_reader(options, deadline).await?;
            if self.needs_source(&reading, request).await? {
                drop((reading, conn));
                return self.write(request, writer, deadline).await;
            }
            let error = match self.read_at(&reading, conn, request, writer).await {
                Ok(token) => return Ok(token),
                Err(error) => error,
            };
            lost += 1;
            match error {
                error if writer.has_begun() || error.is_row_too_large() => return Err(error),
                Error::Connection(_) if lost < READ_ATTEMPTS && Instant::now() < deadline => {
                    sleep(PAUSE).await;
                }
                // A view that writes: it was refused, and has changed nothing.
                error if error.is_read_only() => {
                    return self.write(request, writer, deadline).await;
                }
                error => return Err(error),
            }
        }
    }

    /// Whether a view in the read may give another answer at this replica than at the source.
    async fn needs_source(&self, reading: &Reading, request: &QueryRequest) -> Result<bool, Error> {
        if reading.source {
            return Ok(false);
        }
        let flavor = self.flavor().await?;
        let views = self.fleet.views(&reading.target, flavor).await;
        Ok(views.is_none_or(|views| {
            views.named_in(request.sql.as_bytes(), &Facts::new(flavor)).is_some()
        }))
    }

    async fn read_at(
        &self,
        reading: &Reading,
        mut conn: Conn,
        request: &QueryRequest,
        writer: &mut AnswerWriter,
    ) -> Result<Option<Token>, Error> {
        let (fleet, seen) = (self.fleet.clone(), reading.seen());
        let early = async move { fleet.token_of(&seen, soon()).await.ok().flatten() };
        writer.begin(&reading.target.name, Some(Box::pin(early)));
        let done = run(&mut conn, request, writer).await;
        release(conn, &done).await;
        done?;
        Ok(self.token_at(&reading.target, &reading.seen()).await)
    }

    /// Runs a statement that may write, at the source, once.
    async fn write(
        &self,
        request: &QueryRequest,
        writer: &mut AnswerWriter,
        deadline: Instant,
    ) -> Result<Option<Token>, Error> {
        let facts = Facts::new(self.flavor().await?);
        let (impact, mut lost) = (Impact::of(request.sql.as_bytes(), &facts), 0);
        loop {
            let (target, mut conn, _admission) = self.admitted(impact.writes, deadline).await?;
            // The statement may leave any session state.
            conn.reset_connection(true);
            writer.begin(&target.name, None);
            let writing = async {
                let before = self.fleet.committed_up_to();
                run(&mut conn, request, writer).await?;
                if impact.writes && !calls_nothing(request.sql.as_bytes(), &facts) {
                    let logs = conn
                        .query_first(unreplicated::LOG_BIN_QUERY)
                        .await
                        .map_err(Error::driver)?;
                    if logs == Some(0) {
                        return Err(Error::unreplicated(unreplicated::report()));
                    }
                }
                self.durable(&mut conn, &target, before).await
            };
            let done = tokio::select! {
                done = writing => done,
                () = self.fleet.replaced(&target) => Err(Error::unknown(&target)),
            };
            release(conn, &done).await;
            match done {
                Ok(()) => return Ok(self.token_at(&target, &self.fleet.saw(&target)).await),
                Err(error) if error.is_row_too_large() => return Err(error),
                Err(error)
                    if error.is_read_only()
                        && request.is_refused_whole()
                        && !writer.has_begun()
                        && Instant::now() < deadline =>
                {
                    // It was the source a moment ago; nothing was changed.
                    sleep(PAUSE).await;
                }
                Err(Error::Connection(_) | Error::Unknown { .. })
                    if impact.is_repeatable()
                        && !writer.has_begun()
                        && lost + 1 < READ_ATTEMPTS =>
                {
                    lost += 1;
                    sleep(PAUSE).await;
                }
                Err(Error::Connection(_)) => {
                    return Err(Error::unknown(&target));
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// The source, and a connection that nothing has run on yet.
    pub(super) async fn at_source(&self, deadline: Instant) -> Result<(Target, Conn), Error> {
        loop {
            let target = self.fleet.source_by(deadline).await?;
            match self.pools.get(&target, Access::Write, deadline).await {
                Ok(conn) => return Ok((target, conn)),
                Err(Error::Connection(_)) if Instant::now() < deadline => sleep(PAUSE).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Runs a write whose response is stored with it. The key makes it safe to retry after a lost connection.
    async fn write_once(
        &self,
        request: &QueryRequest,
        key: &Key,
        writer: &mut AnswerWriter,
        deadline: Instant,
    ) -> Result<Option<Token>, Error> {
        loop {
            let (target, mut conn, _admission) = self.admitted(true, deadline).await?;
            writer.begin(&target.name, None);
            let done = tokio::select! {
                done = self.once(&mut conn, &target, request, key) => done,
                () = self.fleet.replaced(&target) => Err(Error::unknown(&target)),
            };
            release(conn, &done).await;
            match done {
                Ok(answer) => {
                    writer.repeat(&answer);
                    return Ok(self.token_at(&target, &self.fleet.saw(&target)).await);
                }
                Err(error) if error.is_row_too_large() => return Err(error),
                Err(Error::Connection(_) | Error::Unknown { .. }) if Instant::now() < deadline => {
                    sleep(PAUSE).await;
                }
                Err(error) if error.is_read_only() && Instant::now() < deadline => {
                    sleep(PAUSE).await
                }
                Err(Error::Connection(_)) => {
                    return Err(Error::unknown(&target));
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn in_transaction(
        &self,
        name: &str,
        request: &QueryRequest,
        destination: &Destination,
        writer: &mut AnswerWriter,
    ) -> Result<Option<Token>, Error> {
        let mut locked = self.transactions.acquire(name)?;
        let Some(open) = locked.as_mut() else { return Err(Error::NoTransaction(name.to_owned())) };
        match (destination, &open.location) {
            (Destination::Read, Location::Reader(reading))
                if self.needs_source(reading, request).await? =>
            {
                return Err(Error::Statement(ONLY_READS));
            }
            (Destination::Read | Destination::Last, _) => {}
            (Destination::Source { .. }, Location::Reader(_)) => {
                return Err(Error::Statement(ONLY_READS));
            }
            (Destination::Source { .. }, Location::Source(_)) if request.stays_in_transaction() => {
            }
            (Destination::Source { .. }, _) => return Err(Error::Statement(COMMITS)),
            _ => return Err(Error::Statement(NEEDS_SESSION)),
        }
        writer.begin(&open.target().name, None);
        let running = async {
            if let Location::Source(target) = &open.location {
                let impact = Impact::of(request.sql.as_bytes(), &Facts::new(self.flavor().await?));
                self.admit_in_transaction(&mut open.admission, target, impact).await?;
            }
            run(&mut open.conn, request, writer).await
        };
        let done = running.await;
        open.admission.statement_ended();
        let why = match done {
            Err(Error::RolledBack(why)) => why,
            Err(Error::Server { number, message, .. }) if ROLLED_BACK.contains(&number) => message,
            Err(error @ (Error::Connection(_) | Error::Gone)) => error.to_string(),
            // It may have read its own uncommitted writes, so the token comes only with the commit.
            done => return done.map(|()| None),
        };
        if let Some(open) = self.transactions.remove(name, &mut locked) {
            close(open.conn).await;
        }
        Err(Error::RolledBack(why))
    }

    /// Begins a transaction, and returns its id.
    pub(super) async fn begin(
        &self,
        read_only: bool,
        options: &ReadOptions,
    ) -> Result<(String, Target), Error> {
        self.transactions.room()?;
        self.check_token(options)?;
        let deadline = Instant::now() + options.max_wait.unwrap_or(self.config.max_wait);
        let (mut conn, location, admission, sql) = if read_only {
            let (reading, conn) = self.connected_reader(options, deadline).await?;
            (conn, Location::Reader(reading), Admission::default(), "START TRANSACTION READ ONLY")
        } else {
            let (target, conn, admission) = self.admitted(false, deadline).await?;
            (conn, Location::Source(target), admission, "START TRANSACTION")
        };
        conn.reset_connection(true);
        conn.query_drop(sql).await.map_err(Error::driver)?;
        let open = Open::new(conn, location, admission);
        let target = open.target().clone();
        Ok((self.transactions.add(open)?, target))
    }

    /// Commits a transaction. With a key the request can be repeated at any router. [`Error::Unknown`] means that it
    /// may have committed.
    pub(super) async fn commit(
        &self,
        name: &str,
        key: Option<&Key>,
    ) -> Result<(Target, Option<Token>), Error> {
        let mut locked = match (self.transactions.acquire(name), key) {
            (Err(Error::NoTransaction(name)), Some(key)) => {
                return self.was_committed(key).await?.ok_or(Error::NoTransaction(name));
            }
            (locked, _) => locked?,
        };
        let gone = || Error::NoTransaction(name.to_owned());
        let Open { mut conn, location, mut admission, .. } =
            self.transactions.remove(name, &mut locked).ok_or_else(gone)?;
        if let Location::Source(target) = &location {
            // Storing the key is a write.
            let impact = Impact { writes: key.is_some(), tables: false, boundary: true };
            self.admit_in_transaction(&mut admission, target, impact).await?;
        }
        let before = self.fleet.committed_up_to();
        let committing = async {
            if let (Some(key), Location::Source(_)) = (key, &location) {
                once::note(&mut conn, key).await?;
            }
            conn.query_drop("COMMIT").await.map_err(Error::driver)
        };
        match (committing.await, location) {
            (Ok(()), Location::Reader(reading)) => {
                Ok((reading.target.clone(), self.token_at(&reading.target, &reading.seen()).await))
            }
            (Ok(()), Location::Source(target)) => {
                self.durable(&mut conn, &target, before).await?;
                let token = self.token_at(&target, &self.fleet.saw(&target)).await;
                Ok((target, token))
            }
            (Err(Error::Connection(_)), Location::Source(target)) => Err(Error::unknown(&target)),
            (Err(error), _) => Err(Error::RolledBack(error.to_string())),
        }
    }

    async fn was_committed(&self, key: &Key) -> Result<Option<(Target, Option<Token>)>, Error> {
        let deadline = Instant::now() + self.config.max_wait;
        let (target, mut conn) = self.at_source(deadline).await?;
        let found = once::answered(&mut conn, key).await?;
        if found.is_some() {
            self.confirmed(&Commit::Unidentified, &target, None).await?;
        }
        let token = self.token_at(&target, &self.fleet.saw(&target)).await;
        Ok(found.map(|_| (target, token)))
    }

    /// Runs the statement and stores its response, or returns the stored one.
    async fn once(
        &self,
        conn: &mut Conn,
        target: &Target,
        request: &QueryRequest,
        key: &Key,
    ) -> Result<Vec<u8>, Error> {
        if let Claim::Answered(answer) = once::claim(conn, key).await? {
            // The first attempt may be visible without the quorum having it.
            self.confirmed(&Commit::Unidentified, target, None).await?;
            return Ok(answer);
        }
        let mut writer = AnswerWriter::in_memory(ANSWER_MAX);
        run(conn, request, &mut writer).await?;
        let answer = writer.into_text();
        let before = self.fleet.committed_up_to();
        once::commit(conn, key, &answer).await?;
        self.durable(conn, target, before).await?;
        Ok(answer)
    }

    /// The token of what was written or read at `target`; none while the log cannot follow an observed source.
    async fn token_at(&self, target: &Target, seen: &Seen) -> Option<Token> {
        if self.fleet.log_is_stalled() && self.fleet.source().is_ok_and(|source| source == *target)
        {
            return None;
        }
        self.fleet.token_of(seen, soon()).await.ok().flatten()
    }
}

/// Returns a connection to the pool. One with unread rows is closed, because the pool would read them all.
async fn release<T>(conn: Conn, done: &Result<T, Error>) {
    if let Err(Error::Gone | Error::TooLong { .. } | Error::Unknown { .. }) = done {
        close(conn).await;
    }
}

async fn close(conn: Conn) {
    // If `COM_QUIT` fails, the connection is closed anyway.
    drop(timeout(CLOSED_WITHIN, conn.disconnect()).await);
}

fn soon() -> Instant {
    Instant::now() + TOKEN_WITHIN
}

async fn run(
    conn: &mut Conn,
    request: &QueryRequest,
    writer: &mut AnswerWriter,
) -> Result<(), Error> {
    limits::check_request(conn, request).await?;
    let result = conn.exec_iter(request.sql.as_str(), request.params.clone()).await;
    let mut result = result.map_err(Error::driver)?;
    writer.write_results(&mut result).await?;
    // The driver holds back an error that follows a complete result of a CALL.
    result.drop_result().await.map_err(Error::driver)
}
