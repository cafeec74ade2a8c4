//! A session's connection to one server.

pub(super) mod literal;
pub(super) mod markers;
pub(super) mod open;
pub(super) mod outcome;
pub(super) mod tracking;

use mysql_common::constants::CapabilityFlags;
use plimsoll_mysql::protocol::Error;
use plimsoll_mysql::protocol::login::{Connection, Greeting, LoginOptions};
use plimsoll_mysql::protocol::packets::refused;
use plimsoll_mysql::protocol::server::answer::{Answer, Expected, Seen};
use plimsoll_mysql::protocol::server::command::{
    Command, PING, QUERY, QUIT, RESET_CONNECTION, SET_OPTION, STMT_CLOSE,
};
use plimsoll_mysql::protocol::server::ok::OkPacket;
use plimsoll_mysql::protocol::server::pipe::Pipe;
use plimsoll_mysql::protocol::server::relay::{Broken, Kind, Relay};
use plimsoll_mysql::server::Flavor;

use self::literal::Rows;
use self::markers::Markers;
use self::outcome::Outcome;
use crate::defaults::{Dialect, Scope, Variables};
use crate::fleet::Target;
use crate::statement::changes::Counts;

/// Identifies one of a session's connections. Numbers are not reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionNumber(pub u32);

/// A logged-in connection.
pub struct Backend {
    pub target: Target,
    pub pipe: Pipe,
    /// The server's greeting, with the session's thread id there.
    pub greeting: Greeting,
    pub number: ConnectionNumber,
    /// The version of the session's state that was last replayed here.
    pub repeated: u64,
    /// The server session is read-only, whatever its user's privileges, because a read may call code that writes.
    pub read_only: bool,
    /// It has no default database, because another session has dropped the session's.
    pub lacks_database: bool,
    /// The statements that the router knows its session has run. The server counts them, too.
    pub counts: Counts,
    /// The server has been seen to report changes of this session, so it reports its GTIDs too.
    pub tracks: bool,
    /// Stored code may have switched that off, so a missing GTID proves nothing.
    pub tracking_unsure: bool,
    /// The client may have switched it off just before a transaction, in which MySQL does not let it be switched on.
    pub gtids_unsure: bool,
    /// The locks that it holds, by which KILL finds it.
    pub markers: Markers,
    /// Its variables after the login or reset, until they are compared with the session's defaults.
    pub initial: Option<Variables>,
    deprecates_eof: bool,
}

/// The prefix of a query without attributes, for a server that expects query attributes.
const NO_ATTRIBUTES: [u8; 2] = [0, 1];

/// Limit for a row of the router's own queries.
const ROW_MAX: usize = 1 << 20;

/// Makes the server report the session's initial `sql_mode`.
const REPORT_MODE: &str = "SET SESSION sql_mode=@@SESSION.sql_mode";
/// Likewise for the character set, which after a reset may differ from the login's.
const REPORT_CHARSET: &str = "SET SESSION character_set_client=@@SESSION.character_set_client";

impl Backend {
    /// A connection on which nothing has run yet.
    fn new(target: &Target, connection: Connection, login_options: &LoginOptions) -> Backend {
        Backend {
            target: target.clone(),
            pipe: Pipe::new(connection.stream),
            greeting: connection.greeting,
            number: ConnectionNumber(0),
            repeated: 0,
            read_only: false,
            lacks_database: false,
            counts: Counts::default(),
            tracks: false,
            tracking_unsure: false,
            gtids_unsure: false,
            markers: Markers::default(),
            initial: None,
            deprecates_eof: login_options
                .capabilities
                .contains(CapabilityFlags::CLIENT_DEPRECATE_EOF),
        }
    }

    /// Resets the server session and sets it up again.
    pub async fn reset(&mut self, attributes: bool) -> Result<Outcome, Error> {
        self.reset_and_mark(None, attributes).await
    }

    /// As [`Backend::reset`], and takes the markers of this router user in the same round trip.
    pub(crate) async fn reset_and_mark(
        &mut self,
        markers: Option<(Markers, &str)>,
        attributes: bool,
    ) -> Result<Outcome, Error> {
        self.markers = markers.map(|(markers, _)| markers).unwrap_or_default();
        (self.tracking_unsure, self.gtids_unsure) = (false, false);
        (self.repeated, self.read_only, self.counts) = (0, false, Counts::default());
        let [track, report_mode] = self.first(false, attributes);
        let report_charset = query(REPORT_CHARSET.as_bytes(), attributes);
        let mut commands = vec![vec![RESET_CONNECTION], track, report_mode, report_charset];
        commands
            .extend(markers.map(|(all, user)| query(all.statement(user).as_bytes(), attributes)));
        let outcome = self.begin(&commands, attributes).await?;
        // `run` has counted the DO as a SET.
        self.counts.sets = self.counts.sets.saturating_sub(u64::from(markers.is_some()));
        Ok(outcome)
    }

