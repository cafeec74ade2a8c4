//! Notices DDL that the source has not logged, as with `sql_log_bin=0`.
//!
//! DDL gives a table a new id in its table maps, and so do a restart and the server's cache. At each new id, the followed
//! definition is compared with a later one: the source's, or else the next one in the log. The logged DDL in between
//! must explain any difference.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use plimsoll_mysql::changes::Label;
use plimsoll_node::backoff::Backoff;
use wal::{Body, LogReader, Lsn};

use super::ahead::{Ahead, Later};
use super::expressions::Expressions;
use super::history::{Seen, read};
use super::{Answer, Ask, Question, Scope};
use crate::schema::{
    self, Column, Context, Doubt, IndexKind, Kind, Schema, Table, TableName, labels_of,
};

/// The pause after the source has not answered. It is also so many times as long as that attempt took.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(60);
const PAUSE_FACTOR: u32 = 10;

/// Checks the definitions of one reader. Its methods block their thread.
pub struct Checker {
    pub(super) ahead: Ahead,
    ask: Option<Ask>,
    pause: Backoff,
    /// The source is not asked earlier.
    due: Option<Instant>,
    passed: HashMap<TableName, Passed>,
    pub(super) expressions: HashMap<TableName, Known>,
    /// The last [`Question::Evaluate`].
    pub(super) evaluated: Option<(Question, Answer)>,
}

/// The expressions for the rows with one table id.
pub(super) struct Known {
    pub id: u64,
    /// `None` if the server's may be later ones.
    pub expressions: Option<Expressions>,
    /// When the server is asked again.
    pub until: Option<Instant>,
}

/// The definitions of one table that need no further check.
struct Passed {
    /// Their [`fingerprint`]s.
    definitions: Vec<u64>,
    /// For rows with this table id,
    id: Option<u64>,
    /// and for all up to this record.
    through: Lsn,
}

/// The result of a check.
pub enum Comparison {
    /// Nothing speaks against the followed definition.
    Agrees,
    /// The source has not answered, and the log has no later definition.
    Unchecked,
    /// The table was changed without a statement in the log, before the row or after it.
    Differs(Box<Difference>),
}

/// What is known about such a change.
pub struct Difference {
    /// The later definition.
    pub(super) table: Table,
    /// It reflects no DDL after this record.
    pub(super) through: Lsn,
    /// The log has all DDL that it may reflect.
    pub(super) is_settled: bool,
    /// No logged DDL lies between the row and that definition.
    pub(super) is_next: bool,
    /// The server had that definition before the row.
    pub(super) is_older: bool,
    /// The change has added or dropped columns.
    pub(super) changes_count: bool,
}

/// The followed definition, and those that the later DDL makes of it.
struct Course {
    definitions: Vec<Table>,
    /// The record up to which nothing speaks against them. `None` if the later definition is none of them.
    agrees_through: Option<Lsn>,
}

/// Its type, without the lengths and labels.
fn plain_kind(column: &Column) -> Kind {
    match &column.kind {
        Kind::Text { charset, .. } => {
            // They decode alike, and the binlog lacks MariaDB's `old_mode`, which says what `utf8` means.
            let charset = if charset == "utf8mb3" { "utf8mb4" } else { charset };
            Kind::Text { length: 0, fixed: false, charset: charset.to_owned() }
        }
        Kind::Binary { .. } => Kind::Binary { length: 0, fixed: false },
        Kind::Enum(_) => Kind::Enum(Vec::new()),
        Kind::Set(_) => Kind::Set(Vec::new()),
        kind => kind.clone(),
    }
}

fn primary_key(table: &Table) -> Vec<String> {
    let primary = table.indexes.iter().filter(|index| index.kind == IndexKind::Primary);
    primary.flat_map(|index| &index.columns).map(|name| name.to_lowercase()).collect()
}

/// Whether each row that `followed` allows means the same under `later`, which may have further labels.
pub(super) fn is_kept(followed: &Table, later: &Table) -> bool {
    let same_label = |(one, other): (&Label, &Label)| {
        one == other || *one == Label::Unknown || *other == Label::Unknown
    };
    let same_column = |(one, other): (&Column, &Column)| {
        let (own, theirs) = (labels_of(one), labels_of(other));
        one.name == other.name
            && plain_kind(one) == plain_kind(other)
            && own.len() <= theirs.len()
            && own.iter().zip(&theirs).all(same_label)
    };
    let has_doubtful_key = followed.doubts(Doubt::Keys) || later.doubts(Doubt::Keys);
    followed.columns.len() == later.columns.len()
        && followed.columns.iter().zip(&later.columns).all(same_column)
        && (has_doubtful_key || primary_key(followed) == primary_key(later))
}

