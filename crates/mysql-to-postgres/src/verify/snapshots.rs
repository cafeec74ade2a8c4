//! Opens snapshots of the source and of PostgreSQL that contain the same transactions.

use std::cmp::Ordering;
use std::time::Duration;

use plimsoll_mysql_backend::feed::snapshot::export::Export;
use plimsoll_mysql_backend::seed::Download;
use plimsoll_node::explain::{Code, Coded};
use tokio::time::{Instant, sleep};
use wal::Lsn;

use crate::Error;
use crate::connect::Session;
use crate::member::{Member, copying, settled};

const POLL: Duration = Duration::from_millis(20);
const RETRY: Duration = Duration::from_millis(200);
/// Rows come in the order in which they were stored, which is mostly the source's.
const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL lock_timeout='5s'; \
                     SET LOCAL synchronize_seqscans=off";

/// How far the applier may go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// No further than it has been allowed already.
    Here,
    UpTo(Lsn),
    None,
}

/// Sets the applier's limit.
pub type Hold<'a> = &'a (dyn Fn(Limit) + Sync);

/// Lets the applier go on when it is dropped.
struct Held<'a>(Hold<'a>);

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.0(Limit::None);
    }
}

pub(super) struct Snapshots {
    /// In a transaction.
    pub session: Session,
    pub download: Download,
    pub export: Box<Export>,
}

fn not_proven(text: String) -> Error {
    Coded::new(Code::VERIFY_NOT_PROVEN, text).into()
}

impl Snapshots {
    pub async fn open(member: &Member, hold: Hold<'_>, wait: Duration) -> Result<Snapshots, Error> {
        let session = Box::pin(Session::connect(&member.config)).await?;
        member.check_owner(&session).await?;
        let deadline = Instant::now() + wait;
        loop {
            // A copy needs the log, so the applier is not held meanwhile.
            if settled(&session, &member.config).await?.is_some() {
                match Box::pin(attempt(member, &session, hold, deadline)).await {
                    Ok(Some((download, export))) => {
                        return Ok(Snapshots { session, download, export });
                    }
                    Err(error)
                        if error.code() != Code::SEED_CHANGED || Instant::now() >= deadline =>
                    {
                        return Err(error);
                    }
                    Ok(None) | Err(_) => {}
                }
            }
            if Instant::now() >= deadline {
                return Err(not_proven(match settled(&session, &member.config).await? {
                    Some(_) => {
                        "the replica was ahead of each snapshot of the source; try again".to_owned()
                    }
                    None => {
                        let advice = "verify again when `plimsoll status` shows no copy, or allow more time with --wait";
                        copying(&session, &member.config, advice).await?
                    }
                }));
            }
            sleep(RETRY).await;
        }
    }
}

/// `None`: the replica is ahead, or a table has become stale. Otherwise `session` has its snapshot.
async fn attempt(
    member: &Member,
    session: &Session,
    hold: Hold<'_>,
    deadline: Instant,
) -> Result<Option<(Download, Box<Export>)>, Error> {
    let _held = Held(hold);
    hold(Limit::Here);
    let (download, export) = member.export().await?;
    hold(Limit::UpTo(export.lsn));
    loop {
        // The checkpoint changes together with the rows (I8), so it tells what this snapshot has.
        session.batch_execute(BEGIN).await?;
        let at = settled(session, &member.config).await?;
        let order = match at {
            Some(at) => Some(member.compare(at, &export).await?),
            None => None,
        };
        if order == Some(Ordering::Equal) {
            return Ok(Some((download, export)));
        }
        session.batch_execute("ROLLBACK").await?;
        let (Some(at), Some(Ordering::Less)) = (at, order) else { return Ok(None) };
        if Instant::now() >= deadline {
            return Err(not_proven(format!(
                "it is at LSN {at} and did not reach LSN {} in time; check its lag with `plimsoll status`, or allow \
                 more time with --wait",
                export.lsn
            )));
        }
        sleep(POLL).await;
    }
}
