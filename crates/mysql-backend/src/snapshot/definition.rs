//! Reads one object's definition in the snapshot's session.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use plimsoll_mysql::server::{Row, Session};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Error;

/// Releases the metadata locks that the snapshot's transaction has taken.
pub(super) const RELEASE: &str = "ROLLBACK TO SAVEPOINT plimsoll_snapshot";

/// How much of the catalog is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contents {
    /// Databases and tables.
    Tables,
    /// The same while DDL may run. A table that it names may be missing, or have any of its definitions.
    ChangingTables,
    /// Also views, stored programs, accounts and time zones.
    Everything,
}

/// Bytes in any character set. Base64 in JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Blob(pub Vec<u8>);

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Blob, D::Error> {
        let text = String::deserialize(deserializer)?;
        STANDARD.decode(text).map(Blob).map_err(serde::de::Error::custom)
    }
}

/// `None` if the object is gone, and that may happen.
pub(super) fn unless_gone<T>(
    read: Result<T, Error>,
    contents: Contents,
) -> Result<Option<T>, Error> {
    match read {
        Err(Error::Changed(_)) if contents == Contents::ChangingTables => Ok(None),
        read => read.map(Some),
    }
}

/// The row of `SHOW CREATE kind name`, and the statement in its `column`.
pub(super) async fn show_create(
    session: &mut Session,
    kind: &str,
    name: &str,
    column: usize,
) -> Result<(Row, Blob), Error> {
    let what = format!("{} {name}", kind.to_lowercase());
    let row = session.row(format!("SHOW CREATE {kind} {name};{RELEASE}")).await;
    let mut row = row.map_err(|error| Error::reading(&what, error))?;
    let definition = row.get_mut(column).and_then(Option::take).ok_or_else(|| {
        Error::Refused(format!("the agent's account may not see the definition of {what}"))
    })?;
    Ok((row, Blob(definition)))
}
