//! KILL ends the statement or session that is meant and no other, by any id and through any router.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use tokio::task::JoinHandle;

use super::clients::{python, run, script};
use super::reads::tokens::status;
use super::{connect, options};
use crate::support::operator::{SOON, subcommand};
use crate::support::playground::{Router, Server};
use crate::support::{
    Context, Flavor, Playground, Result, Signal, compare, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! { #[long_on_mysql] kill_ends_what_is_meant }

struct Cluster {
    play: Playground,
    servers: Vec<Server>,
    routers: Vec<Router>,
}

/// A read that waits for the lock on `k.t`.
struct Blocked {
    task: JoinHandle<(Conn, mysql_async::Result<()>)>,
    sql: String,
    server: Server,
    thread: u64,
}

async fn kill_ends_what_is_meant(flavor: Flavor) -> Result<()> {
    let cluster = Cluster::start(flavor).await?;
    let mut locks = Vec::new();
    for server in &cluster.servers {
        let mut lock = sql::connect(server).await?;
        lock.query_drop("LOCK TABLES k.t WRITE").await?;
        locks.push(lock);
    }
    let mut bystanders = Vec::new();
    for router in &cluster.routers {
        bystanders.push(cluster.block(connect(router).await?).await?);
    }
    for (index, router) in cluster.routers.iter().enumerate() {
        let mut killer = connect(router).await?;
        let context = || format!("through router {index}");
        by_every_id(&cluster, &mut killer).await.with_context(context)?;
        in_every_form(&cluster, &mut killer).await.with_context(context)?;
        only_with_the_privilege(&cluster, router).await.with_context(context)?;
    }
    killed_at_the_server(&cluster).await?;
    a_client_leaves(&cluster, flavor).await?;
    drop(locks);
    for bystander in bystanders {
        bystander.task.await?.1.context("a bystander")?;
    }
    while_it_waits_in_the_router(&cluster).await?;
    after_a_restart_of_the_source(&cluster).await?;
    cluster.play.end().await
}

impl Cluster {
    /// Both routers also have `guest`, without privileges, and `twin`, with the account of the first user.
    async fn start(flavor: Flavor) -> Result<Cluster> {
        let play = Playground::start_pair(flavor, &["--routers", "2"]).await?;
        let source = play.source()?;
        let guest = format!("CREATE USER guest IDENTIFIED BY '{}'", source.password);
        let table = "CREATE TABLE k.t (id INT PRIMARY KEY)";
        let grant = "GRANT SELECT ON k.* TO guest";
        sql::run(&source, &["CREATE DATABASE k", table, &guest, grant]).await?;
        compare::caught_up(&play).await?;
        for name in ["router-1", "router-2"] {
            let file = play.dir().join(format!("conf/{name}.toml"));
            let mut config: toml::Table = std::fs::read_to_string(&file)?.parse()?;
            let users = config["router"]["users"].as_array_mut().context("users")?;
            for (name, account) in [("guest", "guest"), ("twin", &source.user)] {
                let mut user = users[0].as_table().context("a user")?.clone();
                user.insert("name".to_owned(), name.into());
                user.insert("server_user".to_owned(), account.into());
                users.push(user.into());
            }
            std::fs::write(file, config.to_string())?;
            play.signal(name, Signal::Kill).await?;
            play.restart(name).await?;
        }
        let ready = play.ready()?;
        Ok(Cluster { play, servers: ready.servers, routers: ready.routers })
    }

    /// A session on the first router.
    async fn victim(&self) -> Result<Conn> {
        connect(&self.routers[0]).await
    }

    async fn block(&self, mut conn: Conn) -> Result<Blocked> {
        let sql = format!("SELECT {} FROM k.t", conn.id());
        let read = sql.clone();
        let task = tokio::spawn(async move {
            let result = conn.query_drop(read).await;
            (conn, result)
        });
        let found = async || self.find(&sql).await?.context("it has not arrived");
        let (server, thread) = wait::until("the read waits", SOON, found).await?;
        Ok(Blocked { task, sql, server, thread })
    }

    /// Where a statement waits for a lock.
    async fn find(&self, statement: &str) -> Result<Option<(Server, u64)>> {
        let look = format!(
            "SELECT id FROM information_schema.processlist \
             WHERE info = '{statement}' AND (state LIKE 'Waiting for table%' OR state = 'User lock')"
        );
        for server in &self.servers {
            if let Some(thread) = sql::rows(server, &look).await?.pop() {
                return Ok(Some((server.clone(), thread)));
            }
        }
        Ok(None)
    }

    async fn ended(&self, statement: &str) -> Result<()> {
        wait::until("the statement ends", SOON, async || {
            ensure!(self.find(statement).await?.is_none(), "{statement} still waits");
            Ok(())
        })
        .await
    }

    /// A read that was repeated elsewhere would wait there, and never return.
    async fn failed(&self, blocked: Blocked) -> Result<(Conn, Error)> {
        let ended = tokio::time::timeout(SOON, blocked.task).await;
        let (conn, result) = ended.context("the read goes on")??;
        self.ended(&blocked.sql).await?;
        Ok((conn, result.err().context("the read has succeeded")?))
    }

    async fn interrupted(&self, blocked: Blocked) -> Result<Conn> {
        let (mut conn, error) = self.failed(blocked).await?;
        ensure!(number(&error) == Some(1317), "{error}");
        conn.query_drop("SELECT 1").await.context("after KILL QUERY")?;
        Ok(conn)
    }
}

fn number(error: &Error) -> Option<u16> {
    if let Error::Server(error) = error { Some(error.code) } else { None }
}

async fn is_closed(mut conn: Conn) -> Result<()> {
    wait::until("the session ends", SOON, async || {
        ensure!(conn.ping().await.is_err_and(|error| number(&error).is_none()), "it goes on");
        Ok(())
    })
    .await
}

async fn by_every_id(cluster: &Cluster, killer: &mut Conn) -> Result<()> {
    let listed = "SELECT MAX(id) FROM information_schema.processlist WHERE info LIKE '%myself%'";
    let mut at_replica = 0;
    for kind in ["greeting", "signed", "SELECT CONNECTION_ID()", listed] {
        let mut conn = cluster.victim().await?;
        let id: i64 = match kind {
            "greeting" => conn.id().into(),
            "signed" => conn.id().cast_signed().into(),
            query => conn.query_first(query).await?.context("no id")?,
        };
        // A pool does this between two callers.
        conn.reset().await?;
        conn.query_drop("SET plimsoll_consistency = 'eventual'").await?;
        let blocked = cluster.block(conn).await?;
        at_replica += u32::from(blocked.server.role == "replica");
        killer.query_drop(format!("KILL QUERY {id}")).await.context(kind)?;
        let blocked = cluster.block(cluster.interrupted(blocked).await.context(kind)?).await?;
        killer.query_drop(format!("KILL {id}")).await.context(kind)?;
        is_closed(cluster.failed(blocked).await.context(kind)?.0).await.context(kind)?;
    }
    ensure!(at_replica > 0, "no read ran on the replica");

    let mut idle = cluster.victim().await?;
    idle.query_drop("BEGIN").await?;
    killer.query_drop(format!("KILL CONNECTION {}", idle.id())).await?;
    is_closed(idle).await.context("an idle session")
}

async fn in_every_form(cluster: &Cluster, killer: &mut Conn) -> Result<()> {
    let mut conn = cluster.victim().await?;
    let id = conn.id();
    conn.query_drop("DO GET_LOCK('mine', 0)").await?;
    let released: Option<u8> = conn.query_first("SELECT RELEASE_ALL_LOCKS()").await?;
    ensure!(released == Some(1), "{released:?} locks were released");

    let blocked = cluster.block(conn).await?;
    killer.exec_drop("KILL QUERY ?", (id,)).await?;
    let blocked = cluster.block(cluster.interrupted(blocked).await?).await?;
    killer.query_drop(format!("SET @before = {id} - 1")).await?;
    killer.query_drop("KILL QUERY @before + 1").await?;
    let mut conn = cluster.interrupted(blocked).await?;

    for (kill, expected) in [("KILL 4294967000", 1094), ("KILL QUERY CONNECTION_ID()", 1317)] {
        let refused = conn.query_drop(kill).await.err().context(kill)?;
        ensure!(number(&refused) == Some(expected), "{kill}: {refused}");
    }
    let direct = sql::connect(&cluster.play.source()?).await?;
    killer.query_drop(format!("KILL {}", direct.id())).await?;
    is_closed(direct).await.context("a direct client")
}

async fn only_with_the_privilege(cluster: &Cluster, router: &Router) -> Result<()> {
    let log_in = async |router, user| sql::open(options(router).user(Some(user))).await;
    let conn = cluster.victim().await?;
    let kill = format!("KILL QUERY {}", conn.id());
    let blocked = cluster.block(conn).await?;
    for user in ["guest", "twin"] {
        let refused = log_in(router, user).await?.query_drop(&kill).await.err().context(user)?;
        ensure!(number(&refused) == Some(1095), "{user}: {refused}");
    }
    ensure!(cluster.find(&blocked.sql).await?.is_some(), "it was killed all the same");
    let mut admin = connect(router).await?;
    admin.query_drop(kill).await?;
    cluster.interrupted(blocked).await?;

    let guest = log_in(&cluster.routers[0], "guest").await?;
    let kill = format!("KILL QUERY {}", guest.id());
    let blocked = cluster.block(guest).await?;
    admin.query_drop(kill).await?;
    cluster.interrupted(blocked).await.map(drop)
}

/// As pt-kill does it.
async fn killed_at_the_server(cluster: &Cluster) -> Result<()> {
    let blocked = cluster.block(cluster.victim().await?).await?;
    sql::run(&blocked.server, &[&format!("KILL {}", blocked.thread)]).await?;
    cluster.failed(blocked).await.map(drop)
}

async fn a_client_leaves(cluster: &Cluster, flavor: Flavor) -> Result<()> {
    let router = &cluster.routers[0];
    let client = |statements: &[&str]| {
        let mut command = python()?;
        command.arg(script("half_close.py")).args([&router.host, &router.user]);
        command.arg(router.port.to_string()).args(statements);
        command.env("CLIENT_PASSWORD", &router.password);
        anyhow::Ok(command)
    };
    let mut holder = sql::connect(&cluster.play.source()?).await?;
    holder.query_drop("DO GET_LOCK('held', 0)").await?;
    let mut waits = vec![r#"DO GET_LOCK("held", 600)"#];
    // MySQL does not look for the client while it waits for a table.
    if flavor == Flavor::Mariadb {
        waits.extend(["ALTER TABLE k.t ADD late INT", "SELECT 0 FROM k.t"]);
    }
    for statement in waits {
        let mut waiting = client(&["--stay", statement])?.kill_on_drop(true).spawn()?;
        let found = async || cluster.find(statement).await?.context("it has not arrived");
        wait::until("the statement waits", SOON, found).await?;
        waiting.kill().await?;
        cluster.ended(statement).await?;
    }
    // The last one needs no new connection, so the router passes it on at once.
    let statements = [
        "CREATE TABLE k.u (id INT KEY)",
        "INSERT INTO k.u VALUES (7)",
        "SELECT * FROM k.u",
        "SELECT id + 1 FROM k.u FOR UPDATE",
    ];
    let said = run(client(&statements)?, b"").await?;
    ensure!(said.starts_with("None\nNone\n((7,),)\n((8,),)\n"), "after a half-close: {said}");
    Ok(())
}

/// Without the source's agent no strong read can begin.
async fn while_it_waits_in_the_router(cluster: &Cluster) -> Result<()> {
    let mut killers = Vec::new();
    for router in &cluster.routers {
        killers.push(connect(router).await?);
    }
    let mut conn = cluster.victim().await?;
    conn.query_drop("SET plimsoll_consistency = 'strong', plimsoll_max_wait = '1h'").await?;
    let kill = format!("KILL QUERY {}", conn.id());
    cluster.play.signal("s1-agent", Signal::Stop).await?;
    for mut killer in killers {
        // A KILL that comes before the read has no effect, so it is repeated.
        let killing = wait::until::<()>("the read is killed", SOON, async || {
            anyhow::bail!("{:?}", killer.query_drop(&kill).await)
        });
        let ended = tokio::select! {
            ended = conn.query_drop("SELECT * FROM k.t") => ended,
            timeout = killing => return timeout,
        };
        ensure!(ended.as_ref().is_err_and(|error| number(error) == Some(1317)), "{ended:?}");
    }
    // With the replica's agent too, a router has no server left.
    cluster.play.signal("s2-agent", Signal::Stop).await?;
    readiness(&cluster.routers[0], 503).await?;
    for agent in ["s1-agent", "s2-agent"] {
        cluster.play.signal(agent, Signal::Continue).await?;
    }
    readiness(&cluster.routers[0], 200).await
}

/// A restarted source gives out the thread ids that sessions which still read on the replica have had.
async fn after_a_restart_of_the_source(cluster: &Cluster) -> Result<()> {
    const THREAD: &str =
        "SELECT MAX(id) FROM information_schema.processlist WHERE info LIKE '%myself%'";
    let (play, source) = (&cluster.play, cluster.play.source()?);
    subcommand(play, &["pause"]).await?;
    let mut lock = sql::connect(&play.server("s2")?).await?;
    lock.query_drop("LOCK TABLES k.t WRITE").await?;
    let mut bystanders = Vec::new();
    // Several, because other clients take some of the ids.
    for _ in 0..10 {
        let mut conn = cluster.victim().await?;
        let thread: u32 = conn.query_first(THREAD).await?.context("no thread")?;
        conn.query_drop("SET plimsoll_consistency = 'eventual'").await?;
        wait::until("a read runs on the replica", SOON, async || {
            conn.query_drop("SELECT * FROM k.u").await?;
            ensure!(status(&mut conn, "last_statement_at").await? == "s2", "at the source");
            Ok(())
        })
        .await?;
        bystanders.push((thread, cluster.block(conn).await?));
    }
    play.signal("s1", Signal::Kill).await?;
    play.restart("s1").await?;
    let mut killer = wait::until("the source is back", SOON, async || {
        let mut conn = connect(&cluster.routers[1]).await?;
        conn.query_drop("REPLACE INTO k.u VALUES (8)").await?;
        cluster.victim().await?.query_drop("REPLACE INTO k.u VALUES (9)").await?;
        Ok(conn)
    })
    .await?;
    while sql::connect(&source).await?.id() + 1 < bystanders[0].0 {}
    let (victim, thread) = loop {
        let mut conn = cluster.victim().await?;
        let thread: u32 = conn.query_first(THREAD).await?.context("no thread")?;
        if bystanders.iter().any(|(had, _)| *had == thread) {
            break (conn, thread);
        }
        ensure!(thread < bystanders[9].0, "no session has got one of the old ids");
    };
    killer.query_drop(format!("KILL {thread}")).await?;
    is_closed(victim).await?;
    drop(lock);
    for (_, bystander) in bystanders {
        bystander.task.await?.1.context("a bystander")?;
    }
    Ok(())
}

async fn readiness(router: &Router, expected: u16) -> Result<()> {
    wait::until("the readiness changes", SOON, async || {
        for port in [&router.monitoring, &router.http] {
            let (status, body) = http::get(port, "/readyz").await?;
            ensure!(status == expected, "{port}: {status} {body}");
        }
        Ok(())
    })
    .await
}
