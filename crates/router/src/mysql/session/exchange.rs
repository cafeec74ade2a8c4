//! Sends one command to one server, and relays the answer to the client.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use plimsoll_mysql::binlog::reader::Reader;
use plimsoll_mysql::protocol;
use plimsoll_mysql::protocol::server::answer::Expected;
use plimsoll_mysql::protocol::server::command::{self, Command, Side};
use plimsoll_mysql::protocol::server::ok::{OkPacket, Status};
use plimsoll_mysql::protocol::server::relay::{Broken, Kind, Relay, Stop, Watch};
use plimsoll_node::cluster::causes;
use tokio::time::timeout;

use super::client::Client;
use super::context::Effect;
use super::process_list::LoginIds;
use crate::fleet::{Commit, Fleet, Target};
use crate::mysql::activity::Activity;
use crate::mysql::backend::Backend;
use crate::mysql::backend::outcome::Outcome;
use crate::mysql::backend::tracking::TIMESTAMP;
use crate::mysql::error::Error;
use crate::mysql::prepared::statements::rename;
use crate::rejection::Rejection;
use crate::unreplicated;

/// How a command can go wrong between us and a server or client.
#[derive(Debug)]
pub enum Failure {
    /// The client is gone.
    Client,
    /// The command did not reach the server whole: it did not run.
    NotRun(protocol::Error),
    /// It may have run: the connection was lost, or the quorum has not confirmed its commit.
    Lost {
        /// The sequence number for an error packet. `None` in the middle of a packet, where no error can be sent.
        next: Option<u8>,
        /// Nothing of the answer was passed on.
        silent: bool,
    },
    /// The server takes no writes, or does not know the database: it did not run, and another server may
    /// take it. The packet was not passed on.
    Refused(Stop),
    /// The prepared statement is not there, and the server refuses to prepare it.
    Unprepared(protocol::Error),
}

/// `ER_NET_PACKET_TOO_LARGE`.
pub const PACKET_TOO_LARGE: u16 = 1153;
/// A broken connection yields what it has received at once. One that has stalled yields nothing.
const LAST_PACKET_WITHIN: Duration = Duration::from_secs(1);

pub struct Exchange<'a> {
    pub client: &'a mut Client,
    pub server: &'a mut Backend,
    pub expected: Expected,
    /// A statement that is being prepared gets this id.
    pub new_id: u32,
    /// Whether the server is waited for only while it is the source.
    pub source: Option<Source<'a>>,
    /// `None` on a connection that cannot write.
    pub effect: Option<Effect>,
    /// A transaction was open before the current result.
    pub in_transaction: bool,
    /// What the cluster had committed before this command.
    pub committed_before: Option<wal::Timestamp>,
    /// For the rows of a process list.
    pub login_ids: Option<LoginIds>,
}

