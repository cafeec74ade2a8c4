//! The file as it is written: keys, their kinds and defaults. Nothing here is checked beyond that.

use std::path::PathBuf;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use super::Promote;
use super::units::{DurationText, OrOff, SizeText};
use crate::cluster::{AckWhen, DomainName, MemberName};

/// JSON schema of the file, pretty-printed: what `plimsoll config schema` prints.
pub fn schema() -> String {
    let schema = schemars::schema_for!(RawConfig);
    let text = serde_json::to_string_pretty(&schema).expect("a schema is plain JSON");
    text + "\n"
}

/// Configuration of Plimsoll: one file, a table per role.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(title = "plimsoll")]
pub(super) struct RawConfig {
    pub cluster: RawCluster,
    /// Who may use the HTTP ports of agent and coordinator. Both need it.
    pub http: Option<RawHttp>,
    /// For `plimsoll agent`.
    pub agent: Option<RawAgent>,
    /// For `plimsoll coordinator`.
    pub coordinator: Option<RawCoordinator>,
    /// For `plimsoll router`.
    pub router: Option<RawRouter>,
}

/// What every process of a cluster agrees on.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawCluster {
    /// Name of the cluster: 1 to 63 letters, digits, '_', '.' or '-'.
    pub name: String,
    /// File with the shared secret, at least 16 bytes. This or `secret_env`. While it is being
    /// changed, a line for each: the first is used, all are accepted.
    pub secret_file: Option<PathBuf>,
    /// Environment variable with the shared secret. This or `secret_file`.
    pub secret_env: Option<String>,
    /// Mutual TLS between the processes of the cluster. Default: none.
    pub tls: Option<RawTls>,
}

/// PEM files.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawTls {
    /// Authority that signed every process's certificate.
    pub ca: PathBuf,
    /// This process's certificate chain, good for server and client authentication.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// What a request must show: a token, a client's certificate, or both where both are set.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawHttp {
    /// File with the bearer token, at least 16 printable characters. This or `token_env`. While it is
    /// being changed, a line for each: the first is used, all are accepted.
    pub token_file: Option<PathBuf>,
    /// Environment variable with the token. This or `token_file`.
    pub token_env: Option<String>,
    /// HTTPS, with `client_ca` mutual TLS. Default: none, plain HTTP.
    pub tls: Option<RawHttpTls>,
    /// No credential at all: only on loopback addresses, only on a machine of one's own. Default:
    /// false.
    #[serde(default)]
    pub open: bool,
    /// HTTP address (`host:port`) of each coordinator, for the subcommands. Default: `coordinator.http`, or
    /// else they ask at `agent.coordinators` or `router.coordinators`, which needs the cluster secret.
    #[serde(default)]
    pub coordinators: Vec<String>,
}

/// PEM files of HTTPS.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawHttpTls {
    /// This process's certificate chain; clients compare its names with the address they ask.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// Authority of the clients' certificates: whoever has none of it is refused. Default: none is
    /// asked for.
    pub client_ca: Option<PathBuf>,
    /// Authority of the servers' certificates, for the verbs. Default: `client_ca`.
    pub ca: Option<PathBuf>,
}

