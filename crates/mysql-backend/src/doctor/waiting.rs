//! A source whose COMMITs wait for an acknowledgement that does not come.

use std::time::Duration;

use plimsoll_mysql::server::{Error, SemiSync, Session, Variables};
use plimsoll_node::explain::Code;
use tokio::time::{Instant, sleep};

use super::facts::{Facts, Role};
use super::finding::{Finding, Verdict};

/// On a busy source some COMMIT always waits. They are stalled when none returns for so long.
const STALL: Duration = Duration::from_secs(2);
const SAMPLE_EVERY: Duration = Duration::from_millis(50);
/// With a shorter timeout the server frees itself: that is native semi-sync, not an agent's setting.
const ENDLESS_MILLISECONDS: u64 = 3_600_000;

fn number(values: &Variables, suffix: &str) -> u64 {
    let named = |side| values.get(&format!("rpl_semi_sync_{side}_{suffix}"))?.parse().ok();
    named("source").or_else(|| named("master")).unwrap_or(0)
}

/// How many sessions wait while no COMMIT returns; 0 if COMMITs go on.
pub(super) async fn stalled(session: &mut Session) -> Result<u64, Error> {
    let until = Instant::now() + STALL;
    let mut first = None;
    loop {
        let status = Variables::semi_sync_status(session).await?;
        let waiting = number(&status, "wait_sessions");
        let returned = (number(&status, "yes_tx"), number(&status, "no_tx"));
        if waiting == 0 || *first.get_or_insert(returned) != returned {
            return Ok(0);
        }
        if Instant::now() >= until {
            return Ok(waiting);
        }
        sleep(SAMPLE_EVERY).await;
    }
}

/// Wrong if COMMITs are `stalled`, or if the next one would be.
pub(super) fn finding(facts: &Facts, stalled: u64) -> Option<Finding> {
    let now = SemiSync::of(&facts.variables, &facts.status)?;
    let alone = ["rpl_semi_sync_source_wait_no_replica", "rpl_semi_sync_master_wait_no_slave"];
    let endless = now.enabled
        && now.active
        && number(&facts.variables, "timeout") >= ENDLESS_MILLISECONDS
        && alone.iter().any(|name| facts.variables.is_on(name));
    let what = match (stalled, now.clients) {
        (0, 0) if endless && facts.role == Role::Source => {
            "semi-sync is on and no agent is attached: every COMMIT waits for the absent agent"
                .to_owned()
        }
        (0, _) => return None,
        (_, 0) => format!("COMMITs wait for an absent agent (waiting sessions: {stalled})"),
        _ => format!(
            "COMMITs are blocked (waiting sessions: {stalled}): the agent hangs or has no quorum"
        ),
    };
    Some(wrong("semi_sync", what))
}

/// Wrong if a cluster's source has restarted read-only and no agent is there to make it writable.
pub fn read_only_source(facts: &Facts) -> Option<Finding> {
    let what =
        "the server was last the source, and is read-only while it waits for its absent agent";
    (facts.variables.is_on("read_only") && !facts.is_captured())
        .then(|| wrong("agent", what.to_owned()))
}

fn wrong(topic: &'static str, what: String) -> Finding {
    Finding::new(topic, Verdict::Wrong, what).code(Code::SOURCE_WAITS_FOR_AGENT).by_hand(
        "start the agent and check `plimsoll status`; or, unless another server has been promoted, give up \
         protection with `plimsoll release --config FILE`",
    )
}
