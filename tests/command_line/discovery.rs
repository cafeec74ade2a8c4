//! Subcommands find a real coordinator and agent through the configuration file.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Command, Output, Stdio};

use anyhow::{Context, Result, ensure};

use super::{command, said};
use crate::roles::authority::Authority;
use crate::roles::process::{Roles, SOON};
use crate::support::wait;

const CLUSTER: &str = "[cluster]\nname = \"roles\"\nsecret_file = \"secret\"\n";
const TOKEN: &str = "[http]\ntoken_file = \"http-token\"\n";
/// The first line of `plimsoll status` for the cluster of [`Roles`].
const FOUND: &str = "cluster roles";
/// Nothing listens there.
const DEAD: &str = "127.0.0.1:1";

/// A running coordinator and witness, and configuration files for the cluster's other hosts.
struct Cluster {
    roles: Roles,
    /// `coordinator.listen`.
    wire: String,
}

impl Cluster {
    fn start(roles: Roles) -> Result<Cluster> {
        let file: toml::Table = std::fs::read_to_string(roles.path("plimsoll.toml"))?.parse()?;
        let wire = file["coordinator"]["listen"].as_str().context("an address")?.to_owned();
        let mut cluster = Cluster { roles, wire };
        let listens = async |port: &str| tokio::net::TcpStream::connect(port).await.is_ok();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(cluster.roles.start(listens))?;
        runtime.block_on(wait::until("the witness registers", SOON, async || {
            let status = cluster.run("plimsoll.toml", &["status", "--json"])?;
            ensure!(status.contains(&cluster.roles.ports[1]), "{status}");
            Ok(())
        }))?;
        Ok(cluster)
    }

    /// The binary, with `file` as the default configuration file.
    fn command(&self, file: &str, arguments: &[&str]) -> Command {
        let mut command = command(arguments);
        command.env("PLIMSOLL_CONFIG", self.roles.path(file));
        command
    }

    fn run(&self, file: &str, arguments: &[&str]) -> Result<String> {
        Ok(printed(&self.command(file, arguments).output()?))
    }

    /// Runs on a host whose default configuration file is `text`.
    fn on_host(&self, text: &str, arguments: &[&str]) -> Result<String> {
        self.roles.write("host.toml", text)?;
        self.run("host.toml", arguments)
    }

    /// A host with only an agent. Its server's password is unreadable, and one coordinator is down.
    fn agent_host(&self, http: &str) -> String {
        format!(
            "{CLUSTER}{http}[agent]\nname = \"s1\"\ndata_dir = \"s1\"\nlisten = \"{DEAD}\"\n\
             http = \"127.0.0.1:2\"\ncoordinators = [\"{DEAD}\", \"{}\"]\n\
             [agent.server]\nport = 1\npassword_file = \"missing\"\n",
            self.wire
        )
    }

    fn router_host(&self, http: &str) -> String {
        format!(
            "{CLUSTER}{http}[router]\nlisten = \"{DEAD}\"\ncoordinators = [\"{}\"]\n\
             users = [{{ name = \"app\", password_env = \"NOT_SET\" }}]\n",
            self.wire
        )
    }
}

fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &said(output)
}

#[track_caller]
fn expect(text: &str, wanted: &str) {
    assert!(text.contains(wanted), "expected {wanted:?} in: {text}");
}

