//! The thread that sends one batch after another, each until it is confirmed.

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use plimsoll_node::backoff::Backoff;
use ureq::http::StatusCode;

use super::super::super::head::Head;
use super::super::super::message::Message;
use super::super::ledger::Ledger;
use super::super::rows;
use super::super::transport::{Transport, refused, subject};
use super::request::{Answer, Client};
use crate::explain::{Code, Coded};

/// Within the default limit of nginx. A larger message is sent alone.
const BATCH_BYTES: usize = 1_000_000;
const BATCH_MESSAGES: usize = 1000;
const PAUSES: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(30));

/// With its number in the ledger. It has a value.
type Numbered = (usize, Message);

pub(in super::super) struct Webhook {
    /// The ledger bounds it.
    queue: Sender<Numbered>,
    ledger: Arc<Ledger>,
    refusal: Arc<OnceLock<Coded>>,
}

impl Webhook {
    pub(super) fn start(client: Client, name: String, ledger: Arc<Ledger>) -> io::Result<Webhook> {
        let ((queue, queued), refusal) = (channel(), Arc::new(OnceLock::new()));
        let worker = Worker { client, name, ledger: ledger.clone(), batch_bytes: BATCH_BYTES };
        let ended = Arc::clone(&refusal);
        std::thread::Builder::new().spawn(move || {
            let outcome =
                std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| worker.run(&queued)));
            let outcome = outcome.unwrap_or_else(|_| {
                Err(Coded::new(Code::DEFECT, "the webhook's thread has failed"))
            });
            outcome.map_err(|why| ended.set(why))
        })?;
        Ok(Webhook { queue, ledger, refusal })
    }
}

impl Transport for Webhook {
    fn send(&mut self, number: usize, message: Message) -> Result<(), Coded> {
        match message.value {
            // The delete before a tombstone says the same.
            None => self.ledger.confirm(number),
            // If the thread has ended, it has left a refusal.
            Some(_) => drop(self.queue.send((number, message))),
        }
        Ok(())
    }

    fn refusal(&self) -> Option<Coded> {
        self.refusal.get().cloned()
    }
}

struct Worker {
    client: Client,
    name: String,
    ledger: Arc<Ledger>,
    /// It shrinks to what the receiver takes.
    batch_bytes: usize,
}

fn value((_, message): &Numbered) -> &[u8] {
    message.value.as_deref().unwrap_or_default()
}

impl Worker {
    fn run(mut self, queued: &Receiver<Numbered>) -> Result<(), Coded> {
        let mut next = None;
        while let Some(first) = next.take().or_else(|| queued.recv().ok()) {
            let (mut bytes, mut batch) = (value(&first).len() + 2, vec![first]);
            for one in queued.try_iter() {
                bytes += value(&one).len() + 1;
                if bytes > self.batch_bytes || batch.len() == BATCH_MESSAGES {
                    next = Some(one);
                    break;
                }
                batch.push(one);
            }
            self.deliver(&batch)?;
        }
        Ok(())
    }

    /// A batch that is refused is sent in halves, which finds the message at fault.
    fn deliver(&mut self, batch: &[Numbered]) -> Result<(), Coded> {
        let body = [&b"["[..], &batch.iter().map(value).collect::<Vec<_>>().join(&b',')[..], b"]"]
            .concat();
        let Err((status, why)) = self.post(&body) else {
            batch.iter().for_each(|(number, _)| self.ledger.confirm(*number));
            return Ok(());
        };
        if let [(_, message)] = batch {
            let remedy = match status.as_u16() {
                300..=399 => {
                    "Redirects are not followed, so pass the final URL with --change-filters"
                }
                401 | 403 => "Check the secret and the URL's login",
                _ => "Have the receiver accept it",
            };
            return Err(refused(&self.name, &describe(message), &why, remedy));
        }
        if status == StatusCode::PAYLOAD_TOO_LARGE {
            self.batch_bytes = self.batch_bytes.min(body.len() / 2);
        }
        let (first, second) = batch.split_at(batch.len() / 2);
        self.deliver(first).and_then(|()| self.deliver(second))
    }

    /// The id is not derived from the body. After a restart, a receiver must not skip a batch that it has seen, because
    /// older changes come again before it.
    fn post(&self, body: &[u8]) -> Result<(), (StatusCode, String)> {
        let id = format!("msg_{:032x}", rand::random::<u128>());
        let mut backoff = Backoff::new(PAUSES.0, PAUSES.1);
        loop {
            match self.client.post(&id, body) {
                Answer::Confirmed => return Ok(()),
                Answer::Refused(status, why) => return Err((status, why)),
                Answer::Retry(why, least) => {
                    self.ledger.failed(why);
                    std::thread::sleep(backoff.pause().max(least));
                }
            }
        }
    }
}

/// A line of the feed has its table and key only in the value.
fn describe(message: &Message) -> String {
    let (line, mut parsed) = (message.value.as_deref().unwrap_or_default(), Vec::new());
    if message.table.is_empty() {
        let head = Head::read(line).unwrap_or_default();
        if !head.is_row() || rows::encode(line, &mut parsed).is_err() {
            return format!(
                "the {} line at LSN {}",
                head.op.unwrap_or_default(),
                head.lsn.unwrap_or_default()
            );
        }
    }
    let Message { database, table, key, .. } = parsed.first().unwrap_or(message);
    subject(&format!("{database}.{table}"), key.as_deref())
}
