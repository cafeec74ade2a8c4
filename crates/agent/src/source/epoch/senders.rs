//! A sender for each other member, also for one that is added during the epoch.

use std::collections::BTreeMap;
use std::sync::Arc;

use plimsoll_node::cluster::{MemberAddress, MemberName};
use plimsoll_replication::ship::sender::{self, PeerEvent, Reached, SenderContext};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// A member's last report in this epoch. A member that is removed and added again must still have those records (I16).
type Known = Arc<Mutex<Option<Reached>>>;

pub(super) struct Senders {
    context: SenderContext,
    cancellation: CancellationToken,
    /// Each sender's member, and the token that stops it.
    running: BTreeMap<MemberName, (MemberAddress, CancellationToken)>,
    reached: BTreeMap<MemberName, Known>,
    tasks: JoinSet<()>,
}

impl Senders {
    /// Sends to nobody yet. No sender outlives `cancellation`.
    pub fn new(context: SenderContext, cancellation: &CancellationToken) -> Senders {
        let (running, reached) = (BTreeMap::new(), BTreeMap::new());
        Senders {
            context,
            cancellation: cancellation.clone(),
            running,
            reached,
            tasks: JoinSet::new(),
        }
    }

    /// Sends to `others` and to nobody else, voters or not: a new member must catch up before it votes.
    pub fn send_to(&mut self, others: &[MemberAddress]) {
        self.running.retain(|_, (member, stop)| {
            let stays = others.contains(member);
            if !stays {
                stop.cancel();
            }
            stays
        });
        for member in others {
            if !self.running.contains_key(&member.member) {
                self.start(member.clone());
            }
        }
    }

    fn start(&mut self, member: MemberAddress) {
        let (name, stop) = (member.member.clone(), self.cancellation.child_token());
        self.running.insert(name.clone(), (member.clone(), stop.clone()));
        let reached = self.reached.entry(name.clone()).or_default().clone();
        let (context, events) = (self.context.clone(), self.context.events.clone());
        self.tasks.spawn(async move {
            let mut reached = reached.lock().await;
            sender::keep(member, &mut reached, context, stop).await;
            // Clears the member's error. The receiver may have ended with its epoch.
            let _ = events.send(PeerEvent::State { member: name, trouble: None }).await;
        });
    }

    /// Waits for their end, once the epoch is over.
    pub async fn ended(mut self) {
        while self.tasks.join_next().await.is_some() {}
    }
}
