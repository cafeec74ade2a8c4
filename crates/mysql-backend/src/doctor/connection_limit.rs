//! Whether the agent's account may open as many connections as a source needs.

use plimsoll_mysql::server::{Error, Flavor, Session};

use super::finding::{Finding, Verdict};

/// A source's agent holds seven, and needs one more to make the server writable.
const NEEDED: u32 = 8;

/// A finding if the connection limit of this session's account is too low.
pub async fn connection_limit(session: &mut Session) -> Result<Option<Finding>, Error> {
    // A session has its account's limit, or else the global one, from which MariaDB exempts administrators.
    let sql = match session.flavor() {
        Flavor::Mysql => "SELECT @@max_user_connections",
        Flavor::Mariadb => "SELECT NULLIF(@@max_user_connections, @@GLOBAL.max_user_connections)",
    };
    let limit = session.value(sql).await?.and_then(|limit| limit.parse().ok());
    Ok(limit.filter(|limit| (1..NEEDED).contains(limit)).map(|limit: u32| {
        let what = format!(
            "max_user_connections allows this account {limit} connections, but a source's agent needs at least {NEEDED}"
        );
        let fix = "ALTER USER ... WITH MAX_USER_CONNECTIONS 100, for each of the agent's accounts";
        Finding::new("connection_limit", Verdict::Wrong, what).by_hand(fix)
    }))
}
