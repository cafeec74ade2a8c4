//! A seed → a sequence. Each sequence mixes only a few topics, so that their statements meet often.

use mysql_common::constants::{CapabilityFlags as Flags, MariadbCapabilities as MariadbFlags};

use super::sizes;
use super::step::{Execution, HANDLES, Sequence, Sql, Step};
use crate::servers::router::raw_client::Login;
use crate::support::Flavor;
use crate::support::random::Choices;

const STATEMENTS: &str = include_str!("statements.txt");
const COLLATIONS: [u8; 4] = [45, 45, 8, 46];
const DATABASES: [Option<&str>; 6] = [Some("a"), Some("a"), Some("a"), Some("a"), Some("b"), None];
/// With the chance in percent that a client asks for it.
const CAPABILITIES: [(Flags, u64); 9] = [
    (Flags::CLIENT_DEPRECATE_EOF, 50),
    (Flags::CLIENT_SESSION_TRACK, 50),
    (Flags::CLIENT_QUERY_ATTRIBUTES, 40),
    (Flags::CLIENT_MULTI_STATEMENTS, 60),
    (Flags::CLIENT_MULTI_RESULTS, 95),
    (Flags::CLIENT_PS_MULTI_RESULTS, 80),
    (Flags::CLIENT_FOUND_ROWS, 30),
    (Flags::CLIENT_LOCAL_FILES, 70),
    (Flags::CLIENT_IGNORE_SPACE, 10),
];
const MARIADB_CAPABILITIES: [(MariadbFlags, u64); 3] = [
    (MariadbFlags::MARIADB_CLIENT_STMT_BULK_OPERATIONS, 80),
    (MariadbFlags::MARIADB_CLIENT_EXTENDED_METADATA, 50),
    (MariadbFlags::MARIADB_CLIENT_CACHE_METADATA, 30),
];
/// Shows the session's settings in a plain read, which a replica may serve.
const READ_PROBE: &str = "SELECT DATABASE(), FROM_UNIXTIME(86400), 1 / 3, MONTHNAME('2020-03-01'), \
    'a' || 'b', COLLATION('x'), HEX('é'), v FROM {a} ORDER BY id";
/// Shows the session's state at the source.
const STATE_PROBE: &str = "SELECT @x, @y, IS_FREE_LOCK('{lock}'), @@sql_mode, \
    @@time_zone, @@autocommit, @@character_set_client, @@collation_connection, \
    @@character_set_results, @@sql_select_limit, @@foreign_key_checks";

pub struct Generator {
    flavor: Flavor,
    /// The first is `[common]`.
    topics: Vec<Vec<Sql>>,
}

impl Generator {
    pub fn new(flavor: Flavor) -> Generator {
        let other = if flavor == Flavor::Mysql { "mariadb" } else { "mysql" };
        let mut topics: Vec<Vec<Sql>> = Vec::new();
        for line in STATEMENTS.lines().filter(|line| !line.starts_with('#')) {
            if line.starts_with('[') {
                topics.push(Vec::new());
            } else if let (Some((tags, text)), Some(topic)) =
                (line.split_once('|'), topics.last_mut())
            {
                let sql = Sql { tags: tags.split_whitespace().collect(), ..Sql::new(text.trim()) };
                topic.extend((!sql.is(other)).then_some(sql));
            }
        }
        Generator { flavor, topics }
    }

