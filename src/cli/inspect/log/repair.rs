//! `plimsoll log repair`: rewrites corrupt segments of a stopped member's log.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use plimsoll_node::config::{AgentPart, ConfigFile};
use wal::{Damage, Lsn, RepairedSegment, Repairer};

use crate::archive::Archive;
use crate::cluster::{MemberName, causes};
use crate::explain::{Code, Coded};
use crate::ship;
use crate::terminal::default_config;
use crate::terminal::owner::KeepOwner;
use crate::wire::{self, Identity, PeerRole};

/// Timeout for connecting to a member.
const CONNECT: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The log directory of a stopped agent.
    dir: PathBuf,
    /// The agent's configuration file, for the cluster secret. Default: $PLIMSOLL_CONFIG, or
    /// /etc/plimsoll/plimsoll.toml.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Another member's `agent.listen` address. Can be repeated: the members are tried in turn, and
    /// then `agent.archive` if it is set.
    #[arg(long, value_name = "HOST:PORT")]
    from: Vec<String>,
}

impl Args {
    pub fn dir(&self) -> &Path {
        &self.dir
    }
}

/// Repairs every corrupt segment, oldest first.
pub(super) fn run(out: &mut impl Write, args: &Args) -> anyhow::Result<()> {
    let file = ConfigFile::read(&default_config::or(args.config.clone())?)?;
    let agent = file.agent(&[AgentPart::ClusterSecret, AgentPart::Archive])?;
    let identity = Identity::new(&agent.cluster, PeerRole::Member, agent.name.as_str())?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("cannot start the runtime")?;
    let _owner = KeepOwner::of(&args.dir);
    let opened = Repairer::open(&args.dir);
    let repairer = opened.with_context(|| format!("cannot repair {}", args.dir.display()))?;
    let (mut at, mut last) = (Lsn::FIRST, None);
    while let Some((damage, error)) = find(&repairer, at, &args.dir)? {
        at = damage.records().0;
        let path = damage.path().to_owned();
        if last.as_ref() == Some(&path) {
            return Err(beyond(&args.dir, &error));
        }
        writeln!(out, "{}", causes(&error))?;
        let archive = agent.archive.as_ref().map(|config| Archive::new(config, repairer.cluster()));
        let (from, mended) =
            runtime.block_on(fetch(&args.from, archive.as_ref(), &identity, &damage))?;
        repairer.publish(mended)?;
        writeln!(out, "{}: repaired from {from}", path.display())?;
        last = Some(path);
    }
    Ok(())
}

fn find(
    repairer: &Repairer,
    from: Lsn,
    dir: &Path,
) -> anyhow::Result<Option<(Damage, wal::Error)>> {
    repairer.find(from).map_err(|error| match error {
        error @ wal::Error::Damaged { .. } => beyond(dir, &error),
        error => error.into(),
    })
}

/// The error for corruption that fetching records cannot repair.
fn beyond(dir: &Path, error: &wal::Error) -> anyhow::Error {
    let text = format!(
        "{}: this cannot be repaired segment by segment; rebuild this member from the others (move \
         {} away, start its agent, then `plimsoll member replace`)",
        causes(error),
        dir.display()
    );
    Coded::new(Code::LOG_DAMAGED, text).into()
}

/// Fetches the records from the first member that has them, or else from the archive.
async fn fetch(
    from: &[String],
    archive: Option<&Archive>,
    identity: &Identity,
    damage: &Damage,
) -> anyhow::Result<(String, RepairedSegment)> {
    let mut reasons = Vec::new();
    for address in from {
        match fetch_from(address, identity, damage.clone()).await {
            Ok((member, mended)) => return Ok((member.to_string(), mended)),
            Err(error) => reasons.push(format!("{address}: {}", causes(error.as_ref()))),
        }
    }
    if let Some(archive) = archive {
        match archive.repair(damage.clone()).await {
            Ok(mended) => return Ok((archive.url().to_owned(), mended)),
            Err(error) => reasons.push(causes(&error)),
        }
    }
    let (first, last) = damage.records();
    let text = format!(
        "cannot fetch records {first} to {last}: {}; start a member that has them, and pass its \
         agent.listen with --from",
        reasons.join("; ")
    );
    Err(Coded::new(Code::LOG_DAMAGED, text).into())
}

async fn fetch_from(
    address: &str,
    identity: &Identity,
    damage: Damage,
) -> anyhow::Result<(MemberName, RepairedSegment)> {
    let connection = wire::connect(address, identity, PeerRole::Member, CONNECT).await?;
    let name = MemberName::new(connection.peer().name.clone())?;
    let mended = ship::repair::receive(connection, &name, damage).await?;
    Ok((name, mended))
}
