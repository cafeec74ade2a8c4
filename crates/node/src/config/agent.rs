//! Options of `plimsoll agent`.

use std::path::PathBuf;
use std::time::Duration;

use super::choices::Promotion;
use super::connection::{client_certificate, non_empty, port, tls_mode};
use super::error::{Fault, Problem, at};
use super::files::Files;
use super::raw::{RawAgent, RawServer};
use super::units::{DurationText, SizeText, in_range};
use super::{
    ArchiveConfig, ClusterConfig, HttpAccess, PostgresConfig, PostgresServerConfig, ServerConfig,
    StartAt, address, archive, http, postgres, postgres_server,
};
use crate::cluster::MemberName;

/// A member of the log.
#[derive(Debug, Clone)]
pub struct AgentConfig {
    /// Shared by all processes of the cluster.
    pub cluster: ClusterConfig,
    /// `cluster.encryption`
    pub encryption: super::Encryption,
    pub name: MemberName,
    /// The state directory. The log is in its subdirectory `log`.
    pub data_dir: PathBuf,
    /// `host:port` for the other members.
    pub listen: String,
    /// `host:port` of its HTTP API.
    pub http: String,
    /// Authentication for the HTTP API.
    pub access: HttpAccess,
    /// `host:port` of each coordinator, at least one.
    pub coordinators: Vec<String>,
    /// The size of a log segment. Default: 64 MiB.
    pub segment_bytes: u64,
    /// The age at which a sealed segment is recompressed. `None`: never. Default: 1 h.
    pub recompress_after: Option<Duration>,
    /// The log's retention limits.
    pub keep: Keep,
    /// Set by `plimsoll tail --source` and `plimsoll mirror`.
    pub spool: Option<super::Spool>,
    /// Set by `plimsoll mirror`: a PostgreSQL replica in this process that reads this member's log, and has none itself.
    pub log_reader: Option<Box<AgentConfig>>,
    /// Where the log is archived. Default: nowhere.
    pub archive: Option<ArchiveConfig>,
    /// The member's database server.
    pub backend: Backend,
    /// Whether that server may become the source.
    pub promotion: Promotion,
    /// `agent.auto_repair`
    pub auto_repair: bool,
    /// Its binlog server. Default: none.
    pub binlog: Option<super::BinlogConfig>,
}

/// The kind of a member's server.
#[derive(Debug, Clone)]
pub enum Backend {
    /// It has none.
    Witness,
    /// `[agent.server]`: MySQL or MariaDB.
    Mysql(AgentServer),
    /// `[agent.postgres_server]`: a primary or standby, in a cluster whose source is PostgreSQL.
    Postgres(PostgresServerConfig),
    /// `[agent.postgres]`: a PostgreSQL replica of a MySQL or MariaDB source.
    PostgresReplica(PostgresConfig),
}

impl AgentConfig {
    pub fn log_dir(&self) -> PathBuf {
        self.data_dir.join("log")
    }

    /// Its MySQL or MariaDB server.
    pub fn server(&self) -> Option<&AgentServer> {
        if let Backend::Mysql(server) = &self.backend { Some(server) } else { None }
    }

    /// Whether its server is an external source.
    pub fn is_external(&self) -> bool {
        self.server().is_some_and(|server| server.connection.external)
    }

    /// The PostgreSQL database that it applies a MySQL or MariaDB source's changes to.
    pub fn postgres(&self) -> Option<&PostgresConfig> {
        if let Backend::PostgresReplica(database) = &self.backend { Some(database) } else { None }
    }

    /// Its server in a cluster whose source is PostgreSQL.
    pub fn postgres_server(&self) -> Option<&PostgresServerConfig> {
        if let Backend::Postgres(server) = &self.backend { Some(server) } else { None }
    }

    /// How to reach its server of either engine, if it has one that can be the source.
    pub fn server_connection(&self) -> Option<&ServerConfig> {
        let postgres = || self.postgres_server().map(|server| &server.connection);
        self.server().map(|server| &server.connection).or_else(postgres)
    }
}

/// Retention limits for a log. If all are `None`, nothing is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Keep {
    /// Segments that were sealed longer ago than this are deleted.
    pub age: Option<Duration>,
    /// While the log is larger than this, its oldest segment is deleted.
    pub bytes: Option<u64>,
    /// The bytes to keep free on the disk, even by deleting segments that are still needed.
    pub free: Option<u64>,
}

