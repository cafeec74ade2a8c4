//! The header of a request that has written to several clusters: one token for each (`schemas/token.md`).
//!
//! A list promises nothing about a cluster that it lacks, so a read there must see everything committed so far. The
//! middleware's placeholder is a list that lacks all clusters. `wait_for.sql` repeats these rules in SQL.

use wal::{ClusterId, Timestamp};

use crate::explain::{Code, Coded};
use crate::token::{Error, Fields, GivenUp, Token, hash_of};

/// A longer list counts as an empty one.
pub const ENTRIES_MAX: usize = 8;
const LENGTH_MAX: usize = 1 + ENTRIES_MAX * 29;
/// The first letter of a list.
const WHOLE: &str = "b";
/// That of a list which has lost entries.
const PARTIAL: &str = "c";
/// The middleware's header after a write that has no token.
const PLACEHOLDER: &str = "a___________________________";
/// Its cookie in that case.
const PLACEHOLDER_COOKIE: &str = "none";

struct List<'a> {
    is_partial: bool,
    /// A browser may keep a malformed entry for ever, so it must not spoil the others.
    has_malformed: bool,
    entries: Vec<(Fields, &'a str)>,
}

impl List<'_> {
    /// `None` if `text` is not in the form of a list.
    fn parse(text: &str) -> Option<List<'_>> {
        let (kind, _) = text.split_once('.').unwrap_or((text, ""));
        let is_placeholder = [PLACEHOLDER, PLACEHOLDER_COOKIE].contains(&text);
        (is_placeholder || [WHOLE, PARTIAL].contains(&kind)).then_some(())?;
        if is_placeholder || text.len() > LENGTH_MAX || text.contains(PLACEHOLDER) {
            return Some(List { is_partial: true, has_malformed: false, entries: Vec::new() });
        }
        let texts = text.split('.').skip(1);
        let entries: Vec<_> =
            texts.clone().filter_map(|one| Some((Fields::parse(one).ok()?, one))).collect();
        let has_malformed = entries.len() < texts.count();
        Some(List { is_partial: kind == PARTIAL || has_malformed, has_malformed, entries })
    }
}

/// Reads a token, or this cluster's entry in a list. `None` for a list without one, and for the placeholder: the read
/// must then see everything committed so far.
///
/// # Errors
/// As [`Token::parse`] and [`Token::kept`].
pub fn entry(text: &str, cluster: ClusterId, given_up: &[GivenUp]) -> Result<Option<Token>, Error> {
    let Some(List { has_malformed, entries, .. }) = List::parse(text) else {
        return Token::parse(text, cluster)?.kept(given_up).map(Some);
    };
    let own = entries.into_iter().map(|(one, _)| one).filter(|one| one.cluster == hash_of(cluster));
    match own.max_by_key(|one| one.timestamp) {
        Some(Fields { epoch, timestamp, .. }) => {
            Token { cluster, epoch, timestamp }.kept(given_up).map(Some)
        }
        None if has_malformed => Err(Error::Damaged),
        None => Ok(None),
    }
}

/// Whether `text` is a list or the placeholder.
pub fn is_list(text: &str) -> bool {
    List::parse(text).is_some()
}

/// As [`entry`], where the token is a position in the log. A later one in its place would skip or restore other writes.
///
/// # Errors
/// Also a header without an entry of this cluster.
pub fn position(text: &str, cluster: ClusterId, given_up: &[GivenUp]) -> Result<Token, Coded> {
    let found = entry(text, cluster, given_up);
    found.map_err(|error| Coded::new(error.code(), error.to_string()))?.ok_or_else(|| {
        let text = "the header has no token of this cluster, so it names no position in the log; \
                    pass a token from /v1/token or from the change feed";
        Coded::new(Code::TOKEN_OF_OTHERS, text)
    })
}

/// The header that answers `received`. If that is a list, `token` replaces its cluster's entry.
pub fn updated(received: Option<&str>, token: Option<Token>) -> Option<String> {
    let text = token.map(|token| token.to_string());
    let Some(List { mut is_partial, entries, .. }) = received.and_then(List::parse) else {
        return text;
    };
    let own = token.map(|token| hash_of(token.cluster));
    let others = entries.into_iter().filter(|(one, _)| Some(one.cluster) != own);
    let mut kept: Vec<(Timestamp, &str)> = others.map(|(one, all)| (one.timestamp, all)).collect();
    kept.sort_unstable();
    if text.is_some() && kept.len() == ENTRIES_MAX {
        kept.remove(0);
        is_partial = true;
    }
    let kind = if is_partial { PARTIAL } else { WHOLE };
    let entries = kept.into_iter().map(|(_, entry)| entry).chain(text.as_deref());
    Some(Vec::from_iter(std::iter::once(kind).chain(entries)).join("."))
}

#[cfg(test)]
mod tests {
    use wal::Epoch;

    use super::*;

    fn token(cluster: u8, counter: u64) -> Token {
        let timestamp = Timestamp::new(counter, 0).unwrap();
        let (cluster, epoch) = (ClusterId::from_bytes([cluster; 16]), Epoch::new(1).unwrap());
        Token { cluster, epoch, timestamp }
    }

    #[test]
    fn each_cluster_finds_its_own_entry() {
        let [x, newer, y, z] = [token(1, 5), token(1, 6), token(2, 9), token(3, 1)];
        let of = |text: &str, at: Token| entry(text, at.cluster, &[]);
        for kind in [WHOLE, PARTIAL] {
            let list = format!("{kind}.{newer}.{y}.{x}");
            assert_eq!([x, y, z].map(|at| of(&list, at)), [Ok(Some(newer)), Ok(Some(y)), Ok(None)]);
            assert_eq!(of(kind, x), Ok(None));
        }
        assert_eq!(of(&x.to_string(), y), Err(Error::ForeignCluster { epoch: x.epoch }));
        assert_eq!(
            [x, y].map(|at| of(&format!("b.{x}.junk"), at)),
            [Ok(Some(x)), Err(Error::Damaged)]
        );
        assert_eq!(of(&format!("b{}", format!(".{x}").repeat(8)), x), Ok(Some(x)));
        assert_eq!(of(&format!("b{}", format!(".{x}").repeat(9)), x), Ok(None));
        let lost = [GivenUp { epoch: x.epoch, after: None }];
        assert_eq!(
            entry(&format!("b.{x}"), x.cluster, &lost),
            Err(Error::GivenUp { epoch: x.epoch })
        );
    }

    #[test]
    fn a_full_list_loses_its_oldest_entry_and_says_so() {
        let (x, newer, y) = (token(1, 5), token(1, 6), token(2, 3));
        assert_eq!(updated(Some(&x.to_string()), Some(newer)), Some(newer.to_string()));
        assert_eq!(
            updated(Some(&format!("b.{x}.{y}")), Some(newer)),
            Some(format!("b.{y}.{newer}"))
        );
        assert_eq!(updated(Some(&format!("b.{y}")), None), Some(format!("b.{y}")));
        let mut list = WHOLE.to_owned();
        for cluster in 1..=9 {
            assert!(list.starts_with(WHOLE));
            list = updated(Some(&list), Some(token(cluster, cluster.into()))).unwrap();
        }
        let kept: Vec<String> = (2..=9).map(|one| token(one, one.into()).to_string()).collect();
        assert_eq!(list, format!("c.{}", kept.join(".")));
    }
}
