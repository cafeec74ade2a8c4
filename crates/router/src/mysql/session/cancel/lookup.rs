//! Asks the servers which session the id of a KILL refers to.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql::protocol::Error;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::control::Control;
use super::waiting;
use crate::fleet::Target;
use crate::mysql::accounts::users::User;
use crate::mysql::backend::markers;
use crate::mysql::shared::Shared;

/// For a server that is not in use. Statements may still run there, but its machine may also be gone.
const UNUSABLE_WITHIN: Duration = Duration::from_secs(1);

/// The threads of one server that hold the [`markers`] for an id.
#[derive(Debug, Clone, Copy, Default)]
pub struct Holders {
    pub session: Option<u32>,
    pub owner: Option<u32>,
    pub duplicate: Option<u32>,
    /// Of the session whose source connection has the id.
    pub source_thread: Option<u32>,
    pub learned: Option<u32>,
    /// A router announces here that the session is waiting inside it.
    pub waiting: Option<u32>,
    /// This server is the source, and has a thread of that id.
    pub has_thread: bool,
}

/// The session that an id refers to. The lists have each server's thread, in the order of the servers.
#[derive(Debug, PartialEq, Eq)]
pub enum Victim {
    /// No router session. The source knows whether it is one of its other clients.
    NoSession,
    /// The session with this id in its greeting.
    Greeted(Vec<Option<u32>>),
    /// The session with this thread on the source.
    AtSource(Vec<Option<u32>>),
    /// The session that had this thread when it called `CONNECTION_ID()`.
    Learned(Vec<Option<u32>>),
    /// More than one client.
    Ambiguous,
}

/// The servers that have answered.
#[derive(Default)]
pub struct Lookup {
    pub controls: Vec<Control>,
    pub holders: Vec<Holders>,
    /// A server has refused the login or the query, and may have the session.
    pub refused: Option<(Target, Error)>,
}

impl Lookup {
    /// Asks all servers at once.
    pub async fn run(shared: &Arc<Shared>, user: &User, id: u32) -> Lookup {
        let (source, mut asking) = (shared.fleet.source().ok(), JoinSet::new());
        for (target, usable) in shared.fleet.targets() {
            let (shared, user, source) = (shared.clone(), user.clone(), source.clone());
            asking.spawn(async move {
                let asked = ask(&shared, &target, &user, source.as_ref(), id);
                let answer = match usable || source.as_ref() == Some(&target) {
                    true => Some(asked.await),
                    false => timeout(UNUSABLE_WITHIN, asked).await.ok(),
                };
                (target, answer)
            });
        }
        let (mut lookup, mut routed) = (Lookup::default(), None);
        for (target, answer) in asking.join_all().await {
            match answer {
                Some(Ok((control, holders, session))) => {
                    routed = routed.or(session);
                    lookup.controls.push(control);
                    lookup.holders.push(holders);
                }
                Some(Err(error @ Error::Server { .. })) => lookup.refused = Some((target, error)),
                Some(Err(_)) | None => {}
            }
        }
        if let Some(session) = routed {
            lookup.find_connections(id, session).await;
        }
        lookup
    }

    /// The id is a thread of the source, which belongs to this session.
    async fn find_connections(&mut self, id: u32, session: u32) {
        let names = [markers::session(session), markers::duplicate(session)];
        let mut found = Vec::new();
        for control in &mut self.controls {
            found.push(control.holders(&names).await.unwrap_or_default());
        }
        // Otherwise another session may have the same greeting id, and only the source's thread is certain.
        let mut all = self.holders.iter().zip(&found);
        let unique = all.any(|(at, threads)| at.has_thread && threads.first() == Some(&Some(id)));
        for (holders, threads) in self.holders.iter_mut().zip(&found) {
            match threads[..] {
                _ if holders.has_thread => holders.source_thread = Some(id),
                [thread, duplicate] if unique => {
                    holders.source_thread = thread;
                    holders.duplicate = holders.duplicate.or(duplicate);
                }
                _ => {}
            }
        }
    }

    pub async fn close(self) {
        for control in self.controls {
            control.close().await;
        }
    }
}

/// Also returns the session that has the id as its thread on the source.
async fn ask(
    shared: &Shared,
    target: &Target,
    user: &User,
    source: Option<&Target>,
    id: u32,
) -> Result<(Control, Holders, Option<u32>), Error> {
    let mut control = Control::open(&shared.connector, target, user).await?;
    let names = [
        markers::session(id),
        markers::owner(id, &user.name),
        markers::duplicate(id),
        markers::learned(id),
        waiting::announcement(id, &user.name),
    ];
    let threads = control.holders(&names).await?;
    let [session, owner, duplicate, learned, waiting] =
        std::array::from_fn(|index| threads.get(index).copied().flatten());
    let (mut routed, mut has_thread) = (None, false);
    // This very connection may have got the id that a former source once gave out.
    if source == Some(target) && control.id() != id {
        routed = markers::read_session(&control.row(&markers::session_of_thread(id)).await?);
        has_thread = routed.is_some() || !control.thread(id).await?.account.is_empty();
    }
    let holders =
        Holders { session, owner, duplicate, source_thread: None, learned, waiting, has_thread };
    Ok((control, holders, routed))
}

/// Pure. An id that fits two clients kills neither.
pub fn victim(id: u32, servers: &[Holders]) -> Victim {
    let any = |test: &dyn Fn(&Holders) -> bool| servers.iter().any(test);
    let threads = |marker: fn(&Holders) -> Option<u32>| servers.iter().map(marker).collect();
    let greeted = any(&|at| at.session.or(at.waiting).is_some());
    let has_thread = any(&|at| at.has_thread);
    let at_source = any(&|at| at.has_thread && at.source_thread == Some(id));
    let learned = any(&|at| at.learned.is_some() && !(at_source && at.learned == at.source_thread));
    match (greeted, has_thread, learned) {
        _ if any(&|at| at.duplicate.is_some()) => Victim::Ambiguous,
        (true, false, false) => Victim::Greeted(threads(|at| at.session)),
        (false, true, false) if at_source => Victim::AtSource(threads(|at| at.source_thread)),
        (false, false, true) => Victim::Learned(threads(|at| at.learned)),
        (false, _, false) => Victim::NoSession,
        _ => Victim::Ambiguous,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_that_fits_two_clients_kills_neither() {
        let nothing = Holders::default();
        let direct = Holders { has_thread: true, ..nothing };
        let routed = Holders { source_thread: Some(7), learned: Some(7), ..direct };
        let reading = Holders { source_thread: Some(3), learned: Some(3), ..nothing };
        let former = Holders { learned: Some(3), ..nothing };
        let greeted = Holders { session: Some(3), ..nothing };
        for (source, replica, expected) in [
            (nothing, nothing, Victim::NoSession),
            (direct, nothing, Victim::NoSession),
            (nothing, greeted, Victim::Greeted(vec![None, Some(3)])),
            (routed, reading, Victim::AtSource(vec![Some(7), Some(3)])),
            (nothing, former, Victim::Learned(vec![None, Some(3)])),
            (direct, greeted, Victim::Ambiguous),
            (direct, former, Victim::Ambiguous),
            (routed, former, Victim::Ambiguous),
            (nothing, Holders { duplicate: Some(4), ..greeted }, Victim::Ambiguous),
        ] {
            assert_eq!(victim(7, &[source, replica]), expected, "{source:?} {replica:?}");
        }
    }
}
