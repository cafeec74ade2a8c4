//! The fields of a feed's line that `tail` acts on. Pure.

use std::sync::LazyLock;

use memchr::memmem::Finder;
use plimsoll_mysql_backend::schema::TableName;
use serde::Deserialize;

use crate::explain::{Code, Coded};

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(super) struct Head<'a> {
    pub token: Option<&'a str>,
    pub lsn: Option<u64>,
    pub timestamp: Option<&'a str>,
    pub index: u64,
    pub last: bool,
    pub op: Option<&'a str>,
    pub snapshot: bool,
    pub warnings: Vec<Warning>,
    pub error: Option<String>,
    pub code: Option<Code>,
    /// In an error line: the snapshot can be resumed.
    pub retry: bool,
}

#[derive(Debug, Clone, Deserialize, PartialEq, Eq, Hash)]
pub(super) struct Warning {
    pub code: Code,
    pub message: String,
    /// It is about a cascade that no line describes.
    #[serde(default)]
    pub cascade: bool,
    #[serde(default)]
    pub tables: Vec<TableName>,
}

static INDEX: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b",\"index\":"));
static TABLE: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b",\"table\":{"));
static BEFORE: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"},\"before\":"));

impl<'a> Head<'a> {
    /// `None` if it is not a line of a feed.
    pub fn read(line: &'a [u8]) -> Option<Head<'a>> {
        let plain = (!may_warn(line)).then(|| Head::of_start(line)).flatten();
        plain.or_else(|| serde_json::from_slice(line).ok())
    }

    /// Reads the fields up to `op` of a change, whose order is fixed, and not its values or warnings.
    pub fn of_start(line: &'a [u8]) -> Option<Head<'a>> {
        let (token, rest) = text(line.strip_prefix(b"{\"token\":\"")?)?;
        let (lsn, rest) = number(rest.strip_prefix(b",\"lsn\":")?)?;
        let (timestamp, rest) = text(rest.strip_prefix(b",\"timestamp\":\"")?)?;
        let (index, rest) = number(&rest[INDEX.find(rest)? + INDEX.needle().len()..])?;
        let last = rest.strip_prefix(b",\"last\":true");
        let rest = last.or_else(|| rest.strip_prefix(b",\"last\":false"))?;
        let (op, rest) = text(rest.strip_prefix(b",\"op\":\"")?)?;
        Some(Head {
            token: Some(token),
            lsn: Some(lsn),
            timestamp: Some(timestamp),
            index,
            last: last.is_some(),
            op: Some(op),
            snapshot: rest.starts_with(b",\"snapshot\":true"),
            ..Head::default()
        })
    }

    /// The whole lines at the start of `rest` that continue the transaction of `line`, which has this head, and the
    /// head of the last of them. The others need no parsing: they end nothing, and have no warnings.
    pub fn further<'b>(&self, line: &[u8], rest: &'b [u8]) -> Option<(Head<'b>, &'b [u8])> {
        let index = (self.is_row() && !self.last).then(|| INDEX.find(line))??;
        let opening = &line[..index + INDEX.needle().len()];
        let (mut last, mut end) = (0, 0);
        for next in memchr::memchr_iter(b'\n', rest).map(|at| at + 1) {
            if !rest[end..next].starts_with(opening) || may_warn(&rest[end..next]) {
                break;
            }
            (last, end) = (end, next);
        }
        Some((Head::of_start(&rest[last..end])?, &rest[..end]))
    }

    pub fn is_row(&self) -> bool {
        matches!(self.op, Some("insert" | "update" | "delete"))
    }

    pub fn is_progress(&self) -> bool {
        self.op == Some("progress")
    }

    /// The token of a line that ends its record.
    pub fn end(&self) -> Option<&'a str> {
        self.token.filter(|_| self.last || self.is_progress())
    }
}

/// The JSON of a row's `table`, and the rest of its line from the value of `before` on.
pub(super) fn split(line: &[u8]) -> Option<(&[u8], &[u8])> {
    let rest = &line[TABLE.find(line)? + TABLE.needle().len() - 1..];
    let end = BEFORE.find(rest)?;
    Some((&rest[..=end], &rest[end + BEFORE.needle().len()..]))
}

