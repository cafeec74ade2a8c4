//! Clients that write transactions in sequence to any writable server, and record which COMMITs returned.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};
use turmoil::net::TcpStream;

use super::layout::{Layout, cluster};
use crate::agent::simulated::CLIENTS;
use crate::report::RouterPorts;
use crate::router::fleet::Fleet;
use crate::wire::{Identity, PeerRole};

/// A COMMIT that takes longer is given up: it may have happened or not.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
const CONNECT: Duration = Duration::from_millis(300);
const PAUSE: Duration = Duration::from_millis(50);

/// A transaction whose COMMIT has returned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Acknowledged {
    pub number: u64,
    /// When it began and returned, in the simulation's time.
    pub from: Duration,
    pub to: Duration,
}

/// Shared by all clients. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub(super) struct Ledger(Arc<Mutex<Pages>>);

#[derive(Debug, Default)]
pub(super) struct Pages {
    last: u64,
    pub acknowledged: Vec<Acknowledged>,
}

impl Ledger {
    pub fn pages(&self) -> MutexGuard<'_, Pages> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn next(&self) -> u64 {
        let mut pages = self.pages();
        pages.last += 1;
        pages.last
    }
}

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

/// Writes until its machine is gone.
pub(super) async fn write(ledger: Ledger, servers: Vec<String>) {
    for server in servers.iter().cycle() {
        let connecting = TcpStream::connect((server.as_str(), CLIENTS));
        if let Ok(Ok(stream)) = timeout(CONNECT, connecting).await {
            let _ = session(&ledger, stream).await;
        }
        sleep(PAUSE).await;
    }
}

/// The router's choice of the source and its reports are the product's. Its proxying of SQL is left out.
pub(super) async fn write_through_router(ledger: Ledger, layout: Layout) {
    let identity = Identity::new(&cluster(), PeerRole::Router, "router").unwrap();
    let ports = RouterPorts {
        listen: Some("0.0.0.0:6446".to_owned()),
        in_service: true,
        ..RouterPorts::default()
    };
    let fleet = Fleet::start_with(layout.agent_config(0).coordinators, identity, ports, None);
    tokio::spawn(fleet.clone().check_reachability(|| false));
    loop {
        if let Ok(source) = fleet.source()
            && let Ok(Ok(stream)) =
                timeout(CONNECT, TcpStream::connect((&*source.host, CLIENTS))).await
        {
            let _ = session(&ledger, stream).await;
        }
        sleep(PAUSE).await;
    }
}

/// Returns when a COMMIT fails or times out.
async fn session(ledger: &Ledger, mut stream: TcpStream) -> std::io::Result<()> {
    loop {
        let (number, from) = (ledger.next(), now());
        let committed = async {
            stream.write_u64(number).await?;
            stream.read_u64().await
        };
        let answer = timeout(COMMIT_TIMEOUT, committed).await.map_err(std::io::Error::other)??;
        assert_eq!(answer, number);
        ledger.pages().acknowledged.push(Acknowledged { number, from, to: now() });
        sleep(PAUSE).await;
    }
}
