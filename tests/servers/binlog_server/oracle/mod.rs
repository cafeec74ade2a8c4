//! Positions are taken in every way, things happen, and the positions are presented everywhere. A reader then gets each
//! order that it lacks once, or an error. The source's table is the oracle.

mod events;
mod positions;
mod reader;

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::process::Command;

use self::events::Event;
use self::positions::{Kind, Taken, take};
use self::reader::Reader;
use super::{ORDERS, create_shop, dump, listed, router};
use crate::servers::failover::follows;
use crate::support::native_replica::NativeReplica;
use crate::support::operator::{self, SOON};
use crate::support::playground::{PLIMSOLL, Server};
use crate::support::random::Choices;
use crate::support::{
    Context, Flavor, Playground, Result, ensure, http, on_both_flavors, programs, sql, wait,
};

on_both_flavors! { #[long] every_event; mariadb: #[long] some_events }

/// Of the older positions, this many are presented after each event.
const SAMPLE: usize = 12;
const AT_ONCE: usize = 32;
const BULK: [&str; 2] = [
    "CREATE DATABASE IF NOT EXISTS test",
    "CREATE TABLE test.bulk (id INT AUTO_INCREMENT PRIMARY KEY, v BLOB)",
];

async fn some_events(flavor: Flavor) -> Result<()> {
    let events = [Event::Rotation, Event::Retention, Event::Switchover, Event::SourceAgentRestart];
    World::run(flavor, &events, false).await
}

async fn every_event(flavor: Flavor) -> Result<()> {
    World::run(flavor, &events::ALL, true).await
}

struct World {
    play: Playground,
    flavor: Flavor,
    choices: Choices,
    router: Server,
    /// For `plimsoll restore`.
    spare: NativeReplica,
    source: Server,
    replicas: Vec<Server>,
    last_id: u64,
    /// The last order before retention has deleted something.
    deleted_id: u64,
    taken: Vec<Taken>,
}

impl World {
    async fn run(flavor: Flavor, events: &[Event], ends_by_force: bool) -> Result<()> {
        let mut world = World::start(flavor).await?;
        let mut events = events.to_vec();
        while !events.is_empty() {
            let event = events.swap_remove(world.pick(events.len()));
            println!("{event:?}");
            world.round(event).await.with_context(|| format!("after {event:?}"))?;
        }
        if ends_by_force {
            world.forced_promotion().await.context("after a forced promotion")?;
        }
        world.spare.play.end().await?;
        world.play.end().await
    }

    async fn start(flavor: Flavor) -> Result<World> {
        let mut choices = Choices::new("reader oracle");
        let mut options = vec!["--routers", "1", "--promote", "auto"];
        for option in ["segment = \"64KiB\"", "keep_bytes = \"512KiB\""] {
            options.extend(["--agent-option", option]);
        }
        let play = Playground::start_with(flavor, &options).await?;
        // Only the events change the source. On a busy machine, the readers can slow it for seconds.
        let table = "[coordinator]\nreplace_slow_source = false";
        operator::edit(&play, "coordinator-1", "[coordinator]", table)?;
        play.restart("coordinator-1").await?;
        operator::protected(&play, "").await?;
        // Then a replica's binlog has positions that look like the source's.
        if choices.pick(0..2) == 1 {
            for agent in ["s2-agent", "s3-agent"] {
                operator::edit(
                    &play,
                    agent,
                    "[agent.server]",
                    "[agent.server]\nreplica_binlog = true",
                )?;
                play.restart(agent).await?;
            }
        }
        let (source, replicas, spare) =
            (play.source()?, play.replicas()?, NativeReplica::start(flavor).await?);
        for server in [&source, &spare.server] {
            create_shop(server).await?;
            sql::run(server, &BULK).await?;
        }
        let router = router(&play)?;
        let taken = Vec::new();
        Ok(World {
            play,
            flavor,
            choices,
            router,
            spare,
            source,
            replicas,
            last_id: 0,
            deleted_id: 0,
            taken,
        })
    }

    fn pick(&mut self, count: usize) -> usize {
        self.choices.pick(0..count as u64) as usize
    }

    async fn round(&mut self, event: Event) -> Result<()> {
        let older = self.taken.len();
        self.write().await?;
        self.take_everywhere().await?;
        self.write().await?;
        let replica = self.pick(self.replicas.len());
        let replica = self.replicas[replica].clone();
        let mut presented = self.taken[older..].to_vec();
        for _ in 0..SAMPLE.min(older) {
            let index = self.pick(older);
            presented.push(self.taken[index].clone());
        }
        event.happen(&self.play, &self.source, &replica).await?;
        if event == Event::Retention {
            self.deleted_id = self.last_id;
        }
        if event == Event::Rebuild {
            // The manual says that a binlog that was reset is not recognized.
            let is_known = |one: &Taken| one.kind != Kind::Replica || one.from != replica.name;
            self.taken.retain(is_known);
            presented.retain(is_known);
        }
        self.source = self.play.server(&operator::protected(&self.play, "").await?)?;
        self.replicas = self.play.ready()?.servers;
        self.replicas.retain(|server| server.name != self.source.name);
        self.present(&presented).await
    }

    async fn forced_promotion(&mut self) -> Result<()> {
        events::isolate(&self.play, &self.replicas).await?;
        let mut presented = self.taken[self.taken.len() - SAMPLE..].to_vec();
        self.write().await?;
        presented.extend(take(&self.source, self.flavor, Kind::Source, &[]).await?);
        presented.extend(take(&self.source.binlog_port(), self.flavor, Kind::Port, &[]).await?);
        events::force_promotion(&self.play, &self.source, &self.replicas).await?;
        self.source = self.replicas.remove(0);
        self.write().await?;
        self.present(&presented).await
    }

    /// A few transactions. Only their rows contain `order-`.
    async fn write(&mut self) -> Result<()> {
        for _ in 0..=self.pick(3) {
            let first = self.last_id + 1;
            self.last_id += self.choices.pick(1..3);
            let rows =
                (first..=self.last_id).map(|id| format!("({id}, CONCAT('order', '-{id}-'))"));
            let insert =
                format!("INSERT INTO shop.orders VALUES {}", rows.collect::<Vec<_>>().join(", "));
            sql::run(&self.source, &[&insert]).await?;
        }
        Ok(())
    }

    async fn caught_up(&self) -> Result<()> {
        let token = http::token(&self.source.agent.http).await?;
        for replica in &self.replicas {
            follows(&self.play, &replica.name).await?;
            wait::until("the replica catches up", SOON, async || {
                http::json(&replica.agent.http, &format!("/v1/wait?after={token}")).await
            })
            .await?;
        }
        Ok(())
    }

    async fn take_everywhere(&mut self) -> Result<()> {
        self.caught_up().await?;
        let snapshot = ["START TRANSACTION WITH CONSISTENT SNAPSHOT"];
        let mut ways: Vec<(Server, Kind, &[&str])> = vec![
            (self.source.clone(), Kind::Source, &[]),
            (self.router.clone(), Kind::Source, &["BEGIN"]),
            (self.router.clone(), Kind::Port, &["SET @plimsoll_binlog = 1"]),
            (self.source.binlog_port(), Kind::Port, &[]),
            (self.replicas[0].binlog_port(), Kind::Port, &[]),
            (self.replicas[1].binlog_port(), Kind::Port, &snapshot),
        ];
        ways.extend(self.replicas.iter().map(|replica| (replica.clone(), Kind::Replica, &[][..])));
        for (at, kind, setup) in ways {
            self.taken.extend(take(&at, self.flavor, kind, setup).await.context(at.name)?);
        }
        Ok(())
    }

    async fn present(&mut self, all: &[Taken]) -> Result<()> {
        self.write().await?;
        self.caught_up().await?;
        let orders: Vec<u64> = sql::rows(&self.source, ORDERS).await?;
        let mut ports: Vec<Server> = self.replicas.iter().map(Server::binlog_port).collect();
        ports.push(self.source.binlog_port());
        for port in &ports {
            first_and_last_file_are_whole(port).await?;
        }
        ports.push(self.router.clone());
        let mut checks = Vec::new();
        for (taken, at) in all.iter().flat_map(|taken| ports.iter().map(move |at| (taken, at))) {
            checks.push((
                taken,
                at,
                Reader { server_id: 1000 + checks.len() as u32, cut_after: self.pick(4) },
            ));
        }
        let checks = checks.into_iter().map(async |(taken, at, reader)| {
            let checked = reader.check(at, self.flavor, taken, &orders).await;
            checked.with_context(|| format!("{taken:?} at {}", at.name))
        });
        stream::iter(checks).buffer_unordered(AT_ONCE).try_collect::<()>().await?;
        // `--at` is the user's word that the position is the source's, and not older than the log.
        let is_given = |one: &&Taken| match one.kind {
            Kind::Gtids | Kind::Port => true,
            Kind::Source => one.orders.last() > Some(&self.deleted_id),
            Kind::Replica => false,
        };
        let mut restorable: Vec<&Taken> = all.iter().filter(is_given).collect();
        for _ in 0..3 {
            let taken = restorable.swap_remove(self.pick(restorable.len()));
            self.restore(taken, &orders)
                .await
                .with_context(|| format!("a restore at {taken:?}"))?;
        }
        Ok(())
    }

    async fn restore(&self, taken: &Taken, orders: &[u64]) -> Result<()> {
        let spare = &self.spare.server;
        let rows: Vec<String> = taken.orders.iter().map(|id| format!("({id})")).collect();
        let insert = format!("INSERT INTO shop.orders (id) VALUES {}", rows.join(", "));
        let reset = [
            "DROP DATABASE IF EXISTS plimsoll",
            "DELETE FROM test.bulk",
            "DELETE FROM shop.orders",
            &insert,
        ];
        sql::run(spare, &reset).await?;
        self.spare.set_position("").await?;
        let mut restore = Command::new(PLIMSOLL);
        let url = format!("mysql://{}@{}:{}", spare.user, spare.host, spare.port);
        restore.args([
            "restore",
            "--server",
            &url,
            "--at",
            &taken.text,
            "--until",
            "end",
            "--assume-committed",
        ]);
        restore.arg("--log").arg(&self.source.agent.log).env("PLIMSOLL_PASSWORD", &spare.password);
        let outcome = programs::run(&mut restore).await;
        let restored: Vec<u64> = sql::rows(spare, ORDERS).await?;
        // Retention can also stop it halfway.
        let is_intact = restored == taken.orders || orders.starts_with(&restored);
        ensure!(restored == orders || outcome.is_err() && is_intact, "{restored:?}: {outcome:?}");
        let is_logged =
            taken.orders.last() > Some(&self.deleted_id) && orders.starts_with(&taken.orders);
        ensure!(outcome.is_ok() || taken.kind == Kind::Source || !is_logged, "{outcome:?}");
        Ok(())
    }
}

/// Unless retention has deleted one meanwhile.
async fn first_and_last_file_are_whole(port: &Server) -> Result<()> {
    let files = listed(port).await?;
    for file in [files.first(), files.last()] {
        let file = file.context("no file")?;
        if let Err(error) = dump::events(port, file).await {
            ensure!(!listed(port).await?.contains(file), "{} lists {file}: {error}", port.name);
        }
    }
    Ok(())
}
