//! What a session has set, to be repeated on each connection before the session uses it. [pure]

use std::sync::Arc;
use std::time::Duration;

use plimsoll_node::cluster::MemberName;

use crate::defaults::{Variables, literal};
use crate::mysql::backend::query;
use crate::mysql::catalog::Defaults;
use crate::mysql::prepared::parse_context::{CHARSET_SETTINGS, EXPRESSION_SETTINGS, ParseContext};
use crate::statement::Setting;

/// Settings in the order in which they were last set, and the default database.
#[derive(Debug, Clone, Default)]
pub struct State {
    /// Grows with each change.
    version: u64,
    settings: Vec<(u64, Setting)>,
    database: (u64, Option<Vec<u8>>),
    /// A server has accepted the database.
    database_existed: bool,
    /// `COM_SET_OPTION`: whether several statements may come in one packet.
    option: (u64, Option<[u8; 2]>),
    /// The text after SET of the last `SET ROLE`.
    role: (u64, Option<Vec<u8>>),
    was_reset: bool,
    /// As the servers last reported them.
    sql_mode: Option<String>,
    charset: Option<String>,
    pub wait_timeout: Option<Duration>,
    /// The source's, when the session began or was reset.
    pub defaults: Option<Arc<Defaults>>,
    /// The replicas that cannot take them.
    pub refused_defaults: Vec<MemberName>,
}

/// Servers have some hundred variables, whose values are short.
const SETTINGS_MAX: usize = 256 << 10;
const COM_INIT_DB: u8 = 0x02;
const COM_SET_OPTION: u8 = 0x1b;

impl State {
    pub fn new(database: Option<Vec<u8>>) -> State {
        State { database: (0, database), ..State::default() }
    }

    /// A connection that has replayed this version is up to date.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// `COM_RESET_CONNECTION`: nothing is set any more, but the default database, the role and the
    /// `COM_SET_OPTION` stay.
    pub fn reset(&mut self) {
        let version = self.version + 1;
        let database = (version, self.database.1.take());
        let (sql_mode, charset) = (self.sql_mode.take(), self.charset.take());
        let role = (version, self.role.1.take());
        let fresh = State { was_reset: true, option: (version, self.option.1), ..State::default() };
        let database_existed = self.database_existed;
        *self = State { version, database, database_existed, role, sql_mode, charset, ..fresh };
    }

    /// `COM_CHANGE_USER`: only the `COM_SET_OPTION` stays, which belongs to the connection.
    pub fn change_user(&mut self, database: Option<Vec<u8>>) {
        let option = self.option.1;
        *self = State::new(database);
        option.into_iter().for_each(|option| self.set_option(option));
    }

    /// Whether a new connection has to be reset, too. A reset is not a login: MySQL goes over to its own
    /// character set with it, whichever the client has logged in with.
    pub fn was_reset(&self) -> bool {
        self.was_reset
    }

    /// The variables before the session has set any.
    pub fn initial(&self) -> Option<&Variables> {
        self.defaults.as_deref().map(|all| if self.was_reset { &all.global } else { &all.login })
    }

    pub fn database(&self) -> Option<&[u8]> {
        self.database.1.as_deref()
    }

    /// Whether a server has accepted the default database. That of a login may not exist at all.
    pub(crate) fn database_existed(&self) -> bool {
        self.database_existed
    }

    /// A connection has logged in.
    pub(crate) fn saw_database(&mut self) {
        self.database_existed = true;
    }

    /// The database to log in with. Access to it may depend on the role, which is set after the login.
    pub(crate) fn login_database(&self) -> Option<&[u8]> {
        self.database().filter(|_| self.role.1.is_none())
    }

    /// The server has accepted `SET ROLE`. The default database is replayed after it.
    pub(crate) fn set_role(&mut self, sql: Vec<u8>) {
        self.version += 1;
        self.role = (self.version, Some(sql));
        self.database.0 = self.version;
    }

    /// The settings, oldest first.
    pub fn settings(&self) -> impl Iterator<Item = &Setting> {
        self.settings.iter().map(|(_, setting)| setting)
    }

    /// A server has reported a variable's new value.
    pub fn reported(&mut self, name: &str, value: &str) {
        match name {
            "sql_mode" => self.sql_mode = Some(value.to_owned()),
            "character_set_client" => self.charset = Some(value.to_owned()),
            "wait_timeout" => self.wait_timeout = value.parse().ok().map(Duration::from_secs),
            _ => {}
        }
    }

    /// How a statement that is prepared now is parsed.
    pub(crate) fn parse_context(&self) -> ParseContext {
        let list = |names: &[&str]| {
            let chosen = self.settings().filter(|setting| names.contains(&setting.name.as_str()));
            chosen.flat_map(|one| [b",", &one.sql[..]].concat()).collect()
        };
        let initial =
            |name: &&str| Some(format!(",{name}={}", literal(self.initial()?.get(name)?)));
        let initial: String = EXPRESSION_SETTINGS.iter().filter_map(initial).collect();
        ParseContext {
            database: self.database.1.clone(),
            sql_mode: self.sql_mode.clone(),
            charset: self.charset.clone(),
            charset_settings: list(&CHARSET_SETTINGS),
            expression_settings: [initial.into_bytes(), list(&EXPRESSION_SETTINGS)].concat(),
        }
    }

