//! The file as it is written: keys, their kinds and defaults. Nothing here is checked beyond that.
//!
//! The doc comments become the JSON schema and docs/reference/configuration.md. A default goes last: "Default: 1."

use std::path::PathBuf;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use super::choices::{DefaultLevel, Promote, Promotion};
use super::connection::{RawTlsMode, host, user, yes};
use super::units::{DurationText, OrOff, SizeText};
use crate::cluster::{AckWhen, DomainName, MemberName};

/// JSON schema of the file, pretty-printed: what `plimsoll config schema` prints.
pub fn schema() -> String {
    let schema = schemars::schema_for!(RawConfig);
    let text = serde_json::to_string_pretty(&schema).expect("a schema is plain JSON");
    text + "\n"
}

/// Plimsoll's configuration: one file, with a table for each role.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(title = "plimsoll")]
pub(super) struct RawConfig {
    pub cluster: RawCluster,
    /// Authentication for the HTTP ports. Required for an agent, a coordinator, `router.http` and `[router.query]`.
    pub http: Option<RawHttp>,
    /// For `plimsoll agent`.
    pub agent: Option<RawAgent>,
    /// For `plimsoll coordinator`.
    pub coordinator: Option<RawCoordinator>,
    /// For `plimsoll router`.
    pub router: Option<RawRouter>,
}

/// Settings shared by every process of a cluster. Required.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawCluster {
    /// Cluster name: 1 to 63 letters, digits, '_', '.' or '-'.
    pub name: String,
    /// File with the shared secret, at least 16 bytes. Set this or `secret_env`. During rotation, write up
    /// to three secrets, one per line: the first is used and all are accepted.
    pub secret_file: Option<PathBuf>,
    /// Environment variable with the shared secret.
    pub secret_env: Option<String>,
    /// TLS with the cluster's own CA, which is derived from the secret. `on` encrypts this host's connections
    /// to the cluster, and those of its subcommands. `required` also refuses plain HTTP from other hosts.
    /// The file that `plimsoll encrypt` leaves in `data_dir` overrides this key. A reload applies
    /// a change. Default: "required".
    #[serde(default = "encryption")]
    #[schemars(with = "Option<super::Encryption>", !default)]
    pub encryption: super::Encryption,
    /// Mutual TLS between the cluster's processes with your own certificates.
    pub tls: Option<RawTls>,
}

/// PEM files for mutual TLS between the cluster's processes.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawTls {
    /// The CA that signed every process's certificate.
    pub ca: PathBuf,
    /// This process's certificate chain, valid for server and client authentication.
    pub cert: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
}

/// Authentication for the HTTP ports: a token, a client certificate, or both if both are set. Required for
/// an agent, a coordinator and `[router.query]`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawHttp {
    /// File with the bearer token: at least 16 printable ASCII characters, without spaces. During rotation,
    /// write up to three tokens, one per line: the first is used and all are accepted.
    pub token_file: Option<PathBuf>,
    /// Environment variable with the token, instead of `token_file`.
    pub token_env: Option<String>,
    /// File with a second token that allows only status, metrics and timestamps, for monitoring and for viewing the
    /// dashboard. It has the format of `token_file`, and must differ from that token.
    pub read_token_file: Option<PathBuf>,
    /// Environment variable with the read-only token, instead of `read_token_file`.
    pub read_token_env: Option<String>,
    /// Only HTTPS, with your own certificate.
    pub tls: Option<RawHttpTls>,
    /// Disables authentication. Allowed only on loopback addresses; use it only on a host without other
    /// users. Default: false.
    #[serde(default)]
    pub open: bool,
    /// Origins, such as `https://app.example.com`, whose pages may use the API without a bearer token. List
    /// the address at which browsers reach a reverse proxy. Other credentials are still required.
    #[serde(default)]
    pub trusted_origins: Vec<super::Origin>,
    /// HTTP address (`host:port`) of each coordinator, for the subcommands. If unset, they use
    /// `coordinator.http`, or ask at `agent.coordinators` or `router.coordinators`, which needs the cluster
    /// secret.
    #[serde(default)]
    pub coordinators: Vec<String>,
}

/// PEM files for HTTPS.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawHttpTls {
    /// This process's certificate chain. Clients check its names against the address they connect to.
    pub cert: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
    /// CA for client certificates. If set, clients without a certificate from this CA are refused.
    pub client_ca: Option<PathBuf>,
    /// CA that `plimsoll` subcommands use to verify the server certificate. Default: `client_ca`.
    pub ca: Option<PathBuf>,
}

