//! GTIDs and timestamps of the newest committed transactions, as the source's agent pushes them. [pure]

use std::collections::{HashMap, VecDeque};

use plimsoll_mysql::binlog::GtidSet;
use wal::{Gtid, Timestamp};

use super::Unserved;

/// At least a second's worth at the busiest source. Older GTIDs are requested from the agent.
const KEPT: usize = 1 << 16;

/// GTIDs that one OK may report, as after a CALL that commits often. Only the last of each server and tag counts.
const NAMED_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Names {
    times: HashMap<Gtid, Timestamp>,
    order: VecDeque<Gtid>,
}

impl Names {
    pub fn add(&mut self, named: Vec<(Timestamp, Gtid)>) {
        for (timestamp, gtid) in named {
            // A GTID may be sent again after a reconnect.
            if self.times.insert(gtid.clone(), timestamp).is_none() {
                self.order.push_back(gtid);
            }
        }
        while self.order.len() > KEPT {
            if let Some(oldest) = self.order.pop_front() {
                self.times.remove(&oldest);
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.times.is_empty()
    }

    pub fn get(&self, gtid: &Gtid) -> Option<Timestamp> {
        self.times.get(gtid).copied()
    }
}

/// Parses the GTIDs in an OK's session tracking: MySQL `uuid:n`, `uuid:tag:n` or a set, MariaDB
/// `domain-server-sequence`. Returns the last of each server and tag.
pub(super) fn named(text: &[u8]) -> Result<Vec<Gtid>, Unserved> {
    let bad = || Unserved::BadName(String::from_utf8_lossy(&text[..text.len().min(200)]).into());
    let text = std::str::from_utf8(text).map_err(|_| bad())?.trim();
    let names: Vec<Gtid> = match text.parse().map_err(|_| bad())? {
        GtidSet::Mysql(set) => {
            let last = |(uuid, tag, intervals): (
                &[u8; 16],
                &str,
                &[plimsoll_mysql::binlog::gtid_set::Interval],
            )| {
                let number = intervals.last()?.end.checked_sub(1)?;
                Some(Gtid::Mysql { uuid: *uuid, tag: tag.to_owned(), number })
            };
            set.iter().filter_map(last).collect()
        }
        GtidSet::Mariadb(_) => {
            let parsed = text.split(',').map(|name| name.trim().parse());
            parsed.collect::<Result<_, _>>().map_err(|_| bad())?
        }
    };
    if names.is_empty() || names.len() > NAMED_MAX { Err(bad()) } else { Ok(names) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gtids_in_an_ok_are_parsed_for_both_flavors() {
        let uuid = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
        for (text, expected) in [
            (format!("{uuid}:23"), Some(vec![format!("{uuid}:23")])),
            (format!("{uuid}:app:7"), Some(vec![format!("{uuid}:app:7")])),
            (format!("{uuid}:3-5:9"), Some(vec![format!("{uuid}:9")])),
            (format!("{uuid}:5:app:1-2"), Some(vec![format!("{uuid}:5"), format!("{uuid}:app:2")])),
            ("0-1-100".to_owned(), Some(vec!["0-1-100".to_owned()])),
            ("0-1-100,3-1-7".to_owned(), Some(vec!["0-1-100".to_owned(), "3-1-7".to_owned()])),
            (String::new(), None),
            ("now".to_owned(), None),
            ("0-1".to_owned(), None),
        ] {
            let found = named(text.as_bytes()).ok();
            let found = found.map(|all| all.iter().map(Gtid::to_string).collect::<Vec<_>>());
            assert_eq!(found, expected, "{text:?}");
        }
        assert!(named(&[0xff, 0xfe]).is_err());
    }

    #[test]
    fn the_oldest_are_forgotten() {
        let mut names = Names::default();
        let gtid = |sequence| Gtid::Mariadb { domain: 0, server: 1, sequence };
        let stamp = |counter| Timestamp::new(counter, 0).unwrap();
        let count = KEPT as u64 + 5;
        names.add((1..=count).map(|number| (stamp(number), gtid(number))).collect());
        // Sent again after a reconnect.
        names.add((count - 9..=count).map(|number| (stamp(number), gtid(number))).collect());
        assert_eq!((names.order.len(), names.times.len()), (KEPT, KEPT));
        assert_eq!(names.get(&gtid(count)), Some(stamp(count)));
        assert_eq!(names.get(&gtid(1)), None);
    }
}