    /// Whether these settings fit within the size limit.
    pub(crate) fn has_room_for(&self, settings: &[Setting]) -> bool {
        let known = self.settings.iter().map(|(_, setting)| setting);
        known.chain(settings).map(|setting| setting.sql.len()).sum::<usize>() <= SETTINGS_MAX
    }

    /// Records settings that the server has accepted. The last one of a name counts.
    pub fn set(&mut self, settings: Vec<Setting>) {
        self.version += 1;
        for setting in settings {
            self.settings.retain(|(_, known)| known.name != setting.name);
            self.settings.push((self.version, setting));
        }
    }

    /// The server has made this the default database.
    pub(crate) fn set_database(&mut self, name: &[u8]) {
        self.version += 1;
        self.database = (self.version, Some(name.to_vec()));
    }

    /// The default database was dropped. Connections that still have it cannot be told.
    pub(crate) fn leave_database(&mut self) {
        self.database = (self.version, None);
    }

    /// The server has taken this `COM_SET_OPTION`.
    pub(crate) fn set_option(&mut self, option: [u8; 2]) {
        self.version += 1;
        self.option = (self.version, Some(option));
    }

    /// The commands that bring a connection from `version` up to date.
    pub fn since(&self, version: u64, attributes: bool) -> Vec<Vec<u8>> {
        let set = |what: &[u8]| query(&[b"SET ", what].concat(), attributes);
        let mut commands = Vec::new();
        if let (at, Some(role)) = &self.role
            && *at > version
        {
            commands.push(set(role));
        }
        if let (at, Some(name)) = &self.database
            && *at > version
        {
            commands.push([&[COM_INIT_DB], name.as_slice()].concat());
        }
        if let (at, Some(option)) = &self.option
            && *at > version
        {
            commands.push([&[COM_SET_OPTION], option.as_slice()].concat());
        }
        let new = self.settings.iter().filter(|(at, _)| *at > version).map(|(_, setting)| setting);
        let (alone, together): (Vec<_>, Vec<_>) =
            new.partition(|setting| setting.sql.starts_with(b"SESSION TRANSACTION "));
        let together: Vec<&[u8]> = together.iter().map(|setting| setting.sql.as_slice()).collect();
        if !together.is_empty() {
            commands.push(set(&together.join(&b", "[..])));
        }
        commands.extend(alone.into_iter().map(|setting| set(&setting.sql)));
        commands
    }
}

/// Replaces computed settings with the values that the server has reported. `false` if one was not reported.
pub fn compute(settings: &mut [Setting], reported_values: &[(String, String)]) -> bool {
    settings.iter_mut().filter(|setting| setting.computed).all(|setting| {
        let value = reported_values.iter().rfind(|(name, _)| *name == setting.name);
        let Some((name, value)) = value else { return false };
        setting.sql = format!("{name}='{value}'").into_bytes();
        true
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn setting(name: &str, sql: &str) -> Setting {
        Setting { name: name.to_owned(), sql: sql.as_bytes().to_vec(), computed: false }
    }

    #[test]
    fn a_computed_value_is_replayed_as_reported() {
        let computed =
            Setting { computed: true, ..setting("sql_mode", "sql_mode=CONCAT(@@sql_mode, 'x')") };
        let mut settings = [setting("names", "NAMES utf8"), computed];
        assert!(!compute(&mut settings, &[]));
        assert!(compute(&mut settings, &[("sql_mode".to_owned(), "ANSI,x".to_owned())]));
        assert_eq!(settings.map(|one| one.sql), [&b"NAMES utf8"[..], b"sql_mode='ANSI,x'"]);
    }

    #[test]
    fn the_role_precedes_the_database_and_survives_a_reset() {
        let mut state = State::new(Some(b"shop".to_vec()));
        state.set_role(b"ROLE clerk".to_vec());
        assert_eq!(state.login_database(), None);
        let expected = [&b"\x03SET ROLE clerk"[..], b"\x02shop"];
        assert_eq!(state.since(0, false), expected);
        state.set(vec![setting("time_zone", "time_zone='+01:00'")]);
        state.reset();
        assert_eq!(state.since(0, false), expected);
    }

    #[test]
    fn new_settings_are_replayed_once_and_in_order() {
        let mut state = State::new(Some(b"shop".to_vec()));
        assert!(state.since(0, false).is_empty(), "the login has said it");
        state.set(vec![setting("sql_mode", "sql_mode='ANSI'"), setting("names", "NAMES utf8mb4")]);
        let before = state.version();
        state.set(vec![setting("transaction", "SESSION TRANSACTION READ ONLY")]);
        state.set(vec![setting("sql_mode", "sql_mode=''")]);
        state.set_database(b"other");
        let texts = |commands: Vec<Vec<u8>>| -> Vec<String> {
            commands.iter().map(|command| String::from_utf8_lossy(command).into_owned()).collect()
        };
        let transaction = "\x03SET SESSION TRANSACTION READ ONLY";
        assert_eq!(
            texts(state.since(0, false)),
            ["\x02other", "\x03SET NAMES utf8mb4, sql_mode=''", transaction]
        );
        assert_eq!(
            texts(state.since(before, false)),
            ["\x02other", "\x03SET sql_mode=''", transaction]
        );
        assert!(state.since(state.version(), true).is_empty());
        assert_eq!(query(b"SELECT 1", true), b"\x03\x00\x01SELECT 1");
    }
}
