//! The agents that `tail` reads from: other processes over HTTP, or the one in its own.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use bytes::Bytes;
use plimsoll_agent::{FeedRefused, OwnFeeds};
use plimsoll_node::config::Secret;
use serde_json::json;

use super::WITHIN;
use super::head::Head;
use crate::cluster::{ConsumerName, causes};
use crate::explain::Coded;
use crate::feed::HashKey;
use crate::http::Client;

const READ_BYTES: usize = 128 << 10;
const TICK: Duration = Duration::from_millis(100);
/// After this, another agent is asked.
const ACK_WITHIN: Duration = Duration::from_secs(5);

/// Why a feed has ended, or a request has failed.
pub(super) enum End {
    /// A temporary failure: retry.
    Lost(String),
    /// A permanent failure.
    Refused(Coded),
    /// The run has delivered all that `--until` asks for.
    CaughtUp,
}

impl End {
    fn of(status: u16, why: Coded) -> End {
        if status >= 500 {
            End::Lost(format!("{} ({})", why.text, why.code))
        } else {
            End::Refused(why)
        }
    }

    fn of_response(status: u16, body: &[u8]) -> End {
        let reported = Head::read(body).and_then(|head| Some(Coded::new(head.code?, head.error?)));
        let unexpected = || {
            End::Lost(format!(
                "unexpected response with HTTP status {status}; check that this is an agent.http address"
            ))
        };
        reported.map_or_else(unexpected, |why| End::of(status, why))
    }

    pub fn text(&self) -> &str {
        match self {
            End::Lost(text) | End::Refused(Coded { text, .. }) => text,
            End::CaughtUp => "the run has caught up",
        }
    }
}

impl From<FeedRefused> for End {
    fn from(FeedRefused { status, code, text }: FeedRefused) -> End {
        End::of(status.as_u16(), Coded::new(code, text))
    }
}

/// The bytes of a feed, as they arrive.
pub(super) type Chunks = Box<dyn Iterator<Item = io::Result<Bytes>> + Send>;

#[derive(Clone)]
pub(super) enum Agent {
    Remote(Arc<Client>, String),
    Own(Box<OwnFeeds>),
}

impl Agent {
    pub fn remote(client: Client, addresses: &[String]) -> Vec<Agent> {
        let client = Arc::new(client);
        addresses
            .iter()
            .map(|address| Agent::Remote(Arc::clone(&client), address.clone()))
            .collect()
    }

    /// A failure of this agent, for a message.
    pub fn failure(&self, why: &str) -> String {
        match self {
            Agent::Remote(_, address) => format!("{address}: {why}"),
            Agent::Own(_) => why.to_owned(),
        }
    }

    /// A remote feed fails if it sends nothing for the time of `silence`.
    pub fn open(
        &self,
        path: &str,
        hash_key: Option<&Secret>,
        silence: Duration,
    ) -> Result<Chunks, End> {
        let key = hash_key.map(HashKey::header);
        let (client, address) = match self {
            Agent::Own(feeds) => {
                return Ok(Box::new(feeds.open(path, key.as_deref().map(str::as_bytes))?.map(Ok)));
            }
            Agent::Remote(client, address) => (client, address),
        };
        let (status, body) = client
            .stream(address, path, key.map(|key| (HashKey::HEADER, key)), WITHIN)
            .map_err(|error| End::Lost(causes(&error)))?;
        if status != 200 {
            let mut text = Vec::new();
            // A refusal is short. If the body cannot be read, only the status is reported.
            let _ = body.take(64 << 10).read_to_end(&mut text);
            return Err(End::of_response(status, &text));
        }
        watched(body, silence).map_err(|error| End::Lost(error.to_string()))
    }

    /// The LSN up to which a feed has everything that the source has committed now.
    pub fn source_end(&self) -> Result<u64, End> {
        let (client, address) = match self {
            Agent::Own(feeds) => return Ok(feeds.source_end().get()),
            Agent::Remote(client, address) => (client, address),
        };
        let answer = client.get(address, "/v1/changes/end");
        let answer = answer.map_err(|error| End::Lost(causes(&error)))?;
        let body = answer.text.as_bytes();
        Head::read(body).and_then(|it| it.lsn).ok_or_else(|| End::of_response(answer.status, body))
    }

    /// Whether the capture of `tail --source` waits for disk space.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Agent::Own(feeds) if feeds.is_disk_full())
    }

    /// Returns whether a cluster has noted that the consumer's output has got so far.
    pub fn report_delivered(&self, consumer: &ConsumerName, token: &str) -> bool {
        let Agent::Remote(client, address) = self else { return false };
        let (path, body) =
            (format!("/v1/consumers/{consumer}/delivered"), json!({ "token": token }));
        let answer = client.post_within(address, &path, Some(&body), ACK_WITHIN);
        answer.is_ok_and(|answer| answer.status == 200)
    }

    /// Stores the consumer's offset. Without a token, it only reports that the consumer runs.
    pub fn acknowledge(&self, consumer: &ConsumerName, token: Option<&str>) -> Result<(), End> {
        let (client, address) = match self {
            Agent::Own(feeds) => {
                return Ok(feeds.acknowledge(consumer.to_string(), token.map(str::to_owned))?);
            }
            Agent::Remote(client, address) => (client, address),
        };
        let (path, body) = (format!("/v1/consumers/{consumer}"), json!({ "token": token }));
        match client.post_within(address, &path, Some(&body), ACK_WITHIN) {
            Ok(answer) if answer.status == 200 => Ok(()),
            Ok(answer) => Err(End::of_response(answer.status, answer.text.as_bytes())),
            Err(error) => Err(End::Lost(causes(&error))),
        }
    }
}

/// The same bytes, with an empty chunk whenever none has come for a moment.
pub(super) fn with_ticks(mut chunks: Chunks) -> io::Result<Chunks> {
    let (sender, received) = sync_channel(1);
    std::thread::Builder::new().spawn(move || chunks.all(|chunk| sender.send(chunk).is_ok()))?;
    Ok(Box::new(std::iter::from_fn(move || match received.recv_timeout(TICK) {
        Err(RecvTimeoutError::Timeout) => Some(Ok(Bytes::new())),
        chunk => chunk.ok(),
    })))
}

/// Reads on another thread, because the HTTP client has no timeout for a single read. That thread ends when the
/// connection does, or with its next data.
fn watched(mut body: impl Read + Send + 'static, silence: Duration) -> io::Result<Chunks> {
    let (sender, chunks) = sync_channel(2);
    std::thread::Builder::new().spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        loop {
            let read =
                body.read(&mut buffer).map(|length| Bytes::copy_from_slice(&buffer[..length]));
            let has_failed = read.is_err();
            if read.as_ref().is_ok_and(Bytes::is_empty) || sender.send(read).is_err() || has_failed
            {
                return;
            }
        }
    })?;
    Ok(Box::new(std::iter::from_fn(move || match chunks.recv_timeout(silence) {
        Ok(chunk) => Some(chunk),
        Err(RecvTimeoutError::Disconnected) => None,
        Err(RecvTimeoutError::Timeout) => Some(Err(io::Error::new(
            io::ErrorKind::TimedOut,
            format!("the agent has sent nothing for {silence:?}"),
        ))),
    })))
}