    fn first(&self, in_transaction: bool, attributes: bool) -> [Vec<u8>; 2] {
        let track = tracking::first(self.greeting.is_mariadb(), in_transaction);
        [track.as_str(), REPORT_MODE].map(|sql| query(sql.as_bytes(), attributes))
    }

    pub fn dialect(&self) -> Dialect {
        let flavor = if self.greeting.is_mariadb() { Flavor::Mariadb } else { Flavor::Mysql };
        let mut numbers = self.greeting.version().split(['.', '-']).map(str::parse);
        let mut next = || numbers.next().and_then(Result::ok).unwrap_or(0);
        Dialect { flavor, version: (next(), next(), next()) }
    }

    /// Runs the first commands of a session, and reads [`Backend::initial`] in the same round trip.
    async fn begin(&mut self, commands: &[Vec<u8>], attributes: bool) -> Result<Outcome, Error> {
        let select = query(self.dialect().query(Scope::Session).as_bytes(), attributes);
        // The ping sets ROW_COUNT() to 0 again.
        self.send(commands.iter().chain([&select, &vec![PING]])).await?;
        let outcome = self.read_answers(commands).await?;
        self.initial = match self.rows().await {
            Ok(rows) => rows.value().map(Variables::read),
            // An account with an expired password can only change that.
            Err(Error::Server { .. }) => None,
            Err(lost) => return Err(lost),
        };
        self.read_answer(Expected::One, &mut Outcome::default()).await?;
        Ok(outcome)
    }

    /// Restores session tracking, followed by the client's own `SET session_track_…`. A server does not report all
    /// variables that were set together with those, so it reports `sql_mode` and the character set again.
    pub(crate) async fn track_with(
        &mut self,
        sets: Vec<Vec<u8>>,
        in_transaction: bool,
        attributes: bool,
    ) -> Result<Outcome, Error> {
        self.tracking_unsure = false;
        self.gtids_unsure = in_transaction && !self.greeting.is_mariadb();
        let [track, report_mode] = self.first(in_transaction, attributes);
        let report_charset = query(REPORT_CHARSET.as_bytes(), attributes);
        self.run(&[vec![track], sets, vec![report_mode, report_charset]].concat()).await
    }

    /// Pipelines the router's own commands, without relaying their answers. Returns the first server error only after
    /// all were answered.
    pub async fn run(&mut self, commands: &[Vec<u8>]) -> Result<Outcome, Error> {
        self.send(commands.iter()).await?;
        self.read_answers(commands).await
    }

    async fn send(&mut self, commands: impl Iterator<Item = &Vec<u8>>) -> Result<(), Error> {
        for command in commands {
            self.pipe.put(&Command::of(command).bytes);
        }
        let io = |source| Error::Io { during: "setting the session up", source };
        self.pipe.flush().await.map_err(io)
    }

    async fn read_answers(&mut self, commands: &[Vec<u8>]) -> Result<Outcome, Error> {
        let (mut outcome, mut failed) = (Outcome::default(), None);
        for command in commands {
            let error = self.read_answer(Expected::of(command), &mut outcome).await?;
            if let Some(error @ Error::Server { code: crate::fleet::INIT_CONNECT_FAILED, .. }) =
                error
            {
                return Err(error);
            }
            self.counts.sets += u64::from(error.is_none() && self.counts_as_set(command));
            failed = failed.or(error);
        }
        failed.map_or(Ok(outcome), Err)
    }

    /// Every statement given to [`Backend::run`] is a SET. MySQL counts `SET ROLE` separately. Both flavors count
    /// `COM_SET_OPTION` as one.
    fn counts_as_set(&self, command: &[u8]) -> bool {
        let role =
            [false, true].iter().any(|&with| command.starts_with(&query(b"SET ROLE ", with)));
        matches!(command.first(), Some(&(QUERY | SET_OPTION)))
            && (!role || self.greeting.is_mariadb())
    }

