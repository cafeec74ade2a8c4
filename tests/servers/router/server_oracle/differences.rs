//! What may differ between the router's reply and the server's. Each [`Difference`] is a row of the table
//! "Differences from a server" in `docs/applications/router.md`. Everything else must be equal, packet by packet.

use mysql_common::constants::MariadbCapabilities;

use super::sizes::CLASSIFIED_MAX;
use super::step::{HANDLES, Sql, Step};
use crate::servers::router::raw_client::{IN_TRANSACTION, Login, Packet, STATE_CHANGED, Text};
use crate::support::Flavor;

/// Errors whose message contains a statement id.
const WITH_STATEMENT_ID: [u16; 2] = [1243, 1421];
/// The type of a session tracking entry.
const DATABASE_CHANGE: u8 = 1;
/// No sequence asks for it, but MySQL reports it once after `WITH CONSISTENT SNAPSHOT`.
const TRANSACTION_STATE: u8 = 5;
const BINARY_FLAG: u8 = 0x80;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Difference {
    Ids,
    RouterErrors,
    Diagnostics,
    Tracking,
    Metadata,
    InsertId,
    NoDatabase,
    TransactionLost,
    ReadOnlyTransaction,
    StateLost,
    CursorLost,
}

/// What a switchover can affect.
#[derive(Default, Clone, Copy)]
struct Exposure {
    state: bool,
    transaction: bool,
    /// The last id in an OK packet was given by the client, not generated.
    explicit_id: bool,
    /// A cursor was opened, or long data sent, since the statement was prepared.
    cursors: [bool; HANDLES],
}

/// What the session has done so far, as far as it permits differences.
#[derive(Default)]
pub struct History {
    mariadb: bool,
    switched: bool,
    /// A statement may have been prepared without a default database.
    had_no_database: bool,
    caches_metadata: bool,
    /// The character set of results may have changed, for which MariaDB does not always send metadata again.
    stale_metadata: bool,
    /// `session_track_…` was set in a way that the router had to read back, together with its own additions.
    tracks_more: bool,
    locked_tables: bool,
    /// The session may have begun a read-only transaction.
    read_only: bool,
    prepared: [Sql; HANDLES],
    executed: [bool; HANDLES],
    /// How the rows of each statement's last execution may differ.
    fetched: [Option<Difference>; HANDLES],
    /// Its `transaction` is that of `SET TRANSACTION`. An open one is known from the status flags.
    now: Exposure,
    at_switchover: Exposure,
    /// The tags of the diagnostics that the previous command has defined.
    defined: Vec<&'static str>,
}

impl History {
    pub fn new(flavor: Flavor, login: Login) -> History {
        let mariadb = flavor == Flavor::Mariadb;
        let caches = login.mariadb.contains(MariadbCapabilities::MARIADB_CLIENT_CACHE_METADATA);
        History {
            mariadb,
            had_no_database: login.database.is_none(),
            caches_metadata: mariadb && caches,
            ..History::default()
        }
    }

    /// A table lock keeps the source from becoming read-only, or raises an alarm once it is a replica.
    pub fn may_block_switchover(&self) -> bool {
        self.locked_tables
    }

    /// `status` is that of the session at the server.
    pub fn switchover(&mut self, status: u16) {
        (self.at_switchover, self.switched) = (self.now, true);
        self.at_switchover.transaction |= status & IN_TRANSACTION != 0;
        self.defined.clear();
    }

    /// The loss that the router reports in place of a reply, if the session has given cause for it.
    pub fn loss(&mut self, step: &Step, reply: &[Packet]) -> Option<Difference> {
        let exposed = &mut self.at_switchover;
        // The packet has ended the transaction at the former source, and gone on there.
        let refused = matches!(reply, [_, .., Packet::Error { number: 1290, .. }]);
        let unconfirmed = matches!(reply.last(), Some(Packet::Error { number: 1105, .. }));
        if (refused || unconfirmed) && exposed.transaction {
            return Some(Difference::StateLost);
        }
        let [Packet::Error { number, message, .. }] = reply else { return None };
        // A stored function in a read-only transaction may have run on the replica.
        let may_lose_state = exposed.state || self.read_only && self.now.state;
        let loss = match number {
            1053 if message.0.ends_with(b"(PLM847)") && may_lose_state => Difference::StateLost,
            1213 if message.0.starts_with(b"this statement needs the source") && self.read_only => {
                exposed.transaction = false;
                Difference::ReadOnlyTransaction
            }
            1213 if message.0.ends_with(b"(PLM846)") && exposed.transaction => {
                // The command after a ping gets the error again.
                exposed.transaction = matches!(step, Step::Ping);
                Difference::TransactionLost
            }
            1243 if exposed.cursors[step.handle()?] => Difference::CursorLost,
            _ => return None,
        };
        self.defined.clear();
        Some(loss)
    }

