//! The command line of `plimsoll playground`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::hosts::Host;
use super::installation::ServerFlavor;
use crate::cluster::AckWhen;
use crate::explain::Code;

/// Run a throwaway cluster with real servers on this machine.
///
/// It runs in the foreground, and Ctrl-C stops and deletes it. It needs a MariaDB, MySQL or
/// PostgreSQL server package, such as mariadb-server, but does not touch that package's service or
/// data.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Args {
    #[command(flatten)]
    pub(super) start: Start,
    #[command(subcommand)]
    pub(super) verb: Option<Verb>,
}

/// The values of `--server`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Engine {
    /// MariaDB Server.
    Mariadb,
    /// MySQL Server.
    Mysql,
    /// A PostgreSQL primary and hot standbys.
    Postgresql,
}

/// What the cluster consists of.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct Start {
    /// Server flavor. Several, separated by commas, are for the clusters in turn.
    #[arg(long, value_enum, required = true, value_delimiter = ',', action = clap::ArgAction::Set)]
    server: Vec<Engine>,
    /// Start N independent clusters, in the directories DIR/1, DIR/2 and so on. The ready file lists
    /// them under `clusters`. A PostgreSQL cluster ignores the options that only the others have.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=20))]
    clusters: Option<u8>,
    /// Which of several clusters this is, from 1.
    #[arg(skip)]
    pub number: Option<usize>,
    /// Order commits between clusters; see `plimsoll timestamp max-clock-skew`.
    #[arg(long, value_name = "DURATION", value_parser = clock_skew, conflicts_with = "bare")]
    pub max_clock_skew: Option<Duration>,
    /// Server version, such as 10.11 or 11.8 for MariaDB, and 8.0, 8.4 or 9 for MySQL. Also
    /// searches the installations in $PLIMSOLL_SERVERS/FLAVOR-VERSION. Default: the installed
    /// server.
    #[arg(long, value_name = "VERSION")]
    pub server_version: Option<String>,
    /// Number of replicas.
    #[arg(long, default_value_t = 2, value_name = "N")]
    pub replicas: usize,
    /// Number of PostgreSQL replicas of a MySQL or MariaDB source, named pg1, pg2 and so on. Like
    /// witnesses, they store the log and vote. Needs PostgreSQL 15 or later.
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub postgres_replicas: usize,
    /// PostgreSQL version, such as 18. Also searches the installations in
    /// $PLIMSOLL_SERVERS/postgresql-VERSION. Default: the installed server.
    #[arg(long, value_name = "VERSION")]
    pub postgres_version: Option<String>,
    /// Number of witnesses: members that store the log and have no server.
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub witnesses: usize,
    /// Number of timestamp servers; must be odd. Default: 3, or 1 with fewer than three members.
    #[arg(long, value_name = "N")]
    pub timestamps: Option<usize>,
    /// Number of coordinators. More than one needs etcd, of which three nodes are started.
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub coordinators: usize,
    /// Number of routers.
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub routers: usize,
    /// The routers' default consistency level.
    #[arg(long, default_value = "strong", value_name = "session|strong", value_parser = ["session", "strong"])]
    pub consistency: String,
    /// Whether a COMMIT waits for the quorum to flush the transaction, or also to apply it.
    #[arg(long, default_value = "flushed", value_name = "flushed|applied", value_parser = parse_ack)]
    pub ack: AckWhen,
    /// Whether the servers flush at COMMIT, or only the quorum does; see `plimsoll durability`.
    #[arg(long, default_value = "local", value_name = "local|quorum", value_parser = ["local", "quorum"], conflicts_with = "bare")]
    pub durability: String,
    /// Whether failover is automatic.
    #[arg(long, default_value = "auto", value_name = "auto|manual", value_parser = ["auto", "manual"])]
    pub promote: String,
    /// Directory for all files; must be new or empty. Default: a temporary directory.
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// Write addresses, passwords and process IDs to this JSON file when the cluster is ready, and
    /// whenever a process or role changes.
    #[arg(long, value_name = "FILE")]
    pub ready_file: Option<PathBuf>,
    /// Keep the directory on exit, for debugging.
    #[arg(long)]
    pub keep: bool,
    /// Start only the servers, the first one writable, without replication. `playground restart`
    /// starts the other processes. A PostgreSQL standby has no data until its agent has run.
    #[arg(long)]
    pub bare: bool,
    /// Start in observe mode: COMMITs do not wait for the quorum until `plimsoll protect on`.
    #[arg(long)]
    pub observe: bool,
    /// Whether the connections between the processes are encrypted. Plain HTTP is available either way.
    #[arg(long, value_name = "BOOL", default_value_t = true, default_missing_value = "true", num_args = 0..=1,
          require_equals = true, action = clap::ArgAction::Set)]
    pub encrypt: bool,
    /// Append a line to every MySQL or MariaDB server's option file. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    pub server_option: Vec<String>,
    /// Set a key in every agent's [agent] table. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    pub agent_option: Vec<String>,
    /// Append a line to every PostgreSQL server's postgresql.conf. Can be repeated. With a PostgreSQL
    /// source, wal_segment_size=1MB goes to initdb instead.
    #[arg(long, value_name = "NAME=VALUE")]
    pub postgres_option: Vec<String>,
    /// Set a key in every [agent.postgres] or [agent.postgres_server] table. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    pub postgres_agent_option: Vec<String>,
    /// Run a member, coordinator, router or etcd node at ADDRESS in the network namespace of
    /// process PID. You must create that namespace and connect it to this one.
    #[arg(long, value_name = "NAME=ADDRESS@PID", value_parser = Host::parse)]
    pub host: Vec<Host>,
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum Verb {
    /// Start or restart one process of a running playground.
    Restart(Restart),
    /// Wait for the end of standard input, then kill a playground's PostgreSQL servers.
    #[command(hide = true)]
    Cleanup(Leftovers),
}

