//! Encodes a server's result as JSON, row by row. A short one is buffered, and a long one is streamed.
//!
//! The form is `{"columns": [{"name", "type"}], "rows": [[…]]}` or `{"affected_rows", "last_insert_id"}`. Further
//! results of a CALL are in `more`. The last field is `timestamp`, or `error` if the result failed after streaming
//! began. A response with neither is truncated.

use std::future::Future;
use std::io::Write;
use std::pin::Pin;
use std::time::Duration;

use mysql_async::{BinaryProtocol, Column, QueryResult};
use plimsoll_node::cluster::MemberName;
use plimsoll_node::token::Token;
use serde_json::json;
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::sync::oneshot;

use super::Error;
use super::value::{answered, type_name};

/// A response up to this size is complete before its first byte is sent, so that an error can be a status and a
/// write's token a header. It is also the buffer between a server and a slow client.
const WHOLE_MAX: usize = 64 << 10;
/// If the client takes longer to read one chunk, the response ends and the connection is freed.
const TAKEN_WITHIN: Duration = Duration::from_secs(30);

/// The start of a response, sent to the waiting request handler.
pub struct Begun {
    /// The member whose server answers.
    pub server: String,
    /// Covers what the answer shows or has changed, where it is known by now.
    pub token: Option<Token>,
    pub body: Body,
}

/// An answer's text.
pub enum Body {
    /// The complete text.
    Whole(Vec<u8>),
    /// Streamed text.
    Stream(DuplexStream),
}

/// A token that is only asked for if it is needed.
pub type LazyToken = Pin<Box<dyn Future<Output = Option<Token>> + Send>>;

/// Writes a response's JSON.
pub struct AnswerWriter {
    text: Vec<u8>,
    /// The text that would close all but the outermost bracket now.
    closing: &'static str,
    server: String,
    to: To,
}

enum To {
    /// Buffered in memory, up to `max` bytes.
    Memory { max: usize },
    /// To a request handler that has received nothing yet.
    Request { reply: oneshot::Sender<Result<Begun, Error>>, token: Option<LazyToken> },
    /// To the response's stream.
    Stream(DuplexStream),
}

impl AnswerWriter {
    fn to(to: To) -> AnswerWriter {
        AnswerWriter { text: Vec::new(), closing: "", server: String::new(), to }
    }

    /// For an answer that is to be stored: longer than `max` bytes, it is an error.
    pub fn in_memory(max: usize) -> AnswerWriter {
        AnswerWriter::to(To::Memory { max })
    }

    /// For a request.
    pub fn new(reply: oneshot::Sender<Result<Begun, Error>>) -> AnswerWriter {
        AnswerWriter::to(To::Request { reply, token: None })
    }

    /// Starts again with another server's result. `seen` gives the header token of a streamed response; a write's is
    /// not known by then.
    pub fn begin(&mut self, server: &MemberName, seen: Option<LazyToken>) {
        self.text.clear();
        self.server = server.to_string();
        if let To::Request { token, .. } = &mut self.to {
            *token = seen;
        }
    }

    /// Whether part of the response was sent, so that the statement cannot be retried.
    pub fn has_begun(&self) -> bool {
        matches!(self.to, To::Stream(_))
    }

    /// Writes every result of a statement, without the closing bracket.
    pub(crate) async fn write_results(
        &mut self,
        result: &mut QueryResult<'_, 'static, BinaryProtocol>,
    ) -> Result<(), Error> {
        let mut count = 0;
        while let Some(columns) = result.columns() {
            let begin = match count {
                0 => "{",
                1 => ",\"more\":[{",
                _ => ",{",
            };
            self.text.extend_from_slice(begin.as_bytes());
            if columns.is_empty() {
                self.closing = if count == 0 { "" } else { "}]" };
                self.changed(result.affected_rows(), result.last_insert_id());
                result.next().await.map_err(Error::driver)?;
            } else {
                self.closing = if count == 0 { "]" } else { "]}]" };
                self.rows(&columns, result).await?;
            }
            if count > 0 {
                self.text.push(b'}');
            }
            count += 1;
        }
        if count > 1 {
            self.text.push(b']');
        }
        self.closing = "";
        self.check().await
    }