/// For `plimsoll agent`. An agent is a cluster member and stores a copy of the log. With a server it is the
/// source or a replica; without one it is a witness.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawAgent {
    /// Member name, as in `coordinator.members`.
    pub name: MemberName,
    /// State directory. The log is in its subdirectory `log`.
    pub data_dir: PathBuf,
    /// `host:port` on which the agent listens for other members.
    pub listen: String,
    /// `host:port` of the agent's HTTP API.
    pub http: String,
    /// `host:port` of each coordinator.
    pub coordinators: Vec<String>,
    /// Size of a log segment, 64KiB to 1GiB. Default: "64MiB".
    #[serde(default = "segment")]
    pub segment: SizeText,
    /// Whether this member's server is promoted in a failover or switchover. Default: "normal".
    #[serde(default)]
    pub promotion: Promotion,
    /// Repairs this member's server, log and timestamp state, and a lost coordinator store. Transactions that only a
    /// former source has are saved first. Default: true.
    #[serde(default = "yes")]
    pub auto_repair: bool,
    /// Age at which a sealed segment is recompressed in the background to save space. Default: "1h".
    #[serde(default = "recompress_after")]
    pub recompress_after: OrOff<DurationText>,
    /// Deletes segments sealed longer ago than this, unless a member or consumer needs them. "never"
    /// deletes nothing by age. Default: "never".
    #[serde(default)]
    pub keep_age: OrOff<DurationText>,
    /// Deletes the oldest segments while the log is larger than this, unless a member or consumer needs
    /// them. "never" deletes nothing by size. Default: "never".
    #[serde(default)]
    pub keep_bytes: OrOff<SizeText>,
    /// Minimum free space on the log's disk. Below it, segments are deleted early; as a last resort, even
    /// those that a consumer or a lagging member needs. Default: "1GiB".
    #[serde(default = "keep_free")]
    pub keep_free: OrOff<SizeText>,
    /// Where sealed segments are archived and restored from: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`,
    /// `az://CONTAINER/PREFIX` or `file:///DIRECTORY`. Must be the same on every member.
    pub archive: Option<String>,
    /// File with NAME=VALUE lines for the object store, such as `AWS_ACCESS_KEY_ID`. They override
    /// environment variables of the same names.
    pub archive_credentials_file: Option<PathBuf>,
    /// The agent's database server. Omit it for a witness.
    pub server: Option<RawServer>,
    /// The binlog server for native replicas and CDC tools. Default: off.
    pub binlog: Option<RawBinlog>,
    /// A PostgreSQL replica of a MySQL or MariaDB source, in place of `server`.
    pub postgres: Option<super::postgres::RawPostgres>,
    /// The agent's server if the cluster's source is PostgreSQL, in place of `server`.
    pub postgres_server: Option<super::postgres_server::RawPostgresServer>,
}