/// What can outlive a playground.
#[derive(Debug, Clone, clap::Args)]
pub struct Leftovers {
    /// Data directories.
    pub data: Vec<PathBuf>,
    /// A directory of sockets outside the playground's.
    #[arg(long)]
    pub sockets: Option<PathBuf>,
}

/// Which child of which playground.
#[derive(Debug, clap::Args)]
pub(super) struct Restart {
    /// The playground's directory.
    #[arg(long)]
    pub dir: PathBuf,
    /// The process: a server (s1, pg1), its agent (s1-agent, pg1-agent), coordinator-1, etcd-1,
    /// witness-1 or router-1.
    pub name: String,
}

/// More than one machine can sensibly run.
const MEMBERS_MAX: usize = 9;
const ROUTERS_MAX: usize = 9;
const COORDINATORS_MAX: usize = 5;

impl Start {
    /// The flavor of the servers, or `None` for PostgreSQL.
    pub fn flavor(&self) -> Option<ServerFlavor> {
        match self.server.first()? {
            Engine::Mariadb => Some(ServerFlavor::Mariadb),
            Engine::Mysql => Some(ServerFlavor::Mysql),
            Engine::Postgresql => None,
        }
    }

    /// `None` for a single cluster, whose files are in the directory itself.
    pub fn cluster_count(&self) -> Option<usize> {
        self.clusters.map(usize::from).or(Some(self.server.len()).filter(|count| *count > 1))
    }

    /// One of several clusters, from 0, under `dir`.
    pub fn of_cluster(&self, index: usize, dir: &Path) -> Start {
        let (server, number) = (self.server[index % self.server.len()], index + 1);
        let dir = Some(dir.join(number.to_string()));
        let mut one = Start {
            server: vec![server],
            clusters: None,
            number: Some(number),
            dir,
            ..self.clone()
        };
        if one.flavor().is_none() && self.server.iter().any(|other| *other != server) {
            (one.routers, one.postgres_replicas, one.server_version) = (0, 0, None);
            (one.durability, one.server_option) = ("local".to_owned(), Vec::new());
        }
        one
    }

    /// Refuses the options that need a MySQL or MariaDB source.
    fn check_for_postgres(&self) -> Result<(), String> {
        let refused = [
            (self.routers > 0, "routers", "connect with target_session_attrs=read-write"),
            (self.postgres_replicas > 0, "postgres-replicas", "use --replicas"),
            (self.durability == "quorum", "durability", "leave it out"),
            (self.server_version.is_some(), "server-version", "use --postgres-version"),
            (!self.server_option.is_empty(), "server-option", "use --postgres-option"),
        ];
        refused.into_iter().find(|(given, ..)| *given).map_or(Ok(()), |(_, option, instead)| {
            let code = Code::NOT_FOR_POSTGRES;
            Err(format!("{code}: --{option} needs a MySQL or MariaDB source; {instead}"))
        })
    }

