//! `plimsoll rewind`: truncates a crashed source's binlog after the last transaction that the log has kept.

mod postgres;

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use plimsoll_node::config::{AgentPart, ConfigFile};
use serde::de::DeserializeOwned;
use wal::{BinlogPosition, Gtid};

use crate::agent::RewindAnswer;
use crate::agent::evidence::{Evidence, Findings};
use crate::agent::held_tail::Request;
use crate::binlog::commit::{Commit, commits};
use crate::binlog::{self, FormatDescription};
use crate::client::discovery::Discovery;
use crate::explain::{Code, Coded};
use crate::http::Refusal;
use crate::http::{Answer, Credentials};
use crate::terminal::failure::Usage;

/// The timeout of one request, including connecting.
const WITHIN: Duration = Duration::from_secs(5);
/// How often the agent is asked.
const EVERY: Duration = Duration::from_millis(100);
/// The first bytes of a binlog file, unless MySQL has encrypted it.
const MAGIC: [u8; 4] = [0xfe, b'b', b'i', b'n'];
/// The offset of the flags of the first event, the format description, which is never encrypted.
const FLAGS: usize = MAGIC.len() + 17;
/// `LOG_EVENT_BINLOG_IN_USE_F`: set until the server has closed the file.
const IN_USE: u8 = 1;
/// The format description lies within this many bytes.
const HEAD: u64 = 1024;
/// The longest tail that is read and cut (I14).
const TAIL_MAX: u64 = 256 << 20;

/// Truncate the binlog of a crashed source before it restarts, or rewind a PostgreSQL server.
///
/// With --binlog-index, removes the transactions that reached no quorum, so that the storage engine rolls them back. It
/// truncates only row changes in transactional tables, and only if the agent saw them waiting until
/// the crash; otherwise it changes nothing and says why. The removed bytes are saved beside the
/// binlog. The server must be stopped: run this from its systemd unit, with `ExecStartPre=-`.
///
/// For a PostgreSQL server that has diverged (PLM572), it lets the agent run pg_rewind, and waits for the
/// result. That removes transactions which clients may have seen succeed.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// HTTP address of this server's agent. Default: `agent.http` in the configuration file.
    #[arg(long, value_name = "HOST:PORT")]
    agent: Option<String>,
    /// The server's binlog index file, such as binlog.index in its data directory. Required for MySQL
    /// and MariaDB.
    #[arg(long, value_name = "FILE")]
    binlog_index: Option<PathBuf>,
    /// For PostgreSQL: do not ask for confirmation.
    #[arg(long, conflicts_with = "binlog_index")]
    yes: bool,
    /// How long to wait for the cluster to decide on its source, in seconds or as a duration such
    /// as 5m.
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = crate::terminal::durations::seconds)]
    wait: u64,
    #[command(flatten)]
    credentials: Credentials,
}

pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let discovery = Discovery::new(&args.credentials, "--agent", args.agent.as_slice())?;
    // Never another member: only this server's agent knows where its binlog must end.
    let addresses = args.agent.clone().map_or_else(|| discovery.own_agent(), |agent| vec![agent]);
    let client = discovery.client(WITHIN)?;
    let is_mysql = |file: &ConfigFile| {
        file.agent(&[AgentPart::Postgres]).is_ok_and(|agent| agent.postgres_server().is_none())
    };
    let Some(binlog_index) = args.binlog_index else {
        if addresses.is_empty() || args.agent.is_none() && discovery.file().is_some_and(is_mysql) {
            let text = "pass --binlog-index FILE, or run this on the host of a PostgreSQL source or standby";
            return Err(Usage(text.to_owned()).into());
        }
        return postgres::run(&client, &addresses, args.yes);
    };
    let mut addresses = addresses.iter().cycle();
    let until = Instant::now() + Duration::from_secs(args.wait);
    let (agent, RewindAnswer { rewind, evidence }) = loop {
        let agent = addresses.next().ok_or_else(|| {
            let file = discovery.file_name();
            Usage(format!(
                "{file} has no [agent] table; pass --agent HOST:PORT, or --config FILE with the \
                 configuration file of this server's agent"
            ))
        })?;
        match answer_of(agent, client.get(agent, "/v1/rewind")) {
            Ok(answer) => break (agent, answer),
            Err(error) if Instant::now() >= until => return Err(error),
            Err(_) => std::thread::sleep(EVERY),
        }
    };
    let record = |gtids| {
        answer_of(agent, client.post(agent, "/v1/rejoin", Some(&Request::Truncate { gtids })))
            .context(
                "the binlog is unchanged, because the agent has not recorded the GTIDs to remove",
            )
    };
    let outcome = match rewind.end {
        None => "the binlog is unchanged".to_owned(),
        Some(end) => cut(&binlog_index, &end, evidence.as_ref(), record)?,
    };
    writeln!(io::stdout(), "{outcome}")?;
    Ok(ExitCode::SUCCESS)
}

