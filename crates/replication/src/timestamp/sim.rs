//! The cores under crashes, restarts, delays, losses and changes of servers, and a checker of I10.
//!
//! Simulated time counts steps. Messages arrive in any order or never; a server crashes at any step,
//! also between a write to its disk and the use of it; clients run several sessions at once and lose
//! what they know. Servers lose their disks and are replaced, or move to another member, while some
//! have not heard of it and old news still arrives; the coordinator crashes before or after each of its
//! writes. Planted bugs must be found, else the simulation proves nothing.

use std::collections::BTreeMap;

use plimsoll_node::cluster::MemberName;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use wal::{Incarnation, Timestamp};

use super::client_core::{Ask, ClientCore, Session, Step};
use super::server_core::{Kept, NotIssued, ServerCore};
use super::{Configuration, Replaced, RunOfTimestamps, Succession, TimestampState};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    None,
    /// The client returns the M-th smallest as soon as there is one.
    NoCertify,
    /// The server issues without its limit on disk.
    NoDurableLimit,
    /// A server that lost its disk begins again low as if it was the same.
    SeededLow,
    /// Servers say that they make way, and go on.
    NoFence,
    /// The new configuration does not begin above the old one.
    NoSeed,
}

const CLIENTS: usize = 3;
const SESSIONS: usize = 3;

/// A member with a timestamp server, appointed or not.
struct Server {
    core: Option<ServerCore>,
    disk: Kept,
    instance: Incarnation,
}

struct Running {
    began: u64,
    count: u32,
    session: Session,
}

struct Client {
    core: ClientCore,
    servers: Configuration,
    sessions: BTreeMap<u64, Running>,
}

/// A message under way: to a server if `answer` is `None`, back to the client else.
struct Message {
    client: usize,
    session: u64,
    /// The configuration's number.
    number: u64,
    ask: Ask,
    answer: Option<Option<Timestamp>>,
}

struct Returned {
    began: u64,
    ended: u64,
    run: RunOfTimestamps,
}

struct Sim {
    random: StdRng,
    bug: Bug,
    now: u64,
    lives: u128,
    servers: Vec<Server>,
    clients: Vec<Client>,
    wire: Vec<Message>,
    /// What the coordinator's store has held, the newest last.
    stored: Vec<Succession>,
    /// What servers have said of themselves.
    said: Vec<TimestampState>,
    returned: Vec<Returned>,
}

fn name(server: usize) -> MemberName {
    MemberName::new(format!("s{server}")).unwrap()
}

