//! The store for several coordinators: two keys in etcd, and a third for the event history.
//!
//! The `leader` key lives as long as its lease. `state` is written only while `leader` is still the key that this
//! coordinator created. So a coordinator that was paused or partitioned for too long can no longer write, and one that
//! leads again starts from the stored state. A write whose response was lost is retried, and takes effect once.

mod gateway;
mod members;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use plimsoll_node::config::EtcdConfig;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use self::gateway::Gateway;
pub(crate) use self::members::EtcdMember;
use super::{
    Document, DocumentStore, Error, Leader, Lease, Revision, Store, load_state, save_state,
};
use crate::engine::State;

/// Seconds without a renewal after which another coordinator may lead. etcd grants no lease under 2 s, and may need as
/// long to elect its own leader.
const LEASE: u64 = 4;
/// The holder treats its lease as this much shorter, to allow for clock drift.
const MARGIN: Duration = Duration::from_millis(500);

/// Two keys of an etcd cluster.
#[derive(Debug, Clone)]
pub struct EtcdStore {
    gateway: Arc<Gateway>,
    keys: Arc<Keys>,
    held: Arc<Mutex<Option<Held>>>,
}

/// Base64-encoded, as etcd requires.
#[derive(Debug)]
struct Keys {
    state: String,
    /// For error messages.
    name: PathBuf,
    leader: String,
    events: String,
    /// What this coordinator writes to `leader`.
    own: String,
}

/// How long a write is retried while the lease holds, to outlast an etcd leader election. An error that persists is
/// returned after this time.
const WRITES_WITHIN: Duration = Duration::from_secs(8);
/// Between two tries.
const PAUSE: Duration = Duration::from_millis(100);

/// The lease of this coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Held {
    /// The lease's ID.
    lease: String,
    /// The revision at which `leader` was created with this lease. It is unique to this leadership.
    since: String,
    /// The expiry as of the last renewal.
    until: Instant,
}

impl EtcdStore {
    /// Creates the store for `cluster` without contacting etcd. `own` has this coordinator's addresses.
    ///
    /// # Errors
    /// [`Error::Client`]: a certificate or key cannot be used.
    pub fn new(config: &EtcdConfig, cluster: &str, own: &Leader) -> Result<EtcdStore, Error> {
        let gateway = Gateway::new(config).map_err(|error| Error::Client(Box::new(error)))?;
        let name = |key: &str| format!("/plimsoll/{cluster}/{key}");
        let keys = Keys {
            state: BASE64.encode(name("state")),
            name: name("state").into(),
            leader: BASE64.encode(name("leader")),
            events: BASE64.encode(name("events")),
            own: BASE64.encode(json!(own).to_string()),
        };
        Ok(EtcdStore { gateway: Arc::new(gateway), keys: Arc::new(keys), held: Arc::default() })
    }