#[test]
fn the_coordinator_is_found_from_every_kind_of_host() -> Result<()> {
    let cluster = Cluster::start(Roles::new(TOKEN)?)?;
    let http = &cluster.roles.ports[0];
    let own = std::fs::read_to_string(cluster.roles.path("plimsoll.toml"))?;
    let no_secret = |text: &str| text.replace("\"secret\"", "\"missing\"");
    let listed = format!("{TOKEN}coordinators = [\"{DEAD}\", \"{http}\"]\n");
    // In the first, this host's coordinator is down, and another one leads.
    for host in [own.replace(http, DEAD), cluster.agent_host(TOKEN), cluster.router_host(TOKEN)] {
        expect(&cluster.on_host(&host, &["status"])?, FOUND);
    }
    cluster.roles.write("ca.pem", &cluster.run("plimsoll.toml", &["config", "ca"])?)?;
    let ca = cluster.roles.path("ca.pem");
    let with_ca = ["status", "--ca", ca.to_str().context("UTF-8")?];
    for host in [
        no_secret(&own),
        no_secret(&own.replace(http, &http.replace("127.0.0.1", "0.0.0.0"))),
        format!("[cluster]\nname = \"roles\"\n{listed}"),
    ] {
        expect(&cluster.on_host(&host, &["status"])?, "pass --ca");
        expect(&cluster.on_host(&host, &with_ca)?, FOUND);
    }
    let agent_host = cluster.agent_host(TOKEN);
    expect(&cluster.on_host(&agent_host, &["pause"])?, "automatic failover is paused");
    let file = cluster.roles.path("host.toml");
    let explicit = ["status", "--config", file.to_str().context("UTF-8")?];
    expect(&cluster.run("missing.toml", &explicit)?, "paused: no automatic failover");

    let advice = "add coordinators = [\"HOST:PORT\"] to the file's [http] table";
    expect(&cluster.on_host(&format!("{CLUSTER}{TOKEN}"), &["status"])?, advice);
    let unreadable = cluster.on_host(&no_secret(&agent_host), &with_ca)?;
    for word in ["PLM120", "needs the cluster secret", advice] {
        expect(&unreadable, word);
    }
    Ok(())
}

#[test]
fn https_is_found_from_an_agents_host() -> Result<()> {
    let tls = "[http]\ntls = { cert = \"p.pem\", key = \"p.key\", client_ca = \"ca.pem\" }\n";
    let roles = Roles::new(tls)?;
    Authority::new(&roles, "ca")?.sign(&roles, "p", 90)?;
    let cluster = Cluster::start(roles)?;
    let (host, http) = (cluster.agent_host(tls), &cluster.roles.ports[0]);
    expect(&cluster.on_host(&host, &["status"])?, FOUND);
    expect(&cluster.on_host(&host, &["status", "--coordinator", http])?, FOUND);
    Ok(())
}

#[test]
fn flags_and_variables_override_the_file() -> Result<()> {
    let cluster = Cluster::start(Roles::new(TOKEN)?)?;
    expect(&cluster.run("plimsoll.toml", &["status", "--coordinator", DEAD])?, DEAD);
    let mut wrong = cluster.command("plimsoll.toml", &["status"]);
    wrong.env("PLIMSOLL_HTTP_TOKEN", "another-token-of-the-tests");
    expect(&printed(&wrong.output()?), "--token-file");

    let host = cluster.agent_host("[http]\ntoken_env = \"NOT_SET\"\n");
    expect(&cluster.on_host(&host, &["status"])?, "NOT_SET");
    let token = cluster.roles.path("http-token");
    let with_token = ["status", "--token-file", token.to_str().context("UTF-8")?];
    expect(&cluster.on_host(&host, &with_token)?, FOUND);
    Ok(())
}

#[test]
fn the_default_token_goes_only_to_the_files_own_cluster() -> Result<()> {
    let cluster = Cluster::start(Roles::new(TOKEN)?)?;
    let own = ["status", "--coordinator", &cluster.roles.ports[0]];
    expect(&cluster.run("plimsoll.toml", &own)?, FOUND);
    expect(&cluster.on_host(&cluster.router_host(TOKEN), &own)?, FOUND);

    // The mock has no TLS.
    cluster.roles.write("plain.toml", &format!("{CLUSTER}encryption = \"off\"\n{TOKEN}"))?;
    let file = cluster.roles.path("plain.toml");
    let explicit = ["status", "--config", file.to_str().context("UTF-8")?, "--coordinator"];
    for (arguments, sent) in [
        (&["status", "--coordinator"][..], false),
        (&["tail", "--from", "latest", "--agent"], false),
        (&["rewind", "--wait", "0", "--binlog-index", "missing", "--agent"], false),
        (&explicit, true),
    ] {
        let request = request_to_another_cluster(cluster.command("plimsoll.toml", arguments))?;
        assert_eq!(request.contains("a-token-of-the-tests"), sent, "{arguments:?}: {request}");
    }
    Ok(())
}

/// Appends the address of a mock server to `command`, and returns the request that the mock gets.
fn request_to_another_cluster(mut command: Command) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    command.arg(listener.local_addr()?.to_string());
    let mock = std::thread::spawn(move || -> Result<String> {
        let (mut stream, _) = listener.accept()?;
        let lines = BufReader::new(&stream).lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let body = r#"{"error":"refused by the mock","code":"PLM120"}"#;
        write!(stream, "HTTP/1.1 400 Bad Request\r\ncontent-length: {}\r\n\r\n{body}", body.len())?;
        Ok(head.join("\n"))
    });
    expect(&printed(&command.output()?), "refused by the mock");
    mock.join().expect("the mock does not panic")
}

