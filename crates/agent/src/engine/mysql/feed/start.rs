//! Where a feed begins, given its options and its consumer's stored offset. An option is honored or refused. [pure]

use plimsoll_replication::report::{Consumer, FeedStart, Subscription};

/// A consumer's token until it has acknowledged its snapshot.
pub(super) const UNFINISHED: &str = "snapshot";
/// Of the filters that are stored with a consumer. All consumers are in every view.
const FILTERS_MAX: usize = 300;

/// The options of one request.
pub(super) struct Wanted {
    /// From [`shortened`], as is `destination`.
    pub filters: String,
    pub start: Option<FeedStart>,
    /// The request says that the consumer's filters change.
    pub changes_filters: bool,
    pub destination: Option<String>,
    /// The request says that it may be another one.
    pub changes_destination: bool,
    pub sql: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Begin {
    /// After the consumer's offset.
    Resume,
    /// Where `from` says.
    From,
    /// With the existing rows.
    Snapshot,
}

/// A text that is stored with a consumer.
pub(super) fn shortened(text: String) -> String {
    if text.len() <= FILTERS_MAX {
        return text;
    }
    let checksum = crc32fast::hash(text.as_bytes());
    format!("{}… (checksum {checksum:08x})", &text[..text.floor_char_boundary(FILTERS_MAX)])
}

/// Also returns what to store with the consumer. An error says why the options do not fit the consumer.
pub(super) fn decide(
    known: Option<&Consumer>,
    wanted: &Wanted,
) -> Result<(Begin, Subscription), String> {
    let stored = known.and_then(|known| known.subscription.as_ref());
    let start = stored.map(|stored| stored.start).or(wanted.start).unwrap_or(FeedStart::Position);
    let subscription = Subscription {
        filters: wanted.filters.clone(),
        start,
        destination: wanted.destination.clone(),
    };
    let anew =
        if wanted.start == Some(FeedStart::Snapshot) { Begin::Snapshot } else { Begin::From };
    let Some(known) = known else { return Ok((anew, subscription)) };
    if let Some(Subscription { destination, .. }) = stored
        && *destination != wanted.destination
        && !wanted.changes_destination
    {
        let destination = destination.as_deref().unwrap_or("a reader without --to");
        return Err(format!(
            "the position of consumer {} belongs to {destination}, and this run would take changes away from it. To \
             move that feed to another destination or address, pass --change-filters (change_filters=true)",
            known.name
        ));
    }
    if let Some(Subscription { filters, .. }) = stored
        && *filters != wanted.filters
        && !wanted.changes_filters
    {
        let filters = if filters.is_empty() { "no filters" } else { filters };
        return Err(format!(
            "the position of consumer {} belongs to a feed with {filters}, and other filters would take changes \
             away from it. To change that feed's filters, pass --change-filters (change_filters=true)",
            known.name
        ));
    }
    let has_position = known.token.as_deref().is_some_and(|token| token != UNFINISHED);
    let begin = match wanted.start {
        None => Begin::Resume,
        Some(FeedStart::Position) => anew,
        // Only the target of a SQL feed knows what it has.
        Some(_) if wanted.sql => anew,
        Some(other) if other != start => {
            let option = match other {
                FeedStart::Snapshot => "--snapshot",
                FeedStart::Earliest => "--from earliest",
                FeedStart::Binlog(_) => "this --from",
                _ => "--from latest",
            };
            return Err(format!(
                "consumer {} has a position already, and did not begin with {option}. Omit that option to resume",
                known.name
            ));
        }
        Some(FeedStart::Snapshot) if !has_position => anew,
        Some(_) => Begin::Resume,
    };
    Ok((begin, subscription))
}

#[cfg(test)]
mod tests {
    use FeedStart::*;
    use plimsoll_node::cluster::ConsumerName;

    use super::*;

    const STARTS: [FeedStart; 6] = [Snapshot, Earliest, Latest, Position, Binlog(1), Binlog(2)];

