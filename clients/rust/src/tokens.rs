//! The newest token of each cluster. schemas/token.md has the formats, and the rule for combining lists.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

/// Stands for a malformed or missing token. A read with it is a strong one.
pub(crate) const UNKNOWN: &str = "a___________________________";
const CLUSTERS_MAX: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Token {
    timestamp: u64,
    text: String,
    cluster: [u8; 4],
}

impl Token {
    fn parse(text: &str) -> Option<Token> {
        let encoded = text.strip_prefix('a').filter(|rest| rest.len() == 27 && text != UNKNOWN)?;
        let bytes = URL_SAFE_NO_PAD.decode(encoded).ok()?;
        let timestamp = u64::from_be_bytes(bytes.get(8..16)?.try_into().ok()?);
        Some(Token { timestamp, text: text.to_owned(), cluster: *bytes.first_chunk()? })
    }
}

#[derive(Debug, Default)]
pub(crate) struct Tokens {
    /// Older tokens stay, because the newest may turn out to be forged.
    all: BTreeSet<Token>,
    /// A cluster that is not listed may have writes, so an older token must not fill its place.
    is_partial: bool,
    has_unknown: bool,
}

impl Tokens {
    pub fn text(&self) -> Option<String> {
        let newest: Vec<String> = self.newest().into_iter().map(|one| one.text).collect();
        match (&newest[..], self.is_partial) {
            _ if self.has_unknown => Some(UNKNOWN.to_owned()),
            ([], true) => Some(UNKNOWN.to_owned()),
            ([] | [_], false) => newest.first().cloned(),
            (_, false) => Some(format!("b.{}", newest.join("."))),
            (_, true) => Some(format!("c.{}", newest.join("."))),
        }
    }

    /// What `token` may not cover in its cluster: a later token, or the placeholder.
    pub fn later_than(&self, token: &str) -> Option<String> {
        let text = self.text()?;
        let Some(token) = Token::parse(token).filter(|_| text != UNKNOWN) else {
            return (token != UNKNOWN).then_some(text);
        };
        match self.all.iter().rfind(|one| one.cluster == token.cluster) {
            Some(own) => (own.timestamp > token.timestamp).then(|| own.text.clone()),
            None => Some(UNKNOWN.to_owned()),
        }
    }

    /// Takes untrusted tokens and lists, separated by commas.
    pub fn add(&mut self, header: &str) {
        let mut received = Tokens::default();
        for text in header.split(',').map(str::trim).filter(|text| !text.is_empty()) {
            let mut parts = text.splitn(CLUSTERS_MAX + 1, '.');
            let (kind, entries) = match parts.next() {
                Some(kind @ ("b" | "c")) => (kind, parts.map(Token::parse).collect()),
                _ => ("", Token::parse(text).map(|token| vec![token])),
            };
            match entries {
                Some(entries) => received.merge(entries, kind == "c"),
                None => self.has_unknown = true,
            }
            received.all = received.newest().into_iter().collect();
        }
        self.merge(received.newest(), received.is_partial);
    }

    /// `fresh` covers all that `unusable` could stand for in its cluster.
    pub fn replace(&mut self, unusable: &str, fresh: &str) {
        let Some(fresh) = Token::parse(fresh) else { return self.add(fresh) };
        if unusable == UNKNOWN && std::mem::take(&mut self.has_unknown) {
            // The placeholder may have stood for a write in any cluster.
            self.is_partial = true;
            self.all.retain(|one| one.cluster == fresh.cluster);
        }
        self.all.retain(|one| one.cluster != fresh.cluster || one.text != unusable);
        self.all.insert(fresh);
        self.limit();
    }

    fn merge(&mut self, mut entries: Vec<Token>, is_partial: bool) {
        let ours: Vec<[u8; 4]> = self.all.iter().map(|one| one.cluster).collect();
        self.all
            .retain(|one| !is_partial || entries.iter().any(|other| other.cluster == one.cluster));
        entries.retain(|one| !self.is_partial || ours.contains(&one.cluster));
        self.all.extend(entries);
        self.is_partial |= is_partial;
        self.limit();
    }

    fn limit(&mut self) {
        for oldest in self.newest().into_iter().rev().skip(CLUSTERS_MAX) {
            self.all.retain(|one| one.cluster != oldest.cluster);
            self.is_partial = true;
        }
    }

    /// One for each cluster, the oldest first.
    fn newest(&self) -> Vec<Token> {
        let mut seen = BTreeSet::new();
        let mut newest: Vec<Token> =
            self.all.iter().rev().filter(|one| seen.insert(one.cluster)).cloned().collect();
        newest.reverse();
        newest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cases that the Python and Node packages must pass too.
    #[test]
    fn lists_combine_as_the_shared_cases_say() {
        let expand = |text: &str| {
            let words = text.split_inclusive(['.', ',']).map(|word| match word.as_bytes() {
                [cluster @ b'A'..=b'Z', time @ b'0'..=b'9', rest @ ..] => {
                    let bytes = [&[*cluster; 15][..], &[*time], &[0; 4]].concat();
                    let bytes = [&bytes[..8], &[0; 7], &bytes[15..]].concat();
                    format!("a{}{}", URL_SAFE_NO_PAD.encode(bytes), String::from_utf8_lossy(rest))
                }
                _ => word.replace('?', UNKNOWN),
            });
            words.collect::<String>()
        };
        let cases = include_str!("../../../tests/servers/applications/token_lists.txt");
        for case in cases.lines().filter(|line| !line.starts_with('#')) {
            let (steps, expected) = case.split_once(" = ").unwrap();
            let mut tokens = Tokens::default();
            for step in steps.split(' ') {
                match step.split_once('>') {
                    Some((old, fresh)) => tokens.replace(&expand(old), &expand(fresh)),
                    None => tokens.add(&expand(step)),
                }
            }
            assert_eq!(tokens.text(), Some(expand(expected)), "{case}");
        }
    }
}
