//! The command line of `plimsoll playground`.

use std::path::PathBuf;

use super::hosts::Host;
use super::installation::ServerFamily;
use crate::cluster::AckWhen;

/// A whole cluster on this machine, in the foreground, gone when interrupted.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Args {
    #[command(flatten)]
    pub(super) start: Start,
    #[command(subcommand)]
    pub(super) verb: Option<Verb>,
}

/// What the cluster consists of.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct Start {
    /// Server family.
    #[arg(long, value_enum, required = true)]
    server: Option<ServerFamily>,
    /// Server version: 10.11 or 11.8 for MariaDB; 8.0, 8.4 or 9 for MySQL. `cargo xtask servers` installs them.
    /// Default: the machine's MariaDB, or the distribution's MySQL.
    #[arg(long, value_name = "VERSION")]
    pub server_version: Option<String>,
    /// Servers beside the source.
    #[arg(long, default_value_t = 2, value_name = "N")]
    pub replicas: usize,
    /// Members that hold the log only.
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub witnesses: usize,
    /// Agents whose timestamp servers count, an odd number. Default: 3, or 1 with fewer than three members.
    #[arg(long, value_name = "N")]
    pub timestamps: Option<usize>,
    /// Coordinators. More than one share an etcd of three nodes, and one of them leads.
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub coordinators: usize,
    /// Routers: each takes applications' connections for the whole cluster.
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub routers: usize,
    /// What releases a COMMIT.
    #[arg(long, default_value = "flushed", value_name = "flushed|applied", value_parser = parse_ack)]
    pub ack: AckWhen,
    /// Whether another server takes over by itself when the source dies.
    #[arg(long, default_value = "auto", value_name = "auto|manual", value_parser = ["auto", "manual"])]
    pub promote: String,
    /// Folder of everything; must not hold anything yet. Default: a new one for temporary files.
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// Written when the cluster is usable, and replaced whenever a pid or a role changes.
    #[arg(long, value_name = "FILE")]
    pub ready_file: Option<PathBuf>,
    /// Leave the folder behind, to look into what went wrong.
    #[arg(long)]
    pub keep: bool,
    /// Start the servers only, the first one open for writing: no replication, COMMIT waits for nobody.
    /// `restart` starts the other processes, when they are wanted.
    #[arg(long)]
    pub bare: bool,
    /// Start in observe mode: COMMITs do not wait for the quorum until `plimsoll protect on`.
    #[arg(long)]
    pub observe: bool,
    /// A line for the option file of every server, after our own.
    #[arg(long, value_name = "NAME=VALUE")]
    pub server_option: Vec<String>,
    /// A line for the [agent] table of every agent's configuration.
    #[arg(long, value_name = "KEY=VALUE")]
    pub agent_option: Vec<String>,
    /// Gives a member, coordinator, router or etcd node a host of its own: an address, in the network namespace of
    /// the process PID. Whoever made that namespace also connects it with this one.
    #[arg(long, value_name = "NAME=ADDRESS@PID", value_parser = Host::parse)]
    pub host: Vec<Host>,
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum Verb {
    /// Start a child of a running playground (again); one that still runs is stopped first.
    Restart(Restart),
}

/// Which child of which playground.
#[derive(Debug, clap::Args)]
pub(super) struct Restart {
    /// The playground's folder.
    #[arg(long)]
    pub dir: PathBuf,
    /// A server (s1), its agent (s1-agent), coordinator-1, etcd-1, witness-1 or router-1.
    pub name: String,
}

/// More than one machine can sensibly run.
const MEMBERS_MAX: usize = 9;
const ROUTERS_MAX: usize = 9;
const COORDINATORS_MAX: usize = 5;

impl Start {
    /// The family. Asked for by clap wherever a cluster is started.
    pub fn server(&self) -> ServerFamily {
        self.server.expect("clap requires --server unless a subcommand is given")
    }

    /// Refuses what cannot be had, in one line with the way out.
    pub fn check(&self) -> Result<(), String> {
        let members = 1 + self.replicas + self.witnesses;
        if self.routers > ROUTERS_MAX {
            return Err(format!("--routers {}: at most {ROUTERS_MAX}", self.routers));
        }
        if !(1..=COORDINATORS_MAX).contains(&self.coordinators) {
            let given = self.coordinators;
            return Err(format!("--coordinators {given}: from 1 to {COORDINATORS_MAX}, at most"));
        }
        if let Some(line) = self.agent_option.iter().find(|line| line.contains(['\n', '\r'])) {
            return Err(format!("--agent-option {line:?}: one line each"));
        }
        if let Some(line) = self.server_option.iter().find(|line| line.contains(['\n', '\r'])) {
            return Err(format!("--server-option {line:?}: one line each"));
        }
        if members < 2 && !self.bare {
            return Err(
                "tolerate = 1 needs two members at least; add --replicas or --witnesses".to_owned()
            );
        }
        if members > MEMBERS_MAX {
            return Err(format!("{members} members; at most {MEMBERS_MAX} fit one machine"));
        }
        if let Some(given) = self.timestamps
            && (given.is_multiple_of(2) || given > members)
        {
            return Err(format!(
                "--timestamps {given}: an odd number is needed (2M-1), and no more than the {members} members"
            ));
        }
        if self.ack == AckWhen::Applied && self.replicas == 0 {
            return Err("--ack applied needs a replica; witnesses apply nothing".to_owned());
        }
        Ok(())
    }
}

fn parse_ack(text: &str) -> Result<AckWhen, String> {
    match text {
        "flushed" => Ok(AckWhen::Flushed),
        "applied" => Ok(AckWhen::Applied),
        _ => Err("write flushed or applied".to_owned()),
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
        assert_eq!(args.start.server(), ServerFamily::Mysql);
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
    fn what_cannot_be_had_is_refused() {
        for (line, word) in [
            ("--routers 10", "at most"),
            ("--coordinators 0", "from 1"),
            ("--replicas 0", "two members"),
            ("--replicas 20", "at most"),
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
        assert!(args.start.check().is_err_and(|refusal| refusal.contains("one line each")));
        for line in ["--replicas 0 --witnesses 1", "--replicas 0 --bare --server-option a=1"] {
            let args = parse(&format!("--server mariadb {line}")).expect("well-formed");
            assert_eq!(args.start.check(), Ok(()), "{line}");
        }
    }
}