    /// Compares the replies to a step. `Err` if they differ in a way that is not documented.
    pub fn compare(
        &mut self,
        step: &Step,
        router: &[Packet],
        server: &[Packet],
    ) -> Result<Option<Difference>, ()> {
        let sql = match step {
            Step::Query(sql) => Some(sql.clone()),
            Step::Execute(_) | Step::Bulk { .. } => {
                step.handle().map(|at| self.prepared[at].clone())
            }
            _ => None,
        };
        let rows = match step {
            Step::Fetch(handle, _) => self.fetched[*handle],
            Step::Execute(execution)
                if !self.mariadb
                    && self.executed[execution.handle]
                    && self.prepared[execution.handle].is("untyped") =>
            {
                Some(Difference::Metadata)
            }
            Step::Execute(execution)
                if self.had_no_database
                    && self.prepared[execution.handle].text == "SELECT DATABASE()" =>
            {
                Some(Difference::NoDatabase)
            }
            _ => sql.as_ref().and_then(|sql| self.rows_may_differ(sql)),
        };
        if let Step::Execute(execution) = step {
            self.executed[execution.handle] = true;
            self.fetched[execution.handle] = rows;
        }
        let verdict = match router == server {
            true => Ok(None),
            false => {
                let text = step.handle().map(|at| &self.prepared[at]).or(sql.as_ref());
                let text = if let Step::Prepare(_, sql) = step { Some(sql) } else { text };
                let masked = self.masked_difference(step, text, router, server);
                masked.or_else(|| difference(router, server, rows)).map(Some).ok_or(())
            }
        };
        self.defined.clear();
        if let (Some(sql), Ok(None)) = (&sql, verdict) {
            self.note_diagnostics(sql, server);
        }
        self.note_exposure(step, sql.as_ref(), server);
        verdict
    }

    /// Blanks the fields that may differ, one kind after another, until the replies are equal.
    fn masked_difference(
        &self,
        step: &Step,
        sql: Option<&Sql>,
        router: &[Packet],
        server: &[Packet],
    ) -> Option<Difference> {
        let changes_tracking = sql.is_some_and(|sql| sql.text.contains("session_track"));
        let reads_variables = self.switched
            && sql.is_some_and(|sql| ["@x", "@y"].iter().any(|name| sql.text.contains(name)));
        let mut replies = [router.to_vec(), server.to_vec()];
        let selects_database =
            matches!(step, Step::InitDb(_)) || sql.is_some_and(|sql| sql.text.contains("USE "));
        let is_statement = matches!(step, Step::Query(_) | Step::Execute(_) | Step::Bulk { .. });
        let calls = sql.is_some_and(|sql| sql.text.contains("CALL "));
        if changes_tracking && sql.is_some_and(|sql| sql.text.ends_with("/* nothing */")) {
            // The router rewrites the SET, without the empty statement after it.
            let all_ok = replies.iter().flatten().all(|packet| matches!(packet, Packet::Ok { .. }));
            if all_ok {
                return Some(Difference::Tracking);
            }
        }
        let kinds =
            [Difference::Ids, Difference::Tracking, Difference::Diagnostics, Difference::Metadata];
        kinds.into_iter().find(|kind| {
            for packet in replies.iter_mut().flatten() {
                match (kind, packet) {
                    (Difference::Ids, Packet::Prepared { id, .. }) => *id = 0,
                    (Difference::Tracking, Packet::Eof { status, .. }) => *status &= !STATE_CHANGED,
                    (Difference::Tracking, Packet::Ok { status, changes, .. }) => {
                        changes.retain(|change| selects_database || change.0[0] != DATABASE_CHANGE);
                        changes.retain(|change| change.0[0] != TRANSACTION_STATE);
                        if changes_tracking || self.tracks_more || changes.is_empty() {
                            (*status, *changes) = (*status & !STATE_CHANGED, Vec::new());
                        }
                    }
                    (
                        Difference::Diagnostics,
                        Packet::Ok { warnings, .. }
                        | Packet::Eof { warnings, .. }
                        | Packet::Prepared { warnings, .. },
                    ) if !is_statement && !self.mariadb => *warnings = 0,
                    (Difference::Diagnostics, Packet::Ok { rows, .. }) if calls => *rows = 0,
                    (Difference::Metadata, Packet::Column(column)) => {
                        let stale = self.stale_metadata && matches!(step, Step::Execute(_));
                        mask_column(column, reads_variables, stale)
                    }
                    _ => {}
                }
            }
            replies[0] == replies[1]
        })
    }

