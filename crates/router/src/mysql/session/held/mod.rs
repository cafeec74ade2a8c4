//! The state of a session that only its source connection has. [pure]
//!
//! A [`Resource`] is certain or assumed, and lasts until a statement ends it. A [`Question`] is something that the
//! text left open. It counts as held until the server has answered it.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use crate::statement::Setting;
use crate::statement::changes::{Change, Changes, Resource, StoredCode, Table};

/// With more resources or questions, the session stays on its connection until it is reset.
const ENTRIES_MAX: usize = 1024;
/// More user variables are not replayed.
pub const VARIABLES_MAX: usize = 64;
const SYNTAX_ERROR: u16 = 1064;
/// Errors before stored code has begun: syntax, packet size, an unknown procedure.
const EARLY: [u16; 3] = [SYNTAX_ERROR, 1153, 1305];

/// What the router has to ask the server.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Question {
    /// The value of a session variable.
    Setting(String),
    /// The value of `LAST_INSERT_ID()`.
    InsertId,
    /// Whether the session holds this named lock.
    Lock(String),
    /// The value of a user variable.
    Variable(String),
    /// Whether stored code has created or set anything.
    StoredCode,
}

/// How a packet has ended.
#[derive(Debug, Clone, Copy, Default)]
pub struct Ended {
    /// The server's error.
    pub failed: Option<u16>,
    /// The server has reported a change of session state.
    pub leaves_state: bool,
}

/// What is left for the caller of [`Held::apply`] to record.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// To replay on other connections, as is the role.
    pub settings: Vec<Setting>,
    pub role: Option<Vec<u8>>,
    /// Temporary tables that stored code had created are dropped. Each accounts for one CREATE that the server
    /// has counted.
    pub dropped_tables: u64,
}

#[derive(Debug, Default)]
pub struct Held {
    resources: BTreeSet<Resource>,
    questions: BTreeSet<Question>,
    /// The user variables that are replayed.
    variables: BTreeSet<String>,
    /// Statements from `PREPARE` that change no state.
    plain: BTreeSet<String>,
    /// Stored code may have taken named locks or assigned user variables, which no server reports.
    ran_stored_code: bool,
    /// The former source, if user variables that stored code may have set there could not be listed.
    unlisted_at: Option<String>,
}

impl Held {
    /// `COM_RESET_CONNECTION` or `COM_CHANGE_USER`.
    pub fn clear(&mut self) {
        *self = Held::default();
    }

    /// Whether no statement can end or change anything here.
    pub fn is_empty(&self) -> bool {
        !self.binds() && self.variables.is_empty()
    }

    /// Whether the session must end with its source connection.
    pub(crate) fn binds(&self) -> bool {
        !self.resources.is_empty() || !self.questions.is_empty()
    }

    /// Whether stored code has run on the source connection.
    pub(crate) fn ran_stored_code(&self) -> bool {
        self.ran_stored_code
    }

    /// The session goes on without its source connection.
    pub(crate) fn forget_stored_code(&mut self) {
        self.ran_stored_code = false;
    }

    /// The session leaves this server without knowing which user variables stored code has set.
    pub(crate) fn leave_variables(&mut self, server: String) {
        self.unlisted_at = Some(server);
    }

    /// The server of [`Held::leave_variables`].
    pub(crate) fn left_variables_at(&self) -> Option<&str> {
        self.unlisted_at.as_deref()
    }

    /// Whether the router replays this user variable.
    pub(crate) fn knows_variable(&self, name: &str) -> bool {
        self.variables.contains(name)
    }

    /// Whether plain reads must run on the source connection, whatever the answers to the questions are.
    pub(crate) fn certainly_pins_reads(&self) -> bool {
        // The variants that pin come first.
        self.resources.first().is_some_and(|resource| *resource <= Resource::Unknown)
    }

    /// Whether plain reads must run on the source connection now.
    pub(crate) fn pins_reads(&self) -> bool {
        let pins =
            |question: &Question| !matches!(question, Question::Lock(_) | Question::InsertId);
        self.certainly_pins_reads() || self.questions.iter().any(pins)
    }

