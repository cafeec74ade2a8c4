//! The list of archive objects, built from their names alone. [pure]
//!
//! A name encodes a whole [`Label`], so a listing of the archive is enough. Objects from different uploaders may
//! overlap, and then hold the same records.

use wal::{Epoch, Label, LogPoint, Lsn, Timestamp};

const END: &str = ".parcel";

/// The name of an archive object. Names sort as text in the order of their first records.
pub fn name(label: &Label) -> String {
    let Label { first, last, chain, timestamp } = label;
    let (first, lsn, epoch) = (first.get(), last.lsn.get(), last.epoch.get());
    let timestamp = timestamp.bits();
    format!("{first:020}-{lsn:020}-{epoch:010}-{chain:08x}-{timestamp:016x}{END}")
}

/// Parses a name. `None` for any text that [`name`] does not produce.
pub fn label(text: &str) -> Option<Label> {
    let parts: Vec<&str> = text.strip_suffix(END)?.split('-').collect();
    let [first, lsn, epoch, chain, timestamp] = parts[..] else { return None };
    let last =
        LogPoint { epoch: Epoch::new(epoch.parse().ok()?)?, lsn: Lsn::new(lsn.parse().ok()?)? };
    let label = Label {
        first: Lsn::new(first.parse().ok()?)?,
        last,
        chain: u32::from_str_radix(chain, 16).ok()?,
        timestamp: Timestamp::from_bits(u64::from_str_radix(timestamp, 16).ok()?)?,
    };
    (name(&label) == text && label.first <= last.lsn).then_some(label)
}

/// The archive objects of an archive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Catalog(Vec<Label>);

impl Catalog {
    /// Adds objects, ignoring those that are already known.
    pub fn extend(&mut self, labels: impl IntoIterator<Item = Label>) {
        self.0.extend(labels);
        self.0.sort_by_cached_key(name);
        self.0.dedup();
    }

    /// All, in the order of their names.
    pub fn labels(&self) -> &[Label] {
        &self.0
    }

    /// The one to read record `lsn` from: of those that hold it, the one that reaches furthest.
    pub fn holding(&self, lsn: Lsn) -> Option<&Label> {
        let begun = self.0.partition_point(|label| label.first <= lsn);
        let holding = self.0.iter().take(begun).filter(|label| label.last.lsn >= lsn);
        holding.max_by_key(|label| label.last.lsn)
    }

    /// The last object of the unbroken run of records that starts at `from`.
    pub fn reaches(&self, from: Lsn) -> Option<&Label> {
        self.reaches_within(from, self.last()?)
    }

    /// The same, of those that end with record `end` at the latest.
    pub(crate) fn reaches_within(&self, from: Lsn, end: Lsn) -> Option<&Label> {
        let mut reached = None::<&Label>;
        for label in self.0.iter().filter(|label| label.last.lsn <= end) {
            let next = reached.map_or(from, |reached| reached.last.lsn.next());
            if label.first > next {
                break;
            }
            if label.last.lsn >= next {
                reached = Some(label);
            }
        }
        reached
    }

    /// The start of the unbroken run of archived records just before `end`, or `end` itself if there is none.
    pub fn begins(&self, end: Lsn) -> Lsn {
        let join = |begin: Lsn, label: &Label| {
            if label.last.lsn.next() >= begin { begin.min(label.first) } else { begin }
        };
        self.0.iter().rev().fold(end, join)
    }

    /// The last record of all.
    pub fn last(&self) -> Option<Lsn> {
        self.0.iter().map(|label| label.last.lsn).max()
    }

    /// The first archive object that holds a record at or after `wanted`.
    pub fn at(&self, wanted: Timestamp) -> Option<&Label> {
        self.0.iter().find(|label| label.timestamp >= wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lsn(number: u64) -> Lsn {
        Lsn::new(number).unwrap()
    }

    fn object(first: u64, last: u64) -> Label {
        let last = LogPoint { epoch: Epoch::FIRST, lsn: lsn(last) };
        let timestamp = Timestamp::new(last.lsn.get(), 1).unwrap();
        Label { first: lsn(first), last, chain: 0xab, timestamp }
    }

    fn catalog(objects: &[(u64, u64)]) -> Catalog {
        let mut catalog = Catalog::default();
        catalog.extend(objects.iter().rev().map(|&(first, last)| object(first, last)));
        catalog
    }

    #[test]
    fn a_name_says_what_the_label_does() {
        let one = object(7, 1_000_000);
        assert_eq!(label(&name(&one)), Some(one));
        assert!(name(&object(9, 9)) < name(&object(10, 10)));
        let text = name(&one);
        for other in ["", "manifest.json", &text[1..], &text.replace("ab", "AB"), &text[..70]] {
            assert_eq!(label(other), None, "{other}");
        }
    }

    /// Overlapping objects from two independent uploaders, and a deleted object.
    #[test]
    fn overlaps_are_no_matter_and_gaps_are_seen() {
        let whole = catalog(&[(1, 10), (11, 20), (11, 15), (16, 30), (31, 40)]);
        let label =
            |found: Option<&Label>| found.map(|label| (label.first.get(), label.last.lsn.get()));
        assert_eq!(label(whole.reaches(lsn(1))), Some((31, 40)));
        assert_eq!(label(whole.reaches(lsn(41))), None);
        assert_eq!(label(whole.reaches_within(lsn(1), lsn(29))), Some((11, 20)));
        assert_eq!(label(whole.reaches_within(lsn(1), lsn(9))), None);
        assert_eq!(label(whole.holding(lsn(17))), Some((16, 30)));
        assert_eq!(label(whole.holding(lsn(41))), None);
        assert_eq!((whole.begins(lsn(41)), whole.last()), (lsn(1), Some(lsn(40))));
        assert_eq!(label(whole.at(Timestamp::new(20, 1).unwrap())), Some((11, 20)));

        let broken = catalog(&[(1, 10), (16, 30), (31, 40)]);
        assert_eq!(label(broken.reaches(lsn(1))), Some((1, 10)));
        assert_eq!(label(broken.reaches(lsn(12))), None);
        assert_eq!(broken.begins(lsn(35)), lsn(16));
        assert_eq!(broken.begins(lsn(42)), lsn(42), "41 is not there");
        assert_eq!(broken.begins(lsn(12)), lsn(12));
        assert_eq!(broken.begins(lsn(11)), lsn(1));
        assert_eq!(Catalog::default().begins(lsn(3)), lsn(3));
    }
}
