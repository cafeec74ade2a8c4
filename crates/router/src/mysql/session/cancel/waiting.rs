//! Cancels statements that wait inside a router, for a source or for a fresh replica.
//!
//! While any has waited for some time, the router keeps one connection to a server. It holds a lock there for each
//! such session, and polls for the locks with which other routers answer.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql::protocol;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::control::Control;
use super::interrupted;
use crate::fleet::Target;
use crate::mysql::accounts::users::User;
use crate::mysql::activity::Activity;
use crate::mysql::backend::markers;
use crate::mysql::builtin::KillMode;
use crate::mysql::error::Error;
use crate::mysql::session::Session;
use crate::mysql::shared::Shared;

/// Shorter waits are part of normal operation.
const ANNOUNCED_AFTER: Duration = Duration::from_millis(250);
const POLL: Duration = Duration::from_millis(100);
/// After no server could be used.
const PAUSE: Duration = Duration::from_secs(1);
/// Sessions in one statement. A SELECT may have 4096 columns.
const BATCH: usize = 500;

type Waiters = BTreeMap<u32, User>;

/// The lock that says that this session waits.
pub fn announcement(id: u32, user: &str) -> String {
    format!("plimsoll.waiting.{id}.{:x}", markers::tag(user.as_bytes()))
}

/// The lock that asks for the end of the wait. No server checks privileges here, so only routers can know its name.
fn request(shared: &Shared, id: u32, user: &User, query: bool) -> String {
    let secret = shared.config.cluster.secrets.first().map_or("", |secret| secret.reveal());
    let text = format!("kill {id} {query} {} {secret}", user.name);
    format!("plimsoll.cancel.{id}.{:x}", markers::tag(text.as_bytes()))
}

/// Asks the router that has announced a session to end its wait, and returns when it has.
pub async fn cancel(
    shared: &Shared,
    control: &mut Control,
    id: u32,
    user: &User,
    mode: KillMode,
) -> Result<(), protocol::Error> {
    let (request, announced) =
        (request(shared, id, user, mode.query), announcement(id, &user.name));
    let sql = format!(
        "DO GET_LOCK('{request}', 0), GET_LOCK('{announced}', 3), RELEASE_LOCK('{request}'), \
         RELEASE_LOCK('{announced}')"
    );
    control.row(&sql).await.map(drop)
}

/// Lets a KILL end one wait of a session.
pub struct Interruptible {
    shared: Arc<Shared>,
    activity: Arc<Activity>,
    id: u32,
    user: User,
}

/// Withdraws an announcement when it is dropped.
struct Announced<'a>(&'a watch::Sender<Waiters>, u32);

impl Drop for Announced<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|waiters| drop(waiters.remove(&self.1)));
    }
}

impl Session {
    /// As [`Fleet::source_by`](crate::fleet::Fleet::source_by), unless the statement is killed.
    pub async fn source_by(&self, deadline: Instant) -> Result<Target, Error> {
        match self.shared.fleet.source() {
            Ok(source) => Ok(source),
            Err(_) => {
                Ok(self.interruptible().wait(self.shared.fleet.source_by(deadline)).await??)
            }
        }
    }

    pub fn interruptible(&self) -> Interruptible {
        let (activity, user) = (self.client.activity.clone(), self.client.user.clone());
        Interruptible { shared: self.shared.clone(), activity, id: self.client.id, user }
    }
}

impl Interruptible {
    /// Awaits something that can be dropped at any point.
    ///
    /// # Errors
    /// The statement was killed.
    pub async fn wait<T>(&self, wait: impl Future<Output = T>) -> Result<T, Error> {
        let mut wait = pin!(wait);
        // Nearly always it is ready at once.
        tokio::select! {
            biased;
            done = &mut wait => return Ok(done),
            () = std::future::ready(()) => {}
        }
        tokio::select! {
            done = wait => Ok(done),
            () = Box::pin(self.killed()) => Err(interrupted()),
        }
    }

    async fn killed(&self) {
        if tokio::time::timeout(ANNOUNCED_AFTER, self.activity.cancelled()).await.is_ok() {
            return;
        }
        let waiting = &self.shared.cancels.waiting;
        waiting.send_modify(|waiters| drop(waiters.insert(self.id, self.user.clone())));
        let _announced = Announced(waiting, self.id);
        self.activity.cancelled().await;
    }
}

/// Announces the router's waiting sessions, forever.
pub async fn announce(shared: Arc<Shared>) {
    let mut waiters = shared.cancels.waiting.subscribe();
    loop {
        let first = waiters.wait_for(|waiters| !waiters.is_empty()).await;
        let Some(user) = first.ok().and_then(|waiters| waiters.values().next().cloned()) else {
            return;
        };
        let mut targets = shared.fleet.targets();
        targets.sort_by_key(|(_, usable)| !usable);
        let mut served = false;
        for (target, _) in targets {
            let Ok(mut control) = Control::open(&shared.connector, &target, &user).await else {
                continue;
            };
            served = serve(&shared, &mut control).await.is_ok();
            if served {
                control.close().await;
                break;
            }
        }
        if !served {
            sleep(PAUSE).await;
        }
    }
}

/// Returns when no session waits any more.
async fn serve(shared: &Shared, control: &mut Control) -> Result<(), protocol::Error> {
    let mut announced = Waiters::new();
    loop {
        let waiters = shared.cancels.waiting.borrow().clone();
        if waiters.is_empty() {
            return Ok(());
        }
        let ended = announced.iter().filter(|(id, _)| !waiters.contains_key(id));
        let ended =
            ended.map(|(id, user)| format!("RELEASE_LOCK('{}')", announcement(*id, &user.name)));
        let new = waiters.iter().filter(|(id, _)| !announced.contains_key(id));
        let new = new.map(|(id, user)| format!("GET_LOCK('{}', 1)", announcement(*id, &user.name)));
        let changes: Vec<String> = ended.chain(new).collect();
        for batch in changes.chunks(BATCH) {
            control.row(&format!("DO {}", batch.join(", "))).await?;
        }
        announced = waiters;
        let all: Vec<(&u32, &User)> = announced.iter().collect();
        for batch in all.chunks(BATCH) {
            poll(shared, control, batch).await?;
        }
        sleep(POLL).await;
    }
}

async fn poll(
    shared: &Shared,
    control: &mut Control,
    sessions: &[(&u32, &User)],
) -> Result<(), protocol::Error> {
    let mut names = Vec::new();
    for (id, user) in sessions {
        names.extend([true, false].map(|query| request(shared, **id, user, query)));
    }
    let holders = control.holders(&names).await?;
    for ((id, _), requests) in sessions.iter().zip(holders.chunks(2)) {
        let waits = shared.cancels.waiting.borrow().contains_key(*id);
        let Some(entry) = shared.sessions.get(**id) else { continue };
        match requests {
            [_, Some(_)] => entry.end.cancel(),
            [Some(_), None] if waits => drop(entry.activity.cancel()),
            _ => {}
        }
    }
    Ok(())
}
