//! What a feed request asks for, and why it may be refused.

use axum::http::StatusCode;
use axum::response::Response;
use plimsoll_mysql_backend::feed::sql::Speaker;
use plimsoll_mysql_backend::feed::{Feed, Language, Tables};
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Code;
use plimsoll_replication::report;
use wal::Lsn;

use super::feed_catalog::{catalog, definitions};
use crate::engine::mysql::parts::MysqlParts;
use crate::http::response::refuse;
use crate::storage::archived::Archived;

/// A consumer's token until it has acknowledged its snapshot. Older agents refuse it as malformed.
pub(super) const UNFINISHED: &str = "snapshot";

/// A feed's content and form.
pub(super) struct Request {
    pub tables: Tables,
    pub sql: bool,
    pub without_triggers: bool,
    pub convert_charsets: bool,
    pub report_statements: bool,
}

impl Request {
    /// The changes after the record `after`.
    pub async fn open(self, parts: &MysqlParts, after: Option<Lsn>) -> Result<Feed, Refused> {
        let language = match self.sql {
            false => Language::Json,
            true => Language::Sql(Speaker::new(catalog(parts), self.without_triggers)),
        };
        let feeds =
            parts.feeds.convert_charsets(self.convert_charsets).definitions(definitions(parts));
        let (log, feeds) = (parts.log.clone(), feeds.report_statements(self.report_statements));
        let archive = parts.archived.as_ref().and_then(Archived::proven);
        let opening = tokio::task::spawn_blocking(move || {
            feeds.open(log.reader().clone(), archive, log.visible(), after, self.tables, language)
        });
        let opened = opening.await.map_err(|_| broken_off())?;
        opened.map_err(|error| {
            let status = match error.code() {
                Code::LOG_GONE => StatusCode::GONE,
                _ => StatusCode::SERVICE_UNAVAILABLE,
            };
            Refused::new(status, error.code(), causes(&error))
        })
    }
}

pub(super) struct Refused {
    pub status: StatusCode,
    pub code: Code,
    pub text: String,
}

impl Refused {
    pub fn new(status: StatusCode, code: Code, text: impl ToString) -> Refused {
        Refused { status, code, text: text.to_string() }
    }

    pub fn into_response(self) -> Response {
        refuse(self.status, self.code, self.text)
    }
}

pub(super) fn no_answer(error: report::Error) -> Refused {
    let status = match error {
        report::Error::Refused { .. } => StatusCode::CONFLICT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    Refused::new(status, error.code(), causes(&error))
}

pub(super) fn broken_off() -> Refused {
    Refused::new(
        StatusCode::INTERNAL_SERVER_ERROR,
        Code::DEFECT,
        "the request was aborted by an internal error",
    )
}
