//! Who may log in through the router or a binlog port (I30).
//!
//! A server chooses the account by the address that it sees, which is ours and not the client's. `read` lists the
//! accounts with one user name, `host` orders and matches them as the server does, and `decision` compares the client's
//! account with ours. `password` checks a password against an account at which we cannot log in.
//! `native_login` recovers a credential from a native proof.

mod decision;
mod host;
mod names;
mod native_login;
mod password;
mod read;
mod spare;

use std::net::IpAddr;
use std::sync::Mutex;

use serde::{Deserialize, Serialize};

pub use self::decision::{Admission, Client, Reason, Refusal};
use self::host::{Host, Peer};
pub use self::read::{common_hosts, read};
use crate::protocol::server::handshake::Credential;
pub use spare::Spare;

/// How the accounts with one user name authenticate. An agent sends this in reply to a router's inquiry.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Accounts {
    /// The stored hashes of those with `mysql_native_password`.
    pub native_hashes: Vec<[u8; 20]>,
    /// One has another plugin that takes a password.
    pub needs_password: bool,
    /// One has both, so a password that fails the first may be right for the second.
    pub has_second_method: bool,
    /// `None` if no address was asked about.
    pub list: Option<AccountList>,
}

/// The accounts with one user name and the anonymous ones, in the order in which the server tries them.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AccountList {
    accounts: Vec<Account>,
    /// The addresses that were asked about, except those whose name is not known.
    peers: Vec<Peer>,
    /// It holds for all addresses. Otherwise it has only the accounts that match one of `peers`.
    pub is_complete: bool,
    /// `skip_name_resolve` is off.
    resolves_names: bool,
    /// The address that the inquiry came from.
    pub asker: Option<IpAddr>,
    /// The hashes that a credential has matched. A salted one takes milliseconds to check.
    #[serde(skip)]
    matched: Mutex<Vec<(String, Credential)>>,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Account {
    host: Host,
    is_anonymous: bool,
    /// The server takes the lowest that matches. Among equal ones, its choice is not known.
    rank: usize,
    plugin: String,
    /// In hex. MySQL keeps up to two.
    hashes: Vec<String>,
    /// MariaDB's `IDENTIFIED VIA ... OR ...`: the plugin and the hash of each further method.
    other_methods: Vec<(String, String)>,
    is_locked: bool,
    is_expired: bool,
    /// The server locks it after failed logins.
    counts_failures: bool,
    /// As in `mysql.user`: empty, `ANY`, `X509` or `SPECIFIED`.
    ssl_type: String,
    /// A digest of its global privileges, roles and resource limits.
    global_grants: String,
    /// A digest of its privileges on databases, tables and routines. Empty if it has none.
    object_grants: String,
}

impl Accounts {
    /// Whether the accounts for these addresses log in by `mysql_native_password`. An unknown name gets the flavor's
    /// usual plugin.
    pub fn takes_native(&self, addresses: &[IpAddr], is_mariadb: bool) -> bool {
        let chosen = self.list.iter().flat_map(|list| {
            addresses
                .iter()
                .filter_map(|address| list.matching(*address))
                .flat_map(|all| first(&all).to_vec())
        });
        let chosen: Vec<&Account> = chosen.collect();
        let has_hash = !self.native_hashes.is_empty();
        match (chosen.is_empty(), is_mariadb) {
            (true, true) => has_hash || !self.needs_password,
            (true, false) => has_hash && !self.needs_password,
            (false, _) => {
                (is_mariadb || has_hash) && !chosen.iter().any(|one| one.needs_password())
            }
        }
    }
}

impl AccountList {
    /// Whether the name has no account.
    pub fn is_empty(&self) -> bool {
        self.accounts.iter().all(|account| account.is_anonymous)
    }

    /// Whether failed logins can lock one of the accounts.
    pub fn counts_failures(&self) -> bool {
        self.accounts.iter().any(|account| account.counts_failures)
    }

    /// Whether a login from `address` cannot bring an account closer to being locked.
    pub fn is_safe_to_try(&self, address: IpAddr, credential: &Credential) -> bool {
        let matching = self.matching(address);
        let all: Vec<&Account> = self.accounts.iter().collect();
        let candidates = matching.as_deref().map_or(&all[..], first);
        candidates.iter().all(|one| !one.counts_failures || self.has_password(one, credential))
    }

    /// `None` if the list does not cover this address.
    fn matching(&self, address: IpAddr) -> Option<Vec<&Account>> {
        let address = address.to_canonical();
        let peer = match self.peers.iter().find(|peer| peer.address == address) {
            Some(peer) => peer.clone(),
            None if self.is_complete => Peer::without_lookup(address, self.resolves_names),
            None => return None,
        };
        Some(self.accounts.iter().filter(|account| account.host.matches(&peer)).collect())
    }
}

/// The best-ranked of the `matching` accounts, among which the server chooses.
fn first<'a, 'b>(matching: &'a [&'b Account]) -> &'a [&'b Account] {
    matching.chunk_by(|one, next| one.rank == next.rank).next().unwrap_or_default()
}

/// The bytes as an agent's answer, and as the host, the hash and the grants of an account.
pub fn fuzz(bytes: &[u8]) {
    let credential = Credential::Password(plimsoll_node::config::Secret::new("p"));
    let address = IpAddr::from([10, 0, 0, 1]);
    if let Ok(accounts) = serde_json::from_slice::<Accounts>(bytes) {
        accounts.takes_native(&[address], true);
        let client = Client { address, is_secure: false, credential: &credential };
        for list in accounts
            .list
            .iter()
            .filter(|list| list.accounts.iter().all(|one| one.methods().next().is_none()))
        {
            drop((
                list.admit(&client, [10, 0, 0, 2].into()),
                list.admit_any_address(&client, address),
            ));
        }
    }
    let text = String::from_utf8_lossy(bytes);
    for rules in [host::Rules::Mariadb, host::Rules::Mysql, host::Rules::Original] {
        let host = Host::new(&text, rules);
        let _ = (
            host.matches(&Peer::without_lookup(address, true)),
            host.needs_name(),
            host.order(false, rules),
        );
    }
    let _ = (password::Salted::parse(bytes), read::without_grantee(&text, "u", "h"));
    drop(read::other_methods(&text));
}
