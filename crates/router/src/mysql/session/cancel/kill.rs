//! Carries out a client's KILL.

use std::time::Duration;

use plimsoll_mysql::protocol;
use plimsoll_mysql::protocol::server::command::Command;
use plimsoll_node::explain::Code;
use tokio::time::sleep;

use super::control::Control;
use super::lookup::{Lookup, Victim, victim};
use super::{interrupted, refusal, waiting};
use crate::fleet::Target;
use crate::level::{BadReadOptions, ReadOptions};
use crate::mysql::backend::markers;
use crate::mysql::builtin::{KillMode, integer};
use crate::mysql::error::Error;
use crate::mysql::registry::{Entry, Sessions};
use crate::mysql::session::{Session, Stopped};
use crate::statement::{Destination, Trace, classify};

/// How long the `killed` lock stays for the victim's router, which checks it as soon as the connection closes.
const NOTE_STAYS: Duration = Duration::from_secs(10);
const NOT_OWNER: u16 = 1095;

/// The outcome of a KILL that did not fail.
enum Done {
    Killed,
    /// The source decides, with the session's own roles.
    AskSource,
}

impl Session {
    /// `KILL expression`.
    pub async fn kill_expression(
        &mut self,
        command: &Command,
        expression: &[u8],
        mode: KillMode,
    ) -> Result<(), Stopped> {
        let id = match integer(expression) {
            Some(id) => id,
            None => self.evaluate(expression).await?,
        };
        self.kill(command, id, mode).await
    }

    /// At the source, where the session's variables are. NULL is 0, as for a server.
    async fn evaluate(&mut self, expression: &[u8]) -> Result<i128, Stopped> {
        let expression = std::str::from_utf8(expression)
            .map_err(|_| Error::ReadOptions(BadReadOptions::Kill))?;
        let sql = format!("SELECT CAST(CAST(({expression}) AS SIGNED) AS BINARY) LIMIT 1");
        // The servers do not allow stored functions in KILL either.
        let destination =
            classify(sql.as_bytes(), &self.facts).map_err(Error::ReadOptions)?.destination;
        if matches!(destination, Destination::Source { trace, .. } if trace != Trace::None) {
            return Err(Error::ReadOptions(BadReadOptions::Kill).into());
        }
        let target = Box::pin(self.connect_source(self.deadline(&ReadOptions::default()))).await?;
        let attributes = self.client.has_attributes();
        let backend = self.backend(&target).ok_or(Stopped::Gone)?;
        let rows = backend.select(&sql, attributes).await.map_err(|e| at(&target, e))?.rows;
        Ok(rows.first().and_then(|row| integer(row.first()?.as_deref()?)).unwrap_or(0))
    }

    pub async fn kill(
        &mut self,
        command: &Command,
        id: i128,
        mode: KillMode,
    ) -> Result<(), Stopped> {
        match unsigned(id) {
            Some(id) => match Box::pin(self.kill_session(id, mode)).await? {
                Done::Killed => self.send_ok(command),
                Done::AskSource => self.run_at_source(mode.statement(id.into()).as_bytes()).await?,
            },
            // MySQL would cut it to 32 bits.
            None => return Err(Error::NoSuchSession { id: id as u64 }.into()),
        }
        Ok(())
    }

    async fn kill_session(&mut self, id: u32, mode: KillMode) -> Result<Done, Error> {
        let (shared, user) = (self.shared.clone(), self.client.user.clone());
        let source = shared.fleet.source().ok();
        let own = self.backends.iter().find(|backend| Some(&backend.target) == source.as_ref());
        if id == self.client.id || own.is_some_and(|own| own.greeting.session == id) {
            return Err(if mode.query { interrupted() } else { Error::Killed });
        }
        let greeted = shared.sessions.get(id);
        if let Some(entry) = greeted.as_ref().filter(|entry| entry.user == user.name) {
            return self.kill_here(entry, mode).await;
        }
        let mut lookup = Lookup::run(&shared, &user, id).await;
        let victim = victim(id, &lookup.holders);
        let has_thread = lookup.holders.iter().any(|holders| holders.has_thread);
        let here = self.sessions_with_thread(&mut lookup, id).await;
        let done = match (here.as_deref(), victim) {
            (None | Some([_, _, ..]), _) | (_, Victim::Ambiguous) => Err(ambiguous(id)),
            (Some([_]), Victim::Greeted(_)) => Err(ambiguous(id)),
            (Some([entry]), _) => self.kill_here(entry, mode).await,
            (_, Victim::NoSession) if greeted.is_some() => Err(Error::NotOwner { id: id.into() }),
            (_, Victim::NoSession) => match lookup.refused.take() {
                _ if has_thread || !Sessions::is_own(id.into()) => Ok(Done::AskSource),
                Some((target, error)) => Err(at(&target, error)),
                None if source.is_some() => Ok(Done::AskSource),
                None => Err(Error::NoSuchSession { id: id.into() }),
            },
            (_, Victim::Greeted(threads)) => {
                self.kill_greeted(&mut lookup, id, &threads, mode).await
            }
            (_, Victim::AtSource(threads) | Victim::Learned(threads)) => {
                match self.kill_threads(&mut lookup, id, &threads, mode).await {
                    Err(Error::NotOwner { .. }) if has_thread => Ok(Done::AskSource),
                    done => done,
                }
            }
        };
        lookup.close().await;
        done
    }

