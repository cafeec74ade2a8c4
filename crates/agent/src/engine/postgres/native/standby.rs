//! A standby's side: from where it gets its WAL.

use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::config::{Secret, ServerConfig};
use plimsoll_postgres::client::Client;
use plimsoll_postgres::directory::copy::{conninfo, quote};
use plimsoll_postgres::facts::State;
use plimsoll_postgres::session::Session;
use plimsoll_postgres::{Kind, NAME, literal};
use tokio::time::{Instant, sleep, timeout};

use crate::engine::native::NativeParts;
use crate::engine::native::request::{Upstream, refused};
use crate::engine::postgres::former_settings as settings;
use crate::engine::postgres::replica::slots::sync::drop_copies;
use crate::engine::postgres::server::Server;
use crate::engine::postgres::stored::NativeSlot;
use crate::state::Phase;

/// The timeout of each of three steps, within the command's 180 s.
const STEP: Duration = Duration::from_secs(50);
const POLL: Duration = Duration::from_millis(50);

fn login(server: &Server, upstream: &Upstream) -> ServerConfig {
    let Upstream { host, port, user, password } = upstream.clone();
    ServerConfig {
        host,
        port,
        user,
        password: Secret::new(password),
        ..server.config().connection.clone()
    }
}

/// Tries the role that `plimsoll detach` was given, and the standby. Changes nothing.
pub(crate) async fn can_replicate(server: &Server, upstream: &Upstream) -> Result<(), Error> {
    if let Err(error) = Box::pin(Session::connect(server.config())).await {
        return refused(format!("its own server does not answer: {error}"));
    }
    let login = login(server, upstream);
    match Client::connect(&login).await {
        Ok(client) => client.close().await,
        Err(error)
            if error.kind == Kind::Login
                && Box::pin(server.directory.libpq_can_replicate(&login)).await => {}
        Err(error) => refused(format!(
            "role {:?} cannot replicate: {error}. It needs REPLICATION, and a line for replication in the source's \
             pg_hba.conf; also check --password-file and --source",
            upstream.user
        ))?,
    }
    Ok(())
}

/// Makes the standby stream from `upstream`. After a failure the agent feeds it again.
pub(crate) async fn follow(
    parts: &NativeParts,
    server: &Server,
    upstream: &Upstream,
) -> Result<String, Error> {
    let name = &parts.config.name;
    let (session, _) = server.connect().await?;
    let state = State::read(&session).await?;
    if !state.in_recovery
        || server.tail().is_some()
        || server.step().is_some()
        || parts.shared.now().seeding.is_some()
    {
        refused::<()>(format!(
            "{name} is not a standby of the source now; `plimsoll status` says why"
        ))?;
    }
    let was_detached = server.stored.borrow().detached;
    server.store(|stored| stored.detached = true)?;
    let switch = async {
        let mut agent = parts.shared.watch();
        if timeout(STEP, agent.wait_for(|now| now.phase == Phase::Detached)).await.is_err() {
            refused::<()>(format!("the agent of {name} is still busy with its server: retry"))?;
        }
        if State::read(&session).await?.primary_conninfo != server.conninfo() {
            return Ok(format!("{name} replicates natively already"));
        }
        Box::pin(switch(server, &session, upstream)).await
    };
    let done = switch.await;
    if done.is_err() {
        server.store(|stored| {
            stored.detached = was_detached && state.primary_conninfo != server.conninfo()
        })?;
    }
    done
}

