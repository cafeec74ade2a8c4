//! The privileges that a server holds in memory, which its grant tables can differ from.

use plimsoll_mysql::server::{Error, Session, text};
use plimsoll_mysql::sql::quoted;

/// A statement that changes one row of a grant table to what is in force, and the statement that undoes it.
pub type Correction = (String, String);

/// Versions differ in how they quote the accounts in SHOW GRANTS.
pub fn unquoted(text: &str) -> String {
    text.replace(['\'', '`', '\\'], "")
}

/// A MariaDB role has no host.
pub fn account(user: &str, host: &str) -> String {
    if host.is_empty() { quoted(user) } else { format!("{}@{}", quoted(user), quoted(host)) }
}

/// The privileges in force. An account that does not exist has none.
pub async fn grants(session: &mut Session, account: &str) -> Result<Vec<String>, Error> {
    match session.rows(format!("SHOW GRANTS FOR {account}")).await {
        Err(error) if error.number().is_some() => Ok(Vec::new()),
        rows => Ok(rows?.iter().map(|row| text(row, 0)).collect()),
    }
}