impl Exchange<'_> {
    /// Sends the command to the server and relays the answer. A [`Failure`] says whether it may have run.
    pub async fn run(mut self, command: &mut Command) -> Result<Outcome, Failure> {
        let extra_frame = match command.send(&mut self.client.pipe, &mut self.server.pipe).await {
            Ok(extra_frame) => extra_frame,
            Err(Side::Client) => return Err(Failure::Client),
            Err(Side::Server(source)) => {
                let error = protocol::Error::Io { during: "sending a command", source };
                return Box::pin(self.not_sent(command, error)).await;
            }
        };
        let activity = self.client.activity.clone();
        let watch = Waiting { source: self.source, activity: &activity };
        let mut relay = Relay::watched(self.expected, self.client.deprecates_eof(), watch)
            .stopping_at_rows(self.login_ids.is_some())
            .after_extra_frame(extra_frame);
        let mut outcome = Outcome::default();
        loop {
            let silent = !relay.has_begun();
            let next = relay.next(&mut self.server.pipe, &mut Some(&mut self.client.pipe)).await;
            // An OK that follows says more than the EOFs before it.
            outcome.status = relay.take_status().or(outcome.status);
            let stop = match next {
                Ok(Some(stop)) => stop,
                Ok(None) => {
                    if outcome.failed == Some(PACKET_TOO_LARGE) && command.may_be_too_large() {
                        // The server closes the connection next. No command may race with that.
                        self.server.pipe.close();
                    }
                    return Ok(outcome);
                }
                Err(Broken::Client(_)) => return Err(Failure::Client),
                Err(Broken::Server(error)) => {
                    let server = &self.server.target.name;
                    tracing::info!(%server, error = causes(&error), "lost the connection to a server during a command");
                    let silent = silent && !relay.has_begun();
                    let first = command.sequence.wrapping_add(1);
                    let next = if silent { Some(first) } else { relay.boundary() };
                    return Err(Failure::Lost { next, silent });
                }
            };
            let first = stop.sequence == command.sequence.wrapping_add(1);
            self.decide(stop, first, &mut outcome).await?;
        }
    }

    /// A server closes the connection in the middle of a packet that exceeds `max_allowed_packet`. The client gets
    /// the error that it sent before that, and the command is not tried elsewhere.
    async fn not_sent(
        self,
        command: &mut Command,
        error: protocol::Error,
    ) -> Result<Outcome, Failure> {
        let last = timeout(LAST_PACKET_WITHIN, self.server.pipe.last_packet()).await;
        let number = PACKET_TOO_LARGE.to_le_bytes();
        let packet = match last {
            Ok(Some(packet)) if packet.starts_with(&[0xff, number[0], number[1]]) => packet,
            _ => return Err(Failure::NotRun(error)),
        };
        self.server.pipe.close();
        command.pass_rest(&mut self.client.pipe, None).await.map_err(|_| Failure::Client)?;
        self.client.pipe.put_packet(command.sequence.wrapping_add(1), &packet);
        Ok(Outcome { failed: Some(PACKET_TOO_LARGE), ..Outcome::default() })
    }

    /// Passes a packet on as the client should see it.
    async fn decide(
        &mut self,
        stop: Stop,
        first: bool,
        outcome: &mut Outcome,
    ) -> Result<(), Failure> {
        let Stop { kind, sequence, mut packet } = stop;
        match kind {
            Kind::Ok => {
                // The relay has already parsed this packet.
                let broken = |_| Failure::Lost { next: Some(sequence), silent: false };
                let ok = OkPacket::read(&packet).map_err(broken)?;
                let earlier = outcome.gtid.take();
                outcome.note(&ok);
                if self.client.guard.is_bypassed(&outcome.variables) {
                    let error = Error::unreplicated(unreplicated::report());
                    self.client.pipe.put_packet(sequence, &error.packet());
                    drop(self.client.pipe.flush().await);
                    return Err(Failure::Client);
                }
                let tracked =
                    self.server.tracks && !self.server.tracking_unsure && !self.server.gtids_unsure;
                self.confirm(outcome.gtid.as_deref(), tracked, ok.status, sequence).await?;
                outcome.gtid = outcome.gtid.take().or(earlier);
                let mut rewritten = BytesMut::new();
                let token = self.client.token_of(outcome, &self.server.target).await;
                let more = token.iter().map(|token| (TIMESTAMP, token.as_str()));
                ok.write_without(
                    &mut rewritten,
                    self.client.wants,
                    &more.collect::<Vec<_>>(),
                    &self.client.hidden,
                );
                packet = rewritten;
            }
            Kind::Row => {
                packet = self
                    .login_ids
                    .as_ref()
                    .and_then(|ids| ids.translate(&packet))
                    .unwrap_or(packet);
            }
            // An EOF packet has no room for a GTID.
            Kind::End(status) => self.confirm(None, false, status, sequence).await?,
            Kind::Prepared(id) => {
                outcome.prepared = Some((id, parameters(&packet)));
                rename(&mut packet, self.new_id);
            }
            Kind::Failed => {
                let stop = Stop { kind, sequence, packet };
                if first && Rejection::of_packet(&stop).is_some() {
                    return Err(Failure::Refused(stop));
                }
                outcome.failed = Some(stop.error_number());
                packet = stop.packet;
            }
            Kind::WantsFile => {
                self.client.pipe.put_packet(sequence, &packet);
                self.client.pipe.flush().await.map_err(|_| Failure::Client)?;
                let file =
                    command::pass_file(&mut self.client.pipe, &mut self.server.pipe, sequence)
                        .await;
                return file.map_err(|side| match side {
                    Side::Client => Failure::Client,
                    Side::Server(_) => Failure::Lost { next: None, silent: false },
                });
            }
        }
        self.client.pipe.put_packet(sequence, &packet);
        Ok(())
    }

    /// Holds the end of a result back until the quorum has what it committed. `tracked`: the server had a way to
    /// report a GTID.
    async fn confirm(
        &mut self,
        gtid: Option<&[u8]>,
        tracked: bool,
        status: Status,
        sequence: u8,
    ) -> Result<(), Failure> {
        let before = std::mem::replace(&mut self.in_transaction, status.in_transaction());
        let possible = self
            .effect
            .is_some_and(|effect| effect.may_have_committed(before, self.in_transaction));
        let (fleet, target) = (&self.client.fleet, &self.server.target);
        let commit = match gtid {
            Some(gtid) if self.effect.is_some() => Commit::reported(gtid),
            _ if !possible || tracked && fleet.trusts_missing_gtid(target) => return Ok(()),
            _ => Commit::Unidentified,
        };
        let confirmed = fleet.confirm(&commit, target, self.committed_before).await;
        confirmed.then_some(()).ok_or(Failure::Lost { next: Some(sequence), silent: false })
    }
}

/// The parameter count in the first packet of a prepare's answer.
fn parameters(packet: &[u8]) -> u16 {
    let mut reader = Reader::new(packet, "prepared statement");
    let mut read = || {
        reader.take(7)?;
        reader.u16()
    };
    read().unwrap_or_default()
}

/// A server that is waited for only while it is the source.
pub type Source<'a> = (&'a Fleet, &'a Target);

/// Gives an answer up when another server is the source, or when a KILL cannot end the command at the server.
struct Waiting<'a> {
    source: Option<Source<'a>>,
    activity: &'a Activity,
}

impl Watch for Waiting<'_> {
    async fn gives_up(&self) -> io::ErrorKind {
        tokio::select! {
            biased;
            Some(()) = async { let (fleet, target) = self.source?; fleet.replaced(target).await; Some(()) } => {
                io::ErrorKind::TimedOut
            }
            () = self.activity.abandoned() => io::ErrorKind::Interrupted,
        }
    }

    fn answered(&self) {
        self.source.inspect(|(fleet, _)| fleet.source_answered());
    }
}
