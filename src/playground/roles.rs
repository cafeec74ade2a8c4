//! The configuration file of each role: the text of `init` and `join`, with the differences that the test below lists.

use plimsoll_node::config::{Encryption, TlsMode};

use super::layout::{AGENT_USER, Agent, Coordinator, Layout, Server, USER};
use super::postgres::{DATABASE, Instance};
use crate::cluster::AckWhen;
use crate::setup::host::client_ports::RouterListeners;
use crate::setup::host::config_text::{self, Keys, password_file, path, string, strings};

/// The player's password, beside the configurations.
pub const PLAYER_FILE: &str = "player-password";
/// The password of PostgreSQL's superuser.
pub const POSTGRES_FILE: &str = "postgres-password";

/// Configuration of an agent. `instance` has the files of its server, if that is PostgreSQL. `disk` is the size of the
/// playground's file system.
pub fn agent(
    layout: &Layout,
    (agent, server): (&Agent, Option<&Server>),
    instance: Option<&Instance>,
    disk: u64,
) -> String {
    let own = config_text::agent(
        &agent.member,
        (&agent.listen.to_string(), &agent.http.to_string()),
        (&agent.data_dir(layout), disk),
        &coordinators(layout),
    );
    let mut text = cluster(layout) + &with_options(&own, &layout.agent_options);
    if let Some(binlog) = agent.binlog {
        text += &format!("binlog.listen = {}\n", string(&binlog.to_string()));
    }
    let login = |at: std::net::SocketAddrV4| {
        format!(
            "host = \"{}\"\nport = {}\nuser = \"{AGENT_USER}\"\n{}",
            at.ip(),
            at.port(),
            password_file()
        )
    };
    let postgres = match (server, instance, layout.postgres(&agent.member)) {
        (Some(server), Some(instance), _) => {
            let sockets = layout.sockets.iter().map(|all| path(&all.join(&server.name)));
            format!(
                "\n[agent.postgres_server]\n{}data_directory = {}\nbin_directory = {}\n{}",
                login(server.listen),
                path(&instance.data()),
                path(&instance.installation().bin),
                sockets.map(|own| format!("socket_directory = {own}\n")).next().unwrap_or_default(),
            )
        }
        (Some(server), None, _) => {
            let (login, fallback) = (login(server.listen), server.fallback_port);
            return format!("{text}\n[agent.server]\n{login}fallback_port = {fallback}\n");
        }
        (None, _, Some(replica)) => {
            format!("\n[agent.postgres]\n{}database = \"{DATABASE}\"\n", login(replica.listen))
        }
        (None, _, None) => return text,
    };
    text + &with_options(&postgres, &layout.postgres_agent_options)
}

/// A table with further lines, each of which replaces the table's own line for its key.
fn with_options(table: &str, options: &[String]) -> String {
    let key = |line: &str| line.split('=').next().map(|key| key.trim().to_owned());
    let kept = table.lines().filter(|own| options.iter().all(|given| key(given) != key(own)));
    kept.chain(options.iter().map(String::as_str)).flat_map(|line| [line, "\n"]).collect()
}

/// Where the coordinators listen.
fn coordinators(layout: &Layout) -> Vec<String> {
    layout.coordinators.iter().map(|one| one.listen.to_string()).collect()
}

pub fn coordinator(layout: &Layout, own: &Coordinator) -> String {
    let store = if layout.etcd.is_empty() {
        format!("data_dir = {}", path(&layout.home(&own.process)))
    } else {
        let nodes = layout.etcd.iter().map(|node| format!("http://{}", node.http));
        format!("etcd = {{ endpoints = [{}] }}", strings(&Vec::from_iter(nodes)))
    };
    let members = layout.agents().map(|(agent, server)| {
        let witness = if server.is_none() { ", witness = true" } else { "" };
        let (name, listen) = (string(&agent.member), string(&agent.listen.to_string()));
        format!("  {{ name = {name}, listen = {listen}{witness} }},\n")
    });
    let ack = match layout.ack {
        AckWhen::Flushed => "flushed",
        AckWhen::Applied => "applied",
    };
    let timestamps = layout.timestamps.map_or_else(String::new, |n| format!("timestamps = {n}\n"));
    format!(
        "{cluster}\n[coordinator]\n{store}\nlisten = {listen}\nhttp = {http}\n\
         source = {source}\ntolerate = 1\nack = \"{ack}\"\n{timestamps}{mode}\
         promote = \"{promote}\"\nmembers = [\n{members}]\n",
        cluster = cluster(layout),
        promote = layout.promote,
        mode = if layout.observe { "initial_mode = \"observe\"\n" } else { "" },
        listen = string(&own.listen.to_string()),
        http = string(&own.http.to_string()),
        source = string(&layout.servers[0].agent.member),
        members = members.collect::<String>(),
    )
}

