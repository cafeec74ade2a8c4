//! The cluster's executed GTID set during an epoch (I24), and its recovery from the members' servers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_mysql::server::{Flavor, Session};
use plimsoll_mysql_backend::apply::read_log;
use plimsoll_mysql_backend::gtids::lookup;
use plimsoll_mysql_backend::gtids::record::{ExecutedSet, Tracker};
use plimsoll_mysql_backend::gtids::recovery::{self, Replica};
use plimsoll_mysql_backend::gtids::server::{self, ServerGtids};
use plimsoll_node::Error;
use plimsoll_node::cluster::{MemberName, causes};
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::{Code, Coded};
use tokio::time::sleep;
use wal::{LogPoint, LogReader};

use crate::engine::mysql::locks::yielding_session;
use crate::engine::mysql::parts::MysqlParts;
use crate::inquiry::{Inquiry, ask_once};
use crate::state::Topic;

const POLL: Duration = Duration::from_millis(100);
/// The pause between attempts at recovery doubles up to this.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Shared by the shipper and the epoch's tasks.
#[derive(Clone, Default)]
pub(crate) struct Executed(Arc<Mutex<Tracker>>);

impl Executed {
    /// The set at `tail`, the end of the adopted log.
    pub async fn logged(log: &LogReader, tail: Option<LogPoint>) -> Option<ExecutedSet> {
        let read =
            move |log: &LogReader| tail.map_or(Ok(None), |tail| lookup::executed_at(log, tail.lsn));
        // Corruption in an older segment must not make COMMITs wait: the set is recovered from the servers.
        read_log(log, read).await.unwrap_or_else(|error| {
            tracing::info!(
                error = causes(&error),
                "cannot read the executed GTID set from the log"
            );
            None
        })
    }

    /// Without `logged`, it starts from the source's set. `trusts_source`: no member has GTIDs that the source has lost.
    pub fn new(logged: Option<ExecutedSet>, trusts_source: bool) -> Executed {
        Executed(Arc::new(Mutex::new(Tracker::new(logged, trusts_source))))
    }

    pub fn lock(&self) -> MutexGuard<'_, Tracker> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds what an operator has put into MySQL's `gtid_purged`, which the binlog does not show.
    pub async fn learn_purged(&self, session: &mut Session) -> Result<(), Error> {
        if session.flavor() == Flavor::Mysql {
            let purged = session.value("SELECT @@GLOBAL.gtid_purged").await?.unwrap_or_default();
            let purged = server::parse(purged)?;
            self.lock().change(|set| set.gtids.merge(&purged));
        }
        Ok(())
    }

    /// Returns when every member has confirmed the set.
    pub async fn recover(self, parts: MysqlParts, server: ServerConfig) -> Result<(), Error> {
        let (mut replicas, mut pause) = (BTreeMap::new(), POLL);
        loop {
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
            let Some(set) = self.lock().set().filter(|_| parts.shared.now().serving) else {
                continue;
            };
            if !set.recovering {
                return Ok(());
            }
            let all_answered = ask_members(&parts, &mut replicas).await;
            let replicas: Vec<Replica> = replicas.values().flatten().cloned().collect();
            match self.complete(&server, &replicas).await {
                Ok(alarm) => {
                    self.lock().change(|set| set.recovering = alarm.is_some() || !all_answered);
                    parts.shared.alarm(Topic::Gtids, alarm);
                }
                Err(error) => {
                    tracing::info!(
                        error = causes(&error),
                        "cannot check the source's GTID set yet"
                    );
                }
            }
        }
    }

    /// Adds what is certainly missing. Returns the alarm for the rest.
    async fn complete(
        &self,
        server: &ServerConfig,
        replicas: &[Replica],
    ) -> Result<Option<Coded>, Error> {
        let mut session = yielding_session(server).await?;
        self.learn_purged(&mut session).await?;
        let cluster = self.lock().set().unwrap_or_default().gtids;
        let source = ServerGtids::read(&mut session).await?;
        let missing = recovery::missing(&cluster, &source.origin, replicas);
        let purged = missing.certain.mysql().subtract(source.executed.mysql());
        if !purged.is_empty() {
            server::add_purged(&mut session, &purged).await?;
            tracing::warn!(code = %Code::GTIDS_INCOMPLETE, gtids = %purged, "added lost GTIDs to the source's gtid_purged");
        }
        session.close().await;
        self.lock().change(|set| set.gtids.merge(&missing.certain));
        Ok(missing.statement().map(|sql| {
            let text = format!(
                "the source's GTID set may be incomplete. If the cluster has these transactions, run at the \
                 source: {sql:.4000}"
            );
            Coded::new(Code::GTIDS_INCOMPLETE, text)
        }))
    }
}

/// Updates each other member's last answer; `None` is that of a member without a server. Returns whether all have one.
async fn ask_members(
    parts: &MysqlParts,
    answers: &mut BTreeMap<MemberName, Option<Replica>>,
) -> bool {
    let view = parts.view.borrow().clone();
    let members = view.into_iter().flat_map(|view| view.members).map(|one| one.member);
    let members: Vec<MemberName> = members.filter(|name| *name != parts.config.name).collect();
    answers.retain(|name, _| members.contains(name));
    for member in &members {
        if let Some(answer) = ask_once(&parts.view, &parts.identity, member, Inquiry::Gtids).await {
            answers.insert(member.clone(), answer);
        }
    }
    answers.len() == members.len()
}