/// A member: holds a copy of the log. Beside a server it is source or replica, else a witness.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawAgent {
    /// Name of the member, as in `coordinator.members`.
    pub name: MemberName,
    /// Folder of its state; the log lies in `log` under it.
    pub data_dir: PathBuf,
    /// `host:port` for the other members.
    pub listen: String,
    /// `host:port` of its HTTP API.
    pub http: String,
    /// `host:port` of each coordinator.
    pub coordinators: Vec<String>,
    /// Size at which a segment of the log ends. Default: "64MiB".
    #[serde(default = "segment")]
    pub segment: SizeText,
    /// Age from which a sealed segment of the log is compressed again, smaller, in the background;
    /// "off": never. Default: "1h".
    #[serde(default = "recompress_after")]
    pub recompress_after: OrOff<DurationText>,
    /// Segments that were sealed longer ago go, unless somebody needs them. Default: none go by age.
    pub keep_age: Option<DurationText>,
    /// While the log is larger, its oldest segments go, unless somebody needs them. Default: none go
    /// by size.
    pub keep_bytes: Option<SizeText>,
    /// What stays free on the log's disk: when less is left, segments go early, and at last also
    /// those that a consumer or a lagging member needs. Default: nobody is given up.
    pub keep_free: Option<SizeText>,
    /// Where sealed segments of the log go, and come back from: `s3://BUCKET/PREFIX`,
    /// `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or `file:///FOLDER`. The same at every member.
    /// Default: nowhere.
    pub archive: Option<String>,
    /// File with lines NAME=VALUE that the storage asks for, such as AWS_ACCESS_KEY_ID. They come before
    /// variables of those names in the environment.
    pub archive_credentials_file: Option<PathBuf>,
    /// The server beside it. Absent: a witness.
    pub server: Option<RawServer>,
}

/// The MySQL or MariaDB server beside the agent.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawServer {
    /// Name or address. Default: "127.0.0.1".
    #[serde(default = "host")]
    pub host: String,
    /// TCP port. Default: 3306.
    #[serde(default = "port")]
    pub port: u16,
    /// MySQL's admin_port or MariaDB's extra_port, for when COMMITs that wait use up every
    /// connection. Default: none.
    pub fallback_port: Option<u16>,
    /// Account. Default: "plimsoll".
    #[serde(default = "user")]
    pub user: String,
    /// File with its password. This or `password_env`.
    pub password_file: Option<PathBuf>,
    /// Environment variable with its password. This or `password_file`.
    pub password_env: Option<String>,
    /// How far the server's certificate is checked. Default: "disabled".
    #[serde(default)]
    pub tls: RawTlsMode,
    /// PEM file of the authority for `verify-ca` and `verify-full`.
    pub tls_ca: Option<PathBuf>,
    /// The `server_id` the agent shows as a replica; unique among all that read the source's
    /// binlog. Default: made from the names of cluster and member.
    pub server_id: Option<u32>,
    /// As a replica: write applied transactions to the server's own binlog too, GTIDs kept.
    /// Default: false, which is faster.
    #[serde(default)]
    pub replica_binlog: bool,
    /// Where the very first start of a cluster begins in the source's binlog: "current",
    /// "earliest", "FILE:POS" or a GTID set. Later starts go on from the log. Default: "current".
    #[serde(default = "start")]
    pub start: String,
    /// Silence of the source after which it sends a heartbeat. Default: "1s".
    #[serde(default = "heartbeat")]
    pub heartbeat: DurationText,
    /// Largest XA transaction or CREATE TABLE ... SELECT that is held in memory and logged whole.
    /// Larger ones are shipped in chunks, as ordinary transactions are from 1 MiB on.
    /// Default: "256MiB".
    #[serde(default = "max_transaction")]
    pub max_transaction: SizeText,
    /// A command for `sh -c`, run when this server was the source, is so no longer, and still holds
    /// clients: after the agent has tried to disconnect them. For a server that hangs, it should end it
    /// with SIGKILL and start it read-only. Default: none.
    pub on_fenced: Option<String>,
}

/// Transport security towards the server.
#[derive(Debug, Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum RawTlsMode {
    /// Plain TCP.
    #[default]
    Disabled,
    /// The chain must hold.
    VerifyCa,
    /// The chain must hold and name the host.
    VerifyFull,
}

