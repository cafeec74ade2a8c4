//! Answers the inquiries of other agents.

use std::time::Duration;

use plimsoll_mysql::server::{Error, binlog_readers};
use plimsoll_mysql_backend::gtids::recovery::Replica;
use plimsoll_mysql_backend::gtids::server::ServerGtids;
use plimsoll_node::wire::{self, Message, Receiver, Sender};
use plimsoll_replication::ship::message::kind::{ANSWER, INQUIRY};
use serde::ser::Error as _;
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::{PeerParts, readiness};
use crate::inquiry::Inquiry;
use crate::mysql::capture::gtid_baseline;
use crate::mysql::locks::yielding_session;

/// The source waits this long for a new inventory before it answers that there is none.
const LONG_POLL: Duration = Duration::from_secs(5);
/// Answers `message` and the inquiries after it. The work runs on `runtime`, away from the log's thread.
pub(crate) async fn serve(
    (mut to, mut from): (Sender, Receiver),
    mut message: Message,
    parts: &PeerParts,
    runtime: &Handle,
) -> Result<(), wire::Error> {
    loop {
        let answering = runtime.spawn(answer(parts.clone(), message.json()?));
        let Ok(Ok(answer)) = answering.await else { return Ok(()) };
        to.send(ANSWER, &[&answer]).await?;
        match from.next().await? {
            Some(next) if next.kind == INQUIRY => message = next,
            _ => return Ok(()),
        }
    }
}

async fn answer(parts: PeerParts, inquiry: Inquiry) -> serde_json::Result<Vec<u8>> {
    match inquiry {
        Inquiry::Hello => serde_json::to_vec(&()),
        Inquiry::Inventory { known } => {
            let mut published = parts.eligibility.published();
            let new =
                published.wait_for(|now| now.as_ref().is_some_and(|now| Some(now.id) != known));
            let new = timeout(LONG_POLL, new).await.ok().and_then(|new| new.ok()?.clone());
            serde_json::to_vec(&new.as_deref())
        }
        Inquiry::Feedback => serde_json::to_vec(&parts.shared.standby.borrow().feedback),
        Inquiry::Gtids | Inquiry::BinlogReaders => {
            let answer = Box::pin(ask_server(&parts, inquiry)).await;
            serde_json::to_vec(&answer.map_err(serde_json::Error::custom)?)
        }
        Inquiry::Ready { through } => {
            serde_json::to_vec(&Box::pin(readiness::of(&parts, through)).await)
        }
    }
}

async fn ask_server(parts: &PeerParts, inquiry: Inquiry) -> Result<Value, Error> {
    let Some(server) = &parts.config.server else { return Ok(Value::Null) };
    let mut session = yielding_session(&server.connection).await?;
    let answer = match inquiry {
        Inquiry::Gtids => {
            let was_source = parts.config.data_dir.join(gtid_baseline::FILE).exists();
            json!(Replica { gtids: ServerGtids::read(&mut session).await?, was_source })
        }
        _ => json!(binlog_readers::list(&mut session, &server.connection.user).await?),
    };
    session.close().await;
    Ok(answer)
}
