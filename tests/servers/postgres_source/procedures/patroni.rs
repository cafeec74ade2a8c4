//! A synchronous Patroni cluster moves while a client writes.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;
use tokio_postgres::Config;
use tokio_util::task::AbortOnDropHandle;

use super::operator::{DB1, DB2, DB3, Operator, with_page};
use crate::servers::setup::host::STEP_TIMEOUT;
use crate::support::postgres::connect;
use crate::support::{Context, Result, ensure};

const PAUSE: Duration = Duration::from_millis(20);
const PATRONIS_SLOTS: &str = "SELECT count(*) FROM pg_replication_slots WHERE slot_name ~ '^db'";

#[test]
fn a_writer_is_disconnected_once_and_loses_nothing_long() {
    with_page("patroni", async |operator| {
        let config = start_patroni(operator).await?;
        let (sender, mut ledger) = watch::channel(Ledger::default());
        let _writer = AbortOnDropHandle::new(tokio::spawn(write(config, sender)));
        one_more(&mut ledger).await?;
        for (step, expected) in [("1.", 1), ("2.", 1), ("3.", 2), ("4.", 2)] {
            operator.follow(step).await?;
            let sessions = one_more(&mut ledger).await?.sessions;
            ensure!(sessions == expected, "the writer has had {sessions} sessions after {step}");
        }
        for server in &operator.hosts[..DB3] {
            server.until_sql(PATRONIS_SLOTS, "0").await?;
            let source = "SELECT source FROM pg_settings WHERE name = 'max_connections'";
            server.until_sql(source, "configuration file").await?;
        }
        operator.fail_over(DB2, DB1).await?;
        let ids = one_more(&mut ledger).await?.acknowledged;
        let lost = format!("SELECT unnest(ARRAY{ids:?}) EXCEPT SELECT id FROM orders");
        let lost = operator.hosts[DB1].sql(&[&lost]).await?;
        ensure!(lost.is_empty(), "acknowledged orders are lost: {lost}");
        Ok(())
    });
}

/// Returns the application's multi-host URL.
async fn start_patroni(operator: &mut Operator<'_>) -> Result<Config> {
    operator.start_daemon(DB3, "run_etcd")?;
    operator.start_daemon(DB1, "run_patroni")?;
    operator.hosts[DB1].until_sql("SELECT 1", "1").await?;
    operator.start_daemon(DB2, "run_patroni")?;
    let [db1, db2, _] = &operator.hosts;
    db1.until_sql("SELECT sync_state FROM pg_stat_replication", "sync").await?;
    db2.until_sql(PATRONIS_SLOTS, "1").await?;
    db1.sql(&["CREATE TABLE orders (id int PRIMARY KEY)"]).await?;
    let hosts = format!("{},{}", db1.host.address_for_tests()?, db2.host.address_for_tests()?);
    Ok(format!("postgres://nobody:secret@{hosts}/postgres?target_session_attrs=read-write")
        .parse()?)
}

#[derive(Clone, Default)]
struct Ledger {
    acknowledged: Vec<u32>,
    sessions: u32,
}

async fn write(config: Config, ledger: watch::Sender<Ledger>) {
    let mut ids = 1..;
    loop {
        sleep(PAUSE).await;
        let Ok(client) = connect(&config).await else { continue };
        ledger.send_modify(|ledger| ledger.sessions += 1);
        while let Some(id) = ids.next()
            && client.batch_execute(&format!("INSERT INTO orders VALUES ({id})")).await.is_ok()
        {
            ledger.send_modify(|ledger| ledger.acknowledged.push(id));
            sleep(PAUSE).await;
        }
    }
}

/// Waits for the next acknowledged order.
async fn one_more(ledger: &mut watch::Receiver<Ledger>) -> Result<Ledger> {
    let before = ledger.borrow().acknowledged.len();
    let grown = ledger.wait_for(|now| now.acknowledged.len() > before);
    Ok(tokio::time::timeout(STEP_TIMEOUT, grown).await.context("the writer is stuck")??.clone())
}