/// Epochs, membership, the quorum rule.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawCoordinator {
    /// Folder of its store. Not used, and not needed, with `etcd`.
    pub data_dir: Option<PathBuf>,
    /// Where several coordinators keep their store, and choose who of them leads. Default: none, one
    /// coordinator with a store in `data_dir`.
    pub etcd: Option<RawEtcd>,
    /// `host:port` for the agents.
    pub listen: String,
    /// `host:port` of its HTTP API.
    pub http: String,
    /// The member whose server takes writes.
    pub source: MemberName,
    /// How many members may be lost without losing an acknowledged commit: a COMMIT returns when
    /// `tolerate` + 1 members have flushed it. Default: 1.
    #[serde(default = "tolerate")]
    pub tolerate: usize,
    /// How many failure domains (racks, zones) must have a transaction before its COMMIT returns. With 2,
    /// a domain may be lost as a whole without losing an acknowledged commit; each member then needs its
    /// `domain`. Default: 1, domains do not count.
    #[serde(default = "domains")]
    pub domains: usize,
    /// What releases COMMIT: "flushed", or "applied" as well. Default: "flushed".
    #[serde(default)]
    pub ack: AckWhen,
    /// How many of the agents host a timestamp server that counts: an odd number; the half of them,
    /// rounded down, may be lost. Default: 3, or 1 where there are fewer than three members.
    pub timestamps: Option<usize>,
    /// All members, witnesses too.
    pub members: Vec<RawMember>,
    /// The mode in which `plimsoll coordinator` starts a new cluster; `plimsoll protect on|off` changes it
    /// later. Default: "protect".
    #[serde(default)]
    pub initial_mode: RawMode,
    /// Whether another member's server takes over by itself when the source's server or host dies:
    /// "auto", or "manual", where a person says `plimsoll switchover`. Default: "auto".
    #[serde(default)]
    pub promote: Promote,
    /// Silence of the source's agent after which it is asked who still reaches its server; where nobody
    /// does, the host is given up. Default: "600ms".
    #[serde(default = "silence")]
    pub silence: DurationText,
    /// How long the source's agent may be away while its server still answers. Default: "10s".
    #[serde(default = "agent_grace")]
    pub agent_grace: DurationText,
    /// The least time between two promotions. Default: "5s".
    #[serde(default = "promote_pause")]
    pub promote_pause: DurationText,
    /// Have a source that is well hand over where COMMITs would have taken less than half as long at another
    /// server for ten minutes; at most once an hour. Default: false.
    #[serde(default)]
    pub rebalance: bool,
    /// A command for `sh -c`, run when a new source takes writes, with PLIMSOLL_SOURCE,
    /// PLIMSOLL_SOURCE_HOST, PLIMSOLL_SOURCE_PORT and PLIMSOLL_FORMER_SOURCE. Default: none.
    pub on_promoted: Option<String>,
}

/// Whether the source's COMMITs wait for the quorum.
#[derive(Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum RawMode {
    /// They wait, and a failed source can be replaced without loss.
    #[default]
    Protect,
    /// They never wait, and there is no automatic failover.
    Observe,
}

/// An etcd cluster, version 3.4 or later.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawEtcd {
    /// Client URL of each node: `http://host:2379` or `https://host:2379`.
    pub endpoints: Vec<String>,
    /// Account, where etcd has authentication enabled.
    pub user: Option<String>,
    /// File with its password. This or `password_env`.
    pub password_file: Option<PathBuf>,
    /// Environment variable with its password. This or `password_file`.
    pub password_env: Option<String>,
    /// PEM file of the authority that signed etcd's certificates. Default: those that browsers trust.
    pub ca: Option<PathBuf>,
    /// PEM file of a client's certificate chain, where etcd asks for one; with `key`.
    pub cert: Option<PathBuf>,
    /// Its private key.
    pub key: Option<PathBuf>,
}

/// A member as the coordinator knows it.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawMember {
    /// Its `agent.name`.
    pub name: MemberName,
    /// `host:port` at which the other members reach it.
    pub listen: String,
    /// Has no server. Default: false.
    #[serde(default)]
    pub witness: bool,
    /// What it may be lost together with: "rack-1". Default: none.
    pub domain: Option<DomainName>,
}

