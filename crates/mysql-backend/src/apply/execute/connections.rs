//! How many further sessions the applier may open, without taking the connections that clients need.

use plimsoll_mysql::server::{Error, Session, text};

use crate::apply::position::lock::SESSIONS_MAX;

/// Each kind of further session takes at most this fraction of the free connections.
const CONNECTIONS_FRACTION: u64 = 4;
const ACCOUNT_CONNECTIONS: &str = "SELECT COUNT(*) FROM information_schema.PROCESSLIST \
    WHERE USER = (SELECT USER FROM information_schema.PROCESSLIST WHERE ID = CONNECTION_ID())";

/// A limit on connections, and how many count against it.
#[derive(Debug, Clone, Copy)]
struct Connections {
    limit: u64,
    open: u64,
}

/// Under the server's limit and that of the agent's account. `own` of the open connections are such sessions already.
pub async fn allowed(session: &mut Session, own: u64) -> Result<usize, Error> {
    let number = |row: &_, at| text(row, at).parse::<u64>().unwrap_or(0);
    // In a session, `max_user_connections` is the account's own limit if it has one, and otherwise the global one.
    let limits = session.row("SELECT @@max_connections, @@max_user_connections").await?;
    let open = number(&session.row("SHOW GLOBAL STATUS LIKE 'Threads_connected'").await?, 1);
    let mut account = None;
    if let limit @ 1.. = number(&limits, 1) {
        let open = number(&session.row(ACCOUNT_CONNECTIONS).await?, 0);
        account = Some(Connections { limit, open });
    }
    Ok(sessions(Connections { limit: number(&limits, 0), open }, account, own))
}

fn sessions(server: Connections, account: Option<Connections>, own: u64) -> usize {
    let free = |of: Connections| of.limit.saturating_sub(of.open.saturating_sub(own));
    let free = free(server).min(account.map_or(u64::MAX, free));
    usize::try_from(free / CONNECTIONS_FRACTION).unwrap_or(usize::MAX).min(SESSIONS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_connections_are_left_to_others() {
        let server = |open| Connections { limit: 151, open };
        let alone = [5, 130, 148, 200].map(|open| sessions(server(open), None, 0));
        assert_eq!(alone, [16, 5, 0, 0]);
        assert_eq!(sessions(server(135), None, 5), 5, "its own sessions count as free");
        for (limit, open, own, expected) in
            [(20, 4, 0, 4), (20, 8, 4, 4), (6, 4, 0, 0), (999, 4, 0, 16)]
        {
            let account = Some(Connections { limit, open });
            assert_eq!(sessions(server(open), account, own), expected, "{open} of {limit}");
        }
    }
}