pub(super) fn malformed() -> Coded {
    Coded::new(Code::DEFECT, "a line of the feed does not have the expected form")
}

/// Whether the token is from within a resumable snapshot.
pub(super) fn is_checkpoint(token: &str) -> bool {
    token.contains('.')
}

/// Only `warnings` ends a line with a list of objects that end with a list.
fn may_warn(line: &[u8]) -> bool {
    line.ends_with(b"]}]}\n")
}

/// A string without escapes, and what follows its closing quote.
fn text(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let (text, rest) = bytes.split_at(memchr::memchr2(b'"', b'\\', bytes)?);
    Some((str::from_utf8(text).ok()?, rest.strip_prefix(b"\"")?))
}

fn number(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (digits, rest) = bytes.split_at(bytes.iter().position(|byte| !byte.is_ascii_digit())?);
    let add = |sum: u64, digit: &u8| sum.checked_mul(10)?.checked_add(u64::from(digit - b'0'));
    Some((digits.iter().try_fold(0, add).filter(|_| !digits.is_empty())?, rest))
}

#[cfg(test)]
mod tests {
    use plimsoll_mysql::changes::Envelope;
    use plimsoll_mysql::changes::line::{Opening, field};
    use proptest::prelude::*;
    use serde_json::json;
    use wal::{BinlogPosition, Lsn};

    use super::*;

    proptest! {
        #[test]
        fn a_line_is_read_as_by_a_json_parser(
            (token, lsn, index, last) in ("[a-zA-Z0-9._-]{0,40}", 1..u64::MAX, any::<u64>(), any::<bool>()),
            text in r#"(,"index":7|\]\}\]\}|\\|"|.){0,6}"#,
            (snapshot, warns, cut) in (any::<bool>(), any::<bool>(), any::<prop::sample::Index>()),
        ) {
            let (lsn, position) = (Lsn::new(lsn).unwrap(), BinlogPosition::new(text.clone(), 4));
            let envelope = Envelope { token, lsn, timestamp: "7.1".into(), gtid: None, position, commit_time: String::new() };
            let mut line = Vec::new();
            Opening::new(&envelope).write((index, last), "insert", &mut line).unwrap();
            if snapshot {
                field("snapshot", &true, &mut line).unwrap();
            }
            field("after", &json!({ "index": 9, "text": text }), &mut line).unwrap();
            if warns {
                field("warnings", &json!([{ "code": "PLM555", "message": text, "tables": [] }]), &mut line).unwrap();
            }
            line.extend(b"}\n");
            prop_assert!(Head::of_start(&line).is_some());
            prop_assert_eq!(Head::read(&line), Some(serde_json::from_slice(&line).unwrap()));
            prop_assert!(Head::of_start(&line[..cut.index(line.len())]).is_none_or(|head| head.index == index));
        }

        /// A line is an LSN, and whether it has warnings.
        #[test]
        fn further_lines_end_before_another_transaction_a_warning_or_half_a_line(
            lines in prop::collection::vec((prop_oneof![Just(1_u64), Just(11)], prop::bool::weighted(0.2)), 1..9),
            cut in 0..60_usize,
        ) {
            let text = |(index, (lsn, warns)): (usize, &(u64, bool))| {
                let warnings = if *warns { r#","warnings":[{"code":"PLM555","message":"","tables":[]}]"# } else { "" };
                format!(r#"{{"token":"a","lsn":{lsn},"timestamp":"1.1","index":{index},"last":false,"op":"insert"{warnings}}}"#) + "\n"
            };
            let texts: Vec<String> = lines.iter().enumerate().map(text).collect();
            let rest = texts[1..].concat();
            let whole = &lines[1..(lines.len() - usize::from(cut > 0)).max(1)];
            let count = whole.iter().take_while(|line| **line == (lines[0].0, false)).count();
            let first = texts[0].as_bytes();
            let found = Head::read(first).unwrap().further(first, &rest.as_bytes()[..rest.len().saturating_sub(cut)]);
            let expected = (count > 0).then(|| (count as u64, texts[1..=count].concat().into_bytes()));
            prop_assert_eq!(found.map(|(head, lines)| (head.index, lines.to_vec())), expected);
        }
    }
}
