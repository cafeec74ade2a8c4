//! Serves [`CatchUp`] requests: reads where the server's changes end, and waits until that is acknowledged.

use std::time::Duration;

use plimsoll_node::Error;
use plimsoll_node::cluster::causes;
use wal::BinlogPosition;

use super::progress::Progress;
use crate::state::CatchUp;

/// After a failed query.
const RETRY: Duration = Duration::from_millis(100);
/// A session that nobody needed for so long is closed.
const IDLE: Duration = Duration::from_secs(10);

/// Serves requests until the epoch ends. `read_end` gets the session that it returned last, if that is still open.
pub(crate) async fn serve<S, F>(
    requests: CatchUp,
    progress: Progress,
    read_end: impl Fn(Option<S>) -> F,
) -> Result<(), Error>
where
    F: Future<Output = Result<(S, BinlogPosition), Error>>,
{
    let (mut asked, mut session) = (requests.asked.subscribe(), None);
    loop {
        let number = *asked.borrow_and_update();
        if number == *requests.done.borrow() {
            if tokio::time::timeout(IDLE, asked.changed()).await.is_err() {
                session = None;
            }
            continue;
        }
        let (used, end) = match read_end(session.take()).await {
            Ok(read) => read,
            Err(error) => {
                tracing::debug!(error = causes(&error), "cannot read the source's position");
                tokio::time::sleep(RETRY).await;
                continue;
            }
        };
        session = Some(used);
        progress.released(&end).await?;
        requests.done.send_replace(number);
    }
}