/// The server beside an agent.
#[derive(Debug, Clone)]
pub struct AgentServer {
    /// How to reach it.
    pub connection: ServerConfig,
    /// The `server_id` that the agent uses as a replica. Default: derived from the cluster and member names.
    pub server_id: u32,
    /// As a replica: write the server's own binlog too. Default: false.
    pub replica_binlog: bool,
    /// First start of the cluster only. Default: `Current`.
    pub start: StartAt,
    /// The heartbeat interval of an idle source. Default: 1 s.
    pub heartbeat: Duration,
    /// Size from which XA and CREATE TABLE … SELECT are shipped in chunks. Default: 256 MiB.
    pub max_transaction_bytes: u64,
    /// Run by `sh -c` when another server has become the source and this one still has clients. It should kill the
    /// server and restart it read-only. Default: none, and an alarm is raised.
    pub on_fenced: Option<String>,
}

/// Linux's `sun_path`, without the final NUL.
const SOCKET_PATH_MAX: usize = 107;
const SEGMENT: (SizeText, SizeText) = (SizeText(64 << 10), SizeText(1 << 30));
const KEEP_AGE: (DurationText, DurationText) =
    (DurationText(Duration::from_secs(1)), DurationText(Duration::from_secs(10 * 365 * 86_400)));
const KEEP_SIZE: (SizeText, SizeText) = (SizeText(64 << 10), SizeText(1 << 50));
const MAX_TRANSACTION: (SizeText, SizeText) = (SizeText(1 << 20), SizeText(1 << 30));
const HEARTBEAT: (DurationText, DurationText) =
    (DurationText(Duration::from_millis(100)), DurationText(Duration::from_secs(60)));

pub(super) fn validate(
    raw: RawAgent,
    (cluster, encryption): (ClusterConfig, super::Encryption),
    access: Option<HttpAccess>,
    files: &Files,
) -> Result<AgentConfig, Fault> {
    at("agent.listen", address::check(&raw.listen))?;
    at("agent.http", address::check(&raw.http))?;
    if raw.listen == raw.http {
        let other = "agent.listen".to_owned();
        return at("agent.http", Err(Problem::SameAddress { address: raw.http, other }));
    }
    let access = http::required(access, "agent.http", &raw.http)?;
    if raw.coordinators.is_empty() {
        let problem = Problem::Empty("list the host:port of the coordinator");
        return at("agent.coordinators", Err(problem));
    }
    at("agent.coordinators", address::check_list(&raw.coordinators))?;
    at("agent.segment", in_range(raw.segment, SEGMENT))?;
    let keep = keep(&raw)?;
    let binlog = super::binlog::validate(&raw, files)?;
    let archive = archive::validate(raw.archive, raw.archive_credentials_file, files)?;
    let server_id = default_server_id(&cluster.name, &raw.name);
    let backend = match (raw.server, raw.postgres, raw.postgres_server) {
        (None, None, None) => Backend::Witness,
        (Some(raw), None, None) => Backend::Mysql(validate_server(raw, server_id, files)?),
        (None, Some(raw), None) => Backend::PostgresReplica(postgres::validate(raw, files)?),
        (None, None, Some(raw)) => Backend::Postgres(postgres_server::validate(raw, files)?),
        (Some(_), Some(_), _) => {
            let twice = "the server, as agent.server and agent.postgres";
            return at("agent.postgres", Err(Problem::Twice(twice.to_owned())));
        }
        (_, _, Some(_)) => {
            let twice =
                "the server, as agent.postgres_server and as agent.server or agent.postgres";
            return at("agent.postgres_server", Err(Problem::Twice(twice.to_owned())));
        }
    };
    Ok(AgentConfig {
        cluster,
        encryption,
        name: raw.name,
        data_dir: files.path(raw.data_dir),
        listen: raw.listen,
        http: raw.http,
        access,
        coordinators: raw.coordinators,
        promotion: raw.promotion,
        auto_repair: raw.auto_repair,
        segment_bytes: raw.segment.0,
        recompress_after: raw.recompress_after.0.map(|after| after.0),
        keep,
        spool: None,
        log_reader: None,
        archive,
        backend,
        binlog,
    })
}

