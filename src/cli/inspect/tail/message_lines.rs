//! Debezium's messages as JSON lines, for standard output.

use std::io::{self, Write};

use super::debezium::{self, Encoder};
use super::head::Head;
use super::message::Message;
use super::stale::Guard;

/// How each line begins.
pub(super) const START: &[u8] = b"{\"topic\":\"";

pub(super) struct MessageLines {
    prefix: String,
    encoder: Encoder,
    messages: Vec<Message>,
    /// The last message's database, table and topic.
    topic: (String, String, String),
}

impl MessageLines {
    pub fn new(prefix: &str) -> MessageLines {
        let (messages, topic) = Default::default();
        MessageLines { prefix: prefix.to_owned(), encoder: Encoder::new(prefix), messages, topic }
    }

    /// Prints the messages of a feed's line, and returns their size. A transaction's last one has `token` and `last`, as
    /// the feed's line has, so that a reader and `undelivered` find the positions.
    pub fn write(
        &mut self,
        head: &Head<'_>,
        line: &[u8],
        out: &mut impl Write,
    ) -> io::Result<usize> {
        let checked = Guard::default().check(head, line);
        if let Err(refused) = checked.and_then(|_| self.encoder.encode(line, &mut self.messages)) {
            out.flush()?;
            return Err(io::Error::other(refused));
        }
        let (count, mut size) = (self.messages.len(), 0);
        for (number, message) in (1..).zip(self.messages.drain(..)) {
            if (&self.topic.0, &self.topic.1) != (&message.database, &message.table) {
                let topic = debezium::topic(&self.prefix, &message);
                self.topic = (message.database, message.table, topic);
            }
            let [key, value] =
                [&message.key, &message.value].map(|it| it.as_deref().unwrap_or(b"null"));
            let end: &[&[u8]] = match head.end().filter(|_| number == count) {
                Some(token) => &[b",\"token\":\"", token.as_bytes(), b"\",\"last\":true}\n"],
                None => &[b"}\n"],
            };
            let start =
                [START, self.topic.2.as_bytes(), b"\",\"key\":", key, b",\"value\":", value];
            for part in start.iter().chain(end) {
                out.write_all(part)?;
                size += part.len();
            }
        }
        Ok(size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Saved lines are searched for these positions.
    #[test]
    fn only_a_transactions_last_line_has_its_position() {
        let line = concat!(
            r#"{"token":"T","lsn":7,"timestamp":"1.1","index":0,"last":true,"op":"delete","table":{"database":"d","name":"t"},"#,
            r#""before":{"last":1},"after":null,"definition":{"flavor":"mysql","columns":[["last","int"]],"key":["last"]}}"#,
            "\n"
        );
        let (line, mut out) = (line.as_bytes(), Vec::new());
        let size =
            MessageLines::new("p").write(&Head::read(line).unwrap(), line, &mut out).unwrap();
        let lines = out.split_inclusive(|byte| *byte == b'\n');
        let ends: Vec<_> = lines.map(|line| Head::read(line).unwrap().end()).collect();
        assert_eq!((size, ends), (out.len(), vec![None, Some("T")]));
    }
}
