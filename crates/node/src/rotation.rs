//! `POST /v1/secrets`, with which `plimsoll rotate` and `plimsoll encrypt` have each process change its files and
//! reload.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use crate::config::ClusterConfig;
use crate::explain::Coded;

/// One step of a change. Each can be repeated.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "SecretChange")]
pub struct Request {
    pub subject: Subject,
    pub step: Step,
    /// The new secret.
    pub value: String,
    /// The base64 HMAC-SHA256 of `plimsoll SUBJECT STEP VALUE` under each cluster secret that the client has.
    pub proofs: Vec<String>,
}

/// What changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "SecretSubject")]
pub enum Subject {
    /// The cluster secret.
    Secret,
    /// The HTTP token.
    Token,
    /// The agents' database password.
    Password,
    /// `cluster.encryption`, which becomes `required` at `finish`.
    Encryption,
    /// An invitation for a replica, which a host without the agents' password cannot issue. `value` is how long it is
    /// valid.
    Invitation,
    /// `coordinator.managed_etcd`: at `add` on the coordinator's host, and at `finish` on the others. `value` is the
    /// first port of a new coordinator.
    Coordinator,
}

/// Every process completes a step before any begins the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "SecretStep")]
pub enum Step {
    /// Changes nothing, and fails if a later step could not write.
    Check,
    /// The new value is used, and the old one is still accepted.
    Add,
    /// The server gets the new password.
    Apply,
    /// The old value is deleted.
    Finish,
}

/// The result of a step.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SecretChanged")]
pub struct Reply {
    /// What is left for the operator to do on this host.
    pub warning: Option<String>,
    /// The new invitation.
    pub invitation: Option<String>,
}

/// Runs a step for the configuration file at this path. It may block.
pub type Editor = fn(&Path, &Request) -> Result<Reply, Coded>;

pub(crate) type Jobs = mpsc::Sender<(Request, oneshot::Sender<Result<Reply, Coded>>)>;

fn keys(cluster: &ClusterConfig) -> impl Iterator<Item = hmac::Key> {
    let secrets = cluster.handshake_secrets().into_iter();
    secrets.map(|secret| hmac::Key::new(hmac::HMAC_SHA256, secret.reveal().as_bytes()))
}

impl Request {
    pub fn new(subject: Subject, step: Step, value: &str, cluster: &ClusterConfig) -> Request {
        let request = Request { subject, step, value: value.to_owned(), proofs: Vec::new() };
        let sign = |key| STANDARD.encode(hmac::sign(&key, request.signed().as_bytes()));
        Request { proofs: keys(cluster).map(sign).collect(), ..request.clone() }
    }

    /// Whether the client has a cluster secret. Applications may have the HTTP token, which must not let them choose
    /// one.
    pub fn is_proven(&self, cluster: &ClusterConfig) -> bool {
        let proofs: Vec<_> = self.proofs.iter().flat_map(|proof| STANDARD.decode(proof)).collect();
        let signed = self.signed();
        keys(cluster)
            .any(|key| proofs.iter().any(|tag| hmac::verify(&key, signed.as_bytes(), tag).is_ok()))
    }

    fn signed(&self) -> String {
        let names = format!("{:?} {:?}", self.subject, self.step).to_lowercase();
        format!("plimsoll {names} {}", self.value)
    }
}
