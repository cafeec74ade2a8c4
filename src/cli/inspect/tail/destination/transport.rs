//! What Kafka and a webhook have in common.

use super::super::message::Message;
use crate::explain::{Code, Coded};

/// Of a key in a message for people.
const KEY_SHOWN: usize = 200;

/// It retries without limit, keeps the order of each key's messages, and confirms each one in the ledger.
pub(super) trait Transport: Send {
    /// Does not wait for the destination. `number` is the ledger's.
    fn send(&mut self, number: usize, message: Message) -> Result<(), Coded>;

    /// Why a message that was sent will never be confirmed.
    fn refusal(&self) -> Option<Coded>;
}

/// Names the row that a message is about.
pub(super) fn subject(table: &str, key: Option<&[u8]>) -> String {
    let Some(key) = key.map(String::from_utf8_lossy) else {
        return format!("a row of {table}, which has no key");
    };
    let end = key.floor_char_boundary(KEY_SHOWN);
    format!("the row {}{} of {table}", &key[..end], if end < key.len() { "…" } else { "" })
}

pub(super) fn refused(destination: &str, subject: &str, reason: &str, remedy: &str) -> Coded {
    let text = format!(
        "{destination} has refused {subject}: {reason}. Nothing was skipped. {remedy}, and run the command again"
    );
    Coded::new(Code::DESTINATION_REFUSED, text)
}
