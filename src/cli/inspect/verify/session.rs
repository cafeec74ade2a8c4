//! Opens, renews and releases one round's snapshots, which are all at the same record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{JoinHandle, scope, spawn};
use std::time::{Duration, Instant};

use wal::Lsn;

use super::member::{Failure, Member};
use super::progress::Progress;
use crate::explain::Code;
use crate::verify::{
    Ask, Catalog, Held, ObjectDifference, ObjectKind, Snapshot, Table, TableName, compare,
};

/// A quarter of the agents' leases.
pub(super) const RENEW: Duration = Duration::from_secs(4);

/// A former source needs a moment to follow its successor, and so does a replica whose agent has just started.
const READY_WITHIN: Duration = Duration::from_secs(5);
const READY_PAUSE: Duration = Duration::from_millis(200);

/// Snapshots at one record.
pub(super) struct Opened {
    source: Member,
    pub replicas: Vec<Member>,
    /// The LSN of all the snapshots.
    pub at: Lsn,
    /// Replicas that could not be brought there, and why.
    pub left_out: Vec<(String, Failure)>,
    /// Dropped last: releases the leases.
    _kept: Keeper,
}

/// The servers' objects, and how their definitions differ.
pub(super) struct Catalogs {
    /// The kinds of objects that the source's account may not see.
    pub unseen: Vec<ObjectKind>,
    /// The source's selected tables.
    pub tables: Vec<Table>,
    /// By replica, the definitions that differ.
    pub differences: Vec<(String, Vec<ObjectDifference>)>,
    /// Replicas whose catalog could not be read.
    pub failed: Vec<(String, Failure)>,
    /// By replica, the tables that are missing or defined differently.
    unlike: BTreeMap<String, BTreeSet<String>>,
}

impl Opened {
    /// Holds the replicas, opens the source's snapshot, brings the replicas there.
    pub fn open(
        source: &Member,
        replicas: Vec<Member>,
        wait: u64,
        progress: &Progress,
    ) -> Result<Opened, Failure> {
        let all = replicas.iter().chain([source]).cloned().collect();
        let kept = Keeper::start(all, RENEW);
        let mut left_out = Vec::new();
        let ready_within = READY_WITHIN.min(Duration::from_secs(wait));
        let held =
            progress.during("pausing the replicas' appliers", || hold(&replicas, ready_within));
        let held = those_that_did(held, &mut left_out);
        let behind = held.iter().filter_map(|(_, held)| held.at).max();
        let opening = format!("opening a snapshot at {}", source.name);
        let at = progress
            .during(&opening, || source.ask::<Snapshot>(Ask::SourceSnapshot { behind }))?
            .at;
        let held = held.into_iter().map(|(replica, _)| replica).collect();
        let there = at_once(held, |replica| {
            let waiting = format!(
                "waiting up to {wait} s for {} to apply LSN {at}: it lags, or a lock such as FLUSH TABLES WITH \
                 READ LOCK blocks it",
                replica.name
            );
            let ask = Ask::ReplicaSnapshot { at, wait_seconds: wait };
            progress.during(&waiting, || replica.ask::<Snapshot>(ask))
        });
        let there = those_that_did(there, &mut left_out);
        let replicas = there.into_iter().map(|(replica, _)| replica).collect();
        Ok(Opened { source: source.clone(), replicas, at, left_out, _kept: kept })
    }

