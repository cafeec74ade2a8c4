//! LOAD DATA in statement format. The file's blocks are buffered on disk (I14) and sent as LOAD DATA LOCAL, which
//! needs neither the FILE privilege nor a directory shared with the server.

use std::path::Path;
use std::time::Duration;

use plimsoll_mysql::binlog::context_events::Duplicates;
use plimsoll_mysql::server::{self, Session};
use plimsoll_node::config::ServerConfig;
use tokio::fs::{self, File};
use tokio::io::{AsyncSeekExt, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio_util::io::ReaderStream;

use super::Query;
use super::failed_load::SWITCH;
use crate::apply::Error;
use crate::apply::ddl::overrides::Override;

const DEADLINE: Duration = Duration::from_secs(30);
/// Below any `max_allowed_packet` in practice.
const PACKET_BYTES: usize = 64 << 10;
const DUPLICATE_ENTRY: &str = "1062";

/// A file without a name, so that a crash leaves nothing behind.
pub(crate) struct Spool(File);

impl Spool {
    pub async fn create(dir: &Path) -> Result<Spool, Error> {
        let path = dir.join("load-data.tmp");
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(true).mode(0o600);
        let file = options.open(&path).await.map_err(disk)?;
        fs::remove_file(&path).await.map_err(disk)?;
        Ok(Spool(file))
    }

    pub async fn append(&mut self, data: &[u8]) -> Result<(), Error> {
        self.0.write_all(data).await.map_err(disk)?;
        self.0.flush().await.map_err(disk)
    }
}

fn disk(error: std::io::Error) -> Error {
    let what = format!(
        "the file of a LOAD DATA statement cannot be buffered in the agent's data_dir ({error}). \
         Make room there, then retry"
    );
    Error::StatementEvent { what }
}

/// Executes the statement in the session's current context, and returns the server's answer.
///
/// `local_infile` is off by default on MySQL. The server checks it before it asks for the file, so a second
/// session switches it on for just that moment.
pub(crate) async fn execute(
    session: &mut Session,
    server: &ServerConfig,
    query: &Query,
    duplicates: Duplicates,
    Spool(mut file): Spool,
) -> Result<Result<(), server::Error>, Error> {
    file.rewind().await.map_err(disk)?;
    // The warnings show skipped rows.
    let stops = query.error_code != 0 && duplicates == Duplicates::Error;
    session.execute(format!("SET max_error_count=65535,{SWITCH}={stops}")).await?;
    let (in_use, asked_or_failed) = oneshot::channel();
    let mut restoring = None;
    if session.value("SELECT @@global.local_infile").await?.as_deref() == Some("0") {
        // A task of its own restores the setting even if the applier is cancelled.
        let (ready, enabled) = oneshot::channel();
        let admin = Box::pin(Session::open(server, DEADLINE)).await?;
        restoring = Some(tokio::spawn(allow_local_infile(admin, ready, asked_or_failed)));
        let _ = enabled.await;
    }
    let data = move || -> server::InfileData {
        drop(in_use);
        Box::pin(ReaderStream::with_capacity(file, PACKET_BYTES))
    };
    let loaded = session.load_local(&query.text, data).await;
    if let Some(restoring) = restoring {
        restoring.await.map_err(|_| Error::ReaderGone)??;
    }
    if stops {
        session.execute(format!("SET {SWITCH}=NULL")).await?;
    } else if loaded.is_ok() && duplicates == Duplicates::Error {
        // LOCAL implies IGNORE, but the source met no duplicate.
        let warnings = session.rows("SHOW WARNINGS").await?;
        if let Some(row) = warnings.iter().find(|row| server::text(row, 1) == DUPLICATE_ENTRY) {
            let (state, message) = ("23000".to_owned(), server::text(row, 2));
            return Err(server::Error::Server { code: 1062, state, message }.into());
        }
    }
    Ok(loaded)
}

async fn allow_local_infile(
    mut admin: Session,
    ready: oneshot::Sender<()>,
    until: oneshot::Receiver<()>,
) -> Result<(), server::Error> {
    admin.without_binlog().await?;
    Override::LocalInfile.enable(&mut admin, "").await?;
    drop(ready);
    let _ = until.await;
    Override::LocalInfile.revert(&mut admin).await?;
    admin.close().await;
    Ok(())
}