impl Sim {
    /// One member more than there are timestamp servers.
    fn new(servers: usize, bug: Bug, seed: u64) -> Sim {
        let life = |number: usize| Incarnation::from_bytes((number as u128).to_le_bytes());
        let mut succession = Succession::default();
        succession.begin((0..servers).map(|server| (name(server), life(server))));
        let now = succession.in_force.clone().unwrap();
        let server = |number| {
            let instance = life(number);
            let disk = Kept { configuration: 1, id: now.id_of(instance), limit: 0 };
            Server { core: Some(ServerCore::start(disk)), disk, instance }
        };
        let client = |_| Client {
            core: ClientCore::new(servers),
            servers: now.clone(),
            sessions: BTreeMap::new(),
        };
        Sim {
            random: StdRng::seed_from_u64(seed),
            bug,
            now: 0,
            lives: servers as u128,
            servers: (0..=servers).map(server).collect(),
            clients: (0..CLIENTS).map(client).collect(),
            wire: Vec::new(),
            stored: vec![succession],
            said: Vec::new(),
            returned: Vec::new(),
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random.random_range(0..bound)
    }

    fn run(mut self, steps: u64) -> Sim {
        while self.now < steps {
            self.now += 1;
            match self.below(1000) {
                0..=2 => self.crash(),
                3..=12 => self.restart(),
                13 => self.forget(),
                14 => self.lose(),
                15..=17 => self.replace(),
                18..=37 => self.say(),
                38..=57 => self.tell_server(),
                58..=67 => self.tell_client(),
                68..=200 => self.begin(),
                201..=300 => self.nudge(),
                _ => self.deliver(),
            }
        }
        self
    }

    fn succession(&self) -> &Succession {
        self.stored.last().unwrap()
    }

    fn in_force(&self) -> Configuration {
        self.succession().in_force.clone().unwrap()
    }

    fn crash(&mut self) {
        let at = self.below(self.servers.len());
        let seeded_low = self.bug == Bug::SeededLow && self.below(3) == 0;
        let server = &mut self.servers[at];
        server.core = None;
        if seeded_low {
            server.disk.limit = 0;
        }
    }

    fn restart(&mut self) {
        let at = self.below(self.servers.len());
        let server = &mut self.servers[at];
        if server.core.is_none() {
            server.core = Some(ServerCore::start(server.disk));
        }
    }

    /// A disk is gone with all that was on it. Never so many that nobody knows the time any more.
    fn lose(&mut self) {
        let now = self.in_force();
        let there = |seat: &&super::ServerEntry| {
            self.servers.iter().any(|server| server.instance == seat.instance)
        };
        if now.servers.iter().filter(there).count() <= now.needed() {
            return;
        }
        let at = self.below(self.servers.len());
        self.lives += 1;
        let instance = Incarnation::from_bytes(self.lives.to_le_bytes());
        self.servers[at] = Server { core: None, disk: Kept::default(), instance };
    }

    /// The operator has some member's server replaced by its new one, or by another member's.
    fn replace(&mut self) {
        let members = self.servers.len();
        let member = self.below(members);
        let with = if self.below(3) == 0 { self.below(members) } else { member };
        let mut succession = self.succession().clone();
        let instance = self.servers[with].instance;
        if let Replaced::Begun(_) = succession.replace(&name(member), &name(with), instance) {
            self.store(succession);
        }
    }

    /// The coordinator crashes now and then before its write; after it, nobody has heard yet.
    fn store(&mut self, succession: Succession) {
        if self.below(4) > 0 {
            self.stored.push(succession);
        }
    }

    /// Some server's word of where it stands leaves, or one that left long ago arrives.
    fn say(&mut self) {
        let at = self.below(self.servers.len());
        let Server { disk, instance, .. } = self.servers[at];
        let (mut configuration, limit) = (disk.configuration, disk.limit);
        if self.bug == Bug::NoFence {
            configuration = self.succession().change.as_ref().map_or(0, |change| change.number);
        }
        self.said.push(TimestampState { instance, configuration, limit });
        let at = self.below(self.said.len());
        let mut succession = self.succession().clone();
        if succession.observe(self.said[at]) {
            if self.bug == Bug::NoSeed {
                succession.in_force.as_mut().unwrap().above = 0;
            }
            self.store(succession);
        }
    }

    /// Old news or new; what follows from it is written, or not.
    fn tell_server(&mut self) {
        let news =
            if self.below(2) == 0 { self.below(self.stored.len()) } else { self.stored.len() - 1 };
        let (at, chance) = (self.below(self.servers.len()), self.below(10));
        let Server { core, disk, instance } = &mut self.servers[at];
        let Some(running) = core else { return };
        running.observe(&self.stored[news], *instance);
        let Some(kept) = running.unsaved() else { return };
        match chance {
            0 => *core = None,
            1 => (*disk, *core) = (kept, None),
            2 => {}
            _ => {
                *disk = kept;
                running.saved(kept);
            }
        }
    }

    /// A client hears of the newest servers, and begins anew with them.
    fn tell_client(&mut self) {
        let (at, now) = (self.below(CLIENTS), self.in_force());
        let client = &mut self.clients[at];
        if client.servers.number == now.number {
            return;
        }
        client.core = ClientCore::new(now.servers.len());
        client.servers = now;
        for running in client.sessions.values_mut() {
            running.session = client.core.begin(running.count);
        }
    }

    /// A client process begins anew and knows nothing.
    fn forget(&mut self) {
        let (at, servers) = (self.below(CLIENTS), self.in_force());
        let core = ClientCore::new(servers.servers.len());
        self.clients[at] = Client { core, servers, sessions: BTreeMap::new() };
    }

    fn begin(&mut self) {
        let client = self.below(CLIENTS);
        let count = [1, 2, 17, 200][self.below(4)];
        if self.clients[client].sessions.len() < SESSIONS {
            // At times a shipper's reservation. By raising the servers, it would hide planted bugs.
            let above =
                if self.bug == Bug::None { self.below(4000).saturating_sub(3000) } else { 0 };
            let above = Timestamp::new(above as u64, 0);
            let session = self.clients[client].core.begin(count).above(above);
            let running = Running { began: self.now, count, session };
            self.clients[client].sessions.insert(self.now, running);
            self.reach_all(client, self.now);
        }
    }

    /// Time passes for some session: it loses patience, and finds servers within reach again.
    fn nudge(&mut self) {
        let client = self.below(CLIENTS);
        let impatient = self.below(2) == 0;
        let Some((&id, running)) = self.clients[client].sessions.iter_mut().next() else { return };
        if impatient {
            running.session.impatient();
        }
        self.reach_all(client, id);
    }

    fn reach_all(&mut self, client: usize, session: u64) {
        let up: Vec<usize> = (0..self.clients[client].servers.servers.len())
            .filter(|server| self.host(client, *server).is_some_and(|host| host.core.is_some()))
            .collect();
        let Some(running) = self.clients[client].sessions.get_mut(&session) else { return };
        up.into_iter().for_each(|server| running.session.reachable(server));
        self.go_on(client, session);
    }

    /// The server that the client means, if it still has that state.
    fn host(&self, client: usize, server: usize) -> Option<&Server> {
        let seat = &self.clients[client].servers.servers[server];
        self.servers.iter().find(|server| server.instance == seat.instance)
    }

    fn go_on(&mut self, client: usize, session: u64) {
        let Client { core, sessions, servers } = &mut self.clients[client];
        let Some(running) = sessions.get_mut(&session) else { return };
        let naive = running.session.uncertified(core).filter(|_| self.bug == Bug::NoCertify);
        let step = naive.map_or_else(|| core.next(&mut running.session), Step::Done);
        match step {
            Step::Done(run) => {
                let began = running.began;
                sessions.remove(&session);
                self.returned.push(Returned { began, ended: self.now, run });
            }
            Step::Ask(asks) => {
                let number = servers.number;
                let message = |ask| Message { client, session, number, ask, answer: None };
                self.wire.extend(asks.into_iter().map(message));
            }
        }
    }

    fn deliver(&mut self) {
        if self.wire.is_empty() {
            return;
        }
        let at = self.below(self.wire.len());
        let mut message = self.wire.swap_remove(at);
        let Message { client, session, number, ask, answer } = message;
        if self.clients[client].servers.number != number {
            // Its client has gone over to other servers, and the connection with it.
            return;
        }
        match answer {
            None => {
                // Lost on the way there, on the way back, or not.
                let (there, back) = (self.below(20) > 0, self.below(20) > 0);
                let answer = if there { self.serve(client, number, ask) } else { None };
                let answer = answer.filter(|_| back);
                message.answer = Some(answer);
                self.wire.push(message);
            }
            Some(answer) => {
                let Client { core, sessions, .. } = &mut self.clients[client];
                let Some(running) = sessions.get_mut(&session) else { return };
                match answer {
                    None => running.session.failed(ask.server),
                    Some(last) => core.answered(&mut running.session, ask, last),
                }
                self.go_on(client, session);
            }
        }
    }

    /// A server's answer; it may crash around its write.
    fn serve(&mut self, client: usize, number: u64, ask: Ask) -> Option<Timestamp> {
        let chance = self.below(100);
        let instance = self.clients[client].servers.servers[ask.server].instance;
        let server = self.servers.iter_mut().find(|server| server.instance == instance)?;
        let core = server.core.as_mut()?;
        let issued = core.tick(number, ask.above, ask.count);
        let Err(NotIssued::Reserve(_)) = issued else { return issued.ok() };
        let kept = core.unsaved()?;
        if self.bug == Bug::NoDurableLimit {
            core.saved(kept);
            return core.tick(number, ask.above, ask.count).ok();
        }
        match chance {
            // Dead before the write, or after it; or the disk was full.
            0 => server.core = None,
            1 => (server.disk, server.core) = (kept, None),
            2 => {}
            _ => {
                server.disk = kept;
                core.saved(kept);
                return core.tick(number, ask.above, ask.count).ok();
            }
        }
        None
    }
}

/// I10: what began after another had ended is greater, and nothing was issued twice.
fn violations(mut returned: Vec<Returned>) -> usize {
    let mut found = 0;
    returned.sort_by_key(|returned| returned.ended);
    let mut by_begin: Vec<&Returned> = returned.iter().collect();
    by_begin.sort_by_key(|returned| returned.began);
    let (mut ended, mut greatest) = (returned.iter().peekable(), None);
    for later in by_begin {
        while let Some(earlier) = ended.next_if(|earlier| earlier.ended < later.began) {
            greatest = greatest.max(Some(earlier.run.last()));
        }
        found += usize::from(Some(later.run.first()) <= greatest);
    }
    let mut issued: BTreeMap<u8, Vec<RunOfTimestamps>> = BTreeMap::new();
    for returned in &returned {
        issued.entry(returned.run.last().server()).or_default().push(returned.run);
    }
    for runs in issued.values_mut() {
        runs.sort_by_key(|run| run.first());
        found += runs.windows(2).filter(|pair| pair[0].last() >= pair[1].first()).count();
    }
    found
}

struct Swept {
    sessions: usize,
    changes: u64,
    found: usize,
}

fn sweep(servers: usize, bug: Bug) -> Swept {
    let seeds = match std::env::var("SEED") {
        Ok(seed) => {
            let seed = seed.parse().expect("SEED is a number");
            seed..seed + 1
        }
        Err(_) if bug == Bug::None => 0..40,
        // Until it is found.
        Err(_) => 0..200,
    };
    let (mut sessions, mut changes, mut found) = (0, 0, 0);
    for seed in seeds {
        let ended = Sim::new(servers, bug, seed).run(20_000);
        sessions += ended.returned.len();
        changes += ended.in_force().number - 1;
        let violations = violations(ended.returned);
        if bug == Bug::None {
            assert_eq!(violations, 0, "I10 is broken; replay with SEED={seed}, N = {servers}");
        }
        found += violations;
        if found > 0 {
            break;
        }
    }
    eprintln!("N = {servers}, {bug:?}: {sessions} sessions, {changes} changes, {found} violations");
    Swept { sessions, changes, found }
}

#[test]
fn time_never_turns_back() {
    for servers in [1, 3, 5] {
        let Swept { sessions, changes, .. } = sweep(servers, Bug::None);
        assert!(sessions > 1_000, "N = {servers}: only {sessions} sessions came to an end");
        assert!(changes > 50, "N = {servers}: only {changes} changes came to an end");
    }
}

#[test]
fn planted_bugs_are_found() {
    let planted = [
        (3, Bug::NoCertify),
        (5, Bug::NoCertify),
        (1, Bug::NoDurableLimit),
        (3, Bug::NoDurableLimit),
        (5, Bug::NoDurableLimit),
        (1, Bug::SeededLow),
        (3, Bug::SeededLow),
        (5, Bug::SeededLow),
        (3, Bug::NoFence),
        (5, Bug::NoFence),
        (1, Bug::NoSeed),
        (3, Bug::NoSeed),
        (5, Bug::NoSeed),
    ];
    let unseen = |(servers, bug): &(usize, Bug)| sweep(*servers, *bug).found == 0;
    let unseen: Vec<_> = planted.into_iter().filter(unseen).collect();
    assert!(unseen.is_empty(), "not found: {unseen:?}");
}

#[test]
fn one_seed_is_one_run() {
    let trace = |ended: Sim| {
        ended.returned.iter().map(|one| (one.began, one.ended, one.run)).collect::<Vec<_>>()
    };
    let run = || trace(Sim::new(3, Bug::None, 7).run(5_000));
    assert_eq!(run(), run());
}
