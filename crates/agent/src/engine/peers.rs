//! Hands the requests of other agents and of routers to the engine that answers them.

use async_trait::async_trait;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::wire::{Message, Receiver, Sender};
use plimsoll_postgres::protocol::Feedback;
use serde::ser::Error as _;
use serde_json::to_vec;
use wal::Timestamp;

use super::{Backend, Engine, mysql, postgres};
use crate::inquiry::{Inquiry, Readiness, SourceLog};
use crate::peers::interface::LocalServer;

#[async_trait]
impl LocalServer for Engine {
    fn routable(&self) -> Option<&ServerConfig> {
        self.mysql_server()
    }

    async fn confirm_commits(&self) -> Option<Timestamp> {
        self.confirming.confirm(&self.parts).await
    }

    async fn answer(&self, inquiry: Inquiry) -> serde_json::Result<Vec<u8>> {
        let parts = &self.parts;
        match (inquiry, &self.backend) {
            // `peers` answers the second itself, for all engines.
            (Inquiry::Hello | Inquiry::LatestCommit, _) => to_vec(&()),
            (Inquiry::Feedback, Backend::Postgres(server)) => {
                to_vec(&server.standby.borrow().feedback.and(*server.slot_feedback.borrow()))
            }
            (Inquiry::Feedback, _) => to_vec(&Feedback::default()),
            (Inquiry::Ready { .. }, _) if parts.hold.by_operator().is_some() => {
                to_vec(&Readiness::Refused("it is held; end `plimsoll hold` first".to_owned()))
            }
            (Inquiry::Ready { through }, Backend::Postgres(_)) => {
                to_vec(&postgres::replica::readiness::of(&parts.replica(), through).await)
            }
            (Inquiry::Ready { through }, _) => {
                to_vec(&mysql::replica::readiness::of(parts, through).await)
            }
            (Inquiry::HasReaders, _) => {
                drop(parts.shared.readers.enter());
                to_vec(&())
            }
            (Inquiry::SourceLog, _) => {
                to_vec(&parts.shared.ack_state().released.map(|released| SourceLog {
                    first: parts.log.reader().first_lsn(),
                    committed: released.lsn,
                    paused: parts.link.controls().paused,
                }))
            }
            (Inquiry::IsSeeding, _) => to_vec(&parts.seed_requests.pending().is_some()),
            (Inquiry::LogEnd, _) => to_vec(&mysql::binlog_server::log_end(parts).await),
            (Inquiry::Inventory { known }, _) => {
                to_vec(&mysql::inquiries::inventory(parts, known).await.as_deref())
            }
            (Inquiry::TimeZones, _) => to_vec(&mysql::inquiries::time_zones(parts).await),
            (Inquiry::Definitions { question, applied }, _) => {
                let question = serde_json::from_value(question)?;
                to_vec(&mysql::definitions::at_own_server(parts, &question, applied).await)
            }
            (
                inquiry @ (Inquiry::Gtids
                | Inquiry::BinlogReaders
                | Inquiry::Views
                | Inquiry::Accounts { .. }
                | Inquiry::HasPosition { .. }),
                _,
            ) => {
                let answer = mysql::inquiries::ask_server(parts, inquiry).await;
                to_vec(&answer.map_err(serde_json::Error::custom)?)
            }
        }
    }

    async fn send_snapshot(&self, connection: (Sender, Receiver), request: Message) {
        mysql::snapshot::donor::serve(connection, request, self.parts.snapshot()).await;
    }
}
