//! A virtual column such as `DATE(created)` depends on the session's time zone, so it is read in the server's default one.

use plimsoll_mysql::server::{self, Session};

use super::quoted;

/// What decides the time zone in which a table is read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Zone {
    /// Each TIMESTAMP column's name, and its digits such as `(6)`.
    pub(super) timestamps: Vec<(String, String)>,
    /// The expressions of the virtual columns, in lower case.
    expressions: Vec<String>,
    pub(super) is_default: bool,
}

impl Zone {
    pub(super) fn note_column(
        &mut self,
        name: &str,
        column_type: &str,
        virtual_as: Option<&String>,
    ) {
        if let Some(rest) = column_type.strip_prefix("timestamp") {
            // MariaDB may add a comment on the storage format.
            let digits = rest.split(' ').next().unwrap_or_default();
            self.timestamps.push((name.to_owned(), digits.to_owned()));
        }
        // A virtual TIMESTAMP converts from local time.
        self.expressions
            .extend(virtual_as.map(|sql| format!("{} {sql}", quoted(name)).to_lowercase()));
    }

    pub(super) fn matters(&self) -> bool {
        let names: Vec<String> =
            self.timestamps.iter().map(|(name, _)| quoted(name).to_lowercase()).collect();
        let mut words = names.iter().map(String::as_str).chain([
            "from_unixtime",
            "unix_timestamp",
            "time_zone",
            "now(",
            "curdate(",
            "curtime(",
            "current_",
        ]);
        words.any(|word| self.expressions.iter().any(|sql| sql.contains(word)))
    }

    /// `was_default` tracks the session's time zone.
    pub(super) async fn enter(
        &self,
        session: &mut Session,
        was_default: &mut bool,
    ) -> Result<(), server::Error> {
        if std::mem::replace(was_default, self.is_default) != self.is_default {
            let zone = if self.is_default { "@@GLOBAL.time_zone" } else { "'+00:00'" };
            session.execute(format!("SET time_zone={zone}")).await?;
        }
        Ok(())
    }
}
