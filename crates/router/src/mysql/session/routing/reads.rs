//! Decides how fresh a session's next read must be, from its writes, earlier reads and read options.

use std::time::Duration;

use plimsoll_node::token::Token;
use tokio::time::Instant;

use crate::fleet::{Fleet, Need, Requirement, Seen, Target, Unserved};
use crate::level::{Level, ReadOptions};
use crate::mysql::error::Error;

/// The `request_token` of a statement that runs outside any request.
const NO_REQUEST: &str = "none";

/// A session's consistency state.
#[derive(Debug, Default)]
pub struct Reads {
    /// The user's configured level.
    default_level: Level,
    /// `SET plimsoll_consistency`, `plimsoll_max_wait`.
    level: Option<Level>,
    max_wait: Option<Duration>,
    /// The newest token that the client has set.
    given: Option<Token>,
    /// The client has set a header without a token of this cluster. Reads are strong until `given` covers it.
    needs_latest: bool,
    /// Covers the session's last write and its reads at other servers, as far as their tokens were looked up.
    own: Option<Token>,
    /// A write whose token has not been needed yet: its GTID, and the server where it was committed.
    written: Option<(Vec<u8>, Target)>,
    /// The session's last read. The next one prefers the same server.
    seen: Seen,
    /// Reads at other servers, one for each, that `seen` may not cover.
    elsewhere: Vec<Seen>,
}

impl Reads {
    pub fn new(default_level: Level) -> Reads {
        Reads { default_level, ..Reads::default() }
    }

    /// Applies `SET plimsoll_…`. Fails for an invalid token.
    pub fn set(&mut self, options: &ReadOptions, fleet: &Fleet) -> Result<(), Unserved> {
        if let Some(text) = &options.after {
            let entry = fleet.entry(text)?;
            self.needs_latest |= entry.is_none();
            self.given = later(self.given, entry);
        }
        self.level = options.level.or(self.level);
        self.max_wait = options.max_wait.or(self.max_wait);
        Ok(())
    }

    /// A forged token can lie in the future. It must not block the next user of a pooled connection.
    pub(crate) async fn limit_given(&mut self, fleet: &Fleet) {
        if let Some(given) = self.given {
            self.given = Some(Box::pin(fleet.at_most_now(given)).await);
        }
    }

    /// Replaces a header without a token of this cluster with a token for everything committed so far.
    async fn take_latest(&mut self, fleet: &Fleet, deadline: Instant) -> Result<(), Unserved> {
        if self.needs_latest {
            let latest = Box::pin(fleet.latest(deadline)).await?;
            (self.given, self.needs_latest) = (later(self.given, latest), latest.is_none());
        }
        Ok(())
    }

    /// The active level.
    pub fn level(&self) -> Level {
        self.level.unwrap_or(self.default_level)
    }

    /// How long a statement may wait, if the session or the statement says so.
    pub fn max_wait(&self, options: &ReadOptions) -> Option<Duration> {
        options.max_wait.or(self.max_wait)
    }

    /// Resets the options but keeps the tokens: the next user of a pooled connection should see the last one's writes.
    pub fn reset(&mut self, default_level: Level) {
        (self.default_level, self.level, self.max_wait) = (default_level, None, None);
    }

    /// Records a commit after which nothing was read. Its token covers all earlier reads, at any server.
    pub(crate) fn wrote_last(&mut self, gtid: Vec<u8>, source: Target) {
        self.wrote(gtid, source);
        (self.seen, self.elsewhere) = (Seen::default(), Vec::new());
    }

    /// As [`Reads::wrote_last`], but the same statement may have read newer data.
    pub fn wrote(&mut self, gtid: Vec<u8>, source: Target) {
        self.written = Some((gtid, source));
    }

    /// Records a read at a server chosen by [`Reads::requirement`]. Earlier reads are kept, unless this one had to
    /// cover them all.
    pub fn saw(&mut self, seen: Seen, shows_all: bool) {
        self.elsewhere.retain(|before| !shows_all && !seen.covers(before));
        let before = std::mem::replace(&mut self.seen, seen);
        if !shows_all && !self.seen.covers(&before) {
            self.elsewhere.push(before);
        }
    }

    /// Records a possible read at the source. The next read still prefers the server of the last one.
    pub(crate) fn saw_at_source(&mut self, seen: Seen) {
        if seen.covers(&self.seen) {
            self.seen = seen;
        } else {
            self.elsewhere.retain(|before| !seen.covers(before));
            self.elsewhere.push(seen);
        }
    }

    /// Whether a read with these options must see all that the session has written and seen.
    pub(crate) fn shows_all(&self, options: &ReadOptions) -> bool {
        matches!(options.level.unwrap_or(self.level()), Level::Session | Level::Strong)
    }

