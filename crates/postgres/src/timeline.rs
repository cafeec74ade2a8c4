//! A timeline and its history. The log has this description wherever a MySQL log has a format description event.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use wal::postgres::{lsn_text, parse_lsn, position, timeline_of};
use wal::{BinlogPosition, Find, LogReader, Lsn};

use super::error::{Error, Kind};

/// What all servers of a cluster have in common.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct System {
    /// The system identifier that `initdb` chose, in decimal.
    pub system_id: String,
    /// Such as 18.
    pub major: u32,
    /// `wal_segment_size`.
    pub segment_bytes: u64,
    /// `wal_block_size`.
    pub page_bytes: u64,
}

impl System {
    /// The start of the WAL segment that contains `lsn`.
    pub fn segment_start(&self, lsn: u64) -> u64 {
        lsn - lsn % self.segment_bytes
    }

    /// The name of the WAL file that contains `lsn`.
    pub fn segment_name(&self, timeline: u32, lsn: u64) -> String {
        format!("{timeline:08X}{:08X}{:08X}", lsn >> 32, (lsn & 0xffff_ffff) / self.segment_bytes)
    }

    /// The timeline and the start of the WAL file `name`.
    pub fn parse_segment_name(&self, name: &str) -> Option<(u32, u64)> {
        let part = |index: usize| u32::from_str_radix(name.get(8 * index..8 * index + 8)?, 16).ok();
        let (timeline, start) =
            (part(0)?, u64::from(part(1)?) << 32 | (u64::from(part(2)?) * self.segment_bytes));
        (self.segment_name(timeline, start) == name).then_some((timeline, start))
    }

    /// Whether the sizes are ones that PostgreSQL allows.
    pub fn is_valid(&self) -> bool {
        let size = |bytes: u64, least: u64, most: u64| {
            bytes.is_power_of_two() && (least..=most).contains(&bytes)
        };
        size(self.segment_bytes, 1 << 20, 1 << 30) && size(self.page_bytes, 1 << 10, 1 << 16)
    }

    /// Refuses a server that cannot replay the WAL of `self`.
    pub fn admit(&self, server: &System) -> Result<(), Error> {
        let why = if server.major != self.major {
            format!(
                "this server is PostgreSQL {}, and the cluster's WAL is from PostgreSQL {}: mixed major versions are not \
                 supported. Install the source's version, or create a new cluster after an upgrade",
                server.major, self.major
            )
        } else if server != self {
            format!(
                "this server has the system identifier {}, and the cluster has {}, so it is not a copy of the source: \
                 run `plimsoll member rebuild` for this member",
                server.system_id, self.system_id
            )
        } else {
            return Ok(());
        };
        Err(Error::new(Kind::Unfit, why))
    }
}

/// A line of a history file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestor {
    pub timeline: u32,
    /// Where the next timeline forks from it.
    pub end: u64,
    /// PostgreSQL's comment.
    pub reason: String,
    /// The line with the blank lines and comments around it, unless they are as PostgreSQL usually writes them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
}

impl Ancestor {
    /// As `writeTimeLineHistory` appends it to the parent's file.
    fn usual_text(&self, is_first: bool) -> String {
        let separator = if is_first { "" } else { "\n" };
        format!("{separator}{}\t{}\t{}\n", self.timeline, lsn_text(self.end), self.reason)
    }
}

/// A timeline of one system.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    #[serde(flatten)]
    pub system: System,
    /// From 1.
    #[serde(rename = "timeline")]
    pub number: u32,
    /// Oldest first.
    pub ancestors: Vec<Ancestor>,
    /// The member whose server wrote each timeline that is in the log. Two promotions can choose the same number.
    pub writers: BTreeMap<u32, String>,
}

