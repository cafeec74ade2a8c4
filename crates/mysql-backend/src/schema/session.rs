//! The settings that decide what a statement means.

use plimsoll_mysql::binlog::StatusVars;
use plimsoll_mysql::changes::charset_of_collation;
use plimsoll_mysql::lexer::Lexer;
use plimsoll_mysql::server::Flavor;

use super::collated::Collated;
use super::{Context, Statement, TableName};
use crate::apply::sql::statement;

/// Bits of `sql_mode`.
pub mod mode {
    pub const REAL_AS_FLOAT: u64 = 1;
    pub const NO_AUTO_VALUE_ON_ZERO: u64 = 1 << 19;
    pub const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;
    pub const STRICT_TRANS_TABLES: u64 = 1 << 21;
    pub const STRICT_ALL_TABLES: u64 = 1 << 22;
    pub const NO_ENGINE_SUBSTITUTION: u64 = 1 << 30;
    pub const PAD_CHAR_TO_FULL_LENGTH: u64 = 1 << 31;
    /// MySQL 8 lacks it.
    pub const MAXDB: u64 = 1 << 12;
    /// These two are MariaDB's.
    pub const ORACLE: u64 = 1 << 9;
    pub const EMPTY_STRING_IS_NULL: u64 = 1 << 32;
}

/// MariaDB's bits of a QUERY event's flags2.
const EXPLICIT_DEFAULTS_FOR_TIMESTAMP: u32 = 1 << 24;
const IF_EXISTS: u32 = 1 << 28;

/// The session's time zone.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Zone {
    /// Not logged, because the statement did not use it.
    #[default]
    Unused,
    /// Seconds east of UTC.
    Fixed(i32),
    /// It may have daylight saving time.
    Unknown,
}

#[derive(Debug, Clone, Default)]
pub struct Session {
    pub mariadb: bool,
    pub version: u32,
    pub lower_case_names: bool,
    /// The text is the result of `SHOW CREATE TABLE`.
    pub from_show_create: bool,
    /// The server may have written the text in that way, and not a client.
    pub may_be_printed: bool,
    pub database: String,
    pub sql_mode: u64,
    pub client_charset: &'static str,
    pub connection_charset: &'static str,
    pub server_collation: Collated,
    /// `collation_database`, which is logged only if the session has set it.
    pub database_collation: Option<Collated>,
    /// For the character sets whose default collation the session has logged.
    pub default_collations: Vec<Collated>,
    /// `explicit_defaults_for_timestamp` is off.
    pub legacy_timestamps: bool,
    /// MariaDB's `sql_if_exists`.
    pub if_exists: bool,
    pub cascades_fire_triggers: bool,
    pub zone: Zone,
    /// When the statement started, in microseconds since 1970.
    pub micros: i64,
    pub error: u16,
}

impl Session {
    pub fn of(context: &Context, statement: &Statement<'_>) -> Session {
        let vars = &statement.session;
        let charset = |id: Option<u16>| id.and_then(|id| charset_of_collation(id.into()));
        let flags = vars.flags2.filter(|_| context.mariadb);
        let mapped = vars.character_set_collations.iter().map(|&(_, collation)| collation);
        let defaults = mapped.chain(vars.default_collation_for_utf8mb4);
        Session {
            from_show_create: false,
            may_be_printed: may_be_printed(context, statement),
            database: statement.database.to_owned(),
            sql_mode: vars.sql_mode.unwrap_or(0),
            client_charset: charset(vars.charset.map(|set| set.client)).unwrap_or(""),
            connection_charset: charset(vars.charset.map(|set| set.connection)).unwrap_or(""),
            server_collation: vars
                .charset
                .map(|set| Collated::numbered(set.server))
                .unwrap_or_default(),
            database_collation: vars.collation_database.map(Collated::numbered),
            default_collations: defaults.map(Collated::numbered).collect(),
            legacy_timestamps: vars.explicit_defaults_for_timestamp == Some(false)
                || flags.is_some_and(|flags| flags & EXPLICIT_DEFAULTS_FOR_TIMESTAMP == 0),
            if_exists: flags.is_some_and(|flags| flags & IF_EXISTS != 0),
            cascades_fire_triggers: vars.enable_cascade_triggers == Some(true),
            zone: vars.time_zone.map_or(Zone::Unused, |name| {
                utc_offset(context, name).map_or(Zone::Unknown, Zone::Fixed)
            }),
            micros: i64::from(statement.seconds) * 1_000_000
                + i64::from(vars.microseconds.unwrap_or(0)),
            error: statement.error,
            ..Session::showing(context)
        }
    }

    /// The session in which `SHOW CREATE TABLE` is read.
    pub(crate) fn showing(context: &Context) -> Session {
        Session {
            mariadb: context.mariadb,
            version: context.version,
            lower_case_names: context.lower_case_names,
            from_show_create: true,
            client_charset: "utf8mb4",
            connection_charset: "utf8mb4",
            ..Session::default()
        }
    }

    /// For text that is Unicode already.
    pub fn lexer<'a>(&self, text: &'a str) -> Lexer<'a> {
        let (vars, flavor) = self.syntax();
        Lexer::in_session(text.as_bytes(), &vars, flavor)
    }

    pub fn statement<'a>(&self, text: &'a str) -> statement::Statement<'a> {
        let (vars, flavor) = self.syntax();
        statement::Statement::new(text.as_bytes(), &vars, flavor)
    }

    fn syntax(&self) -> (StatusVars<'static>, Flavor) {
        let vars = StatusVars { sql_mode: Some(self.sql_mode), ..StatusVars::default() };
        (vars, if self.mariadb { Flavor::Mariadb } else { Flavor::Mysql })
    }

    /// Whether one of these bits of `sql_mode` is set.
    pub fn has(&self, modes: u64) -> bool {
        self.sql_mode & modes != 0
    }

    /// A database's or table's name as the schema has it.
    pub fn fold(&self, name: &str) -> String {
        if self.lower_case_names { name.to_lowercase() } else { name.to_owned() }
    }

    pub fn table_name(&self, database: Option<&str>, name: &str) -> TableName {
        TableName { database: self.fold(database.unwrap_or(&self.database)), name: self.fold(name) }
    }
}

/// As for CREATE TABLE … SELECT, for LIKE a temporary table, and for MySQL's generated primary key. A dump has the same
/// text, but is atomic DDL with a transaction number.
fn may_be_printed(context: &Context, Statement { text, session, .. }: &Statement<'_>) -> bool {
    let is_from_client = match context.mariadb {
        true => session.mariadb_xid.is_some_and(|xid| xid != 0),
        false => {
            session.ddl_xid.is_some()
                && text.contains(" DEFAULT CHARSET=")
                && !text.contains("my_row_id")
        }
    };
    text.starts_with("CREATE ")
        && text.contains(" (\n  ")
        && (text.contains(" enum(") || text.contains(" set("))
        && !is_from_client
}

fn utc_offset(context: &Context, zone: &[u8]) -> Option<i32> {
    let zone = str::from_utf8(zone).ok()?.to_ascii_uppercase();
    match zone.as_str() {
        "SYSTEM" => context.system_utc_offset,
        "UTC" | "ETC/UTC" | "GMT" | "ETC/GMT" => Some(0),
        _ => {
            let (hours, minutes) = zone.strip_prefix(['+', '-'])?.split_once(':')?;
            let (hours, minutes) = (hours.parse::<u8>().ok()?, minutes.parse::<u8>().ok()?);
            let seconds = i32::from(hours) * 3600 + i32::from(minutes) * 60;
            Some(if zone.starts_with('-') { -seconds } else { seconds })
        }
    }
}
