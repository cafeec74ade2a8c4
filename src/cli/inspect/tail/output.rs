//! The sink of one feed: standard output, or the destination of `--to`.

use super::agents::Agent;
use super::destination::Destination;
use super::printer::Printer;
use super::{Args, follower};
use crate::explain::{Code, Coded};

/// Their messages advise `--snapshot-tables`, which skips no change for a destination.
const OF_ROWS: [Code; 2] = [Code::EVENT_UNSUPPORTED, Code::DEBEZIUM_VALUE];

pub(super) enum Output {
    Printer(Box<Printer>),
    Destination(Box<Destination>),
}

impl Output {
    /// As [`follower::run`].
    pub fn follow(self, agents: Vec<Agent>, args: Args) -> anyhow::Result<()> {
        match self {
            Output::Printer(sink) => follower::run(agents, args, *sink, String::new()),
            Output::Destination(sink) => {
                follower::run(agents, args, *sink, String::new()).map_err(with_advice)
            }
        }
    }
}

fn with_advice(mut error: anyhow::Error) -> anyhow::Error {
    if let Some(Coded { text, .. }) =
        error.downcast_mut().filter(|it: &&mut Coded| OF_ROWS.contains(&it.code))
    {
        *text += ". With --to, first run without that table (--tables, --change-filters) until the feed has caught up, \
                  and only then add it with --snapshot-tables";
    }
    error
}