    /// This user's sessions on this router that are known by a thread id. `None` if the source has meanwhile
    /// given the id to another client.
    async fn sessions_with_thread(&self, lookup: &mut Lookup, id: u32) -> Option<Vec<Entry>> {
        let (sessions, user) = (&self.shared.sessions, &self.client.user.name);
        let learned = sessions.find(user, |activity| activity.has_learned(id));
        let index = lookup.holders.iter().position(|holders| holders.has_thread);
        let Some(source) = index.and_then(|index| lookup.controls.get_mut(index)) else {
            return Some(learned);
        };
        let thread = (source.target().clone(), id);
        let mut owners = Vec::new();
        for entry in sessions.find(user, |activity| activity.has_source_thread(&thread)) {
            // A busy session may not have noticed yet that the source has restarted.
            let holders = source.holders(&[markers::session(entry.id)]).await;
            if holders.is_ok_and(|holders| holders == [Some(id)]) {
                owners.push(entry);
            }
        }
        let is_owner = |entry: &Entry| owners.iter().any(|owner| owner.id == entry.id);
        let unique = learned.iter().all(is_owner);
        unique.then_some(owners)
    }

    /// A session of the same user on this router.
    async fn kill_here(&self, entry: &Entry, mode: KillMode) -> Result<Done, Error> {
        let Some((target, thread)) = entry.kill(mode.query) else { return Ok(Done::Killed) };
        let killing = async {
            let mut control =
                Control::open(&self.shared.connector, &target, &self.client.user).await?;
            let spared = control.thread(thread).await?.holds_commit_group;
            // During the login the session may have gone on to its next statement.
            if !spared && entry.activity.is_cancelled() {
                control.kill(thread, mode).await?;
            }
            control.close().await;
            Ok::<_, protocol::Error>(!spared)
        };
        match killing.await {
            Ok(true) => {}
            Err(error @ protocol::Error::Server { .. }) => return Err(at(&target, error)),
            Ok(false) | Err(_) => entry.activity.abandon(),
        }
        Ok(Done::Killed)
    }

    async fn kill_greeted(
        &self,
        lookup: &mut Lookup,
        id: u32,
        threads: &[Option<u32>],
        mode: KillMode,
    ) -> Result<Done, Error> {
        let user = &self.client.user;
        for (control, holders) in lookup.controls.iter_mut().zip(&lookup.holders) {
            let failed = {
                let target = control.target().clone();
                move |error| at(&target, error)
            };
            // The server would take another router user with the same account for the owner.
            if let Some(thread) = holders.session.filter(|_| holders.owner != holders.session)
                && control.thread(thread).await.map_err(&failed)?.account
                    == user.server_user.as_bytes()
            {
                return Err(Error::NotOwner { id: id.into() });
            }
            if holders.waiting.is_some() {
                waiting::cancel(&self.shared, control, id, user, mode).await.map_err(&failed)?;
            }
        }
        self.kill_threads(lookup, id, threads, mode).await
    }

    /// Kills the connections of a session that another router, or another user, has.
    async fn kill_threads(
        &self,
        lookup: &mut Lookup,
        id: u32,
        threads: &[Option<u32>],
        mode: KillMode,
    ) -> Result<Done, Error> {
        let notes = self.shared.cancels.notes.clone();
        let permit = if mode.query { None } else { notes.acquire_owned().await.ok() };
        let (mut done, mut noted) = (Ok(Done::Killed), Vec::new());
        for (mut control, thread) in std::mem::take(&mut lookup.controls).into_iter().zip(threads) {
            let Some(thread) = *thread else {
                control.close().await;
                continue;
            };
            match kill_thread(&mut control, thread, mode).await {
                Ok(killed) if killed || mode.query => {}
                Ok(_) => done = Err(committing(id)),
                Err(protocol::Error::Server { code: NOT_OWNER, .. }) => {
                    done = Err(Error::NotOwner { id: id.into() });
                }
                Err(error) => done = Err(at(control.target(), error)),
            }
            noted.push(control);
        }
        tokio::spawn(async move {
            if permit.is_some() {
                sleep(NOTE_STAYS).await;
            }
            for control in noted {
                control.close().await;
            }
            drop(permit);
        });
        done
    }
}

/// `false` if the thread is spared.
async fn kill_thread(
    control: &mut Control,
    thread: u32,
    mode: KillMode,
) -> Result<bool, protocol::Error> {
    if !mode.query {
        control.hold(&markers::killed(thread)).await?;
    }
    if control.thread(thread).await?.holds_commit_group {
        return Ok(false);
    }
    control.kill(thread, mode).await.map(|()| true)
}

/// Some drivers read the greeting's id as a signed integer, which they may then widen to 64 bits.
fn unsigned(id: i128) -> Option<u32> {
    let signed = u64::try_from(id).map_or(id, |id| id.cast_signed().into());
    u32::try_from(id).ok().or_else(|| i32::try_from(signed).ok().map(i32::cast_unsigned))
}

fn at(target: &Target, source: protocol::Error) -> Error {
    Error::Server { server: target.name.to_string(), source }
}

fn ambiguous(id: u32) -> Error {
    let message = format!(
        "Thread id {id} stands for more than one client, so nothing was killed; use the connection_id \
         of the session's SHOW PLIMSOLL STATUS, on its own router ({})",
        Code::ROUTER_KILL
    );
    refusal(1094, "HY000", message)
}

fn committing(id: u32) -> Error {
    let message = format!(
        "Thread {id} is committing and waits for the quorum, so it was not killed; restore the quorum, \
         or send the KILL to the session's own router ({})",
        Code::ROUTER_KILL
    );
    refusal(NOT_OWNER, "HY000", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_may_be_signed() {
        let wide = i128::from(u64::MAX);
        for (id, expected) in [(7, Some(7)), (-2, Some(u32::MAX - 1)), (wide, Some(u32::MAX))] {
            assert_eq!(unsigned(id), expected);
        }
        assert_eq!([(1 << 32) + 7, -(1 << 32) + 7, wide + 8].map(unsigned), [None; 3]);
    }
}