/// Reads the lines of a history file.
pub fn parse_history(text: &[u8]) -> Result<Vec<Ancestor>, Error> {
    let line = |line: &str| {
        let mut fields = line.splitn(3, '\t');
        let timeline = fields.next()?.parse().ok()?;
        let end = parse_lsn(fields.next()?.trim())?;
        Some(Ancestor {
            timeline,
            end,
            reason: fields.next().unwrap_or_default().to_owned(),
            text: None,
        })
    };
    let (mut entries, mut pending) = (Vec::new(), String::new());
    for text in String::from_utf8_lossy(text).split_inclusive('\n') {
        pending += text;
        let content = text.trim_start().lines().next();
        if let Some(content) = content.filter(|content| !content.starts_with('#')) {
            let ancestor = line(content)
                .ok_or_else(|| Error::protocol("an invalid line in a timeline history file"))?;
            entries.push((ancestor, std::mem::take(&mut pending)));
        }
    }
    if let Some((_, text)) = entries.last_mut() {
        *text += &pending;
    }
    let with_text = |(index, (one, text)): (usize, (Ancestor, String))| Ancestor {
        text: (text != one.usual_text(index == 0)).then_some(text),
        ..one
    };
    Ok(entries.into_iter().enumerate().map(with_text).collect())
}

impl Timeline {
    /// Checks that the sizes are valid, and that the numbers ascend.
    pub fn checked(self) -> Result<Timeline, Error> {
        let ascends = [0].into_iter().chain(self.numbers()).is_sorted_by(|one, next| one < next);
        match self.system.is_valid() && ascends {
            true => Ok(self),
            false => Err(Error::protocol("an invalid timeline description")),
        }
    }

