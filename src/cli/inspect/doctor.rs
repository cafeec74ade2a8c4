//! `plimsoll doctor`: is a server as the cluster needs it?

mod fix;
mod postgres;
mod postgres_source;
mod remote_login;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use plimsoll_node::address;
use plimsoll_node::config::{AgentPart, Config, ConfigFile, ServerConfig};
use serde::Serialize;

use self::postgres_source::Subject;
use crate::apply;
use crate::doctor::{self, Examined, Facts, Finding, Fix, Role, Verdict};
use crate::explain::{Code, Coded};
use crate::server::{self, Session};
use crate::setup::mysql::prepare::CHECKING;
use crate::terminal::default_config;
use crate::terminal::escape::clean;
use crate::terminal::output::with_progress;

/// The timeout of a login or a query. Listing the tables of a large server takes time.
const SERVER_TIMEOUT: Duration = Duration::from_secs(60);
/// A server notices a dead agent when a second heartbeat cannot be sent.
const DEAD_AGENT_NOTICED: Duration = Duration::from_secs(3);
const AGENT_CONNECT: Duration = Duration::from_secs(1);

/// Check that a server is configured as the cluster needs.
///
/// Prints one line per check, with the statements that fix a wrong setting. Changes nothing without
/// --fix. Exits with 0 if nothing is wrong (warnings do not count), otherwise with 1.
///
/// For a PostgreSQL replica of a MySQL source it also reads the source's tables, through the running
/// cluster, and names each column whose values will not fit. This member's agent need not run.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Configuration file of the server's agent. Repeat it to also compare servers with each other
    /// (server_id, max_allowed_packet). Default: $PLIMSOLL_CONFIG, or /etc/plimsoll/plimsoll.toml.
    #[arg(long = "config", value_name = "FILE")]
    configs: Vec<PathBuf>,
    /// Check a PostgreSQL server on this host before set-up. The URL is that of `plimsoll init --source`.
    #[arg(long, value_name = "URL", conflicts_with = "configs")]
    source: Option<String>,
    /// With --source: file with the role's password. Default: $PLIMSOLL_PASSWORD, or a prompt.
    #[arg(long, value_name = "FILE", requires = "source", conflicts_with = "configs")]
    password_file: Option<PathBuf>,
    /// The role to check the server for. Default: source if the server is writable or was the
    /// cluster's last source, otherwise replica.
    #[arg(long)]
    role: Option<Role>,
    /// Show the statements that fix the server, ask for confirmation, and run them. For MySQL and MariaDB, adds the
    /// matching option file lines to plimsoll-NAME.cnf beside the configuration file.
    #[arg(long)]
    fix: bool,
    /// Do not ask for confirmation.
    #[arg(long, requires = "fix")]
    yes: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// The findings for one server.
#[derive(Serialize)]
struct Report {
    member: String,
    server: String,
    role: Role,
    version: String,
    findings: Vec<Finding>,
    /// `None` for an unsupported version.
    #[serde(skip)]
    facts: Option<Facts>,
}

/// All of it, as `--json` prints it.
#[derive(Serialize)]
struct Reports {
    /// Nothing is wrong or impossible.
    sound: bool,
    servers: Vec<Report>,
    /// The servers held against each other.
    members: Vec<Finding>,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("cannot start the runtime")?;
    if let Some(url) = &args.source {
        return runtime.block_on(Box::pin(before_setup(&args, url)));
    }
    let files = match args.configs.as_slice() {
        [] => vec![default_config::or(None)?],
        files => files.to_vec(),
    };
    let (mut configs, mut routers) = (Vec::new(), Vec::new());
    for path in files {
        let file = ConfigFile::read(&path)?;
        let router = file.router_admits_any_address()?;
        routers.extend(router.map(|admits_any| client_addresses(&path, admits_any)));
        if router.is_none() || file.addresses()?.agent.is_some() {
            configs.push(load(path, &file)?);
        }
    }
    runtime.block_on(Box::pin(doctor(&args, &configs, routers)))
}

fn client_addresses(path: &Path, admits_any: bool) -> Finding {
    let router = format!("the router in {}", path.display());
    if !admits_any {
        return Finding::good(
            "match_client_address",
            format!("{router} does not bypass the accounts' hosts"),
        );
    }
    let what =
        format!("{router} admits clients from any address to an account that admits the router");
    Finding::new("match_client_address", Verdict::Warning, what).code(Code::ROUTER_LOGIN).by_hand(
        "make sure that the accounts admit the clients' addresses too, then remove match_client_address = false from [router] \
         and restart the router",
    )
}

async fn before_setup(args: &Args, url: &str) -> anyhow::Result<ExitCode> {
    let subject = Box::pin(Subject::at(url, args.password_file.as_deref())).await?;
    let mut report = Box::pin(subject.examine(args.role)).await?;
    if args.fix && report.findings.iter().any(has_fix) {
        Box::pin(subject.fix(args, &report)).await?;
        report = Box::pin(subject.examine(args.role)).await?;
    }
    let sound = doctor::sound(&report.findings);
    conclude(args, &Reports { sound, servers: vec![report], members: Vec::new() })
}