    /// Reads every server's catalog and compares the definitions. A non-empty `only` limits the tables.
    pub fn catalogs(&self, only: &[TableName]) -> Result<Catalogs, Failure> {
        let ask = |member: &Member| member.catalog(only);
        let everyone = [&self.source].into_iter().chain(&self.replicas).cloned().collect();
        let mut read = at_once(everyone, ask).into_iter();
        let Some((_, source)) = read.next() else { unreachable!("the source is the first") };
        let source = meant(source?, only);
        let mut catalogs = Catalogs {
            tables: source.tables.clone(),
            unseen: plimsoll_mysql_backend::verify::unseen(&source),
            differences: Vec::new(),
            failed: Vec::new(),
            unlike: BTreeMap::new(),
        };
        for (replica, catalog) in read {
            let catalog = match catalog {
                Ok(catalog) => meant(catalog, only),
                Err(failure) => {
                    catalogs.failed.push((replica.name, failure));
                    continue;
                }
            };
            let differences = compare(&source, &catalog);
            let tables = differences.iter().map(|difference| difference.name.clone());
            catalogs.unlike.insert(replica.name.clone(), tables.collect());
            catalogs.differences.push((replica.name, differences));
        }
        Ok(catalogs)
    }
}

impl Catalogs {
    pub fn has(&self, name: &TableName) -> bool {
        self.tables.iter().any(|table| table.name == *name)
    }

    /// Whether the replica has the table, and defined as at the source.
    pub fn comparable(&self, replica: &str, table: &TableName) -> bool {
        let unlike = self.unlike.get(replica);
        unlike.is_some_and(|unlike| !unlike.contains(&table.to_string()))
    }
}

/// Removes the objects that `only` does not select.
fn meant(mut catalog: Catalog, only: &[TableName]) -> Catalog {
    if !only.is_empty() {
        catalog.tables.retain(|table| only.contains(&table.name));
        let names: BTreeSet<String> = only.iter().map(TableName::to_string).collect();
        catalog.objects.retain(|object| {
            let table = matches!(object.kind, ObjectKind::Table | ObjectKind::Sequence);
            // An object without a name describes the server.
            table && names.contains(&object.name) || object.name.is_empty()
        });
    }
    catalog
}

type Answers<A> = Vec<(Member, Result<A, Failure>)>;

/// Pauses the replicas' appliers. While one is not ready, the others keep applying.
fn hold(replicas: &[Member], timeout: Duration) -> Answers<Held> {
    let deadline = Instant::now() + timeout;
    loop {
        let held = at_once(replicas.to_vec(), |replica| replica.ask::<Held>(Ask::Hold));
        let mut failures = held.iter().filter_map(|(_, answer)| answer.as_ref().err());
        if Instant::now() >= deadline || failures.all(|why| why.code != Code::VERIFY_NOT_IN_ORDER) {
            return held;
        }
        held.iter().filter(|(_, answer)| answer.is_ok()).for_each(|(replica, _)| replica.end());
        std::thread::sleep(READY_PAUSE);
    }
}

/// Asks all of them at the same time; the answers in their order.
fn at_once<A: Send>(
    members: Vec<Member>,
    ask: impl Fn(&Member) -> Result<A, Failure> + Sync,
) -> Answers<A> {
    let answers: Vec<Result<A, Failure>> = scope(|scope| {
        let asked: Vec<_> = members.iter().map(|member| scope.spawn(|| ask(member))).collect();
        let lost = || Failure {
            error: "the request's thread failed".to_owned(),
            code: Code::DEFECT,
            again: false,
        };
        asked.into_iter().map(|asked| asked.join().unwrap_or_else(|_| Err(lost()))).collect()
    });
    members.into_iter().zip(answers).collect()
}

/// The others are let go at once: none stays held for the time that the rest is read.
fn those_that_did<A>(answers: Answers<A>, others: &mut Vec<(String, Failure)>) -> Vec<(Member, A)> {
    let mut did = Vec::new();
    for (member, answer) in answers {
        match answer {
            Ok(answer) => did.push((member, answer)),
            Err(failure) => {
                member.end();
                others.push((member.name, failure));
            }
        }
    }
    did
}

