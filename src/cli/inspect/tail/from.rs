//! `tail --source --from` with a GTID set or `FILE:POS`: the log of a new state directory begins there.

use std::path::Path;

use anyhow::Context;
use plimsoll_mysql_backend::feed::binlog_start::BinlogStart;
use plimsoll_node::config::{Backend, Config, Keep, StartAt};
use serde::{Deserialize, Serialize};
use wal::{BinlogPosition, Disk};

use super::follower::is_token;
use super::{Args, Format};
use crate::explain::{Code, Coded};
use crate::setup::block_on;
use crate::setup::external::state_dir::StateDir;
use crate::setup::external::{Source, start};
use crate::terminal::output::note;

/// In the state directory. It has an [`Origin`], or `null`.
const FILE: &str = "from.json";
/// Before the first record. Unlike `earliest`, it is refused once that record is deleted.
const LOG_START: &str = "timestamp:1.0";

#[derive(Serialize, Deserialize)]
struct Origin {
    /// The option, in its one spelling.
    from: String,
    position: BinlogPosition,
}

/// Has capture and a new consumer start at the position of this run or the first one. Returns whether there is one.
pub(super) fn apply(
    args: &mut Args,
    (state, source): (&StateDir, &Source),
    config: &mut Config,
) -> anyhow::Result<bool> {
    let wanted = args.from.as_deref().and_then(BinlogStart::parse);
    let origin = match state.is_new() {
        true if args.from.as_deref().is_some_and(is_token) => {
            let text = "--from has no GTID set or FILE:POS, and a token works only with the state directory that \
                        issued it. Pass that --state-dir, or the `position` of the last handled line as FILE:POS";
            return Err(Coded::new(Code::FEED_START, text).into());
        }
        true => begin(&state.path, source, wanted.as_ref())?,
        false => stored(&state.path, wanted.as_ref())?,
    };
    let Some((origin, agent)) = origin.zip(config.agent.as_mut()) else { return Ok(false) };
    if let Backend::Mysql(server) = &mut agent.backend {
        server.start = StartAt::Position(origin.position);
    }
    if args.consumer.is_some() {
        // The consumer will keep the log, but exists only once the backlog is read.
        agent.keep = Keep::default();
    }
    if wanted.is_some() || args.from.is_none() && !args.snapshot {
        let first = Some(LOG_START.to_owned());
        // Only the target of a script knows where to resume.
        (args.from, args.from_if_new) =
            if matches!(args.format, Format::Sql) { (first, None) } else { (None, first) };
    }
    Ok(true)
}

fn begin(
    state: &Path,
    source: &Source,
    wanted: Option<&BinlogStart>,
) -> anyhow::Result<Option<Origin>> {
    let locate = |wanted: &BinlogStart| {
        let position = block_on(start::locate(&source.connection, wanted))?;
        note(format!(
            "reading the binlog from {position} to its end, before the first change is delivered"
        ));
        anyhow::Ok(Origin { from: wanted.to_string(), position })
    };
    let origin = wanted.map(locate).transpose()?;
    Disk::system().replace(&state.join(FILE), &serde_json::to_vec(&origin)?)?;
    Ok(origin)
}

fn stored(state: &Path, wanted: Option<&BinlogStart>) -> anyhow::Result<Option<Origin>> {
    let path = state.join(FILE);
    let json = Disk::system().read(&path)?;
    let origin: Option<Origin> = serde_json::from_slice(json.as_deref().unwrap_or(b"null"))
        .with_context(|| format!("{} is damaged", path.display()))?;
    let from = origin.as_ref().map(|origin| &origin.from);
    if wanted.is_some_and(|wanted| Some(&wanted.to_string()) != from) {
        let began = from.map_or("another start".to_owned(), |from| format!("--from {from:.300}"));
        let text = format!(
            "the feed in {0} began with {began}, and has a position of its own. Omit --from to resume it. To start \
             at this position, pass another --state-dir, or delete {0}",
            state.display()
        );
        return Err(Coded::new(Code::CONSUMER_OPTIONS, text).into());
    }
    Ok(origin)
}