/// The file's `[agent]`, with no secret but the server's password. A PostgreSQL server needs the cluster's too.
fn load(path: PathBuf, file: &ConfigFile) -> anyhow::Result<Config> {
    let mut agent = file.agent(&[AgentPart::Server])?;
    if agent.server().is_none() {
        agent = file.agent(&[AgentPart::ClusterSecret, AgentPart::Postgres])?;
    }
    let (cluster, encryption) = (agent.cluster.clone(), agent.encryption);
    Ok(Config {
        path,
        cluster,
        encryption,
        http: None,
        agent: Some(agent),
        coordinator: None,
        router: None,
    })
}

async fn doctor(
    args: &Args,
    configs: &[Config],
    routers: Vec<Finding>,
) -> anyhow::Result<ExitCode> {
    let mut found = examine(args, configs).await?;
    let fixable = found.servers.iter().any(|report| report.findings.iter().any(has_fix));
    if args.fix && fixable {
        if !args.json {
            show(&found)?;
        }
        for (report, config) in found
            .servers
            .iter()
            .zip(configs)
            .filter(|(report, _)| report.findings.iter().any(has_fix))
        {
            let fixed = match Subject::of(config) {
                Some(subject) => Box::pin(subject.fix(args, report)).await,
                None => Box::pin(fix::fix(args, report, config)).await,
            };
            fixed.with_context(|| format!("cannot fix {}", report.member))?;
        }
        found = examine(args, configs).await?;
    }
    found.members.extend(routers);
    conclude(args, &found)
}

