//! The sink of one feed: standard output, or the destination of `--to`.

use super::agents::Agent;
use super::destination::Destination;
use super::printer::Printer;
use super::{Args, cascades};
use crate::explain::{Code, Coded};

/// Their messages advise `--snapshot-tables`, which skips no change for a destination.
const OF_ROWS: [Code; 2] = [Code::EVENT_UNSUPPORTED, Code::DEBEZIUM_VALUE];

pub(super) enum Output {
    Printer(Box<Printer>),
    Destination(Box<Destination>),
}

impl Output {
    /// As [`cascades::run`].
    pub fn follow(self, agents: Vec<Agent>, args: Args) -> anyhow::Result<()> {
        let skips_nothing = args.content.destination.is_some();
        let ended = match self {
            Output::Printer(sink) => cascades::run(agents, args, *sink),
            Output::Destination(sink) => cascades::run(agents, args, *sink),
        };
        if skips_nothing { ended.map_err(with_advice) } else { ended }
    }
}

fn with_advice(mut error: anyhow::Error) -> anyhow::Error {
    if let Some(Coded { text, .. }) =
        error.downcast_mut().filter(|it: &&mut Coded| OF_ROWS.contains(&it.code))
    {
        *text += ". With --to or --format debezium, first run without that table (--tables, --change-filters) until the feed has caught up, \
                  and only then add it with --snapshot-tables";
    }
    error
}
