//! Requests to the source's agent, and the default time zone that it last reported.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql_backend::seed::Download;
use plimsoll_mysql_backend::seed::message::{Answer, Question};
use plimsoll_node::cluster::MemberName;
use plimsoll_node::wire::Identity;
use tokio::time::{Instant, timeout};
use wal::Lsn;

use crate::schema::{Misleading, Table, TableName};

/// All tables wait meanwhile.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The source's default time zone, as last read. `SET GLOBAL time_zone` is not logged.
#[derive(Default)]
pub(super) struct ZoneCheck {
    /// When it may be asked again.
    pub next: Option<Instant>,
    /// The zone's name, and when its rules were read. `None` without an answer.
    pub name: Option<(String, Instant)>,
    /// It was asked after this record had been committed.
    pub through: Option<Lsn>,
}

/// Gives a member's name and member address, if the coordinator has answered.
pub type Locate = Arc<dyn Fn() -> Option<(MemberName, String)> + Send + Sync>;

/// The agent of the current source.
#[derive(Clone)]
pub(super) struct Source {
    pub identity: Identity,
    pub locate: Locate,
}

impl Source {
    pub async fn ask(&self, tables: &[&TableName], after: Option<Lsn>) -> Option<Answer> {
        let tables = tables.iter().map(|one| (one.database.clone(), one.name.clone())).collect();
        self.send(Question { tables, after, ..Question::default() }).await
    }

    pub async fn send(&self, question: Question) -> Option<Answer> {
        let ((name, address), count) = ((self.locate)()?, question.tables.len());
        let answer = Box::pin(Download::ask(&self.identity, &name, &address, question));
        timeout(REQUEST_TIMEOUT, answer)
            .await
            .ok()?
            .ok()
            .filter(|answer| answer.exist.len() == count)
    }
}

pub(super) fn needs_zone(table: &Table) -> bool {
    Misleading::of(table).is_some_and(|it| it.needs_zone())
}
