//! Runs one sequence through the router and at the reference server, command by command.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::timeout;

use super::differences::{Difference, History};
use super::session::{Names, Session};
use super::step::{Sequence, Sql, Step};
use crate::servers::router::raw_client::{Account, Packet, Reply, Sent, Text};
use crate::support::{Context, Flavor, Result, bail, ensure};

/// A sequence that takes longer hangs.
const SEQUENCE_TIMEOUT: Duration = Duration::from_secs(60);

/// What a run has compared.
#[derive(Debug, Default)]
pub struct Tally {
    pub commands: usize,
    /// Commands that the server answered without an error, by kind.
    pub accepted: BTreeMap<&'static str, usize>,
    pub differences: BTreeMap<Difference, usize>,
}

impl Tally {
    pub fn add(&mut self, other: &Tally) {
        self.commands += other.commands;
        for (kind, count) in &other.accepted {
            *self.accepted.entry(kind).or_default() += count;
        }
        for (kind, count) in &other.differences {
            *self.differences.entry(*kind).or_default() += count;
        }
    }
}

pub struct Lockstep<'a> {
    steps: &'a [Step],
    /// The next step to send to the router.
    next: usize,
    /// Steps whose replies are still to be read from the router.
    pending: VecDeque<(usize, Sent)>,
    router: Session,
    server: Session,
    history: History,
    /// The router has ended the session.
    ended: bool,
    pub tally: Tally,
}

