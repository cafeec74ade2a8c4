//! Detects whether the source has failed.
//!
//! The source's agent sees the server's process end, and reports it at once. The port then refuses
//! connections, unlike that of a server that is full, slow or locked. A lost host sends nothing. If only the
//! agent is down, another member still reaches the server's port. `analysis` decides whether a failed source
//! may be replaced.

use std::time::Duration;

use plimsoll_replication::report::ServerFault;

use super::cause::Cause;
use super::policy::Policy;

/// The observations of the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seen {
    /// Its agent reports that the server takes no connections, or commits nothing.
    pub gone: bool,
    /// What its agent has measured at a server that runs.
    pub fault: ServerFault,
    /// The time since its agent's last report.
    pub silence: Duration,
    /// The time since the members last reported a new commit. An idle source commits a record each second.
    pub still: Duration,
    /// Whether any probe reaches the server's port. `None` until all have tried.
    pub reached: Option<bool>,
    /// A successor that is not writable and makes no progress, although its quorum is there.
    pub stuck: bool,
    /// Its agent runs, and reports that it cannot start an epoch.
    pub cannot_start: bool,
    /// For long enough, nothing was committed and its agent could not connect to a quorum.
    pub cut_off: bool,
}

/// The verdict on the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Well,
    /// Its agent is silent, so its server must be probed.
    Doubted,
    /// It must be replaced.
    Dead(Cause),
}

/// A running agent finds a restarted coordinator within this time, because it retries every few seconds.
pub const REGISTERS_WITHIN: Duration = Duration::from_secs(10);

pub fn detect(seen: &Seen, policy: &Policy) -> Verdict {
    if seen.fault == ServerFault::Failed {
        return Verdict::Dead(Cause::CannotCommit);
    }
    if seen.gone {
        return Verdict::Dead(Cause::ServerDown);
    }
    if seen.stuck {
        return Verdict::Dead(Cause::PromotionStalled);
    }
    if seen.cannot_start {
        return Verdict::Dead(Cause::CannotStart);
    }
    if seen.cut_off {
        return Verdict::Dead(Cause::CutOff);
    }
    if seen.silence < policy.silence {
        return Verdict::Well;
    }
    // An agent that does not reach this coordinator may still be shipping.
    let away = seen.silence.min(seen.still);
    let grace = match seen.reached {
        Some(false) => return Verdict::Dead(Cause::HostLost),
        Some(true) => policy.agent_grace,
        None => policy.agent_grace.max(REGISTERS_WITHIN),
    };
    if away >= grace { Verdict::Dead(Cause::AgentDown) } else { Verdict::Doubted }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_failure_has_its_own_timeout() {
        let policy = Policy::default();
        let ms = Duration::from_millis;
        let seen = |gone, silence, reached| Seen {
            gone,
            fault: ServerFault::None,
            silence,
            still: silence,
            reached,
            stuck: false,
            cannot_start: false,
            cut_off: false,
        };
        for (seen, verdict) in [
            (seen(false, ms(599), None), Verdict::Well),
            (seen(true, ms(0), None), Verdict::Dead(Cause::ServerDown)),
            (seen(false, ms(600), None), Verdict::Doubted),
            (seen(false, ms(600), Some(false)), Verdict::Dead(Cause::HostLost)),
            (seen(false, ms(9_999), Some(true)), Verdict::Doubted),
            (seen(false, ms(10_000), Some(true)), Verdict::Dead(Cause::AgentDown)),
            (seen(false, ms(9_999), None), Verdict::Doubted),
            (seen(false, ms(10_000), None), Verdict::Dead(Cause::AgentDown)),
            (Seen { still: ms(900), ..seen(false, ms(60_000), Some(true)) }, Verdict::Doubted),
            (
                Seen { stuck: true, ..seen(false, ms(0), None) },
                Verdict::Dead(Cause::PromotionStalled),
            ),
        ] {
            assert_eq!(detect(&seen, &policy), verdict, "{seen:?}");
        }
    }
}