    /// Makes the server report the session's changes since its last OK. Runs no statement, so `SHOW WARNINGS` still
    /// refers to the client's last one.
    pub(crate) async fn ask_what_changed(&mut self, outcome: &mut Outcome) -> Result<(), Error> {
        self.pipe.put(&Command::of(&[PING]).bytes);
        let io = |source| Error::Io { during: "reading session state changes", source };
        self.pipe.flush().await.map_err(io)?;
        self.read_answer(Expected::One, outcome).await.map(drop)
    }

    /// Runs a query of the router's own.
    pub async fn select(&mut self, sql: &str, attributes: bool) -> Result<Rows, Error> {
        self.send([query(sql.as_bytes(), attributes)].iter()).await?;
        self.rows().await
    }

    async fn rows(&mut self) -> Result<Rows, Error> {
        let during = "inspecting session state";
        let io = |source| Error::Io { during, source };
        let mut answer = Answer::new(Expected::Results, self.deprecates_eof);
        let mut rows = Rows::default();
        while !answer.is_over() {
            let (_, packet) = self.pipe.one(ROW_MAX).await.map_err(io)?.ok_or(MALFORMED_ANSWER)?;
            let is_row = answer.is_at_rows();
            if answer.wants(packet.len(), packet.first().copied().unwrap_or_default()) {
                if answer.look(&packet)? == Seen::Failed {
                    return Err(refused(&packet, during).unwrap_or(MALFORMED_ANSWER));
                }
            } else if is_row {
                rows.add_row(&packet).map_err(|_| MALFORMED_ANSWER)?;
            } else {
                rows.add_column(&packet).ok_or(MALFORMED_ANSWER)?;
            }
        }
        Ok(rows)
    }

    /// Restarts the server's `wait_timeout`. Closing statement 0, which never exists, has no answer and keeps
    /// warnings and `ROW_COUNT()`, unlike `COM_PING`.
    pub async fn keep_alive(&mut self) {
        self.pipe.put(&Command::of(&[STMT_CLOSE, 0, 0, 0, 0]).bytes);
        // The next command finds a broken connection.
        drop(self.pipe.flush().await);
    }

    /// Logs out, so that the server counts no aborted client.
    pub async fn close(mut self) {
        self.pipe.put(&Command::of(&[QUIT]).bytes);
        drop(self.pipe.flush().await);
    }

    /// Reads the answer to a command, and returns the server's error, if any.
    async fn read_answer(
        &mut self,
        expected: Expected,
        outcome: &mut Outcome,
    ) -> Result<Option<Error>, Error> {
        let (mut relay, mut failed) = (Relay::new(expected, self.deprecates_eof), None);
        while let Some(stop) = self.next(&mut relay).await? {
            match stop.kind {
                Kind::Ok => outcome.note(&OkPacket::read(&stop.packet)?),
                Kind::Failed => failed = refused(&stop.packet, "setting the session up"),
                Kind::End(_) | Kind::Prepared(_) | Kind::WantsFile | Kind::Row => {}
            }
        }
        Ok(failed)
    }

    /// Prepares a statement again, and returns its id on this connection.
    pub async fn prepare(&mut self, command: &[u8]) -> Result<u32, Error> {
        let during = "preparing a statement";
        self.pipe.put(&Command::of(command).bytes);
        self.pipe.flush().await.map_err(|source| Error::Io { during, source })?;
        let (mut relay, mut id) = (Relay::new(Expected::Prepared, self.deprecates_eof), None);
        while let Some(stop) = self.next(&mut relay).await? {
            match stop.kind {
                Kind::Prepared(here) => id = Some(here),
                Kind::Failed => {
                    return Err(refused(&stop.packet, during).unwrap_or(MALFORMED_ANSWER));
                }
                Kind::Ok | Kind::End(_) | Kind::WantsFile | Kind::Row => {}
            }
        }
        id.ok_or(MALFORMED_ANSWER)
    }

    async fn next(
        &mut self,
        relay: &mut Relay,
    ) -> Result<Option<plimsoll_mysql::protocol::server::relay::Stop>, Error> {
        relay.next(&mut self.pipe, &mut None).await.map_err(|broken| match broken {
            Broken::Server(error) => error,
            // Cannot happen: no client is attached.
            Broken::Client(source) => Error::Io { during: "answering", source },
        })
    }
}

const MALFORMED_ANSWER: Error = Error::Malformed { what: "the server's answer" };

/// A `COM_QUERY` of our own.
pub fn query(sql: &[u8], attributes: bool) -> Vec<u8> {
    let none: &[u8] = if attributes { &NO_ATTRIBUTES } else { &[] };
    [&[QUERY], none, sql].concat()
}
