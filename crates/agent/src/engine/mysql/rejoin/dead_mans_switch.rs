//! Makes the source's server write a row when it outlives its agent (I20).
//!
//! A waiting session gets a user lock when the session that holds it ends, and then writes the row. Backup tools and
//! query killers object to long statements, so two sessions wait in turns, each turn for a lock of its own. That lock
//! is released only after the next turn has begun. A turn has no timeout, and trips unless it has a successor.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use plimsoll_mysql::server::{Error, Session};
use plimsoll_node::config::ServerConfig;
use tokio::time::sleep;

use crate::engine::mysql::session::CONNECT;

/// A server that dies within this time of its agent has died with it.
const TOGETHER: Duration = Duration::from_millis(500);
/// With the holder's delays, a statement runs for about 1.5 s.
const TURN: Duration = Duration::from_millis(1300);
const YEAR: u32 = 365 * 24 * 3600;

/// The id of the last switch that has tripped.
pub(crate) async fn outlived(session: &mut Session) -> Result<Option<u64>, Error> {
    let id = session.value("SELECT writes FROM plimsoll.canary WHERE id = 2").await?;
    Ok(id.and_then(|id| id.parse().ok()))
}

/// What the holder of the locks and the waiting sessions share.
pub(super) struct Switch {
    pub id: u64,
    /// The last turn that was sent to the server.
    sent: AtomicU64,
    /// The holder has the locks of this turn and the next.
    held: AtomicU64,
}

impl Switch {
    /// Takes the first locks in `holder`. Returns the sessions for [`Switch::wait`] too.
    pub async fn arm(
        holder: &mut Session,
        server: &ServerConfig,
    ) -> Result<(Switch, [Session; 2]), Error> {
        let id = u64::from(rand::random::<u32>());
        let switch = Switch { id, sent: AtomicU64::new(0), held: AtomicU64::new(0) };
        let mut sessions =
            [Session::open(server, CONNECT).await?, Session::open(server, CONNECT).await?];
        // The PREPARE reserves one of `max_prepared_stmt_count`.
        let settings =
            format!("SET sql_log_bin=0, long_query_time={YEAR}; PREPARE trip FROM 'DO 0'");
        for session in &mut sessions {
            session.execute(&settings).await?;
        }
        let (first, second) = (switch.lock(0), switch.lock(1));
        holder.execute(format!("DO GET_LOCK({first}, 0), GET_LOCK({second}, 0)")).await?;
        Ok((switch, sessions))
    }

    fn lock(&self, turn: u64) -> String {
        format!("'plimsoll.watch.{}.{turn}'", self.id)
    }

    /// The lock by which a turn shows that it has begun.
    fn mark(&self, turn: u64) -> String {
        format!("'plimsoll.turn.{}.{turn}'", self.id)
    }

    /// The holder must call this regularly. Ends the turn that has got a successor.
    pub async fn advance(&self, holder: &mut Session) -> Result<(), Error> {
        let held = self.held.load(Ordering::Relaxed);
        if self.sent.load(Ordering::Relaxed) > held {
            let (next, over) = (self.lock(held + 2), self.lock(held));
            let successor = self.mark(held + 1);
            let sql = format!(
                "SELECT IF(IS_FREE_LOCK({successor}), NULL, GET_LOCK({next}, 0) + RELEASE_LOCK({over}))"
            );
            if holder.value(sql).await?.is_some() {
                self.held.store(held + 1, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    /// Returns when the switch has tripped, or a turn has ended without a successor.
    pub async fn wait(&self, [first, mut idle]: [Session; 2]) -> Result<(), Error> {
        let (mut current, mut number) = (Box::pin(self.turn(first, 0)), 0);
        loop {
            tokio::select! {
                biased;
                ended = &mut current => return ended.map(drop),
                () = sleep(TURN) => number += 1,
            }
            let mut next = Box::pin(self.turn(idle, number));
            idle = tokio::select! {
                biased;
                ended = &mut next => return ended.map(drop),
                ended = &mut current => match ended? {
                    Some(session) => session,
                    None => return Ok(()),
                },
            };
            current = next;
        }
    }

    /// Gives the session back, unless it has tripped. The server runs the whole packet even if this process is gone.
    async fn turn(&self, mut session: Session, number: u64) -> Result<Option<Session>, Error> {
        let (id, lock, together) = (self.id, self.lock(number), TOGETHER.as_secs_f32());
        let earlier = number.wrapping_sub(2);
        let [old, this, next] = [earlier, number, number + 1].map(|turn| self.mark(turn));
        let old_lock = self.lock(earlier);
        // A turn without a successor gives its lock up, which tells the next statement to trip.
        // Even a REPLACE of no rows would wait for a backup's lock, and fail on a read-only server.
        let sql = format!(
            "DO GET_LOCK({this}, 0), GET_LOCK({lock}, {YEAR}), RELEASE_LOCK({old}), RELEASE_LOCK({old_lock}), \
             IF(IS_FREE_LOCK({next}), RELEASE_LOCK({lock}) + SLEEP({together}), 0); \
             SET @trip = IF(IS_USED_LOCK({lock}) = CONNECTION_ID(), 'DO 0', 'REPLACE INTO plimsoll.canary VALUES (2, {id})'); \
             PREPARE trip FROM @trip; EXECUTE trip"
        );
        self.sent.store(number, Ordering::Relaxed);
        let written = session.execute_unbounded(sql).await?;
        Ok((written.last() == Some(&0)).then_some(session))
    }
}