    /// Whether `GET_LOCK()` was called, and the lock is not known to be released.
    pub(crate) fn has_named_locks(&self) -> bool {
        let named = |one: &Resource| matches!(one, Resource::NamedLock(_) | Resource::UnknownLocks);
        self.resources.iter().any(named)
    }

    /// The server says that the session has no named lock.
    pub(crate) fn has_no_locks(&mut self) {
        self.resources.retain(|one| {
            !matches!(one, Resource::NamedLock(_) | Resource::UnknownLocks | Resource::RoutineLocks)
        });
        self.questions.retain(|question| !matches!(question, Question::Lock(_)));
    }

    /// What is lost with the connection, for an error message.
    pub fn describe(&self) -> Option<&'static str> {
        let Some(resource) = self.resources.first() else {
            return self.questions.first().map(|question| match question {
                Question::StoredCode => "state that stored code may have created",
                _ => "variables",
            });
        };
        Some(match resource {
            Resource::TemporaryTable(_) | Resource::UnknownTables => "temporary tables",
            Resource::TableLocks | Resource::ReadLock => "table locks",
            Resource::BackupLock | Resource::BackupStage => "backup lock",
            Resource::Setting(_) | Resource::SourceSetting(_) => "session variables",
            Resource::Unknown => "temporary tables, locks or settings",
            Resource::NamedLock(_) | Resource::UnknownLocks => "named locks",
            Resource::RoutineLocks => "named locks, if stored code has taken any",
            Resource::Handler(_) => "open handlers",
            Resource::Prepared(_) => "statements from PREPARE",
            Resource::Xa => "XA transaction",
            Resource::Sequence => "last sequence values",
            Resource::Variable(_) | Resource::UnknownVariables => "user variables or statements",
        })
    }

    pub fn questions(&self) -> impl Iterator<Item = &Question> {
        self.questions.iter()
    }

    pub fn answered(&mut self, question: &Question) {
        self.questions.remove(question);
    }

    pub fn hold(&mut self, resource: Resource) {
        let full = self.resources.len() >= ENTRIES_MAX;
        self.resources.insert(if full { Resource::Unknown } else { resource });
    }

    pub fn release(&mut self, resource: &Resource) {
        self.resources.remove(resource);
    }

    fn ask(&mut self, question: Question) {
        if self.questions.len() >= ENTRIES_MAX {
            return self.hold(Resource::Unknown);
        }
        self.questions.insert(question);
    }

    /// A user variable may have a new value.
    pub(crate) fn ask_variable(&mut self, name: String) {
        if self.track_variable(&name) {
            self.ask(Question::Variable(name));
        }
    }

    fn track_variable(&mut self, name: &str) -> bool {
        if self.variables.len() >= VARIABLES_MAX && !self.variables.contains(name) {
            self.hold(Resource::UnknownVariables);
            return false;
        }
        self.variables.insert(name.to_owned());
        true
    }

    /// Asks for the variables that make up a setting. They are replayed in alphabetical order.
    fn ask_setting(&mut self, name: &str) {
        let names: &[&str] = match name {
            _ if name.starts_with('@') => return self.ask_variable(name[1..].to_owned()),
            "timestamp" => return self.hold(Resource::Setting(name.to_owned())),
            "names" => &["character_set_client", "character_set_results", "collation_connection"],
            // Setting the character set would reset the collation.
            "character_set_connection" => &["collation_connection"],
            "character_set_server" => &["collation_server"],
            "max_join_size" => &["max_join_size", "sql_big_selects"],
            _ => &[name],
        };
        for name in names {
            self.ask(Question::Setting((*name).to_owned()));
        }
    }

    /// Applies the changes that a packet has made.
    pub fn apply(&mut self, changes: Changes, ended: Ended) -> Applied {
        let mut applied = Applied::default();
        if changes.parsed_once && ended.failed == Some(SYNTAX_ERROR) {
            return applied;
        }
        let succeeded = ended.failed.is_none();
        // After an error it is unknown how many of several statements have run.
        let may_have_run = succeeded || changes.statements > 1;
        let began = may_have_run || ended.failed.is_some_and(|error| !EARLY.contains(&error));
        for change in changes.list {
            match change {
                Change::Set(setting) if succeeded && !setting.computed => {
                    self.set(&setting.name);
                    applied.settings.push(setting);
                }
                Change::Set(setting) if may_have_run => self.ask_setting(&setting.name),
                Change::Role(sql) if succeeded => applied.role = Some(sql),
                Change::Role(_) if may_have_run => self.hold(Resource::Unknown),
                Change::Variable(name) => self.ask_variable(name),
                Change::InsertId => self.ask(Question::InsertId),
                Change::GetLock(name) => {
                    self.hold(Resource::NamedLock(name.clone()));
                    self.ask(Question::Lock(name));
                }
                Change::ReleaseLock(name) => self.ask_locks(name),
                Change::Hold(resource) if may_have_run => self.hold(resource),
                Change::MayHold(resource) if began => self.hold(resource),
                Change::Release(resource) if succeeded => self.release(&resource),
                Change::DropTemporary if succeeded && self.has_only_unknown_tables() => {
                    applied.dropped_tables += 1;
                    self.release(&Resource::UnknownTables);
                    self.ask(Question::StoredCode);
                }
                Change::Rename(names) if may_have_run => self.rename(names, succeeded),
                Change::Prepare { name, plain } if may_have_run => {
                    self.plain.retain(|known| {
                        *known != name
                            && self.resources.contains(&Resource::Prepared(known.clone()))
                    });
                    self.plain.extend((plain && succeeded).then(|| name.clone()));
                    self.hold(Resource::Prepared(name));
                }
                Change::Execute(name) if !self.plain.contains(&name) => {
                    self.runs(StoredCode::Procedure, ended, began);
                }
                // Triggers and views can assign user variables.
                Change::Transaction | Change::Execute(_) => self.ask_all_variables(),
                Change::Runs(code) => self.runs(code, ended, began),
                _ => {}
            }
        }
        applied
    }

    fn has_only_unknown_tables(&self) -> bool {
        let known = |resource: &Resource| matches!(resource, Resource::TemporaryTable(_));
        self.ran_stored_code && !self.resources.iter().any(known)
    }

    /// A constant replaces whatever the variable was before.
    fn set(&mut self, name: &str) {
        if let Some(name) = name.strip_prefix('@') {
            self.track_variable(name);
            self.release(&Resource::Variable(name.to_owned()));
            self.answered(&Question::Variable(name.to_owned()));
        } else {
            self.release(&Resource::Setting(name.to_owned()));
            self.answered(&Question::Setting(name.to_owned()));
        }
    }

    fn ask_all_variables(&mut self) {
        self.questions.extend(self.variables.iter().cloned().map(Question::Variable));
    }

    /// A lock can be released under another spelling of its name.
    fn ask_locks(&mut self, released: Option<String>) {
        let known = |name: &String| self.resources.contains(&Resource::NamedLock(name.clone()));
        if let Some(name) = released.filter(known) {
            return self.ask(Question::Lock(name));
        }
        for resource in &self.resources {
            if let Resource::NamedLock(name) = resource {
                self.questions.insert(Question::Lock(name.clone()));
            }
        }
    }

    fn rename(&mut self, names: Option<(Table, Table)>, succeeded: bool) {
        // The server may ignore the case of names.
        let may_be_meant = |resource: &Resource| match (resource, &names) {
            (Resource::TemporaryTable((database, name)), Some((from, _))) => {
                let same = |one: &[u8], other: &[u8]| {
                    one.eq_ignore_ascii_case(other) || !one.is_ascii() || !other.is_ascii()
                };
                same(database, &from.0) && same(name, &from.1)
            }
            (resource, _) => matches!(resource, Resource::TemporaryTable(_)),
        };
        if !self.resources.iter().any(may_be_meant) {
            return;
        }
        let Some((from, to)) = names else { return self.hold(Resource::Unknown) };
        if succeeded {
            self.release(&Resource::TemporaryTable(from));
        }
        self.hold(Resource::TemporaryTable(to));
    }

    fn runs(&mut self, code: StoredCode, ended: Ended, began: bool) {
        self.ran_stored_code = true;
        self.ask_all_variables();
        if code != StoredCode::Function || ended.leaves_state || ended.failed.is_some() {
            self.ask(Question::StoredCode);
        }
        if code == StoredCode::Procedure && began {
            self.hold(Resource::RoutineLocks);
        }
    }
}