    pub fn sequence(&self, seed: u64) -> Sequence {
        let mut draft = Draft {
            choices: Choices::from_seed(seed),
            flavor: self.flavor,
            topics: vec![&self.topics[0]],
            steps: Vec::new(),
            prepared: 0,
            handles: Default::default(),
            switched: false,
            bulk: false,
        };
        for _ in 0..draft.choices.pick(1..4) {
            let topic = draft.choices.pick(1..self.topics.len() as u64);
            draft.topics.push(&self.topics[topic as usize]);
        }
        let login = draft.login();
        draft.bulk = self.flavor == Flavor::Mariadb
            && login.mariadb.contains(MariadbFlags::MARIADB_CLIENT_STMT_BULK_OPERATIONS);
        let actions = draft.choices.pick(3..11);
        let switchover = draft.chance(25).then(|| draft.choices.pick(1..actions));
        for action in 0..actions {
            if switchover == Some(action) {
                draft.steps.push(Step::Switchover);
                draft.switched = true;
            }
            draft.action();
        }
        // Without a default database, MariaDB's reply to this command is malformed after a failed WITH.
        let has_with = |step: &Step| matches!(step, Step::Query(sql) | Step::Prepare(_, sql) if sql.text.contains("WITH c"));
        if draft.steps.iter().any(has_with) {
            draft.steps.retain(|step| !matches!(step, Step::FieldList));
        }
        let isolation = match self.flavor {
            Flavor::Mariadb => "@@tx_isolation, @@tx_read_only",
            Flavor::Mysql => "@@transaction_isolation, @@transaction_read_only",
        };
        let probes = [READ_PROBE.to_owned(), format!("{STATE_PROBE}, {isolation}")];
        draft.steps.extend(probes.map(|probe| Step::Query(Sql::new(&probe))));
        let insert_id = Sql { tags: vec!["insert_id"], ..Sql::new("SELECT LAST_INSERT_ID()") };
        draft.steps.push(Step::Query(insert_id));
        Sequence { name: format!("PLIMSOLL_TEST_SEED={seed}"), login, steps: draft.steps }
    }
}

/// What a prepared statement has been given, as far as that can trigger bugs of the server.
#[derive(Default, Clone, Copy)]
struct Handle {
    fragile: bool,
    /// MariaDB reads a pointer as the value if a parameter gets both.
    integers: bool,
    long_data: bool,
}

struct Draft<'a> {
    choices: Choices,
    flavor: Flavor,
    topics: Vec<&'a [Sql]>,
    steps: Vec<Step>,
    /// How many prepares there were.
    prepared: usize,
    handles: [Handle; HANDLES],
    switched: bool,
    /// The client may send `COM_STMT_BULK_EXECUTE`.
    bulk: bool,
}

