//! The text of the configuration files that `init`, `join` and the playground write. [pure]

use std::path::Path;

use plimsoll_node::config::{
    Encryption, PostgresConfig, PostgresServerConfig, ServerConfig, TlsMode, UnfitValues,
};

use super::address::Address;
use super::client_ports::RouterListeners;
use super::file_names::{CLIENT, PASSWORD, SECRET, SERVER_CA, TOKEN, trusts_the_system};
use crate::cluster::MemberName;

/// The start of each generated file.
pub(crate) const HEADER: &str = "# Written by plimsoll init or join";

/// The log keeps a fifth of its disk at most, and no more than this.
const LOG_MAX: u64 = 100 << 30;
const LOG_SHARE: u64 = 5;

/// A member's host.
pub(crate) struct Host<'a> {
    pub cluster: &'a str,
    pub name: &'a MemberName,
    pub address: &'a Address,
    pub agent_port: u16,
}

/// Further lines for three tables.
#[derive(Default)]
pub(crate) struct Keys {
    pub cluster: String,
    pub http: String,
    pub agent: String,
}

impl Keys {
    pub fn new(encryption: Encryption) -> Keys {
        let cluster = match encryption {
            Encryption::Off => "encryption = \"off\"\n",
            Encryption::On => "encryption = \"on\"\n",
            Encryption::Required => "",
        };
        Keys { cluster: cluster.to_owned(), ..Keys::default() }
    }
}

impl Host<'_> {
    pub fn listen(&self) -> String {
        self.address.with_port(self.agent_port)
    }

    /// `[cluster]`, `[http]` and `[agent]`. `disk` is the size of the file system with `data_dir`.
    pub fn agent(
        &self,
        (data_dir, disk): (&Path, u64),
        coordinators: &[String],
        more: &Keys,
    ) -> String {
        let http = self.address.with_port(self.agent_port + 1);
        let own =
            agent(self.name.as_str(), (&self.listen(), &http), (data_dir, disk), coordinators);
        cluster(self.cluster, more) + &own + &more.agent
    }
}

/// `[agent]`. `disk` is the size of the file system with `data_dir`, which a server may share.
pub(crate) fn agent(
    name: &str,
    (listen, http): (&str, &str),
    (data_dir, disk): (&Path, u64),
    coordinators: &[String],
) -> String {
    let keep_bytes = match ((disk / LOG_SHARE).min(LOG_MAX) >> 20).max(1) {
        mebibytes @ ..1024 => format!("{mebibytes}MiB"),
        mebibytes => format!("{}GiB", mebibytes >> 10),
    };
    format!(
        "\n[agent]\nname = {name}\ndata_dir = {data_dir}\nlisten = {listen}\nhttp = {http}\n\
         coordinators = [{coordinators}]\nkeep_age = \"7d\"\nkeep_bytes = \"{keep_bytes}\"\n",
        name = string(name),
        data_dir = path(data_dir),
        listen = string(listen),
        http = string(http),
        coordinators = strings(coordinators),
    )
}

/// The header, `[cluster]` and `[http]`.
pub(crate) fn cluster(name: &str, keys: &Keys) -> String {
    format!(
        "{HEADER}. `plimsoll config example` shows more keys.\n\n{}",
        cluster_tables(name, keys)
    )
}

pub(crate) fn cluster_tables(name: &str, keys: &Keys) -> String {
    format!("{}\n[http]\ntoken_file = \"{TOKEN}\"\n{}", cluster_table(name, keys), keys.http)
}

pub(crate) fn cluster_table(name: &str, keys: &Keys) -> String {
    format!("[cluster]\nname = {}\nsecret_file = \"{SECRET}\"\n{}", string(name), keys.cluster)
}

/// `[router]`.
pub(crate) fn router(
    RouterListeners { clients: listen, http }: &RouterListeners,
    coordinators: &[String],
    data_dir: &Path,
    tls: &TlsMode,
) -> String {
    format!(
        "\n[router]\ndata_dir = {data_dir}\nlisten = {listen}\nhttp = {http}\ncoordinators = [{coordinators}]\n\
         server_accounts = true\n{tls}",
        listen = string(listen),
        http = string(http),
        data_dir = path(data_dir),
        coordinators = strings(coordinators),
        tls = mode_keys("server_tls", tls),
    )
}

pub(crate) fn strings(all: &[String]) -> String {
    all.iter().map(|one| string(one)).collect::<Vec<_>>().join(", ")
}

/// `[agent.server]`.
pub(crate) fn server(
    connection: &ServerConfig,
    user: &str,
    option_file: &Path,
    replica_binlog: bool,
) -> String {
    let socket = connection.socket().map(|socket| format!("socket = {}\n", path(socket)));
    let fallback = connection.fallback_port.map(|port| format!("fallback_port = {port}\n"));
    let tls = mode_keys("tls", &connection.tls);
    format!(
        "\n[agent.server]\nhost = {host}\nport = {port}\n{socket}{fallback}{tls}user = {user}\n\
         password_file = \"{PASSWORD}\"\noption_file = {option_file}\n\
         replica_binlog = {replica_binlog}\n",
        host = string(&connection.host),
        port = connection.port,
        socket = socket.unwrap_or_default(),
        fallback = fallback.unwrap_or_default(),
        user = string(user),
        option_file = path(option_file),
    )
}

