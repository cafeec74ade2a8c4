//! Repeats a former source's transactions at the current source: in one transaction, and only once.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use plimsoll_coordinator::MemberStatus;
use plimsoll_node::config::{Secret, ServerConfig, TlsMode};

use super::refused;
use crate::agent::replay::Step;
use crate::client::agents::source_address;
use crate::feed::sql::SESSION;
use crate::server::{self, Session, quote};

/// Longer than the default `innodb_lock_wait_timeout`.
const WITHIN: Duration = Duration::from_secs(60);
const DUPLICATE_KEY: u16 = 1062;

/// How --replay logs in at the source.
#[derive(Debug, clap::Args)]
pub(super) struct Login {
    /// With --replay: an account at the source with SELECT, INSERT, UPDATE, DELETE and TRIGGER on the
    /// changed tables and on plimsoll.*, such as the agent's.
    #[arg(long, value_name = "NAME", requires = "replay")]
    user: Option<String>,
    /// With --replay: file with the account's password.
    #[arg(long, value_name = "FILE", requires = "replay")]
    password_file: Option<PathBuf>,
    /// Address of the source's server. Default: the address that its agent reports.
    #[arg(long, value_name = "HOST:PORT", requires = "replay")]
    source: Option<String>,
    /// Connect to the source with TLS, and verify its certificate against this CA.
    #[arg(long, value_name = "FILE", requires = "replay")]
    source_ca: Option<PathBuf>,
}

/// Returns `false` if the tail `id` was replayed before.
pub(super) fn run(
    login: &Login,
    source: &MemberStatus,
    id: &str,
    steps: &[Step],
) -> anyhow::Result<bool> {
    let (user, file) = (login.user.clone().zip(login.password_file.as_ref()))
        .context("--replay needs --user and --password-file")?;
    let password =
        Secret::from_password_file(file).with_context(|| format!("--password-file {file:?}"))?;
    let (host, port) = source_address(source, login.source.as_deref())?;
    let tls = login.source_ca.clone().map_or(TlsMode::Auto, |ca| TlsMode::VerifyCa { ca });
    let server = ServerConfig { host, port, user, password, tls, ..Default::default() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut session = Session::open(&server, WITHIN).await?;
        check(&mut session, &source.name, steps).await?;
        let replayed = replay(&mut session, id, steps).await;
        // Rolls back unless it has committed.
        session.close().await;
        replayed
    })
}

async fn check(session: &mut Session, source: &str, steps: &[Step]) -> anyhow::Result<()> {
    let member =
        session.value("SELECT member FROM plimsoll.checkpoint WHERE role='source'").await?;
    if member.as_deref() != Some(source) || server::is_read_only(session).await? {
        return Err(refused(format!(
            "the server there is not the writable source {source}: check --source and `plimsoll status`"
        )));
    }
    let tables: BTreeSet<_> = steps.iter().map(|step| (&step.database, &step.table)).collect();
    for (database, table) in tables {
        let (schema, name) = (quote(database), quote(table));
        let obstacle = format!(
            "SELECT 'has triggers, which would run a second time' FROM information_schema.TRIGGERS \
             WHERE EVENT_OBJECT_SCHEMA={schema} AND EVENT_OBJECT_TABLE={name} UNION ALL \
             SELECT 'is not transactional' FROM information_schema.TABLES t \
             JOIN information_schema.ENGINES e ON e.ENGINE=t.ENGINE \
             WHERE TABLE_SCHEMA={schema} AND TABLE_NAME={name} AND e.TRANSACTIONS<>'YES'"
        );
        if let Some(why) = session.value(obstacle).await? {
            return Err(by_hand(&format!("table {database:?}.{table:?} {why}")));
        }
    }
    Ok(())
}

async fn replay(session: &mut Session, id: &str, steps: &[Step]) -> anyhow::Result<bool> {
    // This table of idempotency keys is replicated, so a second run finds the row at any source.
    let key = quote(&format!("plimsoll rejoin {id}"));
    let begin = format!(
        "{SESSION}; BEGIN; INSERT INTO plimsoll.requests (id, digest, answer) \
         VALUES (SHA2({key}, 256), UNHEX(SHA2({key}, 256)), '')"
    );
    match session.execute(begin).await {
        Err(error) if error.number() == Some(DUPLICATE_KEY) => return Ok(false),
        begun => begun?,
    };
    for Step { transaction, database, table, sql } in steps {
        let why = match session.execute(sql).await {
            Ok(rows) if rows.iter().sum::<u64>() == 1 => continue,
            Ok(_) => "its row has been changed or deleted at the source".to_owned(),
            Err(error) if error.number().is_some() => error.to_string(),
            Err(error) => return Err(error.into()),
        };
        return Err(by_hand(&format!("{transaction} conflicts in {database:?}.{table:?}: {why}")));
    }
    let unknown = "the replay may or may not be committed; it is safe to run the command again";
    session.execute("COMMIT").await.context(unknown)?;
    Ok(true)
}

fn by_hand(why: &str) -> anyhow::Error {
    refused(format!(
        "nothing was replayed: {why}. Repeat the changes that you want by hand, then use --drop"
    ))
}