impl Draft<'_> {
    fn chance(&mut self, percent: u64) -> bool {
        self.choices.pick(0..100) < percent
    }

    fn login(&mut self) -> Login {
        let flags = CAPABILITIES.into_iter().filter(|(_, percent)| self.chance(*percent));
        let flags = flags.map(|(flag, _)| flag).collect();
        let mariadb = MARIADB_CAPABILITIES.into_iter().filter(|(_, percent)| self.chance(*percent));
        let mariadb = mariadb.map(|(flag, _)| flag).collect();
        let (collation, database) =
            (self.choices.one_of(&COLLATIONS), self.choices.one_of(&DATABASES));
        Login { flags, mariadb, collation, database }
    }

    fn action(&mut self) {
        let step = match self.choices.pick(0..100) {
            0..46 => Step::Query(self.text()),
            46..51 => Step::Query(self.several()),
            51..56 => return self.with_diagnostics(),
            56..68 => return self.prepare(),
            68..82 if self.prepared > 0 => return self.use_statement(),
            68..82 => Step::Query(self.text()),
            82..86 => Step::Pipeline(self.choices.pick(2..6) as usize),
            86..89 => Step::InitDb(self.choices.one_of(&["a", "b", "b", "nowhere", ""])),
            89..92 => Step::SetOption(self.choices.one_of(&[0, 0, 0, 1, 1, 5])),
            92..94 => Step::Reset,
            94 => {
                let (database, collation) =
                    (self.choices.one_of(&DATABASES), self.choices.one_of(&COLLATIONS));
                Step::ChangeUser { database, collation }
            }
            95..98 => self.choices.one_of(&[
                Step::Ping,
                Step::Ping,
                Step::FieldList,
                Step::UnknownCommand(0x63),
            ]),
            _ => return self.steps.extend(sizes::random(&mut self.choices)),
        };
        self.steps.push(step);
    }

    fn statement(&mut self, prepared: bool) -> Sql {
        loop {
            let topic = self.choices.one_of(&self.topics);
            let sql = self.choices.one_of(topic);
            // A prepared statement may be executed after the switchover.
            if !(sql.is("generates") && (self.switched || prepared)) {
                return sql;
            }
        }
    }

    fn text(&mut self) -> Sql {
        let sql = self.statement(false);
        Sql { text: sql.text.replace('?', &self.choices.pick(1..7).to_string()), ..sql }
    }

    /// Several statements in one packet.
    fn several(&mut self) -> Sql {
        let mut all = Sql::default();
        for _ in 0..self.choices.pick(2..4) {
            let next = self.text();
            if ["warnings", "found", "count", "insert_id"].iter().all(|tag| !next.is(tag)) {
                all.text += if all.text.is_empty() { "" } else { "\n; " };
                all.text += &next.text;
                all.tags.extend(next.tags);
            }
        }
        all.tags.push("several");
        all
    }

    fn with_diagnostics(&mut self) {
        let (tag, text) = self.choices.one_of(&[
            ("warnings", "SHOW WARNINGS"),
            ("found", "SELECT FOUND_ROWS()"),
            ("count", "SELECT ROW_COUNT()"),
        ]);
        let statement = self.text();
        self.steps.extend([statement, Sql { tags: vec![tag], ..Sql::new(text) }].map(Step::Query));
    }

    fn prepare(&mut self) {
        let (handle, sql) = (self.prepared % HANDLES, self.statement(true));
        self.prepared += 1;
        self.handles[handle] = Handle { fragile: sql.is("fragile"), ..Handle::default() };
        if self.flavor == Flavor::Mariadb && self.chance(25) {
            let execution = Execution { as_latest: true, ..self.execution(handle) };
            self.steps.extend([Step::Pipeline(2), Step::Prepare(handle, sql)]);
            return self.steps.push(Step::Execute(execution));
        }
        self.steps.push(Step::Prepare(handle, sql));
        if self.chance(60) {
            self.use_handle(handle);
        }
    }

    fn execution(&mut self, handle: usize) -> Execution {
        let (value, resend_types) = (self.choices.pick(0..7) as u8, self.chance(40));
        self.handles[handle].integers |= value % 2 == 1;
        Execution { handle, value, resend_types, ..Execution::default() }
    }

    fn use_statement(&mut self) {
        let handle = self.choices.pick(0..self.prepared.min(HANDLES) as u64);
        self.use_handle(handle as usize);
    }

    fn use_handle(&mut self, handle: usize) {
        let execution = self.execution(handle);
        let (given, mariadb) = (self.handles[handle], self.flavor == Flavor::Mariadb);
        let (long_data, fetch) = (Step::LongData(handle, 1), Step::Fetch(handle, 2));
        let steps = match self.choices.pick(0..20) {
            0..10 => vec![Step::Execute(execution)],
            10..16 if given.fragile => vec![Step::Execute(execution)],
            14 | 15 if mariadb && given.integers => vec![Step::Execute(execution)],
            10..13 => vec![Step::Execute(Execution { cursor: true, ..execution }), fetch],
            13 => vec![fetch],
            14 => vec![long_data],
            15 => vec![long_data.clone(), long_data, Step::Execute(execution)],
            16 => vec![Step::ResetStatement(handle)],
            17 => vec![Step::CloseStatement(handle)],
            _ if !self.bulk || given.long_data => vec![Step::Execute(execution)],
            _ => vec![Step::Bulk { handle, resend_types: execution.resend_types }],
        };
        self.handles[handle].long_data |= matches!(steps[0], Step::LongData(..));
        self.handles[handle].integers |= matches!(steps[0], Step::Bulk { .. });
        self.steps.extend(steps);
    }
}
