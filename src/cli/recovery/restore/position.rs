//! `plimsoll backup-position`: the GTIDs of the data in a backup of a replica.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use wal::Lsn;

use super::options::Login;
use crate::apply::backup::Owner;
use crate::cli::inspect::log::archive::runtime;
use crate::cli::inspect::log::records::Records;
use crate::explain::{Code, Coded};
use crate::server::Session;
use crate::setup::mysql::login::TIMEOUT;
use crate::terminal::output::say;

const RECORDED_IS_RIGHT: &str = "the GTIDs that the backup tool recorded are right, except for mariadb-backup \
     of a replica: there, run SELECT BINLOG_GTID_POS('FILE', POS) with the recorded position";

/// Print the GTIDs of the data in a backup of a replica.
///
/// A replica with replica_binlog = false does not advance its server's GTID state, so backup tools
/// record a position that is too old. This reads plimsoll.checkpoint in the backup, and looks it up in
/// the log or the archive. The output is the value for gtid_purged (MySQL) or gtid_slave_pos (MariaDB).
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("data").required(true))]
pub struct Args {
    /// A file of mariadb-dump or mysqldump that includes the schema plimsoll.
    #[arg(long, value_name = "FILE", group = "data")]
    backup: Option<PathBuf>,
    /// For any other backup, the server on which it was restored: mysql://USER@HOST:PORT, or
    /// mysql://USER@localhost?socket=PATH.
    #[arg(long, value_name = "URL", group = "data")]
    server: Option<String>,
    #[command(flatten)]
    login: Login,
    #[command(flatten)]
    records: Records,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let runtime = runtime()?;
    let _entered = runtime.enter();
    let (cluster, applied) = match &args.backup {
        Some(dump) => in_dump(dump)?,
        None => runtime.block_on(Box::pin(on_server(&args)))?,
    };
    // A replica applies only committed records.
    let history = args.records.open(&runtime, true, false)?;
    if cluster != history.cluster.to_string() {
        let text =
            format!("the backup is of cluster {cluster:?}, but the log is of {}", history.cluster);
        return Err(Coded::new(Code::OTHER_CLUSTER, text).into());
    }
    say(history.gtids_at(runtime.handle(), applied, &args.records.temp_dir())?.position())?;
    Ok(ExitCode::SUCCESS)
}

/// The checkpoint's cluster and LSN.
fn in_dump(dump: &Path) -> Result<(String, Lsn), Coded> {
    if dump.is_dir() {
        return Err(unknown("a backup directory must be restored first; then pass --server URL"));
    }
    let found = crate::backup::read(dump)?;
    checked(found.replica_checkpoint, found.mid_batch)
}

async fn on_server(args: &Args) -> anyhow::Result<(String, Lsn)> {
    let server = args.login.log_in(args.server.as_deref().unwrap_or_default()).await?;
    let mut session = Session::open(&server, TIMEOUT).await?;
    let owner = Owner::read(&mut session).await?.filter(|owner| !owner.is_source());
    session.close().await;
    let mid_batch = owner.as_ref().is_some_and(|owner| owner.mid_batch);
    let found = owner.and_then(|it| Some((it.checkpoint.cluster, it.checkpoint.applied?.0)));
    Ok(checked(found, mid_batch)?)
}

fn checked(checkpoint: Option<(String, Lsn)>, mid_batch: bool) -> Result<(String, Lsn), Coded> {
    match checkpoint {
        _ if mid_batch => {
            Err(unknown(&format!("its replica kept a binlog, so {RECORDED_IS_RIGHT}")))
        }
        Some(found) => Ok(found),
        None => Err(unknown(&format!(
            "it has no replica's checkpoint. Include the schema plimsoll in a backup of a replica. For a \
             source, or with replica_binlog = true, {RECORDED_IS_RIGHT}"
        ))),
    }
}

fn unknown(why: &str) -> Coded {
    Coded::new(Code::BACKUP_POSITION, format!("cannot look up the backup's position: {why}"))
}