    /// A read's level, and the newest token that it was given.
    fn demand(
        &self,
        options: &ReadOptions,
        fleet: &Fleet,
    ) -> Result<(Level, Option<Token>), Unserved> {
        let chosen = self.needs_latest.then_some(Level::Strong).or(options.level).or(self.level);
        let level = chosen.unwrap_or(self.default_level);
        let Some(text) = options.request_token.as_deref() else {
            let (level, token) = fleet.level_and_token(level, options.after.as_deref())?;
            return Ok((level, later(self.given, token)));
        };
        let is_default = chosen.is_none() && matches!(level, Level::Session | Level::Strong);
        Ok(match fleet.for_request(text) {
            Some(token) if is_default => (Level::Session, later(self.given, Some(token))),
            Some(token) => (level, later(self.given, Some(token))),
            None if text == NO_REQUEST && !is_default => (level, self.given),
            None => (Level::Strong, self.given),
        })
    }

    /// What the next read must see. In observe mode the `deadline` may become earlier, and `None` sends the read to
    /// the source at once. Fails for an invalid or missing token.
    pub async fn requirement(
        &mut self,
        options: &ReadOptions,
        fleet: &Fleet,
        deadline: &mut Instant,
    ) -> Result<Option<Requirement>, Error> {
        if self.needs_latest
            && let Some(sooner) = fleet.observed_deadline(*deadline)
        {
            // If this fails, the read is strong, and reports its own error.
            drop(self.take_latest(fleet, sooner).await);
        }
        let (level, given) = self.demand(options, fleet)?;
        let Some(sooner) = fleet.observed_deadline(*deadline) else { return Ok(None) };
        *deadline = sooner;
        let mut required = Requirement::new(level, given)?;
        if level == Level::Session {
            (required.need, required.seen) = match self.own(fleet, *deadline).await {
                Ok(own) => (Need::of(level, later(own, given)), self.seen.clone()),
                // The write is committed, but its timestamp is unknown. A strong read covers it.
                Err(_) => (Need::Strong, Seen::default()),
            };
        }
        Ok(Some(required))
    }

    /// What must be visible at the source before it answers a read that no other server can. Only the level and the
    /// given tokens count, since the session's own writes are there. Fails for an invalid token.
    pub(crate) fn need_at_source(
        &self,
        options: &ReadOptions,
        fleet: &Fleet,
    ) -> Result<Need, Unserved> {
        let (level, given) = self.demand(options, fleet)?;
        Ok(Need::of(level, given))
    }

    /// A token of the session's last write and of what it has seen elsewhere.
    async fn own(&mut self, fleet: &Fleet, deadline: Instant) -> Result<Option<Token>, Unserved> {
        if let Some((gtid, source)) = &self.written {
            let token = fleet.written(gtid, source, deadline).await?;
            self.own = later(self.own, Some(token));
            self.written = None;
        }
        while let Some(seen) = self.elsewhere.last() {
            self.own = later(self.own, fleet.token_of(seen, deadline).await?);
            self.elsewhere.pop();
        }
        Ok(self.own)
    }

    /// A token that covers all that the session has written and seen, for a client that continues elsewhere.
    pub async fn token(
        &mut self,
        fleet: &Fleet,
        deadline: Instant,
    ) -> Result<Option<Token>, Unserved> {
        self.take_latest(fleet, deadline).await?;
        let seen = fleet.token_of(&self.seen, deadline).await?;
        let own = self.own(fleet, deadline).await?;
        Ok(later(later(own, self.given), seen))
    }
}

fn later(one: Option<Token>, other: Option<Token>) -> Option<Token> {
    match (one, other) {
        (Some(one), Some(other)) if one.timestamp >= other.timestamp => Some(one),
        (one, other) => other.or(one),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_node::cluster::MemberName;

    #[test]
    fn earlier_reads_are_kept_until_one_covers_them() {
        let [one, two, source] = ["s1", "s2", "s3"].map(Seen::at);
        let at = |reads: &Reads| (reads.seen.clone(), reads.elsewhere.len());
        let mut reads = Reads::default();
        reads.saw(one(), true);
        reads.saw(two(), false);
        reads.saw(two(), false);
        assert!(at(&reads).0.covers(&two()) && at(&reads).1 == 1, "{reads:?}");
        assert!(reads.elsewhere[0].covers(&one()));
        reads.saw_at_source(source());
        reads.saw_at_source(source());
        assert!(at(&reads).0.covers(&two()) && at(&reads).1 == 2, "{reads:?}");
        reads.saw(one(), true);
        assert!(at(&reads).0.covers(&one()) && at(&reads).1 == 0, "{reads:?}");

        let name = MemberName::new("s3".to_owned()).unwrap();
        let target = Target { name, host: String::new(), port: 0 };
        reads.saw_at_source(source());
        reads.wrote(b"1".to_vec(), target.clone());
        reads.reset(Level::Session);
        assert_eq!(at(&reads).1, 1, "it was read behind the write");
        reads.wrote_last(b"2".to_vec(), target);
        assert!(reads.seen.is_nothing() && at(&reads).1 == 0 && reads.written.is_some());
    }
}
