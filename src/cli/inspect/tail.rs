//! `plimsoll tail`: the change feed on standard output, or at a `destination`.
//!
//! The `follower` reads the lines of `schemas/change.md` from `agents`, and gives them to a `sink`: the `printer`, or the
//! `inlet` of a merge. The `acknowledger` stores a position once `delivery` allows it, or `undelivered` has saved its lines.
//! Of a script only the start is acknowledged, because only its target knows what it has
//! applied. After the loss of an agent, the feed continues at the next one, and no line is printed twice.

mod acknowledger;
mod agents;
mod cascades;
mod cluster_threads;
mod debezium;
mod delivery;
mod destination;
mod follower;
mod from;
mod full_disk;
mod head;
mod inlet;
mod merge;
mod merged;
mod message;
mod message_lines;
mod output;
mod printer;
mod script;
mod sink;
mod source;
mod stale;
mod stdout;
mod trailing;
mod undelivered;
mod until;

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use plimsoll_coordinator::Status;

use crate::cli::embedded;
use crate::cli::filters::{Filters, joined};
use crate::client::agents::http_address;
use crate::client::api::Api;
use crate::client::discovery::{Discovery, is_foreign_loopback};
use crate::cluster::ConsumerName;
use crate::explain::{Code, Coded};
use crate::http::Credentials;
use crate::verify::TableName;
use agents::Agent;
use destination::Destination;
use output::Output;
use printer::Printer;
use script::{PositionRow, Script};

/// The timeout of opening a feed, which may have to search for its position.
const WITHIN: Duration = Duration::from_secs(60);

/// Stream committed changes, as JSON lines or SQL.
///
/// Prints changes in commit order (schemas/change.md) and acknowledges them. A named consumer
/// resumes after its last acknowledgement, which for a pipe trails the output, so lines can repeat. With --format sql, the output is a script for the
/// `mysql` or `mariadb` client that keeps another server in sync (docs/applications/change-feed.md).
#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Read a MySQL or MariaDB server directly, without a cluster: `mysql://USER@HOST:PORT/DATABASE`, with an
    /// account as for `plimsoll init --external`. Without a database, all are read. It starts with the next
    /// change, and a second run resumes.
    #[arg(long, value_name = "URL", conflicts_with_all = ["clusters", "agent", "config", "token_file", "ca", "cert"])]
    source: Option<String>,
    #[command(flatten)]
    embedded: embedded::Options,
    /// The highest LSN of any line that is flushed.
    #[arg(skip)]
    flushed: Arc<AtomicU64>,
    /// Says that the feed has started, once the cascade index is read. Earlier changes are left out.
    #[arg(skip)]
    greeting: Option<String>,
    /// Merge the feeds of these clusters in timestamp order: configuration files or coordinator HTTP
    /// addresses, separated by commas. Each line gets `cluster`. A line with the op `resolved` marks
    /// a consistent point, and has the --from that resumes there.
    #[arg(long, value_name = "FILE|HOST:PORT", value_delimiter = ',',
          conflicts_with_all = ["agent", "config", "snapshot", "snapshot_tables", "place", "without_triggers"])]
    clusters: Vec<String>,
    /// With --clusters: print no `resolved` line between the commits of an XA transaction's branches.
    /// Each agent first reads its whole log for the branches that are prepared.
    #[arg(long, requires = "clusters")]
    xa: bool,
    /// Also avoid instants at which an XA branch is prepared. Needed if the transaction manager
    /// commits one branch with ONE PHASE, or outside XA.
    #[arg(long, requires = "xa")]
    one_phase: bool,
    /// HTTP address of any member's agent. Several, separated by commas, are tried in turn.
    /// Default: the configuration file's agent, then the other members.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    agent: Vec<String>,
    /// Consumer name under which the offset is stored. Without it, nothing is acknowledged or
    /// stored.
    #[arg(long, value_name = "NAME", value_parser = consumer)]
    consumer: Option<ConsumerName>,
    /// Start after a token or timestamp:TIME, also if there is a stored position. With `earliest` or
    /// `latest`, a new consumer starts at the oldest record or the next change, and with a GTID set or
    /// FILE:POS after that position of the source. The same command then resumes.
    #[arg(long, value_name = "TOKEN|earliest|latest", required_unless_present_any = ["consumer", "snapshot", "source"])]
    from: Option<String>,
    /// The `--from` for a consumer that does not exist yet.
    #[arg(skip)]
    from_if_new: Option<String>,
    /// Start with the existing rows, from a consistent snapshot. A consumer that has finished its
    /// snapshot resumes instead.
    #[arg(long, conflicts_with = "from")]
    snapshot: bool,
    /// With --snapshot: print checkpoints, and continue from the last one after an interruption.
    #[arg(long, requires = "snapshot")]
    resumable: bool,
    /// Also print the existing rows of these tables, to add them to a consumer or to read them
    /// again. This snapshot is resumable. Omit the option once it has ended.
    #[arg(long, value_name = "TABLES", value_parser = crate::setup::table_filter)]
    snapshot_tables: Option<String>,
    /// End with status 0 once everything that the source had committed at the start is delivered, after
    /// a snapshot if there is one, and the position is stored. The position of a pipe still trails.
    #[arg(long, value_enum, value_name = "WHEN", conflicts_with = "clusters")]
    until: Option<embedded::Until>,
    #[command(flatten)]
    destination: destination::Options,
    /// Output format.
    #[arg(long, value_enum, default_value = "json")]
    format: Format,
    /// With --format debezium: Debezium's `topic.prefix`, which begins each topic and is `source.name`.
    /// With --to kafka://, the URL has it instead.
    #[arg(long, value_name = "NAME", default_value = "plimsoll", value_parser = topic_prefix)]
    topic_prefix: String,
    /// With --format sql: a table on the target, created if needed, in which each transaction also
    /// stores its token for --consumer. Restart with --from that token, and nothing is skipped or
    /// applied twice.
    #[arg(long, value_name = "DB.TABLE", requires = "consumer", value_parser = super::verify::table_name)]
    place: Option<TableName>,
    /// With --format sql: skip statements that create triggers and scheduled events, instead of
    /// stopping there. Their effects on the source arrive as row changes.
    #[arg(long)]
    without_triggers: bool,
    #[command(flatten)]
    content: Content,
    /// Do not acknowledge; the reader does that itself (POST /v1/consumers/NAME).
    #[arg(long)]
    no_ack: bool,
    #[command(flatten)]
    credentials: Credentials,
}

