//! The messages of `plimsoll join`, and its side of the connection.
//!
//! A connection carries one request and one reply, each a line of JSON inside TLS. A host asks twice:
//! first to check everything, then to use the invitation.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::Context;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;

use super::invitation::Invitation;
use super::tls;
use crate::cluster::{DomainName, MemberName};
use crate::explain::Coded;
use crate::setup::host::inherited::ClusterSettings;
use crate::setup::invitation_refused;
use crate::setup::mysql::plan::SourceSettings;
use crate::setup::postgres_replica::database::ClusterFacts;
use crate::setup::postgres_source::primary::Primary;
use crate::terminal::escape::clean;

/// A few names, from a peer that is not authenticated yet.
pub(crate) const REQUEST_BYTES_MAX: u64 = 32 << 10;
/// The secrets, and four CA files, each perhaps a system's whole bundle.
const REPLY_BYTES_MAX: u64 = 4 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The coordinator may wait for the source's server and for its store.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The invitation's secret.
    pub secret: [u8; 16],
    /// Random, and kept by the host, so that it can repeat an interrupted join.
    pub key: String,
    pub name: MemberName,
    pub listen: String,
    /// The host has no server that can be the source, and does not get the agents' password.
    pub witness: bool,
    /// The host is a PostgreSQL replica, and a `witness` to the cluster.
    #[serde(default)]
    pub postgres: bool,
    /// The host is a standby of a PostgreSQL source.
    #[serde(default)]
    pub standby: bool,
    /// The host runs only a router, and does not become a member. `witness` is set too.
    #[serde(default)]
    pub router: bool,
    pub domain: Option<DomainName>,
    /// `--replace`.
    #[serde(default)]
    pub replace: bool,
    /// Use the invitation: register the member and send the secrets.
    pub commit: bool,
}

pub(crate) type Reply = Result<Offer, Coded>;

#[derive(Serialize, Deserialize)]
pub(crate) struct Offer {
    pub cluster: String,
    /// `agent.coordinators`.
    pub coordinators: Vec<String>,
    /// Lines for the new host's `[coordinator]`, if every host runs a coordinator.
    #[serde(default)]
    pub coordinator_keys: Option<String>,
    /// The agents' account and the source's settings; not for a witness.
    pub server: Option<(String, SourceSettings)>,
    /// Only for a PostgreSQL replica.
    pub postgres: Option<ClusterFacts>,
    /// Only for a standby.
    pub primary: Option<Primary>,
    /// The host takes the place of a lost member with its name and address.
    #[serde(default)]
    pub replaces: bool,
    /// The coordinator has understood `Request::router`.
    #[serde(default)]
    pub router: bool,
    /// TLS and the archive.
    pub settings: ClusterSettings,
    /// Only with `commit`.
    pub secrets: Option<Secrets>,
}

/// The contents of the secret files.
#[derive(Serialize, Deserialize)]
pub(crate) struct Secrets {
    pub cluster: String,
    pub http: String,
    pub password: Option<String>,
    /// Empty if the cluster has none.
    pub read_token: String,
    /// Empty if the cluster has none in a file.
    pub archive_credentials: String,
}

pub(crate) async fn send(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &impl Serialize,
) -> io::Result<()> {
    stream.write_all((serde_json::to_string(message)? + "\n").as_bytes()).await?;
    stream.flush().await
}

/// An error does not quote the message, which holds secrets.
pub(crate) async fn receive<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
    bytes_max: u64,
) -> io::Result<T> {
    let mut line = Vec::new();
    BufReader::new(stream.take(bytes_max)).read_until(b'\n', &mut line).await?;
    serde_json::from_slice(&line).map_err(|_| io::Error::other("incomplete or unknown message"))
}

/// A connection to the coordinator that issued an invitation.
pub(crate) struct Channel {
    stream: Box<TlsStream<TcpStream>>,
    /// This host's address on the way there.
    pub local_ip: IpAddr,
}

impl Channel {
    pub async fn open(invitation: &Invitation) -> anyhow::Result<Channel> {
        let address = &invitation.address;
        let stream = connect(address).await?;
        let local_ip = stream.local_addr()?.ip();
        let connector = plimsoll_node::server_tls::pinned_connector(invitation.pin);
        let handshake = connector.connect(tls::NAME.try_into()?, stream);
        let error = match timeout(CONNECT_TIMEOUT, Box::pin(handshake)).await {
            Ok(Ok(stream)) => return Ok(Channel { stream: Box::new(stream), local_ip }),
            Ok(Err(error)) => error,
            Err(late) => late.into(),
        };
        let text = match error.kind() {
            io::ErrorKind::InvalidData => format!(
                "{address} is not the coordinator that issued this invitation; nothing was sent to it"
            ),
            io::ErrorKind::TimedOut => format!("the coordinator at {address} does not answer"),
            _ => format!(
                "the coordinator at {address} closed the connection, as it does when all invitations \
                 have expired; run `plimsoll invite` there again"
            ),
        };
        Err(error).context(invitation_refused(text))
    }

    pub async fn ask(mut self, request: &Request) -> anyhow::Result<Offer> {
        let exchange = async {
            send(&mut self.stream, request).await?;
            receive::<Reply>(&mut self.stream, REPLY_BYTES_MAX).await
        };
        let reply = timeout(REPLY_TIMEOUT, exchange).await.unwrap_or_else(|late| Err(late.into()));
        let lost = invitation_refused("no reply from the coordinator; run the command again");
        Ok(reply.context(lost)?.map_err(|why| Coded::new(why.code, clean(&why.text)))?)
    }
}

/// Connects to one of the coordinator's ports.
pub(crate) async fn connect(address: &str) -> anyhow::Result<TcpStream> {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
    stream.unwrap_or_else(|late| Err(late.into())).with_context(|| {
        invitation_refused(format!(
            "cannot reach the coordinator at {address}; check that Plimsoll runs there and that no \
             firewall blocks the port"
        ))
    })
}