/// The MySQL or MariaDB server next to the agent.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawServer {
    /// Host name or IP address. Routers and other members connect to it too. Default: "127.0.0.1".
    #[serde(default = "host")]
    pub host: String,
    /// TCP port. Default: 3306.
    #[serde(default = "port")]
    pub port: u16,
    /// The server is a source that others administer, on any host. The agent only reads there, and needs only SELECT,
    /// REPLICATION SLAVE and REPLICATION CLIENT. The cluster stays in observe mode. Default: false.
    #[serde(default)]
    pub external: bool,
    /// With `external`: the only database that is wanted, as in the URL of `plimsoll tail --source` or `plimsoll mirror`.
    /// SELECT on it is then enough. Not for a cluster with a MySQL or MariaDB replica.
    pub database: Option<String>,
    /// The server's Unix socket. If set, the agent logs in through it instead of `host` and `port`.
    pub socket: Option<PathBuf>,
    /// MySQL's `admin_port` or MariaDB's `extra_port`, used when waiting COMMITs hold every connection.
    pub fallback_port: Option<u16>,
    /// The agent's account. Default: "plimsoll".
    #[serde(default = "user")]
    pub user: String,
    /// File with the account's password. Set this or `password_env`.
    pub password_file: Option<PathBuf>,
    /// Environment variable with the account's password.
    pub password_env: Option<String>,
    /// "preferred" uses TLS if the server offers it, and "auto" only if that server is also on another host. "required"
    /// insists on TLS. "verify-ca" also checks the certificate chain, and "verify-full" the host name too. Default: "auto".
    #[serde(default)]
    pub tls: RawTlsMode,
    /// PEM file of the CA, for "verify-ca" and "verify-full". Without it, "verify-full" uses the system's CAs.
    pub tls_ca: Option<PathBuf>,
    /// PEM file of a client certificate, for a server that asks for one. Default: none.
    pub tls_cert: Option<PathBuf>,
    /// PEM file of its private key. Default: `tls_cert`.
    pub tls_key: Option<PathBuf>,
    /// The `server_id` that the agent uses as a replica. Must be unique among all readers of the source's
    /// binlog. Default: derived from the cluster and member names.
    pub server_id: Option<u32>,
    /// On a replica, also writes applied transactions to the server's binlog, with their original GTIDs.
    /// Applying is slower with it. Default: false.
    #[serde(default)]
    pub replica_binlog: bool,
    /// Where a new cluster starts reading the source's binlog: "current", "earliest", "FILE:POS" or a GTID
    /// set. Later starts continue from the log. Default: "current".
    #[serde(default = "start")]
    pub start: String,
    /// Interval of replication heartbeats from an idle source, 100ms to 1m. Default: "1s".
    #[serde(default = "heartbeat")]
    pub heartbeat: DurationText,
    /// Largest XA transaction or CREATE TABLE ... SELECT that is buffered in memory and logged whole, 1MiB
    /// to 1GiB. Larger ones are shipped in chunks, as ordinary transactions are from 1 MiB on. Default:
    /// "256MiB".
    #[serde(default = "max_transaction")]
    pub max_transaction: SizeText,
    /// Command for `sh -c`, run when this server is no longer the source and still has client sessions
    /// after the agent has tried to close them. For a hung server, it should SIGKILL the server and restart
    /// it read-only.
    pub on_fenced: Option<String>,
    /// The server's option file that `plimsoll init` or `join` wrote, and that `plimsoll leave` removes.
    pub option_file: Option<PathBuf>,
    /// Plimsoll gives the server what protection needs when that begins: the flush settings, a read-only start and, on MySQL, GTIDs.
    /// Otherwise you set them. An external source is never changed. Default: true.
    #[serde(default = "yes")]
    pub manage_settings: bool,
}

/// Serves the committed log to native replicas and CDC tools, as a MySQL or MariaDB source would. Needs `[agent.server]`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawBinlog {
    /// `host:port` on which readers connect.
    pub listen: String,
    /// Connections at a time, for dumps and for SQL, 1 to 256. Default: 100.
    #[serde(default = "binlog_connections")]
    pub connections: usize,
    /// A certificate that readers can verify. Default: a self-signed one, generated at each start.
    pub tls: Option<RawRouterTls>,
}

/// For `plimsoll coordinator`, which manages epochs, membership, the quorum policy and failover.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawCoordinator {
    /// Directory of the coordinator's store, unless `etcd` is set, and of the invitations for `join`.
    pub data_dir: Option<PathBuf>,
    /// Keeps the store in etcd, which several coordinators can share and use to elect a leader.
    pub etcd: Option<RawEtcd>,
    /// `host:port` for an etcd node that this coordinator runs itself, once three hosts have this key and the
    /// `etcd` program. The node also takes the next port, on 127.0.0.1. Needs `data_dir` and `[agent]`. Only the
    /// cluster's first host has `source` and `members`.
    pub managed_etcd: Option<String>,
    /// `host:port` on which the coordinator listens for agents.
    pub listen: String,
    /// `host:port` of the coordinator's HTTP API.
    pub http: String,
    /// `host:port` on which the coordinator accepts `plimsoll join`. Needs `data_dir`. With it, new members
    /// become voters by themselves, `members`, `tolerate` and `timestamps` need not be kept up to date, and
    /// a cluster with one timestamp server gets three, and `tolerate` of at least 1, once it has three voters.
    pub join: Option<String>,
    /// The member whose server is the initial source. Required, except on a further host with `managed_etcd`.
    pub source: Option<MemberName>,
    /// How many members can be lost without losing an acknowledged commit. COMMIT returns when `tolerate` +
    /// 1 members have flushed the transaction. Default: 1.
    #[serde(default = "tolerate")]
    pub tolerate: usize,
    /// How many failure domains (racks, zones) must have a transaction before COMMIT returns. With 2, a
    /// whole domain can be lost without losing an acknowledged commit, and every member needs a `domain`.
    /// Default: 1.
    #[serde(default = "domains")]
    pub domains: usize,
    /// When COMMIT returns: once a quorum has flushed the transaction, or has also applied it. Default:
    /// "flushed".
    #[serde(default)]
    pub ack: AckWhen,
    /// How many agents run a timestamp server: an odd number up to 9. A majority of them must be available.
    /// Default: 3, or 1 with fewer than three members.
    pub timestamps: Option<usize>,
    /// All members, including witnesses. Required with `source`.
    #[serde(default)]
    pub members: Vec<RawMember>,
    /// The mode of a new cluster. With "observe", COMMITs do not wait for the quorum and there is no
    /// automatic failover. `plimsoll protect on|off` changes it later. Default: "protect".
    #[serde(default)]
    pub initial_mode: RawMode,
    /// Whether failover is automatic when the source's server or host fails. With "manual", an operator
    /// runs `plimsoll switchover`. Default: "auto".
    #[serde(default)]
    pub promote: Promote,
    /// When the source's agent has been silent for this long, the members probe its server. If none reaches
    /// it, the host counts as failed. 500ms to 1m. Default: "600ms".
    #[serde(default = "silence")]
    pub silence: DurationText,
    /// How long the source's agent may be down, while its server still answers, before a failover starts.
    /// Default: "10s".
    #[serde(default = "agent_grace")]
    pub agent_grace: OrOff<DurationText>,
    /// Minimum time between two promotions. Default: "5s".
    #[serde(default = "promote_pause")]
    pub promote_pause: DurationText,
    /// Status raises PLM748 while the best replica would need longer than this to take over. Default: "1m".
    #[serde(default = "slow_failover")]
    pub slow_failover: DurationText,
    /// Switches over from a healthy source if, for ten minutes, COMMITs would have taken less than half as
    /// long on another server. At most once an hour. Default: false.
    #[serde(default)]
    pub rebalance: bool,
    /// Promotes a much faster replica when the source's commits keep taking a second or more, and load does not explain
    /// that. Otherwise there is only the alarm PLM771. Default: true.
    #[serde(default = "yes")]
    pub replace_slow_source: bool,
    /// Command for `sh -c`, run when a new source accepts writes. Its environment has `PLIMSOLL_SOURCE`,
    /// `PLIMSOLL_SOURCE_HOST`, `PLIMSOLL_SOURCE_PORT` and `PLIMSOLL_FORMER_SOURCE`.
    pub on_promoted: Option<String>,
}