/// Renews the leases while a long request runs elsewhere, and releases them when dropped. Calls all agents
/// concurrently, so that a hung agent does not make another's lease expire.
pub(super) struct Keeper {
    members: Vec<Member>,
    stop: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Keeper {
    pub fn start(members: Vec<Member>, every: Duration) -> Keeper {
        let (stop, stopped) = channel();
        let kept = members.clone();
        let thread = spawn(move || {
            // Also the next round does not wait for an agent that hangs.
            let mut renewing: Vec<Option<JoinHandle<()>>> = kept.iter().map(|_| None).collect();
            while stopped.recv_timeout(every) == Err(RecvTimeoutError::Timeout) {
                for (member, renewing) in kept.iter().zip(&mut renewing) {
                    if renewing.as_ref().is_none_or(JoinHandle::is_finished) {
                        let member = member.clone();
                        *renewing = Some(spawn(move || member.renew()));
                    }
                }
            }
        });
        Keeper { members, stop: Some(stop), thread: Some(thread) }
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        drop(self.stop.take());
        let ended = self.thread.take().map(JoinHandle::join);
        debug_assert!(!matches!(ended, Some(Err(_))), "renewing does not panic");
        scope(|scope| {
            for member in &self.members {
                scope.spawn(|| member.end());
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::sync::Arc;

    use super::*;
    use crate::http::{Client, Credentials};

    fn member(listener: &TcpListener) -> Member {
        let client = Client::new(&Credentials::default(), Duration::from_secs(60)).unwrap();
        let http = listener.local_addr().unwrap().to_string();
        Member::new("s1".to_owned(), http, "an id".to_owned(), Arc::new(client))
    }

    /// Reads one request, and answers with success.
    fn answer(stream: TcpStream) -> String {
        answer_with(stream, "200 OK", "{}")
    }

    fn answer_with(stream: TcpStream, status: &str, json: &str) -> String {
        let mut reader = BufReader::new(stream);
        let mut length = 0;
        loop {
            let mut line = String::new();
            reader.read_line(&mut line).unwrap();
            if let Some(text) = line.to_lowercase().strip_prefix("content-length:") {
                length = text.trim().parse().unwrap();
            }
            if line.trim().is_empty() {
                break;
            }
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body).unwrap();
        let head =
            format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\nconnection: close", json.len());
        reader.get_mut().write_all(format!("{head}\r\n\r\n{json}").as_bytes()).unwrap();
        String::from_utf8(body).unwrap()
    }

    #[test]
    fn a_replica_that_is_rejoining_is_waited_for() {
        let agent = TcpListener::bind("127.0.0.1:0").unwrap();
        let replicas = [member(&agent)];
        let agent = spawn(move || {
            let refusal = r#"{"error": "s1 is a replica, rejoining", "code": "PLM915"}"#;
            for _ in 0..3 {
                answer_with(agent.accept().unwrap().0, "409 Conflict", refusal);
            }
            answer_with(agent.accept().unwrap().0, "200 OK", r#"{"at": 7}"#)
        });
        let code = |held: Answers<Held>| held[0].1.as_ref().err().map(|why| why.code);
        assert_eq!(code(hold(&replicas, Duration::ZERO)), Some(Code::VERIFY_NOT_IN_ORDER));
        assert_eq!(code(hold(&replicas, Duration::from_secs(60))), None);
        assert!(agent.join().unwrap().contains("hold"));
    }

    #[test]
    fn an_agent_that_hangs_takes_nobody_elses_lease() {
        // Its connections are accepted by the kernel, and never answered.
        let hangs = TcpListener::bind("127.0.0.1:0").unwrap();
        let lives = TcpListener::bind("127.0.0.1:0").unwrap();
        let members = vec![member(&hangs), member(&lives)];
        let began = Instant::now();
        let keeper = Keeper::start(members, Duration::from_millis(50));
        for _ in 0..5 {
            let (stream, _) = lives.accept().unwrap();
            assert!(answer(stream).contains("renew"));
        }
        assert!(began.elapsed() < Duration::from_secs(4), "each renewal waited for the other");
        let ending = spawn(move || drop(keeper));
        while !answer(lives.accept().unwrap().0).contains("end") {}
        ending.join().unwrap();
    }
}
