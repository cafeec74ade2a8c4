//! Listens for the member's own standby, in every role: a promotion needs the same connection.

use std::convert::Infallible;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::Path;
use std::time::Duration;

use plimsoll_node::cluster::AckWhen;
use plimsoll_postgres::directory::failed;
use plimsoll_postgres::standby::connection::{self, Feed};
use plimsoll_postgres::standby::origin::Origin;
use plimsoll_postgres::{Error, Kind, socket_fits};
use plimsoll_replication::log::LogHandle;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::engine::postgres::server::Server;
use crate::replica::ReplicaParts;
use crate::replica::relay::{LogProgress, Relay};

/// Between attempts to listen, and checks that the socket file is still there.
const RETRY: Duration = Duration::from_millis(500);
/// A standby that loses its stream just before `pg_promote` first sleeps for `wal_retrieve_retry_interval`. Within this
/// time it ends the stream itself.
const PROMOTION_GRACE: Duration = Duration::from_millis(200);

/// Serves until `stop`. Its tasks end with its thread.
pub(crate) async fn run(
    parts: ReplicaParts,
    server: Server,
    stop: CancellationToken,
) -> Result<(), plimsoll_node::Error> {
    let log = LogProgress { visible: parts.log.visible(), written: watch::channel(None).1 };
    let (relay, seen) = Relay::new(log, parts.hold.clone(), parts.shared.readers.clone());
    let (relay, view) = (relay.with_epoch_start(server.committed.subscribe()), parts.view.clone());
    tokio::spawn(
        relay.run(move || view.borrow().as_ref().is_some_and(|view| view.ack == AckWhen::Applied)),
    );
    let (standby, directory) = (server.standby.clone(), server.directory.clone());
    let feed = Feed { log: parts.log.reader().clone(), limit: seen.visible, standby, directory };
    let serving = async {
        loop {
            let Err(error) = listen(&server, &feed, &parts.log).await;
            feed.disconnected();
            server.standby.send_modify(|standby| standby.error = Some(error));
            sleep(RETRY).await;
        }
    };
    stop.run_until_cancelled(serving).await;
    Ok(())
}

/// Whether the user and group can reach what is in `directory`.
fn can_enter(directory: &Path, (user, group): (u32, u32)) -> bool {
    directory.ancestors().all(|one| {
        fs::metadata(one).is_ok_and(|found| {
            found.uid() == user
                || found.mode() & if found.gid() == group { 0o010 } else { 0o001 } != 0
        })
    })
}

async fn bind(server: &Server) -> Result<(UnixListener, u32), Error> {
    let (path, owner, is_root) =
        (server.socket(), server.directory.owner()?, rustix::process::geteuid().is_root());
    let directory = path.parent().unwrap_or(&path);
    let problem = if !socket_fits(directory) {
        Some("its path is too long, or has a comma")
    } else if is_root && !can_enter(directory, owner) {
        Some("the server's system user cannot enter its directory")
    } else {
        UnixStream::connect(&path).await.is_ok().then_some("another process listens there")
    };
    if let Some(problem) = problem {
        let why = format!(
            "the standby cannot use the socket {}: {problem}. Set agent.postgres_server.socket_directory",
            path.display()
        );
        return Err(Error::new(Kind::Unfit, why));
    }
    let bind = || {
        // A leftover socket file makes the bind fail.
        let _ = fs::remove_file(&path);
        let listener = UnixListener::bind(&path)?;
        fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        if is_root {
            lchown(&path, Some(owner.0), None)?;
        }
        Ok((listener, owner.0))
    };
    bind().map_err(failed("listen at", &path))
}

async fn listen(server: &Server, feed: &Feed, log: &LogHandle) -> Result<Infallible, Error> {
    let (listener, user) = bind(server).await?;
    server.standby.send_modify(|standby| standby.error = None);
    let (mut current, mut told) = (None, false);
    loop {
        let Ok(accepted) = timeout(RETRY, listener.accept()).await else {
            fs::symlink_metadata(server.socket()).map_err(failed("find", &server.socket()))?;
            continue;
        };
        let (socket, _) = accepted?;
        // WAL has all of the data, and only the server's own user may read that.
        if !socket.peer_cred().is_ok_and(|peer| peer.uid() == user) {
            tracing::info!(
                "a connection to the standby's socket from another system user was refused"
            );
            continue;
        }
        // A backup that is restored on this host has the same primary_conninfo.
        let pid = socket.peer_cred().ok().and_then(|peer| peer.pid());
        if pid.and_then(|pid| server.directory.has_process(pid)) == Some(false) {
            if !std::mem::replace(&mut told, true) {
                tracing::info!(
                    pid,
                    "a connection to the standby's socket from another server was refused"
                );
            }
            continue;
        }
        // A standby has one WAL receiver, so an earlier connection is dead.
        drop(current.take());
        feed.disconnected();
        let serving = serve(socket, server.clone(), feed.clone(), log.clone());
        current = Some(AbortOnDropHandle::new(tokio::spawn(serving)));
    }
}

/// Why the standby gets no WAL. That would overwrite its own, and it would count as caught up.
async fn refusal(server: &Server, log: &LogHandle) -> Option<String> {
    if server.tail().is_some() {
        server.refused.send_modify(|count| *count += 1);
        let why = "this former primary gets no WAL until it is known not to have diverged";
        return Some(why.to_owned());
    }
    match Box::pin(server.check_origin(log)).await {
        Ok(Origin::Cluster) => None,
        Ok(_) => Some("this standby has WAL that the member's log lacks".to_owned()),
        Err(error) => Some(error.text),
    }
}

async fn serve(socket: UnixStream, server: Server, feed: Feed, log: LogHandle) {
    let mut stored = server.stored.subscribe();
    let served = if let Some(why) = refusal(&server, &log).await {
        Box::pin(connection::serve(socket, feed.clone(), Some(&why))).await
    } else {
        let promoted = async {
            drop(stored.wait_for(|stored| stored.wrote.is_some()).await);
            sleep(PROMOTION_GRACE).await;
        };
        tokio::select! {
            served = Box::pin(connection::serve(socket, feed.clone(), None)) => served,
            () = promoted => Ok(()),
        }
    };
    feed.disconnected();
    match served {
        // On its own task, because the standby's next connection ends this one.
        Err(error) if error.kind == Kind::TornRecord => drop(tokio::spawn(restart(server, error))),
        Err(error) => tracing::debug!(%error, "the standby's connection has ended"),
        Ok(()) => {}
    }
}

/// Stops the standby. Either role then starts it again.
async fn restart(server: Server, reason: Error) {
    if server.step().is_some() {
        return;
    }
    tracing::info!(%reason, "restarting the standby");
    if let Err(error) = server.stop().await {
        tracing::info!(%error, "cannot stop the standby");
    }
}
