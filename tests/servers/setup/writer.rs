//! An application that keeps inserting into one server, through its restarts.

use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use mysql_async::OptsBuilder;
use mysql_async::prelude::Queryable;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::host::{Host, STEP_TIMEOUT};
use crate::support::{Result, ensure, sql, wait};

const PAUSE: Duration = Duration::from_millis(50);

/// Shared, so that a test's next writer does not first fail on every row of the earlier ones.
static NEXT_ID: AtomicU32 = AtomicU32::new(1);

/// What the source holds before Plimsoll is set up.
pub const EXISTING_DATA: &str = "CREATE DATABASE shop; \
    CREATE TABLE shop.orders (id INT PRIMARY KEY); \
    CREATE TABLE shop.items (id INT PRIMARY KEY, name VARCHAR(20) CHARACTER SET utf8mb4); \
    INSERT INTO shop.items VALUES (1, 'rope'), (2, 'Anker ⚓'); \
    CREATE VIEW shop.names AS SELECT name FROM shop.items; \
    CREATE USER app@localhost IDENTIFIED BY 'app'; GRANT SELECT, INSERT ON shop.* TO app@localhost";

pub struct Writer {
    /// The ids whose INSERT returned OK.
    acknowledged: watch::Receiver<Vec<u32>>,
    _task: JoinSet<()>,
}

/// The application's login, which `read_only` applies to.
pub fn login(socket: &Path) -> OptsBuilder {
    OptsBuilder::default().socket(socket.to_str()).user(Some("app")).pass(Some("app"))
}

impl Writer {
    pub fn start(host: &Host) -> Writer {
        let (options, mut task) = (login(&host.socket()), JoinSet::new());
        let (record, acknowledged) = watch::channel(Vec::new());
        task.spawn(async move {
            let mut session = None;
            loop {
                let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(PAUSE).await;
                if session.is_none() {
                    session = sql::open(options.clone()).await.ok();
                }
                let Some(open) = &mut session else { continue };
                match open.query_drop(format!("INSERT INTO shop.orders VALUES ({id})")).await {
                    Ok(()) => record.send_modify(|ids| ids.push(id)),
                    Err(_) => session = None,
                }
            }
        });
        Writer { acknowledged, _task: task }
    }

    /// Waits for some more acknowledged writes.
    pub async fn goes_on(&self) -> Result<()> {
        let wanted = self.acknowledged.borrow().len() + 3;
        wait::until("the application writes", STEP_TIMEOUT, async || {
            ensure!(self.acknowledged.borrow().len() >= wanted, "no new writes");
            Ok(())
        })
        .await
    }

    /// Stops writing, and checks that `host` has every acknowledged row.
    pub async fn finish_at(self, host: &Host<'_>) -> Result<()> {
        let acknowledged = self.acknowledged.borrow().clone();
        let found: Vec<u32> =
            host.root().await?.query("SELECT id FROM shop.orders WHERE id >= 0").await?;
        let lost: Vec<_> = acknowledged.iter().filter(|id| !found.contains(id)).collect();
        ensure!(lost.is_empty(), "{} lacks {lost:?}", host.name);
        Ok(())
    }
}