    fn rows_may_differ(&self, sql: &Sql) -> Option<Difference> {
        let undefined = |tag| sql.is(tag) && !self.defined.contains(&tag);
        if ["warnings", "found", "count"].into_iter().any(undefined) {
            return Some(Difference::Diagnostics);
        }
        (sql.is("insert_id") && self.at_switchover.explicit_id).then_some(Difference::InsertId)
    }

    fn note_diagnostics(&mut self, sql: &Sql, reply: &[Packet]) {
        let end = reply.last().and_then(Packet::end);
        let has_rows =
            end.is_some() && matches!(reply, [.., Packet::Row(_), _]) && !sql.is("several");
        // MariaDB keeps older warnings until a statement raises its own or opens a table.
        let raised = end.is_none_or(|(_, warnings)| warnings > 0);
        let opened =
            has_rows && ["FROM {t}", "FROM {a}"].iter().any(|from| sql.text.contains(from));
        let retracked = sql.is("several") && sql.text.contains("session_track");
        let defined = [
            ("count", end.is_some()),
            ("found", has_rows && sql.text.starts_with("SELECT")),
            ("warnings", !sql.is("warnings") && !retracked && (!self.mariadb || raised || opened)),
        ];
        self.defined.extend(defined.iter().filter(|(_, is)| *is).map(|(tag, _)| tag));
    }

    fn note_exposure(&mut self, step: &Step, sql: Option<&Sql>, reply: &[Packet]) {
        self.had_no_database |= matches!(step, Step::ChangeUser { database: None, .. });
        let (now, exposed) = (&mut self.now, &mut self.at_switchover);
        match step {
            Step::Reset | Step::ChangeUser { .. } => (*now, *exposed) = Default::default(),
            Step::Prepare(handle, sql) => {
                (self.prepared[*handle], self.executed[*handle]) = (sql.clone(), false);
                (now.cursors[*handle], exposed.cursors[*handle]) = (false, false);
            }
            Step::Execute(execution) => now.cursors[execution.handle] |= execution.cursor,
            Step::LongData(handle, _) => now.cursors[*handle] = true,
            _ => {}
        }
        if let Some(sql) = sql {
            let alone = matches!(step, Step::Query(_)) && !sql.is("several");
            let unread = sql.packet_len.is_some_and(|len| len > CLASSIFIED_MAX);
            now.state |= sql.is("state")
                || ["setting", "next", "unparsed"].iter().any(|tag| sql.is(tag)) && !alone
                || unread;
            now.transaction |= sql.is("next");
            self.stale_metadata |=
                self.caches_metadata && sql.text.contains("character_set_results");
            self.tracks_more |= !alone && sql.text.contains("session_track");
            self.read_only |=
                ["READ ONLY", "read_only = 1"].iter().any(|text| sql.text.contains(text));
            self.locked_tables |= sql.is("blocks");
            if reply.iter().any(|packet| matches!(packet, Packet::Ok { insert_id: 1.., .. })) {
                now.explicit_id = !(alone && sql.is("generates"));
            }
        }
        if exposed.transaction {
            // The transaction may go on at the former source.
            *exposed = Exposure { transaction: true, ..*now };
        }
        if let Some((status, _)) = reply.last().and_then(Packet::end) {
            exposed.transaction &= status & IN_TRANSACTION != 0 || now.transaction;
        }
    }
}

/// What explains unequal replies. `rows` is the reason why their rows may differ, if there is one.
fn difference(
    router: &[Packet],
    server: &[Packet],
    rows: Option<Difference>,
) -> Option<Difference> {
    match (router, server) {
        (
            [Packet::Error { number: ours, state: our_state, message }],
            [Packet::Error { number, state, .. }],
        ) if (ours, our_state) == (number, state) => match is_from_router(&message.0) {
            true => Some(Difference::RouterErrors),
            false => WITH_STATEMENT_ID.contains(number).then_some(Difference::Ids),
        },
        _ => rows.filter(|_| {
            [router, server].iter().all(|reply| reply.last().and_then(Packet::end).is_some())
        }),
    }
}

fn is_from_router(message: &[u8]) -> bool {
    message.last_chunk::<8>().is_some_and(|code| code.starts_with(b"(PLM"))
}

/// A column definition ends with collation, length, type, flags, decimals and two filler bytes.
fn mask_column(Text(column): &mut Text, reads_variables: bool, stale: bool) {
    let is_variable = reads_variables && column.starts_with(b"\x03def\0\0\0\x02@");
    match column.last_chunk_mut::<12>() {
        Some(fields) if is_variable => fields.fill(0),
        Some(fields) if stale => fields[..6].fill(0),
        // utf8mb4_bin becomes the character set's default, which is utf8mb4_0900_ai_ci on MySQL.
        Some([collation @ (45 | 46 | 255), 0, .., flags, _, _, _, _]) => {
            (*collation, *flags) = (45, *flags & !BINARY_FLAG);
        }
        _ => {}
    }
}