    fn held(&self) -> MutexGuard<'_, Option<Held>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn read(&self, doing: &'static str, key: &str) -> Result<Option<KeyValue>, Error> {
        let range: Range = self.gateway.ask(doing, "/kv/range", json!({"key": key})).await?;
        Ok(range.kvs.into_iter().next())
    }

    /// `None`: the lease has run out, or somebody has removed the key.
    async fn renew(&self, held: &Held) -> Result<Option<Instant>, Error> {
        let (doing, sent) = ("renew the lease", Instant::now());
        let body = json!({"ID": held.lease});
        let kept: Kept = self.gateway.ask(doing, "/lease/keepalive", body).await?;
        let leader = self.read(doing, &self.keys.leader).await?;
        let ours = leader.is_some_and(|leader| leader.create_revision == held.since);
        Ok(until(sent, &kept.result).filter(|_| ours))
    }

    async fn take(&self) -> Result<Lease, Error> {
        let doing = "take the lease";
        if let Some(leader) = self.read(doing, &self.keys.leader).await? {
            return self.theirs(&leader);
        }
        let sent = Instant::now();
        let granted: Granted =
            self.gateway.ask(doing, "/lease/grant", json!({"TTL": LEASE})).await?;
        let keys = &self.keys;
        let put = json!({"key": keys.leader, "value": keys.own, "lease": granted.id});
        let body = json!({
            "compare": [{"target": "CREATE", "key": keys.leader, "create_revision": "0"}],
            "success": [{"request_put": put}],
            "failure": [{"request_range": {"key": keys.leader}}],
        });
        let done: Transaction = self.gateway.ask(doing, "/kv/txn", body).await?;
        if !done.succeeded {
            // The key belongs to another coordinator, or to this one after a lost response. It expires with its lease.
            self.revoke(&granted.id).await;
            let leader = done.found(0).ok_or_else(|| odd(doing))?;
            return self.theirs(leader);
        }
        let Some(until) = until(sent, &granted) else { return Err(Error::Deposed) };
        *self.held() = Some(Held { lease: granted.id, since: done.header.revision, until });
        Ok(Lease::Ours(until))
    }

    fn theirs(&self, leader: &KeyValue) -> Result<Lease, Error> {
        self.decode(leader).map(Lease::Theirs)
    }

    fn decode<T: serde::de::DeserializeOwned>(&self, found: &KeyValue) -> Result<T, Error> {
        let bytes = BASE64.decode(&found.value).unwrap_or_default();
        serde_json::from_slice(&bytes)
            .map_err(|source| Error::Unreadable { path: self.keys.name.clone(), source })
    }

    /// Retries until etcd answers or the lease expires. The write takes effect once.
    async fn write(&self, doing: &'static str, body: Value) -> Result<Transaction, Error> {
        let began = Instant::now();
        loop {
            let done = self.gateway.ask(doing, "/kv/txn", body.clone()).await;
            let holds = self.held().as_ref().is_some_and(|held| Instant::now() < held.until);
            match done {
                Err(Error::Etcd { why, .. }) if holds && began.elapsed() < WRITES_WITHIN => {
                    tracing::debug!(why, "retrying");
                    tokio::time::sleep(PAUSE).await;
                }
                done => return done,
            }
        }
    }

    pub(super) async fn load_history(&self) -> Result<Option<Vec<u8>>, Error> {
        let found = self.read("read the event history", &self.keys.events).await?;
        Ok(found.map(|found| BASE64.decode(found.value).unwrap_or_default()))
    }

    /// Only while this coordinator is the leader.
    pub(super) async fn save_history(&self, bytes: &[u8]) -> Result<(), Error> {
        let (held, keys) = (self.held().clone().ok_or(Error::Deposed)?, &self.keys);
        let body = json!({
            "compare": [{"target": "CREATE", "key": keys.leader, "create_revision": held.since}],
            "success": [{"request_put": {"key": keys.events, "value": BASE64.encode(bytes)}}],
        });
        let done = self.write("write the event history", body).await?;
        if done.succeeded { Ok(()) } else { Err(Error::Deposed) }
    }

    /// If revoking fails, the lease expires by itself.
    async fn revoke(&self, lease: &str) {
        let body = json!({"ID": lease});
        let _: Result<Value, Error> =
            self.gateway.ask("release the lease", "/lease/revoke", body).await;
    }
}

/// The lease's expiry, counted from the request rather than from the response.
fn until(sent: Instant, granted: &Granted) -> Option<Instant> {
    let seconds = granted.ttl.parse().ok().filter(|seconds| *seconds > 0)?;
    Some(sent + Duration::from_secs(seconds) - MARGIN)
}

fn odd(doing: &'static str) -> Error {
    Error::Etcd { doing, why: "the response lacks the requested data".to_owned() }
}

impl Store for EtcdStore {
    async fn lease(&self) -> Result<Lease, Error> {
        let held = self.held().clone();
        if let Some(held) = held {
            if let Some(until) = self.renew(&held).await? {
                if let Some(held) = self.held().as_mut() {
                    held.until = until;
                }
                return Ok(Lease::Ours(until));
            }
            *self.held() = None;
            // Another coordinator may have led meanwhile, so this one must start over.
            return Err(Error::Deposed);
        }
        self.take().await
    }

    async fn release(&self) {
        let held = self.held().take();
        if let Some(held) = held {
            self.revoke(&held.lease).await;
        }
    }

