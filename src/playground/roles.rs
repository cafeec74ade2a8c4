//! The configuration file of each role, as a person would write it.

use std::path::Path;

use super::layout::{AGENT_USER, Agent, Coordinator, Layout, Server, USER};
use super::postgres::{DATABASE, Instance};
use crate::cluster::AckWhen;

/// Files with secrets, beside the configurations.
pub const SECRET_FILE: &str = "secret";
/// The player's password.
pub const PLAYER_FILE: &str = "player-password";
/// The agents' password.
pub const PASSWORD_FILE: &str = "password";
/// The password of PostgreSQL's superuser.
pub const POSTGRES_FILE: &str = "postgres-password";

/// A playground is for one machine and one person: its ports are on loopback and ask for nothing.
const OPEN: &str = "[http]\nopen = true\n\n";

/// Configuration of an agent. `instance` has the files of its server, if that is PostgreSQL.
pub fn agent(
    layout: &Layout,
    agent: &Agent,
    server: Option<&Server>,
    instance: Option<&Instance>,
) -> String {
    let mut text = cluster(layout) + OPEN;
    text += &format!(
        "[agent]\nname = {name}\ndata_dir = {data}\nlisten = {listen}\nhttp = {http}\n\
         coordinators = [{coordinators}]\n",
        name = quoted(&agent.member),
        data = quoted_path(&agent.data_dir(layout)),
        listen = quoted(&agent.listen.to_string()),
        http = quoted(&agent.http.to_string()),
        coordinators = coordinators(layout),
    );
    if let Some(binlog) = agent.binlog {
        text += &format!("binlog.listen = {}\n", quoted(&binlog.to_string()));
    }
    for line in ["auto_repair = false", "keep_free = \"never\""] {
        let key = line.split(' ').next().unwrap_or_default();
        if !layout.agent_options.iter().any(|given| given.trim_start().starts_with(key)) {
            text += &format!("{line}\n");
        }
    }
    for line in &layout.agent_options {
        text += &format!("{line}\n");
    }
    if let (Some(server), Some(instance)) = (server, instance) {
        text += &postgres_server(layout, server, instance);
    } else if let Some(server) = server {
        text += &format!(
            "\n[agent.server]\nhost = \"{host}\"\nport = {port}\nfallback_port = {fallback}\n\
             user = {user}\npassword_file = \"{PASSWORD_FILE}\"\nmanage_settings = false\n",
            host = server.listen.ip(),
            port = server.listen.port(),
            fallback = server.fallback_port,
            user = quoted(AGENT_USER),
        );
        text += &format!("on_fenced = {}\n", quoted(&restart(layout, server)));
    }
    if let Some(replica) = layout.postgres(&agent.member) {
        text += &format!(
            "\n[agent.postgres]\nhost = \"{host}\"\nport = {port}\nuser = \"{AGENT_USER}\"\n\
             password_file = \"{PASSWORD_FILE}\"\ndatabase = \"{DATABASE}\"\n",
            host = replica.listen.ip(),
            port = replica.listen.port(),
        );
        for line in &layout.postgres_agent_options {
            text += &format!("{line}\n");
        }
    }
    text
}

/// Without `start_command` and `stop_command`: the agent uses `pg_ctl`.
fn postgres_server(layout: &Layout, server: &Server, instance: &Instance) -> String {
    let mut text = format!(
        "\n[agent.postgres_server]\nhost = \"{host}\"\nport = {port}\nuser = \"{AGENT_USER}\"\n\
         password_file = \"{PASSWORD_FILE}\"\ndata_directory = {data}\nbin_directory = {bin}\n",
        host = server.listen.ip(),
        port = server.listen.port(),
        data = quoted_path(&instance.data()),
        bin = quoted_path(&instance.installation().bin),
    );
    if let Some(sockets) = &layout.sockets {
        text += &format!("socket_directory = {}\n", quoted_path(&sockets.join(&server.name)));
    }
    for line in &layout.postgres_agent_options {
        text += &format!("{line}\n");
    }
    text
}

/// The shell's words for `playground restart` of a server.
fn restart(layout: &Layout, server: &Server) -> String {
    let program = std::env::current_exe().unwrap_or_else(|_| "plimsoll".into());
    let quote = |path: &Path| format!("'{}'", path.to_string_lossy().replace('\'', r"'\''"));
    format!("{} playground restart --dir {} {}", quote(&program), quote(&layout.dir), server.name)
}

/// Where the coordinators listen.
fn coordinators(layout: &Layout) -> String {
    list(layout.coordinators.iter().map(|one| one.listen.to_string()))
}

fn list(texts: impl Iterator<Item = String>) -> String {
    texts.map(|text| quoted(&text)).collect::<Vec<_>>().join(", ")
}

/// Configuration of a coordinator.
pub fn coordinator(layout: &Layout, own: &Coordinator) -> String {
    let store = if layout.etcd.is_empty() {
        format!("data_dir = {}", quoted_path(&layout.home(&own.process)))
    } else {
        let nodes = layout.etcd.iter().map(|node| format!("http://{}", node.http));
        format!("etcd = {{ endpoints = [{}] }}", list(nodes))
    };
    let members = layout.agents().map(|(agent, server)| {
        let witness = if server.is_none() { ", witness = true" } else { "" };
        let (name, listen) = (quoted(&agent.member), quoted(&agent.listen.to_string()));
        format!("  {{ name = {name}, listen = {listen}{witness} }},\n")
    });
    let ack = match layout.ack {
        AckWhen::Flushed => "flushed",
        AckWhen::Applied => "applied",
    };
    let timestamps = layout.timestamps.map_or_else(String::new, |n| format!("timestamps = {n}\n"));
    format!(
        "{cluster}{OPEN}[coordinator]\n{store}\nlisten = {listen}\nhttp = {http}\n\
         source = {source}\ntolerate = 1\nack = \"{ack}\"\n{timestamps}{mode}\
         promote = \"{promote}\"\nreplace_slow_source = false\nmembers = [\n{members}]\n",
        cluster = cluster(layout),
        promote = layout.promote,
        mode = if layout.observe { "initial_mode = \"observe\"\n" } else { "" },
        listen = quoted(&own.listen.to_string()),
        http = quoted(&own.http.to_string()),
        source = quoted(&layout.servers[0].agent.member),
        members = members.collect::<String>(),
    )
}

/// Configuration of the router with this index.
pub fn router(layout: &Layout, index: usize) -> String {
    format!(
        "{cluster}{OPEN}[router]\nlisten = {listen}\nhttp = {monitoring}\ncoordinators = [{coordinators}]\n\
         {level}users = [{{ name = {user}, password_file = \"{PLAYER_FILE}\" }}]\nquery = {{ http = {http} }}\n",
        cluster = cluster(layout),
        level = if layout.strong_routers { "" } else { "consistency = \"session\"\n" },
        listen = quoted(&layout.routers[index].listen.to_string()),
        http = quoted(&layout.routers[index].http.to_string()),
        monitoring = quoted(&layout.routers[index].monitoring.to_string()),
        coordinators = coordinators(layout),
        user = quoted(USER),
    )
}

fn cluster(layout: &Layout) -> String {
    let encryption = if layout.encrypt { "on" } else { "off" };
    format!(
        "[cluster]\nname = {}\nsecret_file = \"{SECRET_FILE}\"\nencryption = \"{encryption}\"\n\n",
        quoted(&layout.name)
    )
}

/// A TOML basic string; JSON's escapes are a subset of its.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn quoted_path(path: &Path) -> String {
    quoted(&path.to_string_lossy())
}
