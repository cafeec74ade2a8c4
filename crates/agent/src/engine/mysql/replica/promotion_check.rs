//! Checks ahead of a failover whether a replica's server could be the source, and how fast it answers.

use std::convert::Infallible;
use std::time::Duration;

use plimsoll_mysql::server::{self, Session};
use plimsoll_mysql_backend::doctor::{self, Finding, Role};
use plimsoll_mysql_backend::gtids;
use plimsoll_node::cluster::causes;
use plimsoll_node::config::ServerConfig;
use plimsoll_node::explain::{Code, Coded};
use tokio::time::{Instant, sleep};

use crate::engine::mysql::health::disks::full_disk;
use crate::engine::mysql::parts::MysqlParts;

/// Settings seldom change, and each check reads all of them.
const EVERY: Duration = Duration::from_secs(10);
const PING_EVERY: Duration = Duration::from_millis(200);
/// After a lost session.
const PAUSE: Duration = Duration::from_secs(1);

/// Checks periodically. The applier reports a server that does not answer.
pub(crate) async fn check_periodically(parts: MysqlParts, server: ServerConfig) {
    loop {
        let Err(error) = poll(&parts, &server).await;
        tracing::debug!(
            error = causes(&error),
            "cannot check whether the server could be promoted"
        );
        sleep(PAUSE).await;
    }
}

async fn poll(parts: &MysqlParts, server: &ServerConfig) -> Result<Infallible, server::Error> {
    let mut checked = None::<(Instant, u64)>;
    loop {
        let asked = Instant::now();
        let mut session = parts.monitor.quick.lock(server).await?;
        checked.take_if(|(at, login)| *login != session.login() || at.elapsed() >= EVERY);
        // The wait for the session counts, as a stalled server holds up the other checks too. A login does not.
        let asked = checked.map_or_else(Instant::now, |_| asked);
        session.ping().await?;
        parts.measured.answered(asked.elapsed());
        if checked.is_none() {
            let unfit = unfit(&mut session, server).await?;
            gtids::mode::follow_source(&mut session, server).await?;
            parts.shared.change(|state| state.in_role.unfit = unfit);
            checked = Some((Instant::now(), session.login()));
        }
        drop(session);
        // Not in step with whatever holds the server up.
        sleep(PING_EVERY.mul_f64(rand::random_range(0.5..1.5))).await;
    }
}

async fn unfit(
    session: &mut Session,
    server: &ServerConfig,
) -> Result<Option<Coded>, server::Error> {
    let facts = doctor::facts(session, server, Role::Source).await?;
    let full = full_disk(server, session).await?;
    let refused: Vec<String> = doctor::quick(&facts)
        .iter()
        .filter(|finding| finding.refuses)
        .filter(|finding| !(server.manage_settings && doctor::protection::is_flush(finding)))
        .map(Finding::sentence)
        .chain(full)
        .collect();
    Ok((!refused.is_empty()).then(|| Coded::new(Code::NOT_A_SOURCE, refused.join(". "))))
}
