//! `mirror --from`: a new state directory goes on with the copy of a lost one.
//!
//! Only the target knows which transactions it has. So the option is checked against it, and never moves it.

use anyhow::Context;
use plimsoll_mysql_backend::feed::binlog_start::BinlogStart;
use plimsoll_node::config::{
    Backend, Config, Keep, PostgresConfig, StartAt, Takeover, UnfitValues,
};
use serde::{Deserialize, Serialize};
use wal::Disk;

use crate::explain::{Code, Coded};
use crate::setup::external::state_dir::{StateDir, TARGET};
use crate::setup::external::{Source, start};
use crate::setup::postgres_replica::database::{Database, ExistingCopy};
use crate::setup::{block_on, server_refused};
use crate::terminal::escape::clean;

/// In the state directory. It has an [`Origin`], or `null`.
const FILE: &str = "takeover.json";
const ELSEWHERE: &str = "pass its --state-dir, or a --schema-prefix, or name another database";

#[derive(Serialize, Deserialize)]
struct Origin {
    /// The option, in its one spelling.
    from: String,
    takeover: Takeover,
}

pub(super) fn parse(text: &str) -> Result<BinlogStart, &'static str> {
    BinlogStart::parse(text).ok_or("expected a GTID set or FILE:POS")
}

fn refused(text: &str) -> anyhow::Error {
    Coded::new(Code::FEED_START, clean(text)).into()
}

/// Gives `target` the takeover of this run or the first one. Refuses a new directory for a copy without one.
pub(super) fn apply(
    wanted: Option<&BinlogStart>,
    (state, source): (&StateDir, &Source),
    (target, copy): (&mut Database, &ExistingCopy),
) -> anyhow::Result<()> {
    let path = state.path.join(FILE);
    if state.is_new() {
        let origin = begin(wanted, source, (target, copy))?;
        Disk::system().replace(&path, &serde_json::to_vec(&origin)?)?;
        if let Some(last) = copy.settings.clone() {
            let config = &mut target.config;
            (config.types, config.source_types) = (last.types, last.source_types);
            config.unfit_values =
                if last.replaces { UnfitValues::Replace } else { UnfitValues::Stop };
        }
    }
    let json = Disk::system().read(&path)?;
    let origin: Option<Origin> = serde_json::from_slice(json.as_deref().unwrap_or(b"null"))
        .with_context(|| format!("{} is damaged", path.display()))?;
    if wanted.is_some_and(|it| origin.as_ref().is_none_or(|origin| origin.from != it.to_string())) {
        let text = format!(
            "the mirror in {} did not begin with this --from, and has a position of its own. Omit --from to resume it",
            state.path.display()
        );
        return Err(Coded::new(Code::CONSUMER_OPTIONS, text).into());
    }
    target.config.takeover = origin.map(|origin| origin.takeover);
    Ok(())
}

fn begin(
    wanted: Option<&BinlogStart>,
    source: &Source,
    (target, copy): (&Database, &ExistingCopy),
) -> anyhow::Result<Option<Origin>> {
    let database = &target.config.database;
    let Some(owner) = &target.owner else {
        let text = format!(
            "database {database} has no copy to go on with, and --from would leave out the existing rows. Omit it"
        );
        return wanted.map_or(Ok(None), |_| Err(refused(&text)));
    };
    let taken = format!(
        "database {database} is already the target of another mirror or cluster: {ELSEWHERE}"
    );
    let Some(last) = copy.last_transaction.clone().filter(|_| owner.member == TARGET) else {
        let why = wanted
            .map_or("", |_| ". --from cannot be checked, because the copy records no position");
        return Err(server_refused(clean(&format!("{taken}{why}"))).into());
    };
    let end = &last.end;
    let Some(wanted) = wanted else {
        let text = format!("{taken}. If that mirror's state directory is lost, pass --from {end}");
        return Err(server_refused(clean(&text)).into());
    };
    let given = block_on(start::locate(&source.connection, wanted))?;
    if given != *end {
        let effect = if given < *end { "repeat" } else { "skip" };
        return Err(refused(&format!(
            "the copy ends at {end}, so a start at {given} could {effect} changes. Pass --from {end}"
        )));
    }
    if !block_on(start::has(&source.connection, &last))? {
        return Err(refused(&format!(
            "this server's binlog has another transaction before {end} than the one that the copy has. Name the \
             server that it was copied from, or make a new copy in another database or with a --schema-prefix"
        )));
    }
    let takeover = Takeover { cluster: owner.cluster.clone(), last };
    Ok(Some(Origin { from: wanted.to_string(), takeover }))
}

/// Has a new log begin where the copy ends.
pub(super) fn start_there(mut config: Config, target: &PostgresConfig) -> Config {
    if let Some((takeover, agent)) = target.takeover.as_ref().zip(config.agent.as_mut())
        && let Backend::Mysql(server) = &mut agent.backend
    {
        server.start = StartAt::Position(takeover.last.end.clone());
        // The applier will keep the log, but only once it has reported.
        agent.keep = Keep::default();
    }
    config
}