// The options that choose what the lines contain. The agent applies them.
#[derive(Debug, Clone, clap::Args)]
struct Content {
    #[command(flatten)]
    filters: Filters,
    #[command(flatten)]
    conversions: super::Conversions,
    /// Add the columns' SQL types to each row, as `types`.
    #[arg(long)]
    column_types: bool,
    /// Add its kind and tables to each DDL statement, as `ddl`.
    #[arg(long)]
    describe_ddl: bool,
    /// For Debezium's format.
    #[arg(skip)]
    describe_tables: bool,
    /// For the cascade index.
    #[arg(skip)]
    describe_cascades: bool,
    /// With --to or --format debezium: what the position belongs to.
    #[arg(skip)]
    destination: Option<String>,
    /// What the filters say of columns, from [`crate::feed::Masks::text`].
    #[arg(skip)]
    masks: String,
    /// For Kafka.
    #[arg(skip)]
    topics: bool,
    /// Continue past DML that the source logged in statement format, instead of stopping there. In
    /// JSON it is a line with the op `statement`. In SQL it is a comment and a warning, and is not
    /// applied.
    #[arg(long)]
    report_statements: bool,
}

impl Content {
    pub fn needs_json(&self) -> bool {
        !self.masks.is_empty() || self.column_types || self.describe_ddl
    }

    /// Adds the query parameters. An older agent refuses those that it does not know.
    pub fn parameters(&self, has_started: bool, is_sql: bool, mut add: impl FnMut(&str, &str)) {
        let switches = [
            // A table or column that is dropped while the command runs does not end it.
            ("allow_missing", self.filters.allow_missing || has_started),
            ("change_filters", self.filters.change_filters),
            ("column_types", self.column_types),
            ("describe_ddl", self.describe_ddl),
            ("describe_tables", self.describe_tables),
            ("describe_cascades", self.describe_cascades),
            ("topics", self.topics),
            ("report_statements", self.report_statements),
        ];
        switches.into_iter().filter(|(_, on)| *on).for_each(|(name, _)| add(name, "true"));
        if !is_sql {
            add("convert_charsets", &self.conversions.convert_charsets.to_string());
            add("convert_types", &self.conversions.convert_types.to_string());
        }
        self.destination.iter().for_each(|destination| add("destination", destination));
        let Filters { tables, exclude_tables, masked, .. } = &self.filters;
        for (name, list) in [
            ("tables", &joined(tables)),
            ("exclude_tables", &joined(exclude_tables)),
            ("exclude_columns", &masked.excluded),
            ("hash_columns", &masked.hashed),
        ] {
            list.iter().for_each(|list| add(name, list));
        }
    }
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Format {
    /// One JSON object per line.
    Json,
    /// SQL statements.
    Sql,
    /// The keys and values of Debezium's MySQL and MariaDB connectors (schemas/debezium.md).
    Debezium,
}

fn topic_prefix(text: &str) -> Result<String, &'static str> {
    let is_valid = !text.is_empty() && text.chars().all(crate::feed::topics::is_legal);
    is_valid.then(|| text.to_owned()).ok_or("use letters, digits, `.`, `_` and `-`")
}

