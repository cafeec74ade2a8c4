//! Checks that other members' agents have an account at this server. They log in to see whether a
//! source whose agent has died still commits.

use plimsoll_node::address::{host, is_loopback};

use crate::doctor::{Finding, Verdict};
use crate::explain::Code;
use crate::server::{Session, quote, text};

/// `listen` is the agent's address. An account that may not read `mysql.user` gets no finding here:
/// the privilege check reports it.
pub(super) async fn check(session: &mut Session, user: &str, listen: &str) -> Option<Finding> {
    let sql = format!("SELECT Host FROM mysql.user WHERE User = {}", quote(user));
    let hosts: Vec<String> = session.rows(sql).await.ok()?.iter().map(|row| text(row, 0)).collect();
    finding(user, &hosts, listen)
}

fn finding(user: &str, hosts: &[String], listen: &str) -> Option<Finding> {
    let own = host(listen);
    // An agent that listens on loopback has all other members on its own host.
    if is_loopback(own) || hosts.iter().any(|host| !is_loopback(host) && host != own) {
        return None;
    }
    let what = format!(
        "the account {user} can log in only from this host: if this server is the source and only \
         its agent dies, there is no automatic failover"
    );
    let fix = format!(
        "on the source, run CREATE USER '{user}'@'HOSTS' IDENTIFIED BY '...' for the other members' \
         hosts, with the same password and no privileges"
    );
    Some(
        Finding::new("remote_login", Verdict::Warning, what)
            .code(Code::SOURCE_MAY_COMMIT)
            .by_hand(fix),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_for_this_host_alone_is_a_warning() {
        for (hosts, listen, warns) in [
            (&["localhost", "127.0.0.1", "::1"][..], "0.0.0.0:7001", true),
            (&["localhost", "10.0.0.1"], "10.0.0.1:7001", true),
            (&["localhost", "10.0.0.%"], "10.0.0.1:7001", false),
            (&["%"], "db1:7001", false),
            (&["localhost"], "[::1]:7001", false),
        ] {
            let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
            assert_eq!(finding("plimsoll", &hosts, listen).is_some(), warns, "{hosts:?} {listen}");
        }
    }
}
