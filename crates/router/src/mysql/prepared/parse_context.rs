//! The session state that decides what a prepared statement's text means. [pure]
//!
//! A server fixes the default database, `sql_mode` and character set when it prepares a statement. The router may
//! prepare it again later on another connection, so it switches that connection back for the moment.

use mysql_common::collations::{Collation, CollationId};
use plimsoll_mysql::protocol::server::command::INIT_DB;

use crate::mysql::backend::query;

/// The settings that change how the bytes of a statement are decoded.
pub const CHARSET_SETTINGS: [&str; 4] =
    ["names", "character_set_client", "character_set_connection", "collation_connection"];

/// The settings that MySQL builds into a statement's expressions when it prepares it.
pub const EXPRESSION_SETTINGS: [&str; 3] =
    ["div_precision_increment", "group_concat_max_len", "lc_time_names"];

const SAVED: [&str; 4] =
    ["sql_mode", "character_set_client", "character_set_results", "collation_connection"];

/// A session's parse context at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ParseContext {
    pub database: Option<Vec<u8>>,
    /// As the server last reported it.
    pub sql_mode: Option<String>,
    /// `character_set_client` as the server last reported it. Reveals changes that `charset_settings` lacks.
    pub charset: Option<String>,
    /// The session's [`CHARSET_SETTINGS`] in order, each preceded by a comma.
    pub charset_settings: Vec<u8>,
    /// The same for [`EXPRESSION_SETTINGS`].
    pub expression_settings: Vec<u8>,
}

/// Commands around a `COM_STMT_PREPARE`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Switch {
    pub before: Vec<Vec<u8>>,
    pub after: Vec<Vec<u8>>,
}

impl ParseContext {
    /// The bytes of memory that it uses.
    pub fn bytes(&self) -> usize {
        let mode = self.sql_mode.as_ref().map_or(0, String::len);
        let settings = self.charset_settings.len() + self.expression_settings.len();
        self.database.as_ref().map_or(0, Vec::len) + mode + settings
    }

    /// Switches a connection from `now` to this context and back. `collation` is the one that the session began
    /// with, unless that is the server's default.
    ///
    /// `None` if the session has dropped its default database since: no command returns to having none.
    pub fn switch(&self, now: &Self, collation: Option<u8>, attributes: bool) -> Option<Switch> {
        let mut switch = Switch::default();
        let mut settings: Vec<Vec<u8>> = Vec::new();
        if let Some(mode) = self.sql_mode.as_ref().filter(|_| self.sql_mode != now.sql_mode) {
            // The number also holds under EMPTY_STRING_IS_NULL.
            let mode = if mode.is_empty() { "0".to_owned() } else { format!("'{mode}'") };
            settings.push(format!("sql_mode={mode}").into_bytes());
        }
        if self.charset != now.charset || self.charset_settings != now.charset_settings {
            settings.push([initial_names(collation).as_bytes(), &self.charset_settings].concat());
        }
        let mut saved = SAVED.to_vec();
        if self.expression_settings != now.expression_settings {
            let defaults = EXPRESSION_SETTINGS.map(|name| format!("{name}=DEFAULT")).join(",");
            settings.push([defaults.as_bytes(), &self.expression_settings].concat());
            saved.extend(EXPRESSION_SETTINGS);
        }
        if !settings.is_empty() {
            let set = |list: &[u8]| query(&[b"SET ", list].concat(), attributes);
            let each = |one: fn(&&str) -> String| saved.iter().map(one).collect::<Vec<_>>();
            let save = each(|name| format!("@plimsoll_{name}=@@SESSION.{name}"));
            let restore = each(|name| format!("{name}=@plimsoll_{name}"));
            switch.before = vec![set(save.join(",").as_bytes()), set(&settings.join(&b','))];
            switch.after = vec![set(restore.join(",").as_bytes())];
        }
        // A statement that was prepared without a default database names all its databases.
        if let Some(then) = self.database.as_deref().filter(|_| self.database != now.database) {
            switch.before.push([&[INIT_DB], then].concat());
            switch.after.push([&[INIT_DB], now.database.as_deref()?].concat());
        }
        Some(switch)
    }
}

fn initial_names(collation: Option<u8>) -> String {
    let id = collation.map(|id| CollationId::from(u16::from(id)));
    match id.filter(|id| *id != CollationId::UNKNOWN_COLLATION_ID) {
        Some(id) => {
            let charset = Collation::resolve(id).charset;
            format!("NAMES {charset},collation_connection={}", id as u16)
        }
        None => "character_set_client=DEFAULT,collation_connection=DEFAULT".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_database(name: &str) -> ParseContext {
        ParseContext { database: Some(name.into()), ..ParseContext::default() }
    }

    #[test]
    fn only_what_differs_is_switched() {
        let (a, b, none) = (in_database("a"), in_database("b"), ParseContext::default());
        assert_eq!(a.switch(&a, None, false), Some(Switch::default()));
        assert_eq!(none.switch(&a, None, false), Some(Switch::default()));
        let both = Switch { before: vec![b"\x02a".into()], after: vec![b"\x02b".into()] };
        assert_eq!(a.switch(&b, None, false), Some(both));
        assert_eq!(a.switch(&none, None, false), None);
        let later = ParseContext { charset_settings: b",NAMES cp1251".into(), ..a.clone() };
        let switch = a.switch(&later, Some(8), false).unwrap();
        assert_eq!(switch.before[1], b"\x03SET NAMES latin1,collation_connection=8");
    }
}