async fn switch(server: &Server, session: &Session, upstream: &Upstream) -> Result<String, Error> {
    let (name, own) = (&server.member, server.config());
    let at_source =
        ServerConfig { host: upstream.host.clone(), port: upstream.port, ..own.connection.clone() };
    let source = Session::connect_to(&at_source, &own.database).await?;
    // Until this session ends, the source keeps its WAL from its last checkpoint on.
    let bridge = format!("plimsoll_detach_{:08x}", rand::random::<u32>());
    let kept = source
        .value(&format!(
            "SELECT lsn FROM pg_create_physical_replication_slot('{bridge}', true, true)"
        ))
        .await?;
    let replayed = format!("SELECT pg_last_wal_replay_lsn() >= {}", literal(&kept));
    until(session, &replayed, &format!("{name} has not replayed the WAL that the source no longer keeps; retry when it has caught up")).await?;

    let mut former = settings::former(server, session).await?;
    let slot = settings::effective(session, &former, "primary_slot_name").await?;
    if !slot.is_empty() {
        // So the agent drops it if it feeds this standby again.
        let native = NativeSlot { name: slot.clone(), upstream: Some(upstream.address()) };
        server.store(|stored| stored.native_slot = Some(native))?;
        let (slot, all) = (literal(&slot), "SELECT slot_name FROM pg_replication_slots");
        source.rows(&format!("SELECT pg_copy_physical_replication_slot('{bridge}', {slot}, false) WHERE {slot} NOT IN ({all})")).await?;
    }
    let application = application_name(server, session, &former).await?;
    let native = format!(
        "{} password={}",
        conninfo(&login(server, upstream), &application),
        quote(&upstream.password)
    );
    settings::set(&mut former, "primary_conninfo", native);
    // The statement has the password, and DDL may be logged.
    session.rows("SET log_statement=none; SET log_min_duration_statement=-1; SET log_min_error_statement=panic").await?;
    let replaced = server.stored.borrow().replaced.clone();
    settings::restore(server, session, &former).await?;

    let end = source.value("SELECT pg_current_wal_flush_lsn()").await?;
    let streams = format!(
        "SELECT status='streaming' AND sender_host NOT LIKE '/%' AND pg_last_wal_receive_lsn() >= {} FROM pg_stat_wal_receiver",
        literal(&end)
    );
    if let Err(error) = until(
        session,
        &streams,
        &format!("{name} does not stream from the source; its server's log says why"),
    )
    .await
    {
        server.store(|stored| stored.replaced = replaced)?;
        return Err(error);
    }
    drop_copies(server, session).await?;
    let slot = match slot.as_str() {
        "" => "without a slot, so wal_keep_size decides how far it may fall behind".to_owned(),
        slot => format!("with the slot {slot}"),
    };
    Ok(format!("{name} replicates natively from {}, {slot}", upstream.address()))
}

/// The name that the standby had at its primary, which `synchronous_standby_names` may list. Otherwise the member's.
async fn application_name(
    server: &Server,
    session: &Session,
    former: &[(&str, Option<String>)],
) -> Result<String, Error> {
    let before = settings::effective(session, former, "primary_conninfo").await?;
    let sql = format!(
        r"SELECT coalesce(substring(conninfo FROM 'application_name\s*=\s*''([^'']+)'''),
            substring(conninfo FROM 'application_name\s*=\s*([^''\s&]+)'), nullif(current_setting('cluster_name'), ''), 'walreceiver')
          FROM (VALUES ({}::text)) given(conninfo)",
        literal(&before.replace("fallback_application_name", ""))
    );
    let name =
        if before.is_empty() { server.member.to_string() } else { session.value(&sql).await? };
    Ok(if name.eq_ignore_ascii_case(NAME) { "walreceiver".to_owned() } else { name })
}

async fn until(session: &Session, condition: &str, otherwise: &str) -> Result<(), Error> {
    let began = Instant::now();
    while !session.holds(condition).await? {
        if began.elapsed() > STEP {
            refused::<()>(otherwise)?;
        }
        sleep(POLL).await;
    }
    Ok(())
}

/// Lets the agent take the standby over, as it does at its first start.
pub(crate) async fn take(parts: &NativeParts, server: &Server) -> Result<String, Error> {
    let (name, mut agent) = (&parts.config.name, parts.shared.watch());
    server.store(|stored| stored.detached = false)?;
    let settled = agent.wait_for(|now| now.serving || now.phase == Phase::NativeSynchronous);
    let settled = timeout(STEP, settled).await.is_ok();
    let now = parts.shared.now();
    if !settled {
        let alarms: Vec<&str> = now.alarms.values().map(|alarm| &*alarm.text).collect();
        refused::<()>(format!(
            "{name} does not get its WAL from its agent yet ({}): {}",
            now.phase,
            alarms.join(". ")
        ))?;
    }
    Ok(match now.serving {
        true => format!("{name} gets its WAL from its agent"),
        false => {
            format!("{name} stays a native standby until the source's COMMITs wait for the quorum")
        }
    })
}
