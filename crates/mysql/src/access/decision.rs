//! Whether to ask the server about a client's login, given that it will see our address (I30). [pure]

use std::net::IpAddr;

use super::{Account, AccountList, first};
use crate::protocol::server::handshake::Credential;

pub struct Client<'a> {
    pub address: IpAddr,
    /// It uses TLS.
    pub is_secure: bool,
    pub credential: &'a Credential,
}

/// The server's answer to our login holds for the client too.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Admission {
    /// The server must choose one of the accounts with these hosts. `None` if any is right.
    pub hosts: Option<Vec<String>>,
    /// We log in to another account than the client would, with the same password and privileges.
    pub is_substitute: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    #[error("no account with this name admits the client's address")]
    NoAccount,
    #[error("the password is wrong")]
    Password,
    #[error("the account is locked")]
    Locked,
    #[error("the password has expired; change it at the source")]
    Expired,
    #[error("the account requires TLS; connect with TLS")]
    NeedsTls,
    #[error("the account requires a client certificate or a cipher, which is not supported")]
    Certificate,
    #[error("the account's authentication plugin {0} is not supported")]
    Plugin(String),
    #[error(
        "the account for this address is not known, because DNS does not answer or more than 64 accounts match"
    )]
    Unresolved,
    #[error(
        "the server sees Plimsoll's address {own}, which the account for '{host}' does not admit; create the same account for that address"
    )]
    NoOwnAccount { host: String, own: IpAddr },
    #[error(
        "the server sees Plimsoll's address {own}, and that address has {what} than yours, whose account is for '{host}'; make the accounts equal"
    )]
    Differs { host: String, own: IpAddr, what: &'static str },
    #[error(
        "the server sees Plimsoll's address {own}, so it could not count failed logins for the account for '{host}'; use one account for both addresses"
    )]
    CountsFailures { host: String, own: IpAddr },
    #[error(
        "several accounts fit your address equally well, and a login from Plimsoll's address {own} does not show which the server would choose; make the accounts equal"
    )]
    Ambiguous { own: IpAddr },
}

#[derive(Debug, Clone)]
pub struct Refusal {
    pub reason: Reason,
    /// Whether the client may be given the reason. A server does not reveal its accounts to a client with a wrong
    /// password.
    pub may_disclose: bool,
}

impl Refusal {
    fn silent(reason: Reason) -> Refusal {
        Refusal { reason, may_disclose: false }
    }

    /// The error number and SQLSTATE that a server would send.
    pub fn number(&self, is_mariadb: bool) -> (u16, &'static str) {
        match self.reason {
            Reason::Locked if self.may_disclose => (if is_mariadb { 4151 } else { 3118 }, "HY000"),
            Reason::Expired if self.may_disclose => (1862, "HY000"),
            _ => (1045, "28000"),
        }
    }

    /// The text for the client.
    pub fn message(&self, user: &str, client: &Client<'_>) -> String {
        let denied =
            format!("Access denied for user '{user:.128}'@'{}'", client.address.to_canonical());
        match client.credential {
            _ if self.may_disclose => format!("{denied}: {}", self.reason),
            Credential::Password(none) if none.reveal().is_empty() => {
                format!("{denied} (using password: NO)")
            }
            _ => format!("{denied} (using password: YES)"),
        }
    }
}

impl Admission {
    /// `account` is the server's `CURRENT_USER()`. The anonymous account admits any name, and is never right.
    pub fn allows(&self, account: &[u8]) -> bool {
        let account = String::from_utf8_lossy(account);
        let host =
            account.rsplit_once('@').filter(|(name, _)| !name.is_empty()).map(|(_, host)| host);
        // MariaDB shows an empty host as `%`.
        let is_listed = |host| {
            self.hosts.as_ref().is_none_or(|all| {
                all.iter().any(|one| one == host || one.is_empty() && host == "%")
            })
        };
        host.is_some_and(is_listed)
    }
}

impl Client<'_> {
    /// The client's address as the server would see it. A client on our host would reach another host from our
    /// address.
    pub fn seen_as(address: IpAddr, own: IpAddr) -> IpAddr {
        let (address, own) = (address.to_canonical(), own.to_canonical());
        if address.is_loopback() && !own.is_loopback() { own } else { address }
    }
}

