//! Tells a cluster how far a consumer has printed while its stored position trails, so that this does not count as lag.

use std::io;
use std::time::Duration;

use super::Args;
use super::agents::Agent;
use crate::cli::progress::Progress;

/// Each report is a write to the coordinator's store.
const REPORT_EVERY: Duration = Duration::from_secs(5);

/// Starts a thread, which ends with the process. A reader that acknowledges by itself lags by that.
pub(super) fn report(mut agents: Vec<Agent>, args: &Args, progress: Progress) -> io::Result<()> {
    let Some(consumer) = args.consumer.clone().filter(|_| !args.no_ack) else { return Ok(()) };
    let run = move || {
        let mut reported = None;
        while let Some(agent) = agents.first() {
            std::thread::sleep(REPORT_EVERY);
            let now = progress.now();
            let token = now.position.filter(|it| now.trails && Some(it) != reported.as_ref());
            let Some(token) = token else { continue };
            // A failure only makes the lag look larger.
            if agent.report_delivered(&consumer, &token) {
                reported = Some(token);
            } else {
                agents.rotate_left(1);
            }
        }
    };
    std::thread::Builder::new().spawn(run).map(drop)
}