/// The line for a password in the file beside the configuration.
pub(crate) fn password_file() -> String {
    format!("password_file = \"{PASSWORD}\"\n")
}

/// `[agent.server]` for an external source. The CA is the copy beside the configuration.
pub(crate) fn external(connection: &ServerConfig, password: &str, server_id: u32) -> String {
    let socket = connection.socket().map(|socket| format!("socket = {}\n", path(socket)));
    let database =
        connection.database.as_ref().map(|name| format!("database = {}\n", string(name)));
    format!(
        "\n[agent.server]\nexternal = true\n{database}host = {host}\nport = {port}\n{socket}{tls}user = {user}\n\
         {password}server_id = {server_id}\n",
        host = string(&connection.host),
        port = connection.port,
        database = database.unwrap_or_default(),
        socket = socket.unwrap_or_default(),
        tls = copied_keys(connection),
        user = string(&connection.user),
    )
}

/// `[agent.binlog]`, or nothing.
pub(crate) fn binlog(listen: Option<&str>) -> String {
    listen
        .map(|listen| format!("\n[agent.binlog]\nlisten = {}\n", string(listen)))
        .unwrap_or_default()
}

/// `[agent.postgres]`. The CA is the copy beside the configuration.
pub(crate) fn postgres(config: &PostgresConfig, password: &str) -> String {
    let PostgresConfig { connection, database, include, exclude, .. } = config;
    let tables = [("include", include), ("exclude", exclude)].map(|(key, patterns)| match patterns
        .is_empty()
    {
        true => String::new(),
        false => format!("{key} = {}\n", toml::Value::from(patterns.clone())),
    });
    let prefix = match &*config.schema_prefix {
        "" => String::new(),
        prefix => format!("schema_prefix = {}\n", string(prefix)),
    };
    let unfit = match config.unfit_values {
        UnfitValues::Stop => "",
        UnfitValues::Replace => "unfit_values = \"replace\"\n",
    };
    let types = [("types", &config.types), ("source_types", &config.source_types)];
    let types = types.iter().filter(|(_, all)| !all.is_empty()).map(|(section, all)| {
        format!("\n[agent.postgres.{section}]\n{}", toml::to_string(all).expect("text for text"))
    });
    format!(
        "\n[agent.postgres]\nhost = {host}\nport = {port}\ndatabase = {database}\n{tls}user = {user}\n\
         {password}{prefix}{tables}{unfit}{types}",
        host = string(&connection.host),
        port = connection.port,
        database = string(database),
        tls = copied_keys(connection),
        user = string(&connection.user),
        tables = tables.concat(),
        types = types.collect::<String>(),
    )
}

/// `[agent.postgres_server]`. The CA is the copy beside the configuration.
pub(crate) fn postgres_server(config: &PostgresServerConfig) -> String {
    let optional = [
        ("bin_directory", config.bin_directory.as_deref().map(path)),
        ("start_command", config.start_command.as_deref().map(string)),
        ("stop_command", config.stop_command.as_deref().map(string)),
    ];
    let optional = optional.map(|(key, value)| value.map(|value| format!("{key} = {value}\n")));
    format!(
        "\n[agent.postgres_server]\nhost = {host}\nport = {port}\ndatabase = {database}\n{tls}user = {user}\n\
         password_file = \"{PASSWORD}\"\ndata_directory = {directory}\n{optional}",
        host = string(&config.connection.host),
        port = config.connection.port,
        database = string(&config.database),
        tls = copied_keys(&config.connection),
        user = string(&config.connection.user),
        directory = path(&config.data_directory),
        optional = optional.into_iter().flatten().collect::<String>(),
    )
}

/// The lines for `login`, with the copies that `ServerCertificates` writes.
fn copied_keys(login: &ServerConfig) -> String {
    let mut mode = login.tls.clone();
    if !trusts_the_system(&mode)
        && let TlsMode::VerifyCa { ca } | TlsMode::VerifyFull { ca } = &mut mode
    {
        *ca = SERVER_CA.into();
    }
    let more = [
        login.client_certificate.as_ref().map(|_| format!("tls_cert = \"{CLIENT}\"\n")),
        login.requires_channel_binding.then(|| "require_channel_binding = true\n".to_owned()),
        login.startup_options.as_ref().map(|options| format!("options = {}\n", string(options))),
    ];
    mode_keys("tls", &mode) + &more.into_iter().flatten().collect::<String>()
}

/// The lines for `key`, and for the key of its CA.
fn mode_keys(key: &str, mode: &TlsMode) -> String {
    let name = match mode {
        TlsMode::Auto => return String::new(),
        TlsMode::Disabled => "disabled",
        TlsMode::Preferred => "preferred",
        TlsMode::Required => "required",
        TlsMode::VerifyCa { .. } => "verify-ca",
        TlsMode::VerifyFull { .. } => "verify-full",
    };
    let ca = mode.ca().filter(|_| !trusts_the_system(mode));
    let ca = ca.map(|ca| format!("{key}_ca = {}\n", path(ca)));
    format!("{key} = \"{name}\"\n{}", ca.unwrap_or_default())
}

pub(crate) fn string(text: &str) -> String {
    toml::Value::from(text).to_string()
}

pub(crate) fn path(path: &Path) -> String {
    string(&path.to_string_lossy())
}
