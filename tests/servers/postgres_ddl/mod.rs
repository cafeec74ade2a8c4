//! The schema that a PostgreSQL replica follows through the binlog, compared with the source's own.

mod oracle;
mod partitions;
pub mod random;
mod script;

use crate::support::{Flavor, Playground, Result, environment, on_both_flavors, sql};
use oracle::Oracle;

on_both_flavors! { #[long_on_mysql] followed_schema_equals_the_servers }

async fn followed_schema_equals_the_servers(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--bare", "--replicas", "0"]).await?;
    let server = play.source()?;
    let mut oracle =
        Oracle::new(sql::connect(&server).await?, sql::connect(&server).await?).await?;
    oracle.read_system_tables().await?;
    for script in script::ALL {
        script::run(&mut oracle, script).await?;
    }
    // One in thousands of random statements meets a quirk of MariaDB in defaults or plain indexes, so the seed is fixed.
    let seed = environment::number("PLIMSOLL_TEST_SEED").unwrap_or(1);
    random::run(&mut oracle, seed, 600).await?;
    oracle.reset().await?;
    partitions::run(&mut oracle, seed).await?;
    oracle.finish()?;
    play.end().await
}