    fn changed(&mut self, rows: u64, id: Option<u64>) {
        self.field(json!({ "affected_rows": rows }), "affected_rows");
        if let Some(id) = id {
            self.text.push(b',');
            // As a BIGINT is written.
            self.field(json!({ "last_insert_id": id.to_string() }), "last_insert_id");
        }
    }

    fn field(&mut self, object: serde_json::Value, name: &str) {
        write!(self.text, "{}:{}", json!(name), object[name]).expect("memory takes all");
    }

    async fn rows(
        &mut self,
        columns: &[Column],
        result: &mut QueryResult<'_, 'static, BinaryProtocol>,
    ) -> Result<(), Error> {
        let named =
            |column: &Column| json!({ "name": column.name_str(), "type": type_name(column) });
        let names: Vec<_> = columns.iter().map(named).collect();
        write!(self.text, "\"columns\":{},\"rows\":[", json!(names)).expect("memory takes all");
        let mut first = true;
        while let Some(row) = result.next().await.map_err(Error::driver)? {
            if !std::mem::take(&mut first) {
                self.text.push(b',');
            }
            let values =
                columns.iter().zip(row.unwrap()).map(|(column, value)| answered(column, value));
            let values: Vec<_> = values.collect();
            serde_json::to_writer(&mut self.text, &values).expect("memory takes all");
            self.check().await?;
        }
        self.text.push(b']');
        Ok(())
    }

    /// Enforces the size limit, or streams the buffer once it is large enough.
    async fn check(&mut self) -> Result<(), Error> {
        match &self.to {
            To::Memory { max } if self.text.len() > *max => {
                return Err(Error::TooLong { max: *max });
            }
            To::Request { .. } | To::Stream(_) if self.text.len() > WHOLE_MAX => {}
            _ => return Ok(()),
        }
        if let To::Request { .. } = &self.to {
            let (read, write) = tokio::io::duplex(WHOLE_MAX);
            let before = std::mem::replace(&mut self.to, To::Stream(write));
            if let To::Request { reply, token } = before {
                let token = match token {
                    Some(asked) => asked.await,
                    None => None,
                };
                let begun = Begun { server: self.server.clone(), token, body: Body::Stream(read) };
                reply.send(Ok(begun)).map_err(|_| Error::Gone)?;
            }
        }
        self.push_out().await
    }

    async fn push_out(&mut self) -> Result<(), Error> {
        let To::Stream(stream) = &mut self.to else { return Ok(()) };
        for chunk in self.text.chunks(WHOLE_MAX) {
            let taken = tokio::time::timeout(TAKEN_WITHIN, stream.write_all(chunk)).await;
            if !matches!(taken, Ok(Ok(()))) {
                return Err(Error::Gone);
            }
        }
        self.text.clear();
        Ok(())
    }

    /// The whole text of an answer that is to be stored.
    pub(crate) fn into_text(mut self) -> Vec<u8> {
        self.text.push(b'}');
        self.text
    }

    /// Writes an answer that was stored.
    pub fn repeat(&mut self, text: &[u8]) {
        self.text = text.strip_suffix(b"}").unwrap_or(text).to_vec();
    }

    pub async fn end(mut self, token: Option<Token>) {
        let timestamp = json!(token.map(|token| token.to_string()));
        let comma = if self.text == b"{" { "" } else { "," };
        write!(self.text, "{comma}\"timestamp\":{timestamp}}}").expect("memory takes all");
        match self.to {
            To::Request { reply, .. } => {
                let begun = Begun { server: self.server, token, body: Body::Whole(self.text) };
                drop(reply.send(Ok(begun)));
            }
            // A client that has disconnected needs no end.
            _ => drop(self.push_out().await),
        }
    }

    /// Sends an error instead of the response, or as the end of one that has begun.
    pub async fn fail(mut self, error: Error) {
        if let To::Request { reply, .. } = self.to {
            drop(reply.send(Err(error)));
            return;
        }
        self.text.extend_from_slice(self.closing.as_bytes());
        write!(self.text, ",\"error\":{}}}", error.json()).expect("memory takes all");
        drop(self.push_out().await);
    }
}
