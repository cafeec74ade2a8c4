//! `plimsoll config`: inspects a configuration without starting anything.

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use plimsoll_node::cluster_ca::{CaSeeds, ClusterCa};
use plimsoll_node::config::{Backend, Config, ConfigFile, EXAMPLE, schema};

use crate::terminal::default_config;

/// Check a configuration file, or print an example, the schema or the cluster's CA.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, clap::Subcommand)]
enum What {
    /// Validate every key of a configuration file and read its secrets. Starts and contacts
    /// nothing.
    Check {
        /// The configuration file. Default: $PLIMSOLL_CONFIG, or /etc/plimsoll/plimsoll.toml.
        #[arg(value_name = "FILE")]
        file: Option<PathBuf>,
        /// The same as FILE.
        #[arg(long, value_name = "FILE", conflicts_with = "file")]
        config: Option<PathBuf>,
    },
    /// Print the certificate of the cluster's own CA, for HTTPS clients such as curl and Prometheus.
    Ca {
        /// The configuration file. Default: $PLIMSOLL_CONFIG, or /etc/plimsoll/plimsoll.toml.
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
    },
    /// Print a commented example with every key.
    Example,
    /// Print the JSON schema of the configuration file.
    Schema,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let text = match args.what {
        What::Check { file, config } => {
            summary(&Config::load(&default_config::or(file.or(config))?)?)
        }
        What::Ca { config } => {
            let cluster = ConfigFile::read(&default_config::or(config)?)?.cluster()?;
            ClusterCa::derive(&CaSeeds::of(&cluster))?.roots_pem()
        }
        What::Example => EXAMPLE.to_owned(),
        What::Schema => schema(),
    };
    std::io::stdout().write_all(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

fn summary(config: &Config) -> String {
    let mut roles = Vec::new();
    if let Some(agent) = &config.agent {
        let kind = match agent.backend {
            Backend::Mysql(_) => "with a server",
            Backend::PostgresReplica(_) => "PostgreSQL replica",
            Backend::Postgres(_) => "with a PostgreSQL server",
            Backend::Witness => "witness",
        };
        roles.push(format!("agent {} ({kind})", agent.name));
    }
    if let Some(coordinator) = &config.coordinator {
        let (members, tolerate) = (coordinator.members.len(), coordinator.tolerate);
        roles.push(format!("coordinator ({members} members, tolerates the loss of {tolerate})"));
    }
    if let Some(router) = &config.router {
        roles.push(format!("router ({} users)", router.users.len()));
    }
    if roles.is_empty() {
        roles.push("no role: add [agent], [coordinator] or [router]".to_owned());
    }
    let warnings = config.warnings().into_iter().map(|text| format!("warning: {text}\n"));
    format!("{}: good: {}\n", config.path.display(), roles.join(", "))
        + &warnings.collect::<String>()
}