impl<'a> Lockstep<'a> {
    pub async fn open(
        flavor: Flavor,
        [router, server]: &[Account; 2],
        sequence: &'a Sequence,
        names: Names,
    ) -> Result<Lockstep<'a>> {
        let (router, ours) = Session::open(router, sequence.login, names.clone()).await?;
        let (server, theirs) = Session::open(server, sequence.login, names).await?;
        ensure!(ours == theirs, "login: {}", first_difference(&ours, &theirs));
        Ok(Lockstep {
            steps: &sequence.steps,
            next: 0,
            pending: VecDeque::new(),
            router,
            server,
            history: History::new(flavor, sequence.login),
            ended: false,
            tally: Tally::default(),
        })
    }

    /// Runs up to the switchover (`true`) or the end (`false`). An error is a difference.
    pub async fn advance(&mut self) -> Result<bool> {
        match timeout(SEQUENCE_TIMEOUT, self.run()).await {
            Ok(paused) => paused,
            Err(_) => bail!("no reply before step {}", self.next),
        }
    }

    async fn run(&mut self) -> Result<bool> {
        let mut pipelined = 0;
        while let Some(step) = self.steps.get(self.next) {
            let at = self.next;
            self.next += 1;
            if let Step::Pipeline(count) = step {
                pipelined = *count;
                continue;
            }
            if self.must_wait_before(step) {
                self.drain().await?;
            }
            if self.ended {
                return Ok(false);
            }
            if let Step::Switchover = step {
                if self.history.may_block_switchover() {
                    self.router.client.query("UNLOCK TABLES").await?;
                    self.server.client.query("UNLOCK TABLES").await?;
                }
                let reply = self.server.run(&Step::Ping).await?;
                let (status, _) =
                    reply.last().and_then(Packet::end).context("no reply to a ping")?;
                self.history.switchover(status);
                return Ok(true);
            }
            let sent = self.router.send(step).await;
            if sent.is_err() {
                // The router may have closed the session at an earlier command.
                self.drain().await?;
                if self.ended {
                    return Ok(false);
                }
            }
            self.pending.push_back((at, sent.with_context(|| format!("step {at}, router"))?));
            pipelined = pipelined.saturating_sub(1);
            if pipelined == 0 || self.is_a_dialogue(step) {
                self.drain().await?;
            }
        }
        self.drain().await?;
        Ok(false)
    }

    fn must_wait_before(&self, step: &Step) -> bool {
        let needs_id = !matches!(step, Step::Execute(execution) if execution.as_latest);
        let handle =
            if let Step::Prepare(handle, _) = step { Some(*handle) } else { step.handle() };
        // The reply decides the statement's id, and whether its types have arrived.
        let uses_it = |(at, _): &(usize, Sent)| match &self.steps[*at] {
            Step::Prepare(earlier, _) => Some(*earlier) == handle && needs_id,
            earlier @ (Step::Execute(_) | Step::Bulk { .. }) => earlier.handle() == handle,
            _ => false,
        };
        matches!(step, Step::Switchover)
            || self.is_a_dialogue(step)
            || self.pending.iter().any(uses_it)
    }

    /// Whether the client may have to send more packets for it, or so many bytes that unread replies could block it.
    fn is_a_dialogue(&self, step: &Step) -> bool {
        let is_long =
            |sql: &Sql| ["LOAD DATA", "REPEAT"].iter().any(|word| sql.text.contains(word));
        match step {
            Step::ChangeUser { .. } => true,
            Step::Query(sql) | Step::Prepare(_, sql) => is_long(sql),
            _ => self.steps.iter().any(|other| {
                matches!(other, Step::Prepare(at, sql) if Some(*at) == step.handle() && is_long(sql))
            }),
        }
    }

    /// Reads the router's pending replies, and compares each with the server's.
    async fn drain(&mut self) -> Result<()> {
        while let Some((at, sent)) = self.pending.pop_front().filter(|_| !self.ended) {
            let step = &self.steps[at];
            let ours = self.router.receive(step, sent).await;
            let ours = ours.with_context(|| format!("step {at}, router"))?;
            self.tally.commands += 1;
            let difference = match self.history.loss(step, &ours) {
                Some(loss) => {
                    self.follow(loss, step).await?;
                    Some(loss)
                }
                None => {
                    let theirs = self.server.run(step).await;
                    let theirs = theirs.with_context(|| format!("step {at}, server"))?;
                    if !matches!(theirs.last(), Some(Packet::Error { .. })) {
                        *self.tally.accepted.entry(step.kind()).or_default() += 1;
                    }
                    if matches!(step, Step::Reset) {
                        self.select_database_again().await?;
                    }
                    match self.history.compare(step, &ours, &theirs) {
                        Ok(difference) => difference,
                        Err(()) => bail!("step {at}: {}", first_difference(&ours, &theirs)),
                    }
                }
            };
            if let Some(difference) = difference {
                *self.tally.differences.entry(difference).or_default() += 1;
            }
        }
        Ok(())
    }

    /// MariaDB's reset keeps the default database but forgets its character set. The router selects it again.
    async fn select_database_again(&mut self) -> Result<()> {
        let reply = self.server.client.query("SELECT DATABASE()").await?;
        for packet in reply {
            if let Packet::Row(Text(row)) = packet
                && let [..0xfb, name @ ..] = &row[..]
            {
                self.server.client.ask(&[&[2], name].concat(), Reply::OnePacket).await?;
            }
        }
        Ok(())
    }

    /// Makes the session at the server lose what the router has reported as lost.
    async fn follow(&mut self, loss: Difference, step: &Step) -> Result<()> {
        self.ended = loss == Difference::StateLost;
        if matches!(loss, Difference::TransactionLost | Difference::ReadOnlyTransaction) {
            self.server.client.query("ROLLBACK AND NO CHAIN").await?;
        }
        self.server.skip(step).await
    }

    /// Whether the last statement that the router relayed ran at a replica.
    pub async fn read_at_replica(&mut self) -> Result<bool> {
        if self.ended {
            return Ok(false);
        }
        let status = self.router.client.query("SHOW PLIMSOLL STATUS").await?;
        let [source, last] =
            ["source", "last_statement_at"].map(|name| status_value(&status, name));
        Ok(last.is_some_and(|last| !last.is_empty()) && last != source)
    }

    pub async fn quit(mut self) {
        for session in [&mut self.router, &mut self.server] {
            // The router may have closed the connection.
            drop(session.client.send(&[1], Reply::Nothing).await);
        }
    }
}

/// A short value in the reply to `SHOW PLIMSOLL STATUS`.
pub fn status_value<'a>(reply: &'a [Packet], name: &str) -> Option<&'a [u8]> {
    reply.iter().find_map(|packet| match packet {
        Packet::Row(row) if usize::from(row.0[0]) == name.len() => {
            row.0[1..].strip_prefix(name.as_bytes())?.get(1..)
        }
        _ => None,
    })
}

pub fn first_difference(router: &[Packet], server: &[Packet]) -> String {
    let at = router.iter().zip(server).take_while(|(ours, theirs)| ours == theirs).count();
    let from = |reply: &[Packet]| format!("{:?}", &reply[at..reply.len().min(at + 2)]);
    format!("from packet {at} on\n  router: {}\n  server: {}", from(router), from(server))
}