/// Whether every row means the same under both.
pub(super) fn is_same(one: &Table, other: &Table) -> bool {
    is_kept(one, other) && is_kept(other, one)
}

/// Of what [`is_same`] compares.
fn fingerprint(table: &Table) -> u64 {
    let mut hasher = DefaultHasher::new();
    for column in &table.columns {
        format!("{:?}", (&column.name, plain_kind(column), labels_of(column))).hash(&mut hasher);
    }
    primary_key(table).hash(&mut hasher);
    hasher.finish()
}

impl Checker {
    /// Without `ask`, only the definitions in `log` count.
    pub fn new(log: LogReader, ask: Option<Ask>) -> Checker {
        let pause = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let (passed, expressions, evaluated) = Default::default();
        Checker { ahead: Ahead::new(log), ask, pause, due: None, passed, expressions, evaluated }
    }

    /// Call where the server may have been restarted, since it then gives out the same table ids again.
    pub fn forget_ids(&mut self) {
        self.passed.values_mut().for_each(|passed| passed.id = None);
        self.expressions.clear();
        self.evaluated = None;
        self.due = None;
        self.pause.reset();
    }

    /// Whether the source would be asked now.
    pub fn is_due(&self) -> bool {
        self.due.is_none_or(|due| due <= Instant::now())
    }

    pub(super) fn ask(&mut self, question: &Question) -> Option<Answer> {
        self.is_due().then_some(())?;
        let began = Instant::now();
        let answer = self.ask.as_ref()?(question);
        if answer.is_some() {
            self.due = None;
            self.pause.reset();
        } else {
            let pause = self.pause.pause().max(began.elapsed() * PAUSE_FACTOR);
            self.due = Some(Instant::now() + pause.min(PAUSE_MAX));
        }
        answer
    }

    /// Whether [`Checker::compare`] would agree without a question. Does not block.
    pub fn has_passed(&mut self, position: Lsn, id: u64, followed: &Table) -> bool {
        let Some(passed) = self.passed.get_mut(&followed.name) else { return false };
        let has_passed = (passed.id == Some(id) || position <= passed.through)
            && passed.definitions.contains(&fingerprint(followed));
        if has_passed {
            passed.id = Some(id);
        }
        has_passed
    }

    /// Settles a [`Difference`] for the rows with this id.
    pub(super) fn accept(&mut self, id: u64, table: &Table) {
        self.pass(id, std::slice::from_ref(table), self.ahead.position());
    }

    fn pass(&mut self, id: u64, definitions: &[Table], through: Lsn) -> Comparison {
        if let Some(first) = definitions.first() {
            let definitions = definitions.iter().map(fingerprint).collect();
            self.passed.insert(first.name.clone(), Passed { definitions, id: Some(id), through });
        }
        Comparison::Agrees
    }

    /// Checks `followed` for the rows with the table id `id` in the record `position`.
    pub fn compare(
        &mut self,
        (position, id): (Lsn, u64),
        context: &Context,
        followed: &Table,
    ) -> Comparison {
        self.ahead.move_to(position);
        if self.has_passed(position, id, followed) {
            return Comparison::Agrees;
        }
        // One answer serves all rows that the log has by now, whatever their ids.
        let (name, asked_at) = (&followed.name, self.ahead.end());
        let answer = self.ask(&Question::Current(Scope::of(name)));
        let current = answer.as_ref().and_then(|answer| answer.table(context, name));
        if current.as_ref().is_some_and(|current| is_same(followed, current)) {
            return self.pass(id, std::slice::from_ref(followed), asked_at);
        }
        // With a record, a reader that lags need not look as far as the log's end.
        let recorded = self.ahead.recorded(position);
        let recorded = recorded.and_then(|it| Some((it.table(name)?, it.lsn())));
        let is_recorded = recorded.is_some();
        let later = recorded.or_else(|| Some((current.clone()?, self.ahead.end())));
        let Some((later, mut through)) = later else {
            return match answer.is_none() && self.ask.is_some() {
                true => Comparison::Unchecked,
                false => self.pass(id, std::slice::from_ref(followed), asked_at),
            };
        };
        let mut course = self.course(context, followed, &later, through);
        let mut is_settled = is_recorded;
        // The log may not have had the DDL yet.
        if course.agrees_through.is_none()
            && !is_recorded
            && let Some(end) = self.ask(&Question::End).and_then(|answer| answer.through)
        {
            (through, is_settled) = (through.max(end), true);
            course = self.course(context, followed, &later, through);
        }
        if let Some(agrees_through) = course.agrees_through {
            return self.pass(id, &course.definitions, agrees_through.min(asked_at));
        }
        let differs = self.ask(&Question::Differs(Scope::of(name)));
        let is_older = current.is_some_and(|current| is_same(&later, &current))
            && differs.is_some_and(|answer| self.was_altered_before(&answer));
        let last = course.definitions.last().unwrap_or(followed);
        Comparison::Differs(Box::new(Difference {
            changes_count: is_settled && last.columns.len() != later.columns.len(),
            is_next: is_settled && course.definitions.len() == 1,
            table: Table { name: name.clone(), ..later },
            through,
            is_settled,
            is_older,
        }))
    }

