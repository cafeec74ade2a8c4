//! Gets a leading coordinator back when two of a managed etcd's three hosts are lost.

use std::time::{Duration, Instant};

use serde::de::IgnoredAny;

use super::api::Api;
use crate::explain::{Code, Coded};
use crate::terminal::confirm::confirmed;
use crate::terminal::failure::coded;
use crate::terminal::output::say;

/// A coordinator knows by then that it is the last one.
const NOTICED_WITHIN: Duration = Duration::from_secs(8);
const LEADS_WITHIN: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(250);

/// Returns whether the coordinator has just taken over. It does nothing while one leads. `yes` skips the question.
pub(crate) fn ensure_leader(api: &Api, yes: bool) -> anyhow::Result<bool> {
    match wait_for_leader(api, NOTICED_WITHIN, &[Code::ETCD]) {
        Err(error) if coded(&error, Code::SYSTEM).code == Code::COORDINATORS_LOST => {}
        other => return other.map(|()| false),
    }
    say("The coordinators on the other hosts do not answer. This one can continue alone, but if \
         those hosts still run, there can be two writable sources.")?;
    if !yes && !confirmed("Are the other hosts down?")? {
        let text = "nothing was changed; if the other hosts are down, confirm that or pass --yes";
        return Err(Coded::new(Code::COORDINATORS_LOST, text).into());
    }
    api.post_json::<IgnoredAny>("/v1/coordinators/take-over")?;
    wait_for_leader(api, LEADS_WITHIN, &[Code::ETCD, Code::COORDINATORS_LOST])?;
    say("this host's coordinator is the leader")?;
    Ok(true)
}

/// Repeats a request that fails with one of the `passing` codes.
fn wait_for_leader(api: &Api, within: Duration, passing: &[Code]) -> anyhow::Result<()> {
    let until = Instant::now() + within;
    loop {
        match api.get("/v1/status") {
            Err(error)
                if Instant::now() < until
                    && passing.contains(&coded(&error, Code::SYSTEM).code) =>
            {
                std::thread::sleep(POLL);
            }
            answer => return answer.map(drop),
        }
    }
}
