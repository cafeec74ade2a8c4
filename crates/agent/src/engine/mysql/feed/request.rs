//! What a feed request asks for, and why it may be refused.

use axum::http::StatusCode;
use axum::response::Response;
use plimsoll_mysql_backend::feed::snapshot::{CatchUp, Options};
use plimsoll_mysql_backend::feed::sql::SqlEncoder;
use plimsoll_mysql_backend::feed::{Content, Encoder, Feed, Filters, Language, Marks, topics};
use plimsoll_node::cluster::causes;
use plimsoll_node::explain::Code;
use plimsoll_node::http::refuse;
use plimsoll_replication::report;
use wal::Lsn;

use super::catalog::catalog;
use crate::engine::mysql::definitions;
use crate::engine::mysql::parts::MysqlParts;
use crate::storage::archived::Archived;

/// A feed's content and form.
#[derive(Clone)]
pub(super) struct Request {
    pub options: Options,
    pub without_triggers: bool,
    pub report_statements: bool,
    /// Filters that match nothing are not refused.
    pub allow_missing: bool,
    pub marks: Marks,
}

impl Request {
    /// Refuses the filters of a new feed after the record `after`, if they have a mistake.
    pub async fn check(&self, parts: &MysqlParts, after: Option<Lsn>) -> Result<(), Refused> {
        if self.allow_missing {
            return Ok(());
        }
        let (options, definitions) = (self.options.clone(), definitions::for_feed(parts));
        let checking = tokio::task::spawn_blocking(move || {
            after.into_iter().for_each(|position| definitions.advance(position));
            let (tables, masks) = (&options.tables, &options.shape.masks);
            Filters { tables, masks, definitions: &definitions }.refusal()
        });
        checking.await.map_err(|_| broken_off())?.map_or(Ok(()), |why| Err(unmatched(why)))
    }

    /// Refuses the tables that cannot have a Kafka topic after the record `after`, if the reader has asked for that.
    pub async fn check_topics(
        &self,
        parts: &MysqlParts,
        after: Option<Lsn>,
    ) -> Result<(), Refused> {
        if !self.options.shape.topics {
            return Ok(());
        }
        let (tables, definitions) = (self.options.tables.clone(), definitions::for_feed(parts));
        let excluded = self.options.shape.masks.excluded.clone();
        let checking = tokio::task::spawn_blocking(move || {
            after.into_iter().for_each(|position| definitions.advance(position));
            topics::check(&tables, &excluded, &definitions)
        });
        let checked = checking.await.map_err(|_| broken_off())?;
        checked.map_err(|why| Refused::new(StatusCode::CONFLICT, why.code, why.text))
    }

    /// The changes after the record `after`.
    pub async fn open(
        &self,
        parts: &MysqlParts,
        after: Option<Lsn>,
        catch_up: Option<CatchUp>,
    ) -> Result<Feed, Refused> {
        let Options { tables, sql, shape, .. } = self.options.clone();
        let language = match sql {
            false => Language::Json,
            true => Language::Sql(SqlEncoder::new(catalog(parts), self.without_triggers)),
        };
        let content = Content {
            tables,
            shape,
            language,
            report_statements: self.report_statements,
            catch_up,
        };
        let encoder = Encoder::new(content, definitions::for_feed(parts));
        let (log, feeds, marks) = (parts.log.clone(), parts.feeds.clone(), self.marks);
        let archive = parts.archived.as_ref().and_then(Archived::proven);
        let opening = tokio::task::spawn_blocking(move || {
            feeds.open(log.reader().clone(), archive, log.visible(), after, encoder, marks)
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

/// Why a request about the feed has failed.
pub struct Refused {
    pub status: StatusCode,
    pub code: Code,
    pub text: String,
}

impl Refused {
    pub(crate) fn new(status: StatusCode, code: Code, text: impl ToString) -> Refused {
        Refused { status, code, text: text.to_string() }
    }

    pub(crate) fn into_response(self) -> Response {
        refuse(self.status, self.code, self.text)
    }
}

pub(crate) fn bad(why: impl ToString) -> Refused {
    Refused::new(StatusCode::BAD_REQUEST, Code::HTTP_REQUEST, why)
}

pub(super) fn unmatched(why: String) -> Refused {
    Refused::new(StatusCode::NOT_FOUND, Code::FEED_FILTER, why)
}

pub(crate) fn no_answer(error: report::Error) -> Refused {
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
