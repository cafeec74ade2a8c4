//! `plimsoll log undo`: prints the script that undoes one transaction.

use std::io::Write;
use std::process::ExitCode;

use plimsoll_node::cluster::causes;
use plimsoll_node::explain::MysqlOnly;
use wal::postgres::holds_wal;
use wal::{Find, LogReader};

use super::archive::runtime;
use super::records::Records;
use crate::explain::Coded;
use crate::feed::undo::{Format, Inverse, Options, Refusal};
use crate::terminal::failure::Usage;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The transaction, as `plimsoll log find` shows it. If it has no GTID: lsn:NUMBER.
    gtid: String,
    #[command(flatten)]
    records: Records,
    /// How to change the rows. Default: binlog for tables with triggers, and sql for the others.
    #[arg(long, value_name = "FORMAT")]
    format: Option<Format>,
    /// Restore a row of a table without a primary key even if the table has an equal one.
    #[arg(long)]
    allow_duplicates: bool,
}

pub(super) fn run(out: &mut impl Write, args: &Args) -> anyhow::Result<ExitCode> {
    let wanted = match args.gtid.strip_prefix("lsn:") {
        Some(number) => Find::Lsn(super::parse_lsn(number).map_err(Usage)?),
        None => Find::Gtid(
            args.gtid
                .parse()
                .map_err(|_| Usage(format!("{:?} is not one GTID, or lsn:NUMBER", args.gtid)))?,
        ),
    };
    let options = Options { format: args.format, allow_duplicates: args.allow_duplicates };
    let runtime = runtime()?;
    let _entered = runtime.enter();
    // The script itself notices a transaction that the source has not committed.
    let history = args.records.open(&runtime, true, false)?;
    let look =
        |log: &LogReader| (!holds_wal(log)).then(|| Inverse::of(log, &wanted, options)).transpose();
    let temporary = args.records.temp_dir();
    let found = history.search((runtime.handle(), &temporary), look, Refusal::needs_older)?;
    let inverse = found.map_err(|refusal| {
        Coded::new(refusal.code(), format!("cannot undo {}: {}", args.gtid, causes(&refusal)))
    })?;
    inverse.ok_or_else(|| MysqlOnly::Undo.refusal())?.write(out)?;
    Ok(ExitCode::SUCCESS)
}