/// Whether the source's COMMITs wait for the quorum.
#[derive(Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum RawMode {
    /// COMMITs wait, and a failed source can be replaced without loss.
    #[default]
    Protect,
    /// COMMITs never wait, and there is no automatic failover.
    Observe,
}

/// An etcd cluster, version 3.4 or later.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawEtcd {
    /// Client URL of each node: `http://host:2379` or `https://host:2379`.
    pub endpoints: Vec<String>,
    /// Account, if etcd has authentication enabled.
    pub user: Option<String>,
    /// File with the account's password. With `user`, set this or `password_env`.
    pub password_file: Option<PathBuf>,
    /// Environment variable with the account's password.
    pub password_env: Option<String>,
    /// PEM file of the CA that signed etcd's certificates. Default: the public web CAs.
    pub ca: Option<PathBuf>,
    /// PEM file of a client certificate chain, if etcd requires one. Needs `key`.
    pub cert: Option<PathBuf>,
    /// The certificate's private key.
    pub key: Option<PathBuf>,
}

/// A member of the cluster.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawMember {
    /// The member's `agent.name`.
    pub name: MemberName,
    /// `host:port` at which the other members reach its agent.
    pub listen: String,
    /// Whether the member has no server. Default: false.
    #[serde(default)]
    pub witness: bool,
    /// Failure domain, such as a rack or zone: "rack-1".
    pub domain: Option<DomainName>,
}

