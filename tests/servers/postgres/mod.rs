//! PostgreSQL as a replica. The helpers are in `tests/support/postgres/`.
//!
//! ```text
//! let play = Playground::start_with_postgres(flavor, &["--witnesses", "1"]).await?;
//! sql::run(&play.source()?, &["CREATE DATABASE shop", ...]).await?;
//! let pg = play.pg1();
//! pg.caught_up().await?;
//! ensure!(pg.rows("SELECT id, note FROM shop.orders").await? == ["1|NULL"]);
//! let client = pg.connect(Role::Owner).await?;      // or Reader, Superuser
//! pg.alarm("shop.orders").await?;                   // also status() and alarms()
//! pg.configure("exclude = ['shop.tmp_*']").await?;  // or reconfigure(from, to); both restart the agent
//! play.signal("pg1", Signal::Kill).await?;          // or "pg1-agent"
//! play.restart("pg1").await?;
//! play.end().await
//! ```
//!
//! - `--postgres-option` adds a line to postgresql.conf, and `--postgres-agent-option` to `[agent.postgres]`.
//! - For data that exists before the first copy, pass `--bare`, write, and start the coordinator and the agents
//!   with `operator::start`.
//! - `Standalone::start` gives a server outside any cluster.
//! - `PLIMSOLL_TEST_POSTGRES_VERSION=18` chooses the version.

mod cluster;
mod detach;
mod doctor;
mod join;
pub mod playground;
mod verify;
mod views;
mod cascades;
mod copies;
mod ddl;
mod options;
mod pause;
mod random;
mod script;
mod ranges;
mod stops;
mod values;
