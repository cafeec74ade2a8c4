//! The operator's actions. Each starts from a whole, protected cluster.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use tokio::time::sleep;

use super::as_dba;
use super::watch::Watch;
use crate::support::operator::{self, start, stop, subcommand};
use crate::support::playground::Server;
use crate::support::random::Choices;
use crate::support::{Context, Flavor, Playground, Result, Signal, compare, ensure, sql};

/// How long a lock, a mode or a setting stays.
const A_WHILE: Duration = Duration::from_secs(1);
const PROCESSES: [&str; 4] = ["coordinator-1", "s1-agent", "s2-agent", "s3-agent"];

#[derive(Debug, Clone, Copy)]
pub enum Action {
    RebootSource,
    RebootReplica,
    RollingRestart,
    StopAndStartAll,
    RotateAndPurge,
    BackupLock,
    CancelQueries,
    ChangeGlobals,
    ReleaseAndReturn,
    PauseAndSwitchOver,
    ProtectOffAndOn,
}

pub const ACTIONS: [Action; 11] = [
    Action::RebootSource,
    Action::RebootReplica,
    Action::RollingRestart,
    Action::StopAndStartAll,
    Action::RotateAndPurge,
    Action::BackupLock,
    Action::CancelQueries,
    Action::ChangeGlobals,
    Action::ReleaseAndReturn,
    Action::PauseAndSwitchOver,
    Action::ProtectOffAndOn,
];

pub async fn run(
    action: Action,
    play: &Playground,
    flavor: Flavor,
    watch: &Watch,
    random: &mut Choices,
) -> Result<()> {
    let source = as_dba(play.source()?);
    let replica = as_dba(random.one_of(&play.replicas()?));
    let either = if random.pick(0..2) == 0 { &source } else { &replica };
    let mut processes = PROCESSES;
    random.shuffle(&mut processes);
    match action {
        Action::RebootSource => reboot(play, &source, random).await,
        Action::RebootReplica => reboot(play, &replica, random).await,
        Action::RollingRestart => start(play, &processes).await,
        Action::StopAndStartAll => {
            stop(play, &processes, Signal::Terminate).await?;
            start(play, &processes).await?;
            watch.reset_stall();
            Ok(())
        }
        Action::RotateAndPurge => purge(play, &source).await,
        Action::BackupLock => back_up(either, flavor, watch, random).await,
        Action::CancelQueries => cancel(&source).await,
        Action::ChangeGlobals => change_global(play, either, random).await,
        Action::ReleaseAndReturn => {
            stop(play, &processes, Signal::Kill).await?;
            operator::release(play, &source.name).await?;
            sleep(A_WHILE).await;
            start(play, &processes).await?;
            protect(play, &source).await
        }
        Action::PauseAndSwitchOver => {
            subcommand(play, &["pause"]).await?;
            compare::caught_up(play).await?;
            operator::switchover(play, &replica.name).await?;
            subcommand(play, &["resume"]).await.map(drop)
        }
        Action::ProtectOffAndOn => {
            subcommand(play, &["protect", "off"]).await?;
            start(play, &processes[..1]).await?;
            protect(play, &source).await
        }
    }
}

async fn protect(play: &Playground, source: &Server) -> Result<()> {
    let ready = |now: &serde_json::Value| now["healthy"] == true && now["waiting_for"][0].is_null();
    let now = operator::status(play, "the cluster is back", ready).await?;
    ensure!(now["source"] == source.name, "the source has changed: {now}");
    subcommand(play, &["protect", "on"]).await.map(drop)
}

async fn reboot(play: &Playground, server: &Server, random: &mut Choices) -> Result<()> {
    let agent = format!("{}-agent", server.name);
    let mut both = [agent.as_str(), server.name.as_str()];
    random.shuffle(&mut both);
    stop(play, &both, Signal::Terminate).await?;
    operator::protected(play, &server.name).await?;
    random.shuffle(&mut both);
    start(play, &both).await
}

async fn purge(play: &Playground, source: &Server) -> Result<()> {
    sql::run(source, &["FLUSH LOCAL BINARY LOGS"]).await?;
    sleep(A_WHILE).await;
    let files: Vec<mysql_async::Row> = sql::rows(source, "SHOW BINARY LOGS").await?;
    let newest: String = files.last().and_then(|row| row.get(0)).context("no binlog")?;
    sql::run(source, &[&format!("PURGE BINARY LOGS TO '{newest}'")]).await?;
    play.restart(&format!("{}-agent", source.name)).await
}

async fn back_up(
    server: &Server,
    flavor: Flavor,
    watch: &Watch,
    random: &mut Choices,
) -> Result<()> {
    let lock = match (random.pick(0..2), flavor) {
        (0, _) => "FLUSH TABLES WITH READ LOCK",
        (_, Flavor::Mariadb) => "BACKUP STAGE START; BACKUP STAGE BLOCK_COMMIT",
        (_, Flavor::Mysql) => "LOCK INSTANCE FOR BACKUP",
    };
    let mut conn = sql::connect(server).await?;
    conn.query_drop(lock).await?;
    sleep(A_WHILE * 2).await;
    conn.disconnect().await?;
    if server.role == "source" {
        watch.reset_stall();
    }
    Ok(())
}

/// As pt-kill does.
async fn cancel(source: &Server) -> Result<()> {
    let mut conn = sql::connect(source).await?;
    let running =
        "SELECT id FROM information_schema.processlist WHERE user = 'player' AND info IS NOT NULL";
    let mut cancelled = 0;
    while cancelled < 20 {
        for id in conn.query::<u64, _>(running).await? {
            // The session may have ended meanwhile.
            cancelled += u32::from(conn.query_drop(format!("KILL QUERY {id}")).await.is_ok());
        }
        sleep(A_WHILE / 10).await;
    }
    Ok(conn.disconnect().await?)
}

/// The agent is restarted, so that its sessions begin with the new value.
async fn change_global(play: &Playground, server: &Server, random: &mut Choices) -> Result<()> {
    let globals = [
        ("sql_mode", "'ANSI_QUOTES,NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH'", "DEFAULT"),
        ("sync_binlog", "0", "1"),
        ("time_zone", "'+05:45'", "DEFAULT"),
        ("sql_safe_updates", "1", "0"),
        ("wait_timeout", "2", "DEFAULT"),
        ("default_storage_engine", "MyISAM", "InnoDB"),
    ];
    let (name, value, back) = random.one_of(&globals);
    sql::run(server, &[&format!("SET GLOBAL {name} = {value}")]).await?;
    play.restart(&format!("{}-agent", server.name)).await?;
    super::whole(play).await.with_context(|| format!("with {name} = {value}"))?;
    sql::run(server, &[&format!("SET GLOBAL {name} = {back}")]).await
}
