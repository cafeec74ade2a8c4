//! Answers questions about the server's objects, accounts, GTIDs, binlog and binlog readers.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql::server::{Error, binlog_readers, had_position};
use plimsoll_mysql_backend::gtids::recovery::Replica;
use plimsoll_mysql_backend::gtids::server::ServerGtids;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::capture::gtid_baseline;
use super::eligibility::inventory::Inventory;
use super::eligibility::time_zones::{AtSource, at_source};
use super::locks::yielding_session;
use super::parts::MysqlParts;
use crate::inquiry::Inquiry;

/// The source waits this long for a new inventory before it answers that there is none.
const LONG_POLL: Duration = Duration::from_secs(5);

/// A router asks about a client's address and its own. Each may cost a DNS lookup.
const ADDRESSES_MAX: usize = 2;

/// An inventory with another id than `known`.
pub(crate) async fn inventory(parts: &MysqlParts, known: Option<u32>) -> Option<Arc<Inventory>> {
    let mut published = parts.eligibility.published();
    let new = published.wait_for(|now| now.as_ref().is_some_and(|now| Some(now.id) != known));
    timeout(LONG_POLL, new).await.ok()?.ok()?.clone()
}

pub(crate) async fn time_zones(parts: &MysqlParts) -> Option<AtSource> {
    at_source(&parts.shared, &parts.catch_up, &parts.config.server()?.connection).await
}

pub(crate) async fn ask_server(parts: &MysqlParts, inquiry: Inquiry) -> Result<Value, Error> {
    let Some(server) = parts.config.server() else { return Ok(Value::Null) };
    if let Inquiry::Accounts { user, mut addresses, asker } = inquiry {
        addresses.truncate(ADDRESSES_MAX);
        // Without an address, the router needs no list.
        addresses.extend(asker.filter(|_| !addresses.is_empty()));
        let mut accounts =
            parts.monitor.lookups.read(&server.connection, &user, &addresses).await?;
        accounts.list.iter_mut().for_each(|list| list.asker = asker);
        return Ok(json!(accounts));
    }
    if let Inquiry::Views = inquiry {
        let life = parts.freshness.visibility.now().life;
        let listing = parts.applier.views.list(life, yielding_session(&server.connection));
        return Ok(json!(Box::pin(listing).await?));
    }
    let mut session = yielding_session(&server.connection).await?;
    let answer = match inquiry {
        Inquiry::Gtids => {
            let was_source = parts.config.data_dir.join(gtid_baseline::FILE).exists();
            json!(Replica { gtids: ServerGtids::read(&mut session).await?, was_source })
        }
        Inquiry::HasPosition { file, offset } => {
            json!(had_position(&mut session, &file, offset).await?)
        }
        _ => json!(binlog_readers::list(&mut session, &server.connection).await?),
    };
    session.close().await;
    Ok(answer)
}