/// For `plimsoll router`, which gives applications one address for the whole cluster.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRouter {
    /// `host:port` for the MySQL protocol, or several with commas between.
    pub listen: String,
    /// `host:port` of each coordinator.
    pub coordinators: Vec<String>,
    /// `host:port` for health, status and metrics. Needs `[http]`.
    pub http: Option<String>,
    /// The default consistency level of reads: "session", "strong", "bounded=DURATION" or "eventual".
    /// Default: "strong".
    pub consistency: Option<DefaultLevel>,
    /// Maximum number of client sessions. Default: 1000.
    #[serde(default = "connections")]
    pub connections: usize,
    /// Closes a session that has sent no command for this long. Default: "8h".
    #[serde(default = "idle")]
    pub idle: OrOff<DurationText>,
    /// How long a statement waits for a suitable server: a new source during failover, or a replica that
    /// has caught up. At most 1h. Default: "10s".
    #[serde(default = "max_wait")]
    pub max_wait: DurationText,
    /// Runs read-only transactions on replicas. With false, every transaction runs on the source.
    /// Default: true.
    pub transactions_on_replicas: Option<bool>,
    /// TLS for client connections.
    pub tls: Option<RawRouterTls>,
    /// Without `tls`, offers TLS with a certificate made at startup. Default: true.
    pub self_signed_tls: Option<bool>,
    /// TLS for connections to the servers, as `agent.server.tls`. Default: "auto".
    #[serde(default)]
    pub server_tls: RawTlsMode,
    /// PEM file of the CA, for "verify-ca" and "verify-full". Without it, "verify-full" uses the system's CAs.
    pub server_tls_ca: Option<PathBuf>,
    /// Directory in which the router remembers the coordinators, so that it starts although those in `coordinators` are
    /// lost. `init` and `join` set it. Default: none.
    pub data_dir: Option<PathBuf>,
    /// Lets clients log in with their accounts on the servers, which need not be listed. `plimsoll join --router`
    /// sets it. Default: false.
    #[serde(default)]
    pub server_accounts: bool,
    /// With `server_accounts`, admits a client only if the servers would admit it from its own address. Otherwise an
    /// account that admits the router admits all its clients. Default: true.
    #[serde(default = "yes")]
    pub match_client_address: bool,
    /// Logins with a password of their own. Required without `server_accounts`.
    #[serde(default)]
    pub users: Vec<RawRouterUser>,
    /// SQL over HTTP.
    pub query: Option<RawQuery>,
}

/// SQL over HTTP, for clients that have the credentials of `[http]`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawQuery {
    /// `host:port` to listen on.
    pub http: String,
    /// The entry of `router.users` that all requests run as. Default: the first.
    pub user: Option<String>,
    /// The default database.
    pub database: Option<String>,
    /// Read connections per server, and as many write connections to the source. Transactions hold at most
    /// half of them. Default: 32.
    #[serde(default = "query_connections")]
    pub connections: usize,
    /// The server aborts a read that runs longer than this. Default: "1m".
    #[serde(default = "max_statement")]
    pub max_statement: OrOff<DurationText>,
    /// Rolls back a transaction that has had no request for this long, 1s to 1h. Default: "30s".
    #[serde(default = "transaction_idle")]
    pub transaction_idle: DurationText,
    /// How long the response to a write with an `Idempotency-Key` is stored, 1m to 31d. Default: "24h".
    #[serde(default = "keep_answers")]
    pub keep_answers: DurationText,
}

/// PEM files for TLS with MySQL clients.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRouterTls {
    /// The certificate chain.
    pub cert: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
}

/// An application's account.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRouterUser {
    /// The user name with which the application logs in to the router.
    pub name: String,
    /// File with that user's password. Set this or `password_env`.
    pub password_file: Option<PathBuf>,
    /// Environment variable with that user's password.
    pub password_env: Option<String>,
    /// The account that the router uses on the servers. Default: `name`.
    pub server_user: Option<String>,
    /// File with the password of `server_user`. Default: the user's password.
    pub server_password_file: Option<PathBuf>,
    /// Environment variable with the password of `server_user`, instead of the file.
    pub server_password_env: Option<String>,
    /// This user's default consistency level. Default: `router.consistency`.
    pub consistency: Option<DefaultLevel>,
}

fn connections() -> usize {
    1000
}

fn binlog_connections() -> usize {
    100
}

fn query_connections() -> usize {
    32
}

fn max_statement() -> OrOff<DurationText> {
    OrOff(Some(DurationText(Duration::from_secs(60))))
}

fn transaction_idle() -> DurationText {
    DurationText(Duration::from_secs(30))
}

fn keep_answers() -> DurationText {
    DurationText(Duration::from_secs(24 * 3600))
}

fn idle() -> OrOff<DurationText> {
    OrOff(Some(DurationText(Duration::from_secs(8 * 3600))))
}

fn max_wait() -> DurationText {
    DurationText(Duration::from_secs(10))
}

fn segment() -> SizeText {
    SizeText(64 << 20)
}

fn encryption() -> super::Encryption {
    super::Encryption::Required
}

fn keep_free() -> OrOff<SizeText> {
    OrOff(Some(SizeText(1 << 30)))
}

fn recompress_after() -> OrOff<DurationText> {
    OrOff(Some(DurationText(Duration::from_secs(3600))))
}

fn port() -> u16 {
    3306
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

fn agent_grace() -> OrOff<DurationText> {
    OrOff(Some(DurationText(Duration::from_secs(10))))
}

fn promote_pause() -> DurationText {
    DurationText(Duration::from_secs(5))
}

fn slow_failover() -> DurationText {
    DurationText(Duration::from_secs(60))
}

fn tolerate() -> usize {
    1
}

fn domains() -> usize {
    1
}