    /// Validates the options. The error is one line that says what to do.
    pub fn check(&self) -> Result<(), String> {
        if let Some(count) = self.cluster_count() {
            if count < self.server.len() {
                return Err("--server has more flavors than there are clusters".to_owned());
            }
            if !self.host.is_empty() {
                return Err("--host is for a single cluster".to_owned());
            }
            return (0..count).try_for_each(|index| self.of_cluster(index, Path::new("")).check());
        }
        if self.flavor().is_none() {
            self.check_for_postgres()?;
        }
        let counts = [self.replicas, self.postgres_replicas, self.witnesses];
        let members = counts.into_iter().fold(1, usize::saturating_add);
        if self.routers > ROUTERS_MAX {
            return Err(format!("--routers {}: at most {ROUTERS_MAX}", self.routers));
        }
        if !(1..=COORDINATORS_MAX).contains(&self.coordinators) {
            let given = self.coordinators;
            return Err(format!("--coordinators {given}: must be from 1 to {COORDINATORS_MAX}"));
        }
        for (option, lines) in [
            ("agent-option", &self.agent_option),
            ("server-option", &self.server_option),
            ("postgres-option", &self.postgres_option),
            ("postgres-agent-option", &self.postgres_agent_option),
        ] {
            if let Some(line) = lines.iter().find(|line| line.contains(['\n', '\r'])) {
                return Err(format!("--{option} {line:?}: must be a single line"));
            }
        }
        if members < 2 && !self.bare {
            return Err(
                "a cluster needs at least two members; add --replicas or --witnesses".to_owned()
            );
        }
        if members > MEMBERS_MAX {
            return Err(format!("{members} members; at most {MEMBERS_MAX} fit one machine"));
        }
        if let Some(given) = self.timestamps
            && (given.is_multiple_of(2) || given > members)
        {
            return Err(format!(
                "--timestamps {given}: must be odd, and no more than the {members} members"
            ));
        }
        if self.ack == AckWhen::Applied && self.replicas == 0 {
            return Err("--ack applied needs a replica; witnesses apply nothing".to_owned());
        }
        Ok(())
    }
}

fn clock_skew(text: &str) -> Result<Duration, String> {
    let skew = plimsoll_node::config::duration(text)?;
    let is_usable = !skew.is_zero() && skew <= Duration::from_millis(250);
    if is_usable { Ok(skew) } else { Err("expected more than 0, and at most 250ms".to_owned()) }
}

fn parse_ack(text: &str) -> Result<AckWhen, String> {
    match text {
        "flushed" => Ok(AckWhen::Flushed),
        "applied" => Ok(AckWhen::Applied),
        _ => Err("expected flushed or applied".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }

    fn parse(line: &str) -> Result<Args, clap::Error> {
        let words = std::iter::once("playground").chain(line.split_whitespace());
        Line::try_parse_from(words).map(|line| line.args)
    }

    #[test]
    fn a_start_and_a_restart() {
        let args = parse("--server mysql --dir /d --ready-file /r").expect("a start");
        assert_eq!(args.start.flavor(), Some(ServerFlavor::Mysql));
        assert_eq!((args.start.replicas, args.start.timestamps), (2, None));
        assert!(args.verb.is_none());
        let args = parse("restart --dir /d s1-agent").expect("a restart");
        assert!(
            matches!(args.verb, Some(Verb::Restart(Restart { name, .. })) if name == "s1-agent")
        );
        assert!(parse("").is_err());
        assert!(parse("--server oracle").is_err());
    }

    #[test]
    fn invalid_options_are_refused() {
        for (line, word) in [
            ("--routers 10", "at most"),
            ("--coordinators 0", "from 1"),
            ("--replicas 0", "two members"),
            ("--replicas 20", "at most"),
            ("--postgres-replicas 7", "at most"),
            ("--timestamps 2", "odd"),
            ("--timestamps 0", "odd"),
            ("--timestamps 5", "3 members"),
            ("--replicas 0 --witnesses 2 --ack applied", "replica"),
        ] {
            let args = parse(&format!("--server mariadb {line}")).expect("well-formed");
            let refusal = args.start.check().expect_err(line);
            assert!(refusal.contains(word), "{line}: {refusal}");
        }
        let mut args = parse("--server mariadb").expect("well-formed");
        args.start.server_option = vec!["a=1\nb=2".to_owned()];
        assert!(args.start.check().is_err_and(|refusal| refusal.contains("a single line")));
        for line in ["--replicas 0 --witnesses 1", "--replicas 0 --bare --server-option a=1"] {
            let args = parse(&format!("--server mariadb {line}")).expect("well-formed");
            assert_eq!(args.start.check(), Ok(()), "{line}");
        }
    }
}