/// Configuration of the router with this index. SQL over HTTP needs a listed user.
pub fn router(layout: &Layout, index: usize) -> String {
    let own = &layout.routers[index];
    let listeners =
        RouterListeners { clients: own.listen.to_string(), http: own.monitoring.to_string() };
    let data_dir = layout.home(&own.process);
    format!(
        "{cluster}{table}{level}users = [{{ name = \"{USER}\", password_file = \"{PLAYER_FILE}\" }}]\n\
         query = {{ http = {http} }}\n",
        cluster = cluster(layout),
        table = config_text::router(&listeners, &coordinators(layout), &data_dir, &TlsMode::Auto),
        level = if layout.strong_routers { "" } else { "consistency = \"session\"\n" },
        http = string(&own.http.to_string()),
    )
}

/// A playground is for one machine and one person: its HTTP ports are on loopback without authentication.
fn cluster(layout: &Layout) -> String {
    let keys = Keys::new(if layout.encrypt { Encryption::Required } else { Encryption::Off });
    config_text::cluster_table(&layout.name, &keys) + "\n[http]\nopen = true\n"
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use clap::Parser;
    use plimsoll_node::config::ServerConfig;

    use super::*;
    use crate::cluster::MemberName;
    use crate::playground::args::Start;
    use crate::playground::ports::Reserved;
    use crate::setup::host::address::Address;
    use crate::setup::host::config_text::Host;
    use crate::setup::host::coordinator_table::Ports;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        start: Start,
    }

    /// Each key, with its value unless that names this host's addresses, files or members.
    fn settings(prefix: &str, table: &toml::Table, all: &mut BTreeSet<String>) {
        let own = [
            "name",
            "data_dir",
            "listen",
            "http",
            "coordinators",
            "port",
            "fallback_port",
            "source",
            "members",
        ];
        for (key, value) in table {
            match value.as_table() {
                Some(inner) => settings(&format!("{prefix}{key}."), inner, all),
                None if own.contains(&key.as_str()) => drop(all.insert(format!("{prefix}{key}"))),
                None => drop(all.insert(format!("{prefix}{key} = {value}"))),
            }
        }
    }

    fn settings_of(files: &[String]) -> BTreeSet<String> {
        let mut all = BTreeSet::new();
        files.iter().for_each(|text| settings("", &text.parse().unwrap(), &mut all));
        all
    }

    #[test]
    fn it_differs_from_init_only_in_these_keys() {
        let start = Line::parse_from(["playground", "--server", "mariadb", "--routers", "1"]).start;
        let (dir, disk) = (Path::new("/d"), 50 << 30);
        let layout = Layout::plan(&start, dir, &mut Reserved::default()).unwrap();
        let first = layout.agents().next().unwrap();
        let playground = settings_of(&[
            agent(&layout, first, None, disk),
            coordinator(&layout, &layout.coordinators[0]),
            router(&layout, 0),
        ]);

        let (name, address) =
            (&MemberName::new("s1").unwrap(), &Address::of([127, 0, 0, 1].into()));
        let host = Host { cluster: "c", name, address, agent_port: 7001 };
        let (loopback, fallback_port) = (address.host.clone(), Some(7003));
        let server = ServerConfig { host: loopback, fallback_port, ..ServerConfig::default() };
        let listeners = RouterListeners { clients: "a:1".into(), http: "a:2".into() };
        let init = settings_of(&[[
            host.agent((dir, disk), &[], &Keys::default()),
            config_text::server(&server, AGENT_USER, Path::new("/o"), false),
            config_text::binlog(Some("a:3")),
            config_text::router(&listeners, &[], dir, &server.tls),
            Ports { first: 7100, etcd: false }.first_table(&host, dir),
        ]
        .concat()]);

        let only_init = [
            // The playground writes its servers' options itself.
            "agent.server.option_file = \"/o\"",
            // It has all its members from the start, and is protected at once.
            "coordinator.initial_mode = \"observe\"",
            "coordinator.join = \"127.0.0.1:7102\"",
            "coordinator.tolerate = 0",
            "http.token_file = \"http-token\"",
        ];
        let only_playground = [
            "http.open = true",
            "router.query.http",
            "router.users = [{ name = \"player\", password_file = \"player-password\" }]",
        ];
        let defaults = [
            "agent.server.replica_binlog = false",
            "coordinator.ack = \"flushed\"",
            "coordinator.promote = \"auto\"",
            "coordinator.tolerate = 1",
        ];
        let only = |one: &BTreeSet<String>, other| {
            let differing = one.difference(other).filter(|line| !defaults.contains(&line.as_str()));
            differing.cloned().collect::<Vec<_>>()
        };
        assert_eq!(only(&init, &playground), only_init);
        assert_eq!(only(&playground, &init), only_playground);
    }

    #[test]
    fn an_option_replaces_the_line_for_its_key() {
        let options = ["keep_age=\"1s\"".to_owned(), "segment = 1".to_owned()];
        let table = with_options("\n[agent]\nkeep_age = \"7d\"\nname = 'a'\n", &options);
        assert_eq!(table, "\n[agent]\nname = 'a'\nkeep_age=\"1s\"\nsegment = 1\n");
    }
}