    async fn stand_aside(&self) -> Result<Option<Leader>, Error> {
        let Some(leader) = self.read("look for the leader", &self.keys.leader).await? else {
            *self.held() = None;
            return Ok(None);
        };
        let held = self.held().take().filter(|held| held.since == leader.create_revision);
        let Some(held) = held else { return self.decode(&leader).map(Some) };
        self.revoke(&held.lease).await;
        Ok(None)
    }

    async fn load(&self) -> Result<Option<(Revision, State)>, Error> {
        load_state(self).await
    }

    async fn compare_and_set(
        &self,
        expected: Option<Revision>,
        state: &State,
    ) -> Result<Revision, Error> {
        save_state(self, expected, state).await
    }
}

impl DocumentStore for EtcdStore {
    async fn load_document(&self) -> Result<Option<(Revision, Document)>, Error> {
        let doing = "read the state";
        let Some(found) = self.read(doing, &self.keys.state).await? else { return Ok(None) };
        let revision = found.mod_revision.parse().map_err(|_| odd(doing))?;
        Ok(Some((revision, self.decode(&found)?)))
    }

    async fn save_document(
        &self,
        expected: Option<Revision>,
        document: &Document,
    ) -> Result<Revision, Error> {
        let doing = "write the state";
        let held = self.held().clone().ok_or(Error::Deposed)?;
        let text = serde_json::to_vec(document)
            .map_err(|source| Error::Unreadable { path: self.keys.name.clone(), source })?;
        let (keys, value) = (&self.keys, BASE64.encode(text));
        let before = expected.unwrap_or(0).to_string();
        let body = json!({
            "compare": [
                {"target": "CREATE", "key": keys.leader, "create_revision": held.since},
                {"target": "MOD", "key": keys.state, "mod_revision": before},
            ],
            "success": [{"request_put": {"key": keys.state, "value": value}}],
            "failure": [
                {"request_range": {"key": keys.leader}},
                {"request_range": {"key": keys.state}},
            ],
        });
        let done = self.write(doing, body).await?;
        if done.succeeded {
            return done.header.revision.parse().map_err(|_| odd(doing));
        }
        if done.found(0).is_none_or(|leader| leader.create_revision != held.since) {
            return Err(Error::Deposed);
        }
        let found = done.found(1);
        let revision = found.and_then(|found| found.mod_revision.parse().ok());
        match (found, revision) {
            // No other coordinator can have written this value: the request was retried, and its first attempt
            // succeeded.
            (Some(found), Some(revision)) if found.value == value => Ok(revision),
            _ => Err(Error::Conflict { expected, found: revision }),
        }
    }
}

// The fields of etcd's responses that the store uses. etcd omits fields that are zero, false or empty.

/// The response to a lease grant. Also nested in [`Kept`].
#[derive(Debug, Deserialize)]
struct Granted {
    #[serde(rename = "ID")]
    id: String,
    /// Seconds.
    #[serde(rename = "TTL", default)]
    ttl: String,
}

/// The response to a lease renewal.
#[derive(Debug, Deserialize)]
struct Kept {
    result: Granted,
}

/// The response to a read of a key.
#[derive(Debug, Default, Deserialize)]
struct Range {
    #[serde(default)]
    kvs: Vec<KeyValue>,
}

#[derive(Debug, Deserialize)]
struct KeyValue {
    create_revision: String,
    mod_revision: String,
    /// Base64.
    #[serde(default)]
    value: String,
}

#[derive(Debug, Deserialize)]
struct Transaction {
    header: Header,
    #[serde(default)]
    succeeded: bool,
    #[serde(default)]
    responses: Vec<Response>,
}

#[derive(Debug, Deserialize)]
struct Header {
    revision: String,
}

#[derive(Debug, Deserialize)]
struct Response {
    #[serde(default)]
    response_range: Range,
}

impl Transaction {
    /// The key found by the transaction's operation with this zero-based index.
    fn found(&self, index: usize) -> Option<&KeyValue> {
        self.responses.get(index)?.response_range.kvs.first()
    }
}