fn answer_of<T: DeserializeOwned>(
    agent: &str,
    answer: Result<Answer, plimsoll_node::Error>,
) -> anyhow::Result<T> {
    let Answer { status, text } = answer.with_context(|| {
        let text = format!("cannot reach the agent at {agent} (check that it is running)");
        Coded::new(Code::PEER_UNREACHABLE, text)
    })?;
    if status == 200 {
        return serde_json::from_str(&text).context("unexpected response from the agent");
    }
    Err(match serde_json::from_str(&text) {
        Ok(Refusal { error, code, .. }) => Coded::new(code, error),
        Err(_) => Coded::new(Code::REWIND, format!("{status}: {text}")),
    }
    .into())
}

/// Truncates the newest file if a crash has left transactions after `end`, and describes the outcome. Not truncating
/// is always safe: the agent then detects the server's extra transactions. `record` gets the GTIDs first (I24).
fn cut(
    index: &Path,
    end: &BinlogPosition,
    evidence: Option<&Evidence>,
    record: impl FnOnce(Vec<Gtid>) -> anyhow::Result<()>,
) -> anyhow::Result<String> {
    let wrong = |text: String| Coded::new(Code::REWIND, text);
    let list =
        fs::read_to_string(index).with_context(|| format!("cannot read {}", index.display()))?;
    let newest = list.lines().rfind(|line| !line.trim().is_empty());
    let newest = newest.ok_or_else(|| wrong(format!("{} names no file", index.display())))?;
    let folder = index.parent().unwrap_or(Path::new("."));
    let path = folder.join(newest.trim());
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    if name != end.file {
        return Ok(format!(
            "the binlog must end at {end}, but continues in {name}: it is unchanged, and the \
             agent will report whether the server can rejoin"
        ));
    }
    let mut file = File::options().read(true).write(true).open(&path)?;
    let mut start = Vec::new();
    (&file).take(HEAD).read_to_end(&mut start)?;
    ensure!(
        start.starts_with(&MAGIC),
        wrong(format!("{} is encrypted or is not a binlog", path.display()))
    );
    let length = file.metadata()?.len();
    ensure!(length >= end.offset, wrong(format!("{} ends before {end}", path.display())));
    if length == end.offset {
        return Ok(format!("the binlog already ends at {end}"));
    }
    // The storage engine has committed everything in a closed file, and does not recover from it.
    if start.get(FLAGS).is_some_and(|flags| flags & IN_USE == 0) {
        return Ok(format!(
            "the server was shut down cleanly, so the transactions after {end} are already in \
             its tables: the binlog is unchanged, and the agent will report whether the server \
             can rejoin"
        ));
    }
    let mut tail = Vec::new();
    file.seek(SeekFrom::Start(end.offset))?;
    (&file).take(TAIL_MAX + 1).read_to_end(&mut tail)?;
    // The format description's checksum is that of the closed file.
    if let Some(flags) = start.get_mut(FLAGS) {
        *flags &= !IN_USE;
    }
    let (head, tail) = (Bytes::from(start).slice(MAGIC.len()..), Bytes::from(tail));
    if let Some(why) = objection(&head, &tail, end, evidence) {
        return Ok(format!(
            "the binlog is unchanged, because the engine might not roll back what follows {end}: {why}. \
             The agent will report whether the server can rejoin"
        ));
    }
    record(
        transactions(&head, &tail, end).into_iter().flatten().filter_map(|one| one.gtid).collect(),
    )?;
    let kept = folder.join(format!("{name}.cut-at-{}", end.offset));
    let mut copy = plimsoll_node::private::file()
        .truncate(true)
        .open(&kept)
        .with_context(|| format!("cannot create {}", kept.display()))?;
    copy.write_all(&tail)?;
    copy.sync_all()?;
    File::open(Path::new(".").join(folder))?.sync_all()?;
    file.set_len(end.offset)?;
    file.sync_all()?;
    let bytes = length - end.offset;
    Ok(format!(
        "{bytes} bytes after {end} reached no quorum: truncated, and saved in {}",
        kept.display()
    ))
}

/// `None` unless `tail` is whole and readable.
fn transactions(head: &Bytes, tail: &Bytes, end: &BinlogPosition) -> Option<Vec<Commit>> {
    let format = FormatDescription::decode(&binlog::events(head).next()?.ok()?.raw).ok()?;
    binlog::events(tail).try_for_each(|event| event?.verify(format.checksum)).ok()?;
    binlog::begins_transaction(tail).ok()?.then(|| commits(tail, end, format.checksum).ok())?
}