/// Where applications connect: one address for the whole cluster.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRouter {
    /// `host:port` of the MySQL protocol.
    pub listen: String,
    /// `host:port` of each coordinator.
    pub coordinators: Vec<String>,
    /// Sessions at a time. Default: 1000.
    #[serde(default = "connections")]
    pub connections: usize,
    /// A session that gives no command for so long is ended. Default: "8h".
    #[serde(default = "idle")]
    pub idle: DurationText,
    /// How long a statement waits for a server that may serve it: through a change of the source, or for
    /// a fresh replica. Default: "10s".
    #[serde(default = "max_wait")]
    pub max_wait: DurationText,
    /// TLS for applications. Default: none.
    pub tls: Option<RawRouterTls>,
    /// How far the servers' certificates are checked. Default: "disabled".
    #[serde(default)]
    pub server_tls: RawTlsMode,
    /// PEM file of the authority for `verify-ca` and `verify-full`.
    pub server_tls_ca: Option<PathBuf>,
    /// Who may log in.
    pub users: Vec<RawRouterUser>,
    /// SQL over HTTP. Default: none.
    pub query: Option<RawQuery>,
}

/// SQL over HTTP, for whoever has the credential of `[http]`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawQuery {
    /// `host:port`.
    pub http: String,
    /// Which of `router.users` all requests run as. Default: the first.
    pub user: Option<String>,
    /// The default database. Default: none.
    pub database: Option<String>,
    /// Connections to each server that only read, and as many to the source that write; transactions hold at most
    /// half of them. Default: 32.
    #[serde(default = "query_connections")]
    pub connections: usize,
    /// The server breaks a read off after this. Default: "1m".
    #[serde(default = "max_statement")]
    pub max_statement: DurationText,
    /// A transaction without a request for so long is rolled back. Default: "30s".
    #[serde(default = "transaction_idle")]
    pub transaction_idle: DurationText,
    /// How long the answer of a write with an Idempotency-Key is kept. Default: "24h".
    #[serde(default = "keep_answers")]
    pub keep_answers: DurationText,
}

/// PEM files of the router's front.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRouterTls {
    /// The router's certificate chain, as clients see it.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// An application's account.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRouterUser {
    /// As the application logs in.
    pub name: String,
    /// File with its password. This or `password_env`.
    pub password_file: Option<PathBuf>,
    /// Environment variable with its password. This or `password_file`.
    pub password_env: Option<String>,
    /// Its account at the servers. Default: `name`.
    pub server_user: Option<String>,
    /// File with that account's password. Default: the same password.
    pub server_password_file: Option<PathBuf>,
    /// Environment variable with that account's password. Default: the same password.
    pub server_password_env: Option<String>,
}

fn connections() -> usize {
    1000
}

fn query_connections() -> usize {
    32
}

fn max_statement() -> DurationText {
    DurationText(Duration::from_secs(60))
}

fn transaction_idle() -> DurationText {
    DurationText(Duration::from_secs(30))
}

fn keep_answers() -> DurationText {
    DurationText(Duration::from_secs(24 * 3600))
}

fn idle() -> DurationText {
    DurationText(Duration::from_secs(8 * 3600))
}

fn max_wait() -> DurationText {
    DurationText(Duration::from_secs(10))
}

fn segment() -> SizeText {
    SizeText(64 << 20)
}

fn recompress_after() -> OrOff<DurationText> {
    OrOff(Some(DurationText(Duration::from_secs(3600))))
}

fn host() -> String {
    "127.0.0.1".to_owned()
}

fn port() -> u16 {
    3306
}

fn user() -> String {
    "plimsoll".to_owned()
}

fn start() -> String {
    "current".to_owned()
}

fn heartbeat() -> DurationText {
    DurationText(std::time::Duration::from_secs(1))
}

fn max_transaction() -> SizeText {
    SizeText(256 << 20)
}

fn silence() -> DurationText {
    DurationText(Duration::from_millis(600))
}

fn agent_grace() -> DurationText {
    DurationText(Duration::from_secs(10))
}

fn promote_pause() -> DurationText {
    DurationText(Duration::from_secs(5))
}

fn tolerate() -> usize {
    1
}

fn domains() -> usize {
    1
}
