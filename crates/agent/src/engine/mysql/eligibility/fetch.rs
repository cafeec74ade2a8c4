//! At a replica: fetches the source's inventory.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::cluster::{MemberName, causes};
use tokio::sync::watch;
use tokio::time::sleep;

use super::EligibilityParts;
use super::inventory::Inventory;
use crate::inquiry::{Inquiry, Peer};

const RETRY: Duration = Duration::from_millis(500);

/// What a replica last got from the source.
pub(super) type Fetched = Option<Arc<Inventory>>;

/// Fetches each new inventory from whichever other member is the source.
pub(super) async fn fetch_inventories(parts: EligibilityParts, fetched: watch::Sender<Fetched>) {
    let mut view = parts.view.clone();
    loop {
        let source = view.borrow().as_ref().map(|view| view.source.clone());
        let fetching = async {
            while let Some(source) = source.as_ref().filter(|source| **source != parts.config.name)
            {
                if let Err(error) = fetch_from(&parts, source, &fetched).await {
                    tracing::debug!(error = causes(&*error), "no inventory from the source");
                }
                sleep(RETRY).await;
            }
            std::future::pending::<()>().await;
        };
        let moved = view.wait_for(|view| view.as_ref().map(|view| &view.source) != source.as_ref());
        tokio::select! {
            () = fetching => {}
            moved = moved => if moved.is_err() { return },
        }
    }
}

async fn fetch_from(
    parts: &EligibilityParts,
    source: &MemberName,
    fetched: &watch::Sender<Fetched>,
) -> anyhow::Result<()> {
    let mut peer = Peer::connect(&parts.view, &parts.identity, source).await?;
    let mut known = None;
    loop {
        if let Some(inventory) = peer.ask::<Option<Inventory>>(Inquiry::Inventory { known }).await?
        {
            known = Some(inventory.id);
            fetched.send_replace(Some(Arc::new(inventory)));
        }
    }
}