    fn consumer(start: Option<FeedStart>, token: &str) -> Consumer {
        Consumer {
            name: ConsumerName::new("job").unwrap(),
            acknowledged: wal::Lsn::new(7),
            token: Some(token.to_owned()),
            delivered: None,
            since: 0,
            subscription: start.map(|start| subscription("a", start)),
        }
    }

    fn subscription(filters: &str, start: FeedStart) -> Subscription {
        Subscription { filters: filters.to_owned(), start, destination: None }
    }

    fn wanted(filters: &str, start: Option<FeedStart>) -> Wanted {
        Wanted {
            filters: filters.to_owned(),
            start,
            changes_filters: false,
            destination: None,
            changes_destination: false,
            sql: false,
        }
    }

    fn begin(known: &Consumer, wanted: &Wanted) -> Option<Begin> {
        decide(Some(known), wanted).ok().map(|(begin, _)| begin)
    }

    #[test]
    fn only_the_same_command_or_a_bare_one_resumes() {
        for (first, second) in STARTS.into_iter().flat_map(|one| STARTS.map(|other| (one, other))) {
            let known = consumer(Some(first), "token");
            let expected = match second {
                Position => Some(Begin::From),
                _ => (first == second).then_some(Begin::Resume),
            };
            assert_eq!(begin(&known, &wanted("a", Some(second))), expected, "{first:?} {second:?}");
            assert_eq!(begin(&known, &wanted("a", None)), Some(Begin::Resume));
            assert_eq!(begin(&known, &wanted("b", Some(second))), None);
        }
    }

    #[test]
    fn filters_change_on_request_and_the_start_is_kept() {
        let changed = Wanted { changes_filters: true, ..wanted("b", Some(Position)) };
        let (_, stored) = decide(Some(&consumer(Some(Snapshot), "token")), &changed).unwrap();
        assert_eq!(stored, subscription("b", Snapshot));
    }

    #[test]
    fn a_position_goes_to_another_destination_only_on_request() {
        let all = [None, Some("one"), Some("other")].map(|it| it.map(str::to_owned));
        for (first, second) in all.iter().flat_map(|one| all.iter().map(move |other| (one, other)))
        {
            let mut known = consumer(Some(Latest), "token");
            known.subscription.as_mut().unwrap().destination = first.clone();
            let mut wanted =
                Wanted { destination: second.clone(), changes_filters: true, ..wanted("a", None) };
            assert_eq!(begin(&known, &wanted).is_some(), first == second, "{first:?} {second:?}");
            wanted.changes_destination = true;
            assert_eq!(decide(Some(&known), &wanted).unwrap().1.destination, *second);
        }
    }

    #[test]
    fn an_unfinished_snapshot_starts_again() {
        let known = consumer(Some(Snapshot), UNFINISHED);
        assert_eq!(begin(&known, &wanted("a", Some(Snapshot))), Some(Begin::Snapshot));
    }

    #[test]
    fn a_consumer_of_an_earlier_release_resumes_with_its_command() {
        for start in [Snapshot, Earliest, Latest] {
            let decided = decide(Some(&consumer(None, "token")), &wanted("b", Some(start)));
            assert_eq!(decided, Ok((Begin::Resume, subscription("b", start))));
        }
    }

    #[test]
    fn filters_are_equal_in_any_order_and_differ_at_any_length() {
        let filters = |lists: [Option<&str>; 4], key: Option<&str>| {
            shortened(plimsoll_mysql_backend::feed::filters_text(lists, key))
        };
        assert_eq!(filters([Some("a.c,a.b,a.c"), None, None, None], None), "--tables a.b,a.c");
        let long = |last: &str| {
            filters([Some(&format!("a.{}", "é".repeat(400))), None, None, None], Some(last))
        };
        assert!(long("z.y") != long("z.z") && long("z.y").len() < FILTERS_MAX + 30);
    }
}
