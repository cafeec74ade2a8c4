//! Asks a replica's agent for its views, again whenever it announces that they may have changed.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql::server::Flavor;
use plimsoll_node::wire::{self, Identity, PeerRole};
use plimsoll_replication::ship::message::kind::INQUIRY;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::{Fleet, Target};
use crate::statement::views::Views;

/// Reads wait this long after the request was sent. Later ones run at the source until the reply arrives.
const READS_WAIT: Duration = Duration::from_secs(2);
const ANSWER_WITHIN: Duration = Duration::from_secs(120);
const ANSWER_MAX: usize = 128 << 20;

/// What is known of one server's views.
#[derive(Debug, Default)]
pub(super) struct Cached {
    /// As its agent has announced it.
    version: Option<u64>,
    asked: Option<Question>,
}

#[derive(Debug, Clone)]
struct Question {
    version: u64,
    at: Instant,
    /// Closed without a value if the agent has not answered.
    answer: watch::Receiver<Option<Arc<Views>>>,
}

impl Cached {
    pub fn announced(&mut self, version: Option<u64>) {
        self.version = version;
    }
}

impl Question {
    /// Whether a read of this version of the views has to ask again. One request runs at a time.
    fn is_spent(&self, version: u64) -> bool {
        match self.answer.borrow().is_some() {
            true => self.version != version,
            false => self.answer.has_changed().is_err() && self.at.elapsed() >= READS_WAIT,
        }
    }
}

impl Fleet {
    /// The views of `replica`, at least as new as its last freshness report. `None` if they are not known.
    pub(crate) async fn views(&self, replica: &Target, flavor: Flavor) -> Option<Arc<Views>> {
        // The first request may date from before the last change.
        for _ in 0..2 {
            let (version, mut question) = {
                let mut state = self.shared.state();
                let known = state.topology.servers.get_mut(&replica.name)?;
                // During an upgrade, a replica with an older agent goes on serving all reads.
                let Some(version) = known.views.version else { return Some(Arc::default()) };
                known.views.asked.take_if(|question| question.is_spent(version));
                let identity = &self.lookups.as_ref()?.identity;
                let question = known.views.asked.get_or_insert_with(|| {
                    let (to, answer) = watch::channel(None);
                    let asking = ask(known.listen.clone(), identity.clone(), flavor);
                    tokio::spawn(async move {
                        to.send_replace(timeout(ANSWER_WITHIN, asking).await.ok().flatten());
                    });
                    Question { version, at: Instant::now(), answer }
                });
                if question.version == version
                    && let Some(views) = &*question.answer.borrow()
                {
                    return Some(views.clone());
                }
                (version, question.clone())
            };
            let answer = question.answer.wait_for(Option::is_some);
            let views = timeout_at(question.at + READS_WAIT, answer).await.ok()?.ok()?.clone();
            if question.version == version {
                return views;
            }
        }
        None
    }
}

async fn ask(address: String, identity: Identity, flavor: Flavor) -> Option<Arc<Views>> {
    let connection = wire::connect(&address, &identity, PeerRole::Member, READS_WAIT).await;
    let (mut to, from) = connection.ok()?.split();
    to.send_json(INQUIRY, &"views").await.ok()?;
    let answer = from.with_limit(ANSWER_MAX).next().await.ok()??;
    let all: Vec<(String, String)> = answer.json().ok()?;
    tokio::task::spawn_blocking(move || Arc::new(Views::of(&all, flavor))).await.ok()
}