    /// Follows the DDL up to `through`. `later` may have been read at any point of it.
    fn course(
        &mut self,
        context: &Context,
        followed: &Table,
        later: &Table,
        through: Lsn,
    ) -> Course {
        let (name, mut definitions) = (&followed.name, vec![followed.clone()]);
        if self.ahead.scan(through).is_none() {
            return Course { definitions, agrees_through: Some(self.ahead.position()) };
        }
        if is_same(followed, later) {
            return Course { definitions, agrees_through: Some(through) };
        }
        // Another server's definitions say nothing about this one's.
        if let Some(lsn) = self.ahead.new_server(through) {
            return Course { definitions, agrees_through: Some(lsn) };
        }
        let context = Context { is_ahead: false, ..context.clone() };
        let mut alone = Schema { context, tables: [(name.clone(), followed.clone())].into() };
        let mut defaults = self.ahead.defaults().peekable();
        for (lsn, change) in self.ahead.changes(name, through) {
            // `CHARACTER SET DEFAULT` means that of the database.
            while let Some(earlier) = defaults.next_if(|earlier| *earlier < lsn) {
                self.follow(&mut alone, earlier);
            }
            let is_followed = matches!(change, Later::Altered(_)) && self.follow(&mut alone, lsn);
            let next =
                alone.tables.get(name).filter(|it| is_followed && !it.doubts(Doubt::Columns));
            // Nothing can be compared beyond this record.
            let Some(next) = next else {
                return Course { definitions, agrees_through: Some(lsn.previous().unwrap_or(lsn)) };
            };
            definitions.push(next.clone());
            if is_same(next, later) {
                return Course { definitions, agrees_through: Some(through) };
            }
        }
        Course { definitions, agrees_through: None }
    }

    /// Returns whether the record's DDL could be read.
    fn follow(&self, schema: &mut Schema, lsn: Lsn) -> bool {
        let mut is_followed = false;
        let read = read(&self.ahead.log, lsn..=lsn, &self.ahead.monitor, |_, seen| {
            if let Seen::Ddl { database, text, event } = seen {
                is_followed = schema::follow_event(schema, (database, text), event).is_ok();
            }
            ControlFlow::Continue(())
        });
        read.is_ok() && is_followed
    }

    /// Whether the answer to [`Question::Differs`] shows that no DDL has changed the table since the position.
    fn was_altered_before(&mut self, answer: &Answer) -> bool {
        let altered = answer.rows.first().and_then(|row| row.first()?.parse::<i64>().ok());
        let Some((altered, through)) = altered.zip(answer.through) else { return false };
        let record = self.ahead.log.record_at(self.ahead.position()).ok().flatten();
        let Some(Body::Transaction(one) | Body::ChunkEnd(one)) = record.map(|it| it.body) else {
            return false;
        };
        altered < one.commit_micros / 1_000_000
            && self.ahead.scan(through).is_some()
            && self.ahead.new_server(through).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(body: &str) -> Table {
        let sql = format!("CREATE TABLE t ({body}) DEFAULT CHARSET=utf8mb4");
        schema::read_definition(&Context::default(), TableName::default(), sql.as_bytes()).unwrap()
    }

    #[test]
    fn only_what_names_or_decodes_a_value_is_compared() {
        let followed = table("a int, b varchar(9), e enum('x','?'), PRIMARY KEY (a)");
        for (body, kept, same) in [
            ("a int DEFAULT 1, b text, e enum('x','y'), PRIMARY KEY (a), KEY k (e)", true, true),
            ("a int, b varchar(9), e enum('x','y','z'), PRIMARY KEY (a)", true, false),
            ("a int, b varchar(9), e enum('y','x'), PRIMARY KEY (a)", false, false),
            ("a int unsigned, b varchar(9), e enum('x','y'), PRIMARY KEY (a)", false, false),
            ("a int, b char(9) CHARSET latin1, e enum('x','y'), PRIMARY KEY (a)", false, false),
            ("a int, c varchar(9), e enum('x','y'), PRIMARY KEY (a)", false, false),
            ("a int, b varchar(9), e enum('x','y'), PRIMARY KEY (b)", false, false),
        ] {
            let later = table(body);
            let found = (is_kept(&followed, &later), is_same(&followed, &later));
            assert_eq!(found, (kept, same), "{body}");
        }
    }
}