/// Prints the reports, and returns the exit code.
fn conclude(args: &Args, found: &Reports) -> anyhow::Result<ExitCode> {
    if args.json {
        writeln!(std::io::stdout(), "{}", serde_json::to_string_pretty(found)?)?;
    } else {
        show(found)?;
    }
    Ok(if found.sound { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn has_fix(finding: &Finding) -> bool {
    finding.option.is_some() || matches!(finding.fix, Some(Fix::Run(_)))
}

async fn examine(args: &Args, configs: &[Config]) -> anyhow::Result<Reports> {
    let mut servers = Vec::new();
    for config in configs {
        servers.push(examine_one(args.role, config).await?);
    }
    let examined: Vec<Examined> = servers
        .iter()
        .filter_map(|report| Some(Examined { name: &report.server, facts: report.facts.as_ref()? }))
        .collect();
    let members = doctor::members(&examined);
    let sound =
        doctor::sound(&members) && servers.iter().all(|report| doctor::sound(&report.findings));
    Ok(Reports { sound, servers, members })
}

fn server_of(config: &Config) -> anyhow::Result<(&str, &ServerConfig)> {
    let file = config.path.display();
    let found = config.agent.as_ref().and_then(|agent| Some((agent, agent.server()?)));
    let Some((agent, server)) = found else {
        let text = format!("{file} has no [agent.server]: a witness has no server to check");
        return Err(Coded::new(Code::CONFIG_NO_TABLE, text).into());
    };
    Ok((agent.name.as_str(), &server.connection))
}

async fn examine_one(role: Option<Role>, config: &Config) -> anyhow::Result<Report> {
    if let Some(subject) = Subject::of(config) {
        return Box::pin(subject.examine(role)).await;
    }
    if let Some((agent, database)) =
        config.agent.as_ref().and_then(|agent| Some((agent, agent.postgres()?)))
    {
        let (version, findings) = Box::pin(postgres::check(config, agent, database)).await;
        let (member, ServerConfig { host, port, .. }) =
            (agent.name.to_string(), &database.connection);
        let server = address::join(host, *port);
        return Ok(Report { member, server, role: Role::Replica, version, findings, facts: None });
    }
    let (member, server) = server_of(config)?;
    let address = address::join(&server.host, server.port);
    if server.external {
        let examined = Box::pin(ask_external(server)).await;
        let (version, findings) =
            examined.with_context(|| format!("cannot check {address}, the server of {member}"))?;
        let member = member.to_owned();
        return Ok(Report {
            member,
            server: address,
            role: Role::Source,
            version,
            findings,
            facts: None,
        });
    }
    let (role, version, findings, facts) = match Box::pin(ask(role, config, member, server)).await {
        Ok((facts, findings)) => {
            (facts.role, format!("{} {}", facts.flavor, facts.version), findings, Some(facts))
        }
        Err(ref error @ server::Error::Answer { ref found, .. })
            if error.code() == Code::SERVER_VERSION =>
        {
            let refused = Finding::new("version", Verdict::Impossible, error.to_string());
            (role.unwrap_or(Role::Source), found.clone(), vec![refused.code(error.code())], None)
        }
        Err(error) => {
            return Err(error).context(format!("cannot check {address}, the server of {member}"));
        }
    };
    Ok(Report { member: member.to_owned(), server: address, role, version, findings, facts })
}

/// Returns the version too.
async fn ask_external(server: &ServerConfig) -> Result<(String, Vec<Finding>), server::Error> {
    let mut session = Session::open(server, SERVER_TIMEOUT).await?;
    let findings = plimsoll_mysql_backend::doctor::examine_external(&mut session).await?;
    let version = format!("{} {}", session.flavor(), session.version());
    session.close().await;
    Ok((version, findings))
}

async fn ask(
    role: Option<Role>,
    config: &Config,
    member: &str,
    server: &ServerConfig,
) -> Result<(Facts, Vec<Finding>), server::Error> {
    let mut session = Session::open(server, SERVER_TIMEOUT).await?;
    // A server that no agent has seen has no such table.
    let checkpoint = apply::read_checkpoint(&mut session).await.ok().flatten();
    let was_source = checkpoint.is_some_and(|found| found.role != apply::Role::Replica);
    let role = match role {
        Some(role) => role,
        None if !was_source && server::is_read_only(&mut session).await? => Role::Replica,
        None => Role::Source,
    };
    let attached = server::semi_sync(&mut session).await?.is_some_and(|now| now.clients > 0);
    let agent_is_away = was_source && !agent_listens(config).await;
    if attached && agent_is_away {
        tokio::time::sleep(DEAD_AGENT_NOTICED).await;
    }
    let change = fix::format_change(config, member);
    let examined = doctor::examine(&mut session, server, role, change);
    let (facts, mut findings) = with_progress(CHECKING, examined).await?;
    // A COMMIT that waits may hold a lock on the accounts.
    if let Some(agent) = &config.agent
        && findings.iter().all(|finding| finding.topic != "not_checked")
    {
        findings.extend(remote_login::check(&mut session, &server.user, &agent.listen).await);
    }
    session.close().await;
    let own = config.agent.as_ref().and_then(|agent| agent.server());
    findings.extend(doctor::replica_binlog(&facts, own.is_some_and(|own| own.replica_binlog)));
    let will_observe =
        ConfigFile::read(&config.path).and_then(|file| file.starts_observing()).unwrap_or(false);
    if will_observe && !was_source && role == Role::Source {
        // An observed source must not depend on its agent after a restart.
        findings.retain(|finding| finding.topic != "read_only");
    }
    if server.manage_settings
        && role == Role::Source
        && (facts.is_observed() || will_observe && !was_source)
    {
        plimsoll_mysql_backend::doctor::protection::postpone(&mut findings);
    }
    if agent_is_away && role == Role::Source {
        findings.extend(doctor::read_only_source(&facts));
    }
    Ok((facts, findings))
}

async fn agent_listens(config: &Config) -> bool {
    let Some(agent) = &config.agent else { return false };
    let connect = tokio::net::TcpStream::connect(agent.http.as_str());
    matches!(tokio::time::timeout(AGENT_CONNECT, connect).await, Ok(Ok(_)))
}

fn show(found: &Reports) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    for report in &found.servers {
        let role = match report.role {
            Role::Source => "source",
            Role::Replica => "replica",
        };
        let Report { member, server, version, findings, .. } = report;
        writeln!(out, "{member}, {role}, {server}, {}", clean(version))?;
        write!(out, "{}", lines(findings))?;
    }
    if !found.members.is_empty() {
        writeln!(out, "across the servers")?;
        write!(out, "{}", lines(&found.members))?;
    }
    let all = found.servers.iter().flat_map(|report| &report.findings).chain(&found.members);
    let count = |from: Verdict, to: Verdict| {
        all.clone().filter(|finding| (from..=to).contains(&finding.verdict)).count()
    };
    let (wrong, warnings) =
        (count(Verdict::Impossible, Verdict::Wrong), count(Verdict::Warning, Verdict::Warning));
    writeln!(out, "{wrong} wrong, {warnings} warnings")
}

fn lines(findings: &[Finding]) -> String {
    let mut text = String::new();
    for Finding { verdict, what, fix, code, .. } in findings {
        let code = code.filter(|_| *verdict != Verdict::Good);
        let code = code.map_or(String::new(), |code| format!(" ({code})"));
        text.push_str(&format!("  {verdict:<11} {}{code}\n", clean(what)));
        if let Some(fix) = fix {
            text.push_str(&format!("  {:<11} fix: {}\n", "", clean(&fix.to_string())));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_and_its_fix_are_separate_lines() {
        let findings = [
            Finding::good("a", "a is 1"),
            Finding::new("b", Verdict::Wrong, "b is\x1b 0").run(["SET GLOBAL b=1", "SET c=2"]),
            Finding::new("c", Verdict::Wrong, "c waits").code(Code::SOURCE_WAITS_FOR_AGENT),
        ];
        let expected = "  good        a is 1\n  WRONG       b is? 0\n              \
                        fix: SET GLOBAL b=1; SET c=2;\n  WRONG       c waits (PLM262)\n";
        assert_eq!(lines(&findings), expected);
    }
}