/// Why `tail`, which follows `end` in a crashed file whose events begin with `head`, must not be cut.
fn objection<'a>(
    head: &Bytes,
    tail: &Bytes,
    end: &BinlogPosition,
    evidence: Option<&'a Evidence>,
) -> Option<&'a str> {
    if tail.len() as u64 > TAIL_MAX {
        return Some("it is too large to check");
    }
    let Some(tail) = transactions(head, tail, end) else {
        return Some("it is incomplete or encrypted");
    };
    if !tail.iter().all(|commit| commit.two_phase) {
        return Some("it has DDL, XA, non-transactional changes or other events than plain rows");
    }
    match evidence {
        // A release switches semi-sync off, which the evidence shows.
        Some(evidence @ (Evidence::ServerEnded { .. } | Evidence::Missing(_))) => evidence
            .objection(&Findings {
                end,
                tail: &tail,
                crashed: true,
                outlived: None,
                released: false,
            }),
        _ => Some("the agent did not see these transactions wait until the crash"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::binlog::{Checksum, EventKind};
    use crate::server::committed::Committed;

    const MYSQL: &[u8] = include_bytes!("../../../tests/corpus/binlog/mysql-9.7.bin");
    const MARIADB: &[u8] = include_bytes!("../../../tests/corpus/binlog/mariadb-10.11.bin");
    const NEWEST: &str = "binlog.000002";

    fn at(offset: usize) -> BinlogPosition {
        BinlogPosition::new(NEWEST, offset as u64)
    }

    fn watched(committed: usize) -> Evidence {
        Evidence::ServerEnded { baseline: Committed::UpTo(at(committed)) }
    }

    /// The file as a crash after each transaction leaves it, and where that transaction starts.
    fn crashes(corpus: &'static [u8]) -> Vec<(Vec<u8>, usize)> {
        let all = commits(&Bytes::from_static(&corpus[4..]), &at(4), Checksum::Crc32).unwrap();
        let crash = |pair: &[binlog::commit::Commit]| {
            let mut file = corpus[..pair[1].end.offset as usize].to_vec();
            file[FLAGS] |= IN_USE;
            (file, pair[0].end.offset as usize)
        };
        all.windows(2).map(crash).collect()
    }

    /// Returns the message of `cut`, and whether it truncated. Checks that no byte is lost.
    fn rewind(file: &[u8], end: &BinlogPosition, evidence: Option<&Evidence>) -> (String, bool) {
        let folder = tempfile::tempdir().unwrap();
        let (index, newest) = (folder.path().join("binlog.index"), folder.path().join(NEWEST));
        fs::write(&index, "./binlog.000001\n./binlog.000002\n").unwrap();
        fs::write(&newest, file).unwrap();
        let outcome = cut(&index, end, evidence, |_| Ok(()))
            .unwrap_or_else(|error| format!("error: {error}"));
        let kept = fs::read(folder.path().join(format!("{NEWEST}.cut-at-{}", end.offset)));
        let (left, kept) = (fs::read(newest).unwrap(), kept.unwrap_or_default());
        assert_eq!([&left[..], &kept].concat(), file);
        assert!(kept.is_empty() || left.len() as u64 == end.offset);
        (outcome, !kept.is_empty())
    }

    #[test]
    fn ddl_xa_and_non_transactional_changes_are_not_cut() {
        for corpus in [MYSQL, MARIADB] {
            let mut outcomes = Vec::new();
            for (file, start) in crashes(corpus) {
                let tail = Bytes::copy_from_slice(&file[start..]);
                let last = binlog::events(&tail).last().unwrap().unwrap().header.kind;
                let creates = String::from_utf8_lossy(&tail).contains("CREATE TABLE");
                let (outcome, is_cut) = rewind(&file, &at(start), Some(&watched(start)));
                assert!(!is_cut || last == EventKind::XID && !creates, "{start}: {outcome}");
                outcomes.push(is_cut);
            }
            assert!(outcomes.contains(&true) && outcomes.contains(&false), "{outcomes:?}");
        }
    }

    #[test]
    fn rows_are_cut_only_if_they_waited_until_a_crash_in_the_newest_file() {
        let seen = watched(4);
        let rows = |(file, start): &(Vec<u8>, usize)| rewind(file, &at(*start), Some(&seen)).1;
        let (file, start) = crashes(MARIADB).into_iter().find(rows).unwrap();
        let mut closed = file.clone();
        closed[FLAGS] = 0;
        let fenced = Evidence::Fenced { before: Committed::UpTo(at(4)), after: None };
        for (file, end, evidence, why) in [
            (&file[..], at(start), None, "did not see"),
            (&file, at(start), Some(&fenced), "did not see"),
            (&file, at(start), Some(&watched(file.len())), "had committed"),
            (&closed, at(start), Some(&seen), "shut down cleanly"),
            (&file[..file.len() - 1], at(start), Some(&seen), "incomplete or encrypted"),
            (&file, BinlogPosition::new("binlog.000001", 31), Some(&seen), "continues in"),
            (&file, at(file.len()), Some(&seen), "already ends at"),
            (&file, at(file.len() + 1), Some(&seen), "error: "),
            (&[b'x'; 40], at(31), Some(&seen), "error: "),
        ] {
            let (outcome, is_cut) = rewind(file, &end, evidence);
            assert!(!is_cut && outcome.contains(why), "{why}: {outcome}");
        }
    }
}
