//! The source is killed at a random moment of a migration that alternates DDL with large transactions.
//!
//! `PLIMSOLL_TEST_FAULTS` sets the number of kills. Each has a new cluster, since a tail with DDL cannot be undone.

use std::time::Duration;

use mysql_async::prelude::Queryable;

use super::failover::given_up;
use crate::support::environment::{self, FAULTS};
use crate::support::operator::{self, SOON};
use crate::support::random::Choices;
use crate::support::{Flavor, Result, Signal, compare, ensure, run_within, sql, wait};

fn run(flavor: Flavor) {
    let kills: u32 = environment::number(FAULTS).unwrap_or(1);
    run_within(Duration::from_secs(300) * kills, flavor, async |flavor| {
        let mut choices = Choices::new("scale");
        for _ in 0..kills {
            Box::pin(kill_during_migration(flavor, Duration::from_millis(choices.pick(200..3000))))
                .await?;
        }
        Ok(())
    });
}

mod mariadb {
    #[test]
    fn a_migration_survives_the_sources_death() {
        super::run(super::Flavor::Mariadb);
    }
}

mod mysql {
    #[test]
    fn a_migration_survives_the_sources_death_long() {
        super::run(super::Flavor::Mysql);
    }
}

async fn kill_during_migration(flavor: Flavor, after: Duration) -> Result<()> {
    let play = super::with_large_table(flavor).await?;
    let (mut session, replicas) = (sql::connect(&play.source()?).await?, play.replicas()?);
    let migration = tokio::spawn(async move {
        let mut acknowledged = 0;
        loop {
            let statement = match acknowledged % 4 {
                0 => "UPDATE d.t SET n = n + 1".to_owned(),
                _ => format!("ALTER TABLE d.gate ADD c{acknowledged} INT, FORCE"),
            };
            if session.query_drop(statement).await.is_err() {
                return acknowledged;
            }
            acknowledged += 1_u64;
        }
    });
    tokio::time::sleep(after).await;
    ensure!(!migration.is_finished(), "the migration has failed by itself");
    play.signal("s1", Signal::Kill).await?;
    let acknowledged = migration.await?;
    let source = play.server(&operator::protected(&play, "s1").await?)?;
    let updates: Vec<u64> = sql::rows(&source, "SELECT DISTINCT n FROM d.t").await?;
    ensure!(updates.len() == 1, "a transaction is applied in part: {updates:?}");
    let columns = "SELECT COUNT(*) - 2 FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'd' AND TABLE_NAME = 'gate'";
    let applied = updates[0] + sql::number(&source, columns).await?;
    ensure!(
        (acknowledged..=acknowledged + 1).contains(&applied),
        "{applied} of {acknowledged} statements"
    );
    sql::run(&source, &["UPDATE d.t SET n = -1 WHERE id = 1"]).await?;
    wait::until("both are equal", SOON, async || compare::equal(&replicas[0], &replicas[1]).await)
        .await?;
    ensure!(given_up(&play).await? == 0);
    play.end().await
}