/// Asks the feed for what Debezium's format needs.
fn for_debezium(args: &mut Args) -> anyhow::Result<()> {
    let Content { report_statements, conversions, .. } = &args.content;
    let converts = conversions.convert_charsets && conversions.convert_types;
    if *report_statements || !converts || !args.clusters.is_empty() {
        return Err(usage(
            "--format debezium does not take --clusters, --report-statements, --convert-charsets=false or \
             --convert-types=false",
        ));
    }
    args.content.describe_tables = true;
    // No message takes a row back, so a snapshot must resume as for a destination (I33).
    args.content.destination = Some("--format debezium without --to".to_owned());
    Ok(())
}

/// Opens the destination of `--to`, and asks the feed for what it needs.
fn open_destination(args: &mut Args) -> anyhow::Result<Option<Destination>> {
    let prefix = matches!(args.format, Format::Debezium).then_some(&*args.topic_prefix);
    let Some(target) = args.destination.target(prefix)? else { return Ok(None) };
    if matches!(args.format, Format::Sql) {
        return Err(usage("--to is for --format json or debezium"));
    }
    if target.is_kafka() && args.content.report_statements {
        return Err(usage(
            "--to kafka:// does not take --report-statements: the topics would miss those rows",
        ));
    }
    if args.source.is_none() && args.consumer.is_none() {
        return Err(usage(
            "in a cluster, --to needs --consumer NAME, under which the position is stored",
        ));
    }
    (args.content.destination, args.content.topics) = (Some(target.identity()), target.is_kafka());
    target.open(args.embedded.progress.clone()).map(Some)
}

fn consumer(text: &str) -> Result<ConsumerName, String> {
    ConsumerName::new(text).map_err(|error| error.to_string())
}

/// Runs until `--until`, or until standard output is closed or the feed is refused.
pub fn run(mut args: Args) -> anyhow::Result<ExitCode> {
    args.content.masks = args.content.filters.read_key()?.text();
    match args.until {
        Some(_) => follow(args).map_err(until::unless_delivered),
        None => follow(args),
    }
}

fn follow(mut args: Args) -> anyhow::Result<ExitCode> {
    let script = match args.format {
        Format::Json | Format::Debezium if args.place.is_some() || args.without_triggers => {
            return Err(usage("--place and --without-triggers are for --format sql"));
        }
        Format::Json if !args.clusters.is_empty() => return merged::run(args),
        Format::Json => None,
        Format::Debezium => for_debezium(&mut args).map(|()| None)?,
        Format::Sql if !args.clusters.is_empty() => {
            return Err(usage("--clusters is for --format json"));
        }
        Format::Sql
            if args.content.needs_json() || args.resumable || args.snapshot_tables.is_some() =>
        {
            return Err(usage(
                "--exclude-columns, --hash-columns, --column-types, --describe-ddl, --resumable and \
                 --snapshot-tables are for --format json",
            ));
        }
        Format::Sql if args.consumer.is_some() && args.place.is_none() => {
            return Err(usage(
                "--format sql with --consumer needs --place: the offset must be stored on the target",
            ));
        }
        Format::Sql => {
            let place = args.place.as_ref().zip(args.consumer.clone());
            Some(Script::new(place.map(|(table, consumer)| PositionRow::new(table, consumer))))
        }
    };
    let destination = open_destination(&mut args)?;
    if let Some(url) = args.source.take() {
        return source::run(&url, args, script, destination);
    }
    let discovery = Discovery::new(&args.credentials, "--agent", &args.agent)?;
    let client = discovery.client(WITHIN)?;
    if args.agent.is_empty() {
        args.agent = find_agents(discovery)?;
    }
    let output = match destination {
        Some(destination) => Output::Destination(Box::new(destination)),
        None => Output::Printer(Box::new(Printer::new(script, &args, None)?)),
    };
    let agents = Agent::remote(client, &args.agent);
    trailing::report(agents.clone(), &args, args.embedded.progress.clone())?;
    output.follow(agents, args).map(|()| ExitCode::SUCCESS)
}

/// The configuration file's own agent, then the other members.
fn find_agents(discovery: Discovery) -> anyhow::Result<Vec<String>> {
    let mut agents = discovery.own_agent();
    let members = match Api::with(discovery, None).and_then(|api| api.get_json("/v1/status")) {
        Ok(Status { members, .. }) => members,
        Err(error) if agents.is_empty() => return Err(error),
        // The feed itself needs no coordinator.
        Err(_) => Vec::new(),
    };
    for member in &members {
        if let Some(address) = http_address(member)
            && !is_foreign_loopback(&address, &member.listen)
            && !agents.contains(&address)
        {
            agents.push(address);
        }
    }
    if agents.is_empty() {
        let text =
            "no agent has registered with the coordinator; start one, or pass --agent HOST:PORT";
        return Err(Coded::new(Code::WRONG_MEMBER, text).into());
    }
    Ok(agents)
}

fn usage(text: &str) -> anyhow::Error {
    Coded::new(Code::CONFIG_VALUE, text).into()
}