#[test]
fn a_request_is_sent_again_when_the_leader_hands_over() -> Result<()> {
    let stopping = ("503 Service Unavailable", r#"{"error":"stopping","code":"PLM721"}"#);
    let next = ("400 Bad Request", r#"{"error":"the next leader answers","code":"PLM120"}"#);
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut command = Command::new(env!("CARGO_BIN_EXE_plimsoll"));
    command.args(["pause", "--coordinator", &listener.local_addr()?.to_string()]);
    let mock = std::thread::spawn(move || -> Result<()> {
        for (status, body) in [stopping, next] {
            let (mut stream, _) = listener.accept()?;
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let length = body.len();
            write!(
                stream,
                "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
            )?;
        }
        Ok(())
    });
    expect(&printed(&command.output()?), "the next leader");
    mock.join().expect("the mock does not panic")
}

#[test]
fn a_named_coordinator_works_whatever_the_default_file_is() -> Result<()> {
    let cluster = Cluster::start(Roles::new("[http]\nopen = true\n")?)?;
    let http = &cluster.roles.ports[0];
    let named = ["status", "--coordinator", http];
    Authority::new(&cluster.roles, "ca")?;
    let other_cluster = format!(
        "[cluster]\nname = \"other\"\n{TOKEN}coordinators = [\"{DEAD}\"]\n\
         tls = {{ cert = \"p.pem\", key = \"p.key\", ca = \"ca.pem\" }}\n"
    );
    let unreadable_token =
        format!("{CLUSTER}[http]\ntoken_file = \"missing\"\ncoordinators = [\"{http}\"]\n");
    for host in ["not TOML", &other_cluster, &unreadable_token] {
        expect(&cluster.on_host(host, &named)?, FOUND);
    }
    // A directory, which not even root can read as a file.
    expect(&cluster.run(".", &named)?, FOUND);
    expect(&cluster.run(".", &["status"])?, "PLM101");
    Ok(())
}

#[test]
fn an_agent_is_found_for_tail_and_rewind() -> Result<()> {
    let cluster = Cluster::start(Roles::new(TOKEN)?)?;
    let router_host = cluster.router_host(TOKEN);
    cluster.roles.write("router.toml", &router_host)?;
    for file in ["plimsoll.toml", "router.toml"] {
        // Only an agent that has accepted the HTTP token looks at the feed's token.
        let mut tail = cluster.command(file, &["tail", "--from", "nonsense"]);
        let mut tail = tail.stderr(Stdio::piped()).spawn()?;
        let mut first = String::new();
        BufReader::new(tail.stderr.take().context("a pipe")?).read_line(&mut first)?;
        tail.kill()?;
        tail.wait()?;
        expect(&first, "PLM820");
    }
    let rewind = ["rewind", "--wait", "0", "--binlog-index", "missing"];
    expect(&cluster.run("plimsoll.toml", &rewind)?, "the binlog is unchanged");
    expect(&cluster.on_host(&router_host, &rewind)?, "has no [agent] table; pass --agent");
    Ok(())
}

#[test]
fn local_subcommands_use_the_default_file_and_only_the_secrets_they_need() -> Result<()> {
    let roles = Roles::new(TOKEN)?;
    let cluster = Cluster { roles, wire: "127.0.0.1:3".to_owned() };
    expect(&cluster.run("plimsoll.toml", &["config", "check"])?, "agent w1 (witness)");
    expect(&cluster.run("plimsoll.toml", &["router"])?, "has no [router] table");
    let host = cluster.agent_host("[http]\ntoken_env = \"NOT_SET\"\n");
    let with_password = host.replace("\"missing\"", "\"secret\"");
    for arguments in [&["doctor"][..], &["release", "--yes"]] {
        // PLM201: they get as far as connecting to the server.
        expect(&cluster.on_host(&with_password, arguments)?, "PLM201");
    }
    let log = cluster.roles.path("log");
    let fetch = ["log", "fetch", log.to_str().context("UTF-8")?];
    expect(&cluster.on_host(&host, &fetch)?, "has no agent.archive");
    Ok(())
}