    /// The bytes in the log.
    pub fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("plain data").into()
    }

    /// The reverse of [`Timeline::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Timeline, Error> {
        let why = "the cluster's log is not from a PostgreSQL source, so [agent.postgres_server] does not fit: a \
                   PostgreSQL replica of MySQL or MariaDB uses [agent.postgres]";
        serde_json::from_slice::<Timeline>(bytes)
            .map_err(|_| Error::new(Kind::Unfit, why))?
            .checked()
    }

    /// The timeline that the log follows at the record `lsn`.
    pub fn at(log: &LogReader, lsn: Lsn) -> Result<Timeline, Error> {
        Timeline::decode(&log.format_at(lsn)?.1)
    }

    /// Its ancestors' numbers, then its own.
    pub fn numbers(&self) -> impl Iterator<Item = u32> {
        self.ancestors.iter().map(|ancestor| ancestor.timeline).chain([self.number])
    }

    /// Whether `timeline` is this one or an ancestor.
    pub fn contains(&self, timeline: u32) -> bool {
        self.numbers().any(|number| number == timeline)
    }

    /// Where the ancestor `timeline` ends, and the timeline that continues there.
    pub fn fork(&self, timeline: u32) -> Option<(u64, u32)> {
        let mut forks = self.ancestors.iter().zip(self.numbers().skip(1));
        forks
            .find(|(ancestor, _)| ancestor.timeline == timeline)
            .map(|(ancestor, next)| (ancestor.end, next))
    }

    /// The description of `timeline`, which is this one or an ancestor.
    pub fn up_to(&self, timeline: u32) -> Timeline {
        let mut earlier = Timeline { number: timeline, ..self.clone() };
        earlier.ancestors.retain(|ancestor| ancestor.timeline < timeline);
        earlier.writers.retain(|number, _| *number <= timeline);
        earlier
    }

    /// The content of the history file of `timeline`, byte for byte: an archive refuses a second file that differs. It
    /// is empty for a number that was skipped.
    pub fn history_file(&self, timeline: u32) -> String {
        let earlier =
            self.ancestors.iter().filter(|one| one.timeline < timeline && self.contains(timeline));
        earlier
            .enumerate()
            .map(|(index, one)| one.text.clone().unwrap_or_else(|| one.usual_text(index == 0)))
            .collect()
    }

    /// The name of the WAL file that has all of the segment with `lsn`. A timeline's first file begins with its
    /// parent's WAL.
    pub fn segment_file(&self, lsn: u64) -> String {
        let start = self.system.segment_start(lsn);
        let ancestor = self.ancestors.iter().find(|one| self.system.segment_start(one.end) > start);
        self.system.segment_name(ancestor.map_or(self.number, |one| one.timeline), lsn)
    }

    /// How much of this timeline's WAL the log has, if it reaches `position`. A log can have the start of a record
    /// beyond a fork, and those locations belong to other records on this timeline.
    pub fn covered(&self, position: &BinlogPosition) -> Option<u64> {
        let timeline = timeline_of(&position.file)?;
        match self.fork(timeline) {
            Some((end, _)) => Some(position.offset.min(end)),
            None => (timeline == self.number).then_some(position.offset),
        }
    }

    /// The record from which to read the log, to get this timeline's WAL from `lsn` on.
    pub fn find(&self, log: &LogReader, lsn: u64) -> Result<Option<Lsn>, Error> {
        // The log's first segment is labelled with one timeline, even if it begins on an ancestor.
        for timeline in
            self.numbers().filter(|number| self.fork(*number).is_none_or(|(end, _)| lsn <= end))
        {
            for offset in [lsn, lsn.saturating_add(1)] {
                if let Some(found) = log.find(&Find::Position(position(timeline, offset)))? {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn system() -> System {
        System { system_id: "7".to_owned(), major: 18, segment_bytes: 1 << 20, page_bytes: 8192 }
    }

    fn fourth() -> Timeline {
        let history = b"1\t0/3000100\tno recovery target specified\n\n# a comment\n3\t1/8\tat restore point \"a\tb\"\n";
        Timeline {
            system: system(),
            number: 4,
            ancestors: parse_history(history).unwrap(),
            writers: BTreeMap::new(),
        }
    }

    #[test]
    fn a_history_names_forks_and_skips_numbers() {
        let timeline = Timeline::decode(&fourth().encode()).unwrap();
        assert_eq!(
            [1, 2, 3, 4].map(|number| timeline.fork(number)),
            [Some((0x300_0100, 3)), None, Some((1 << 32 | 8, 4)), None]
        );
        assert_eq!(timeline.history_file(2), "");
        assert_eq!(timeline.history_file(3), "1\t0/3000100\tno recovery target specified\n");
        assert_eq!(parse_history(timeline.history_file(4).as_bytes()).unwrap(), timeline.ancestors);
        assert_eq!(timeline.up_to(3).numbers().collect::<Vec<_>>(), [1, 3]);
    }

    #[test]
    fn a_history_file_keeps_its_bytes() {
        for (text, is_usual) in [
            ("1\t0/100\ta\n\n2\t0/200\tb\n", true),
            ("1\t0/100\ta\n2\t0/200\tb\n", false),
            ("# restored\r\n1\t0/00000100\ta\r\n\n2\t0/200\n# the end", false),
        ] {
            let timeline =
                Timeline { ancestors: parse_history(text.as_bytes()).unwrap(), ..fourth() };
            assert_eq!(Timeline::decode(&timeline.encode()).unwrap().history_file(4), text);
            assert_eq!(timeline.ancestors.iter().all(|one| one.text.is_none()), is_usual);
        }
    }

    #[test]
    fn the_segment_of_a_fork_has_the_name_of_the_later_timeline() {
        let file = |lsn| system().parse_segment_name(&fourth().segment_file(lsn)).unwrap();
        assert_eq!(
            [0x2ff_ffff, 0x300_0000, 1 << 32].map(file),
            [(1, 0x2f0_0000), (3, 0x300_0000), (4, 1 << 32)]
        );
    }

    #[test]
    fn wal_beyond_a_fork_covers_nothing_of_the_next_timeline() {
        let covered = |timeline, lsn| fourth().covered(&position(timeline, lsn));
        assert_eq!(covered(1, 0x300_2000), Some(0x300_0100));
        assert_eq!(covered(1, 0x200_0000), Some(0x200_0000));
        assert_eq!(covered(4, 2 << 32), Some(2 << 32));
        assert_eq!((covered(2, 8), covered(5, 8)), (None, None));
    }

    #[test]
    fn invalid_descriptions_and_other_systems_are_refused() {
        assert!(parse_history(b"1 0/0").is_err());
        assert!(Timeline { number: 3, ..fourth() }.checked().is_err());
        assert!(
            Timeline { system: System { page_bytes: 0, ..system() }, ..fourth() }
                .checked()
                .is_err()
        );
        let refusal = |other| system().admit(&other).unwrap_err().text;
        assert!(refusal(System { major: 15, ..system() }).contains("mixed major versions"));
        assert!(
            refusal(System { system_id: "8".to_owned(), ..system() })
                .contains("system identifier 8")
        );
    }
}
