//! Detect: is the source dead?
//!
//! The agent beside the server sees its process end and says so at once: its port then refuses
//! connections, which a server that is full, slow or locked does not. Of a host that is gone nothing is
//! heard; an agent that is gone alone shows by its server's port, which somebody still reaches. Whether
//! a failed source may be replaced is `veto`'s decision.

use std::fmt;
use std::time::Duration;

use super::Patience;

/// What is seen of the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seen {
    /// Its agent says that the server takes no connections, or is stuck (`agent/mysql/health/stuck.rs`).
    pub gone: bool,
    /// How long nothing was heard of its agent.
    pub silence: Duration,
    /// How long no record was committed, as the members say. An idle source commits one each second.
    pub still: Duration,
    /// Whether anybody reaches the server's port; `None` while not all have tried.
    pub reached: Option<bool>,
    /// A successor that is not writable and makes no progress, although its quorum is there.
    pub stuck: bool,
    /// Its agent runs, and says that it cannot start an epoch.
    pub cannot_start: bool,
}

/// What one thinks of the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sight {
    /// It lives.
    Well,
    /// Nothing is heard: who reaches its server?
    Doubted,
    /// Another one is needed.
    Dead(Cause),
}

/// Why a source is given up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The process of its server has ended, or hangs.
    Server,
    /// Neither its agent nor its server answers anybody.
    Host,
    /// Its agent stays away, so COMMITs wait, whether or not its server answers.
    Agent,
    /// It was to take over and does not open.
    Stuck,
    /// Its agent runs, but cannot start an epoch.
    CannotStart,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Cause::Server => {
                "its server accepts no connections or commits nothing: it has crashed or hangs"
            }
            Cause::Host => "its agent and its server are both unreachable",
            Cause::Agent => "its agent has been unreachable for too long",
            Cause::CannotStart => "its agent cannot start an epoch",
            Cause::Stuck => "it was promoted but has not made its server writable",
        })
    }
}

/// An agent that lives finds a coordinator that was started again by then: it tries every few seconds.
pub const REGISTERS_WITHIN: Duration = Duration::from_secs(10);

/// Judges.
pub fn detect(seen: &Seen, patience: &Patience) -> Sight {
    if seen.gone {
        return Sight::Dead(Cause::Server);
    }
    if seen.stuck {
        return Sight::Dead(Cause::Stuck);
    }
    if seen.cannot_start {
        return Sight::Dead(Cause::CannotStart);
    }
    if seen.silence < patience.silence {
        return Sight::Well;
    }
    // What is silent here may ship all the same.
    let away = seen.silence.min(seen.still);
    let grace = match seen.reached {
        Some(false) => return Sight::Dead(Cause::Host),
        Some(true) => patience.agent_grace,
        None => patience.agent_grace.max(REGISTERS_WITHIN),
    };
    if away >= grace { Sight::Dead(Cause::Agent) } else { Sight::Doubted }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_death_has_its_own_patience() {
        let patience = Patience::default();
        let ms = Duration::from_millis;
        let seen = |gone, silence, reached| Seen {
            gone,
            silence,
            still: silence,
            reached,
            stuck: false,
            cannot_start: false,
        };
        for (seen, sight) in [
            (seen(false, ms(599), None), Sight::Well),
            (seen(true, ms(0), None), Sight::Dead(Cause::Server)),
            (seen(false, ms(600), None), Sight::Doubted),
            (seen(false, ms(600), Some(false)), Sight::Dead(Cause::Host)),
            (seen(false, ms(9_999), Some(true)), Sight::Doubted),
            (seen(false, ms(10_000), Some(true)), Sight::Dead(Cause::Agent)),
            (seen(false, ms(9_999), None), Sight::Doubted),
            (seen(false, ms(10_000), None), Sight::Dead(Cause::Agent)),
            (Seen { still: ms(900), ..seen(false, ms(60_000), Some(true)) }, Sight::Doubted),
            (Seen { stuck: true, ..seen(false, ms(0), None) }, Sight::Dead(Cause::Stuck)),
        ] {
            assert_eq!(detect(&seen, &patience), sight, "{seen:?}");
        }
    }
}
