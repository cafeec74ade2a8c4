//! The coordinators' store on a real etcd: two that believe they lead never both write.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use plimsoll::cluster::{AckWhen, ErrorClass, MemberName, QuorumPolicy};
use plimsoll::config::{EtcdConfig, Secret};
use plimsoll::coordinator::engine::{Settings, State};
use plimsoll::coordinator::store::{Error, EtcdStore, Leader, Lease, Revision, Store};
use serde_json::{Value, json};
use tokio::time::Instant;
use wal::ClusterId;

use crate::support::{Context, Result, bail, ensure, http, in_turn, wait};

const SOON: Duration = Duration::from_secs(30);

/// A node that ends with the test.
struct Node {
    child: Child,
    at: String,
    _folder: tempfile::TempDir,
}

impl Drop for Node {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

impl Node {
    async fn start() -> Result<Node> {
        let (clients, peers) = {
            let free = || std::net::TcpListener::bind("127.0.0.1:0");
            let (clients, peers) = (free()?, free()?);
            (clients.local_addr()?, peers.local_addr()?)
        };
        let folder = tempfile::tempdir()?;
        let mut command = Command::new("etcd");
        command.arg("--data-dir").arg(folder.path().join("etcd"));
        command.args(["--listen-client-urls", &format!("http://{clients}")]);
        command.args(["--advertise-client-urls", &format!("http://{clients}")]);
        command.args(["--listen-peer-urls", &format!("http://{peers}")]);
        command.args(["--initial-advertise-peer-urls", &format!("http://{peers}")]);
        command.args(["--initial-cluster", &format!("default=http://{peers}")]);
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let node = Node {
            child: child.context("etcd: cargo xtask servers")?,
            at: clients.to_string(),
            _folder: folder,
        };
        wait::until("etcd is up", SOON, async || http::json(&node.at, "/health").await).await?;
        Ok(node)
    }

    async fn ask(&self, path: &str, body: Value) -> Result<()> {
        let (status, text) = http::post(&self.at, path, body).await?;
        ensure!(status == 200, "{path}: {status}: {text}");
        Ok(())
    }

    /// The first endpoint is no node.
    fn store(&self, name: &str, login: Option<(&str, &str)>) -> Result<Patient> {
        let login = login.map(|(user, password)| (user.to_owned(), Secret::new(password)));
        let endpoints = vec!["http://127.0.0.1:1".to_owned(), format!("http://{}", self.at)];
        let config = EtcdConfig { endpoints, login, ca: None, own: None };
        let own = Leader { http: format!("{name}:1"), listen: format!("{name}:2") };
        Ok(Patient(EtcdStore::new(&config, "orders", &own)?))
    }
}

fn state(number: u8) -> State {
    let source = MemberName::new("s1").expect("a name");
    let (rule, ack, members) = (QuorumPolicy::Any { k: 1 }, AckWhen::Flushed, Vec::new());
    let settings = Settings { source, rule, ack, members, timestamps: 1, shared: false };
    State::new(&settings, ClusterId::from_bytes([number; 16]))
}

/// A busy machine answers later than a coordinator waits: then it asks again, as often as it likes.
struct Patient(EtcdStore);

impl Patient {
    async fn lease(&self) -> Result<Lease, Error> {
        patiently(async || self.0.lease().await).await
    }

    async fn load(&self) -> Result<Option<(Revision, State)>, Error> {
        patiently(async || self.0.load().await).await
    }

    async fn write(&self, expected: Option<Revision>, number: u8) -> Result<Revision, Error> {
        patiently(async || self.0.compare_and_set(expected, &state(number)).await).await
    }
}

async fn patiently<T>(mut ask: impl AsyncFnMut() -> Result<T, Error>) -> Result<T, Error> {
    let until = Instant::now() + SOON;
    loop {
        match ask().await {
            Err(Error::Etcd { why, .. }) if why.contains("timeout") && Instant::now() < until => {}
            answer => return answer,
        }
    }
}

#[test]
fn only_who_has_the_lease_writes() {
    in_turn("etcd", Duration::from_secs(120), async {
        let node = Node::start().await?;
        let (one, two) = (node.store("one", None)?, node.store("two", None)?);
        ensure!(matches!(one.write(None, 1).await, Err(Error::Deposed)), "nobody leads yet");
        ensure!(matches!(one.lease().await?, Lease::Ours(_)));
        ensure!(one.load().await?.is_none());
        let first = one.write(None, 1).await?;
        let second = one.write(Some(first), 2).await?;
        ensure!(first < second);
        let Lease::Ours(until) = one.lease().await? else { bail!("nobody else leads") };
        for stale in [None, Some(first), Some(second + 1)] {
            let refused = one.write(stale, 3).await.err().context("stale")?;
            ensure!(matches!(refused, Error::Conflict { .. }), "{refused}");
        }
        let Lease::Theirs(leader) = two.lease().await? else { bail!("two lead") };
        ensure!(leader.http == "one:1", "{leader:?}");

        // The first one stops renewing, as a stopped process does.
        wait::until("the lease runs out", SOON, async || match two.lease().await? {
            Lease::Ours(_) => Ok(()),
            Lease::Theirs(leader) => bail!("{leader:?}"),
        })
        .await?;
        ensure!(Instant::now() > until, "taken over before the first one's time was up");
        ensure!(two.load().await? == Some((second, state(2))));
        let late = one.write(Some(second), 4).await;
        ensure!(matches!(late, Err(Error::Deposed)), "{late:?}");
        let third = two.write(Some(second), 5).await?;
        ensure!(matches!(one.lease().await, Err(Error::Deposed)), "told once");
        ensure!(matches!(one.lease().await?, Lease::Theirs(_)));
        ensure!(one.0.stand_aside().await?.is_some_and(|leader| leader.http == "two:1"));
        ensure!(two.0.stand_aside().await?.is_none() && one.0.stand_aside().await?.is_none());
        ensure!(matches!(two.lease().await?, Lease::Ours(_)), "standing aside has taken it");
        two.0.release().await;
        ensure!(matches!(one.lease().await?, Lease::Ours(_)), "given back");
        ensure!(one.load().await? == Some((third, state(5))));
        asks_for_a_login(&node, third).await
    });
}

async fn asks_for_a_login(node: &Node, revision: Revision) -> Result<()> {
    for (path, body) in [
        ("/v3/auth/user/add", json!({"name": "root", "password": "hunter2"})),
        ("/v3/auth/role/add", json!({"name": "root"})),
        ("/v3/auth/user/grant", json!({"user": "root", "role": "root"})),
        ("/v3/auth/enable", json!({})),
    ] {
        node.ask(path, body).await?;
    }
    let known = node.store("three", Some(("root", "hunter2")))?;
    ensure!(known.load().await? == Some((revision, state(5))));
    for login in [None, Some(("root", "hunter3"))] {
        let refused = node.store("four", login)?.load().await.err().context("a stranger")?;
        ensure!(refused.class() == ErrorClass::Retry, "{refused}");
        println!("{refused}");
    }
    Ok(())
}