impl AccountList {
    /// Admits the client if the server would, with the same privileges. `own` is the address from which we log in.
    ///
    /// # Errors
    /// The server would refuse the client, or its answer to our login would be inconclusive.
    pub fn admit(&self, client: &Client<'_>, own: IpAddr) -> Result<Admission, Refusal> {
        let address = Client::seen_as(client.address, own);
        let (Some(theirs), Some(ours)) = (self.matching(address), self.matching(own)) else {
            return Err(Refusal { reason: Reason::Unresolved, may_disclose: true });
        };
        let (chosen, used) = (first(&theirs), first(&ours));
        let Some(account) = chosen.first().filter(|account| !account.is_anonymous) else {
            return Err(Refusal::silent(Reason::NoAccount));
        };
        check_plugins(chosen)?;
        let has_other =
            address != own.to_canonical() && (self.accounts.len() > 1 || !self.is_complete);
        let hosts = has_other.then(|| used.iter().map(|one| one.host.text.clone()).collect());
        let has_same_objects = object_grants(&theirs) == object_grants(&ours);
        if chosen == used && has_same_objects {
            return Ok(Admission { hosts, is_substitute: false });
        }
        let host = account.host.text.clone();
        let differs = |what| Reason::Differs { host: host.clone(), own, what };
        // No answer may depend on the password then, or passwords could be tried without limit.
        let counts_failures = chosen.iter().any(|one| one.counts_failures);
        let takes_password =
            |one: &&Account| counts_failures || self.has_password(one, client.credential);
        if !chosen.iter().any(takes_password) {
            return Err(Refusal::silent(Reason::Password));
        }
        let is_open = |one: &&Account| takes_password(one) && obstacle(one, client).is_none();
        let reason = if chosen.len() > 1 && !chosen.iter().all(is_open) {
            Reason::Ambiguous { own }
        } else if let Some(reason) = obstacle(account, client) {
            reason
        } else if used.iter().all(|one| one.is_anonymous) {
            Reason::NoOwnAccount { host, own }
        } else if !has_same_objects
            || chosen.iter().chain(used).any(|one| one.global_grants != account.global_grants)
        {
            differs("other privileges or limits")
        } else if counts_failures {
            Reason::CountsFailures { host, own }
        } else if !used.iter().all(|one| self.has_password(one, client.credential)) {
            differs("another password")
        } else if used.iter().any(|one| obstacle(one, client).is_some()) {
            differs("another lock, expiry or TLS requirement")
        } else {
            return Ok(Admission { hosts, is_substitute: true });
        };
        Err(Refusal { reason, may_disclose: true })
    }

    /// Admits the client to our account from any address, unless its own account is locked or requires TLS, or the
    /// server would certainly refuse our login.
    pub fn admit_any_address(
        &self,
        client: &Client<'_>,
        own: IpAddr,
    ) -> Result<Admission, Refusal> {
        let Some(ours) = self.matching(own) else { return Ok(Admission::default()) };
        let theirs = self.matching(Client::seen_as(client.address, own)).unwrap_or_default();
        let (chosen, used) = (first(&theirs), first(&ours));
        if self.is_complete && self.is_empty() {
            return Err(Refusal::silent(Reason::NoAccount));
        }
        check_plugins(used)?;
        let others = chosen.iter().filter(|one| !one.is_anonymous && !used.contains(one));
        match others
            .filter_map(|one| obstacle(one, client))
            .find(|reason| *reason != Reason::Expired)
        {
            Some(reason) => {
                let may_disclose = chosen
                    .iter()
                    .any(|one| one.counts_failures || self.has_password(one, client.credential));
                Err(Refusal { reason, may_disclose })
            }
            None => Ok(Admission::default()),
        }
    }
}

/// The server would count our aborted login against this host (`max_connect_errors`).
fn check_plugins(accounts: &[&Account]) -> Result<(), Refusal> {
    match accounts.first().filter(|_| !accounts.iter().any(|one| one.has_known_plugin())) {
        Some(account) => Err(Refusal::silent(Reason::Plugin(account.plugin.clone()))),
        None => Ok(()),
    }
}

/// What keeps a client with the right password out of an account.
fn obstacle(account: &Account, client: &Client<'_>) -> Option<Reason> {
    match account.ssl_type.as_str() {
        _ if account.is_locked => Some(Reason::Locked),
        "ANY" if !client.is_secure => Some(Reason::NeedsTls),
        "" | "ANY" => account.is_expired.then_some(Reason::Expired),
        _ => Some(Reason::Certificate),
    }
}

/// The server looks these privileges up by address again, so they can come from any account that matches.
fn object_grants<'a>(matching: &[&'a Account]) -> Vec<&'a str> {
    let mut distinct = Vec::new();
    for grants in matching.iter().map(|account| account.object_grants.as_str()) {
        if !grants.is_empty() && !distinct.contains(&grants) {
            distinct.push(grants);
        }
    }
    distinct
}