/// The lower bounds keep the log from being deleted before a briefly absent member returns.
fn keep(raw: &RawAgent) -> Result<Keep, Fault> {
    Ok(Keep {
        age: at("agent.keep_age", raw.keep_age.within(KEEP_AGE))?.map(|age| age.0),
        bytes: at("agent.keep_bytes", raw.keep_bytes.within(KEEP_SIZE))?.map(|size| size.0),
        free: at("agent.keep_free", raw.keep_free.within(KEEP_SIZE))?.map(|size| size.0),
    })
}

fn validate_server(raw: RawServer, default_id: u32, files: &Files) -> Result<AgentServer, Fault> {
    let host = at("agent.server.host", non_empty(raw.host, "write the server's name or address"))?;
    let user = at("agent.server.user", non_empty(raw.user, "write the agent's account"))?;
    at("agent.server.port", port(raw.port))?;
    at("agent.server.fallback_port", raw.fallback_port.map_or(Ok(()), port))?;
    if raw.fallback_port == Some(raw.port) {
        let address = crate::address::join(&host, raw.port);
        let other = "agent.server.port".to_owned();
        return at("agent.server.fallback_port", Err(Problem::SameAddress { address, other }));
    }
    let password_file = raw.password_file.clone().map(|path| files.path(path));
    let password = at(
        "agent.server.password_file",
        files.secret(raw.password_file, raw.password_env, ("password_file", "password_env")),
    )?;
    let tls = at("agent.server.tls_ca", tls_mode(raw.tls, raw.tls_ca, files))?;
    let start = at("agent.server.start", StartAt::parse(&raw.start))?;
    at("agent.server.heartbeat", in_range(raw.heartbeat, HEARTBEAT))?;
    at("agent.server.max_transaction", in_range(raw.max_transaction, MAX_TRANSACTION))?;
    let server_id = raw.server_id.unwrap_or(default_id);
    if server_id == 0 {
        let (least, most) = ("1".to_owned(), u32::MAX.to_string());
        let value = "0".to_owned();
        return at("agent.server.server_id", Err(Problem::Range { value, least, most }));
    }
    let database = raw.database.map(|name| match raw.external {
        true => non_empty(name, "write the database's name, or remove the key"),
        false => Err(Problem::NotExternal),
    });
    let fallback_port = raw.fallback_port;
    let mut connection = ServerConfig {
        host,
        port: raw.port,
        fallback_port,
        user,
        password,
        tls,
        client_certificate: at(
            "agent.server.tls_cert",
            client_certificate(raw.tls_cert, raw.tls_key, files),
        )?,
        external: raw.external,
        database: at("agent.server.database", database.transpose())?,
        manage_settings: raw.manage_settings && !raw.external,
        option_file: raw.option_file.map(|path| files.path(path)),
        ..ServerConfig::default()
    }
    .with_password_file(password_file);
    if let Some(path) = raw.socket {
        connection.set_socket(at("agent.server.socket", socket(path, files))?);
    }
    Ok(AgentServer {
        connection,
        server_id,
        replica_binlog: raw.replica_binlog,
        start,
        heartbeat: raw.heartbeat.0,
        max_transaction_bytes: raw.max_transaction.0,
        on_fenced: raw.on_fenced,
    })
}

fn socket(path: PathBuf, files: &Files) -> Result<PathBuf, Problem> {
    if path.as_os_str().is_empty() {
        return Err(Problem::Empty("write the path of the server's socket (SELECT @@socket)"));
    }
    let path = files.path(path);
    let bytes = path.as_os_str().len();
    if bytes > SOCKET_PATH_MAX {
        let value = format!("a path of {bytes} bytes");
        let (least, most) = ("1".to_owned(), format!("{SOCKET_PATH_MAX} bytes"));
        return Err(Problem::Range { value, least, most });
    }
    Ok(path)
}

/// The upper half of the range, where hand-numbered servers are not.
fn default_server_id(cluster: &str, member: &MemberName) -> u32 {
    crc32fast::hash(format!("{cluster}/{member}").as_bytes()) | 1 << 31
}
