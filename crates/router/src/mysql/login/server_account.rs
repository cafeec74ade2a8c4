//! A login with an account on the servers (`router.server_accounts`). `access` judges the client's own address and TLS.
//! Then a server decides, so its locks, expiry and limits on failed logins apply.
//!
//! The router must be able to repeat the login at any server. For `mysql_native_password` it recovers the password's
//! SHA-1 from the client's proof and the stored hash, which an agent reads. For any other plugin it asks for the
//! password itself, under TLS or RSA, as a server does whose cache lacks the account.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_mysql::access::{Accounts, Admission, Client};
use plimsoll_mysql::protocol;
use plimsoll_mysql::protocol::login::sha1;
use plimsoll_mysql::protocol::server::handshake::{AuthExchange, Credential, recover};
use plimsoll_node::config::Secret;
use plimsoll_node::explain::Code;
use tokio::time::{Instant, timeout};

use super::{LoginAttempt, Refused, refuse};
use crate::mysql::accounts::users::{Accepted, User};
use crate::mysql::backend::Backend;
use crate::mysql::catalog::CACHED_FOR;
use crate::mysql::error::{CHECKING_LOGIN, Error};

/// For each server, before the next is asked.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// Too many connections; shutdown in progress. Another server may still answer.
const NOT_NOW: [u16; 2] = [1040, 1053];
const NO_AGENT: Error = Error::Handshake {
    what: "no upgraded agent answers, so the router cannot look the account up; check `plimsoll status`",
};

impl LoginAttempt<'_> {
    /// `proof` is one that was made for the greeting's plugin.
    pub(super) async fn check_server_account(
        &self,
        auth: &mut AuthExchange<'_>,
        name: &str,
        proof: Option<Vec<u8>>,
    ) -> Result<User, Refused> {
        let (began, is_mariadb) = (Instant::now(), self.profile.is_mariadb());
        let known = self.shared.connector.users.accepted(name).map(|known| known.user.credential());
        let known = known.filter(|known| *known != Credential::Password(Secret::new("")));
        let accounts =
            match self.shared.connector.directory.last(name, self.from).filter(|_| known.is_some())
            {
                Some(last) => Some(last),
                None => self.accounts(name, began).await,
            };
        let is_native = match (&accounts, &known) {
            (Some(accounts), _) => accounts.takes_native(&self.addresses(accounts), is_mariadb),
            (None, Some(known)) => matches!(known, Credential::Sha1(_)),
            (None, None) => is_mariadb,
        };
        let proof = auth.proof(is_native, proof).await?;
        let credential = match known.clone() {
            _ if proof.is_empty() || proof == [0] => Some(Credential::Password(Secret::new(""))),
            Some(Credential::Password(known))
                if auth.holds_sha2(&proof, known.reveal().as_bytes()) =>
            {
                Some(Credential::Password(known))
            }
            Some(Credential::Sha1(known))
                if is_native && recover(&proof, &auth.nonce, &sha1(&known.0)).is_some() =>
            {
                Some(Credential::Sha1(known))
            }
            _ if is_native => {
                let accounts =
                    self.accounts(name, began).await.ok_or(refuse(auth.sequence, NO_AGENT))?;
                auth.after_native(&proof, &accounts, &self.shared.rsa_key).await?
            }
            _ => auth.password(&self.shared.rsa_key).await?,
        };
        let Some(credential) = credential else {
            return Err(refuse(auth.sequence, self.denied(name, true)));
        };
        let client =
            Client { address: self.from, is_secure: auth.is_secure(), credential: &credential };
        let is_known = known.as_ref() == Some(&credential);
        self.judge(name, &client, is_known, began)
            .await
            .map_err(|error| refuse(auth.sequence, error))
    }

    async fn accounts(&self, name: &str, since: Instant) -> Option<Arc<Accounts>> {
        self.shared.connector.directory.read(&self.shared.fleet, name, self.from, since).await
    }

    /// The addresses whose accounts must accept the client's credential.
    fn addresses(&self, accounts: &Accounts) -> Vec<std::net::IpAddr> {
        let Some(own) = accounts.list.as_ref().and_then(|list| list.asker) else {
            return Vec::new();
        };
        let client =
            self.shared.config.match_client_address.then(|| Client::seen_as(self.from, own));
        client.into_iter().chain([own]).collect()
    }

    /// If a server `is_known` to have accepted the credential, asking it again can lock nothing, and need not wait.
    async fn judge(
        &self,
        name: &str,
        client: &Client<'_>,
        is_known: bool,
        began: Instant,
    ) -> Result<User, Error> {
        let user = User::of_server_account(name, client.credential.clone(), client.is_secure);
        let (admission, verified) = if is_known {
            let (admission, verified) =
                tokio::join!(self.admission(name, client, began), self.verify(user));
            (admission?, verified)
        } else {
            (self.admission(name, client, began).await?, self.verify(user).await)
        };
        let verified =
            match verified {
                // The server's message would name the router's address, which the account admits.
                Err(Error::Server {
                    source: protocol::Error::Server { code: 1045, .. }, ..
                }) if self.shared.config.match_client_address => None,
                verified => verified?,
            };
        let is_in_reach = |account: &[u8]| {
            self.shared.config.match_client_address
                || !is_local(account)
                || self.from.to_canonical().is_loopback()
        };
        match verified {
            Some(login) if admission.allows(&login.account) && is_in_reach(&login.account) => {
                Ok(login.user.admitted(admission))
            }
            _ => {
                Err(self.denied(name, *client.credential != Credential::Password(Secret::new(""))))
            }
        }
    }

    /// A refusal never rests on a cached list, so that a new account works at once.
    async fn admission(
        &self,
        name: &str,
        client: &Client<'_>,
        began: Instant,
    ) -> Result<Admission, Error> {
        let by_address = self.shared.config.match_client_address;
        let decide = async |since| {
            let accounts = self.accounts(name, since).await?;
            let list = accounts.list.as_ref()?;
            Some(if by_address {
                list.admit(client, list.asker?)
            } else {
                list.admit_any_address(client, list.asker?)
            })
        };
        let mut decision = decide(began.checked_sub(CACHED_FOR).unwrap_or(began)).await;
        if matches!(decision, Some(Err(_))) {
            decision = decide(began).await.or(decision);
        }
        match decision {
            Some(Ok(admission)) => Ok(admission),
            None if by_address => Err(NO_AGENT),
            None => Ok(Admission::default()),
            Some(Err(refusal)) => {
                tracing::info!(from = %self.from, user = ?name, reason = %refusal.reason, "a client's account does not admit it");
                let (code, state) = refusal.number(self.profile.is_mariadb());
                let message = format!("{} ({})", refusal.message(name, client), Code::ROUTER_LOGIN);
                let source = protocol::Error::Server {
                    during: CHECKING_LOGIN,
                    code,
                    state: state.to_owned(),
                    message,
                };
                Err(Error::Server { server: "the router".to_owned(), source })
            }
        }
    }

    /// Logs in at the source, or else at a replica. `None` for an account that the router cannot use.
    pub(super) async fn verify(&self, user: User) -> Result<Option<Accepted>, Error> {
        let (users, fleet) = (&self.shared.connector.users, &self.shared.fleet);
        let known = users.accepted(&user.name).filter(|known| known.user == user);
        if known.as_ref().is_some_and(|known| known.at.elapsed() < CACHED_FOR) {
            return Ok(known);
        }
        let source = fleet.source();
        let others = fleet.targets().into_iter().filter(|(_, usable)| *usable);
        let others =
            others.map(|(target, _)| target).filter(|one| source.as_ref().ok() != Some(one));
        let mut failure = None;
        for target in source.iter().cloned().chain(others).collect::<Vec<_>>() {
            let at = Instant::now();
            let answer = timeout(
                ANSWER_WITHIN,
                fleet.watch_login(Box::pin(Backend::account_of(
                    &self.shared.connector,
                    &target,
                    &user,
                ))),
            )
            .await;
            let error =
                match answer.unwrap_or(Err(protocol::Error::Closed { during: "logging in" })) {
                    Ok(account) => {
                        let login = Admission::default().allows(&account).then_some(Accepted {
                            user,
                            at,
                            account,
                        });
                        return Ok(login.inspect(|login| users.accept(login.clone())));
                    }
                    Err(error) => error,
                };
            let is_final = match error {
                protocol::Error::Plugin { .. } | protocol::Error::ClearPassword { .. } => {
                    users.forget(&user);
                    return Ok(None);
                }
                protocol::Error::Server { code, .. } => !NOT_NOW.contains(&code),
                _ => false,
            };
            let error = Error::Server { server: target.name.to_string(), source: error };
            if is_final {
                users.forget(&user);
                return Err(error);
            }
            failure = failure.or(Some(error));
        }
        // Its first command waits for a server, which then checks the login.
        match (known, failure.or(source.err().map(Error::Unserved))) {
            (None, Some(error)) => Err(error),
            (known, _) => Ok(known),
        }
    }
}

/// Whether `user@host` is only for the server's own host.
fn is_local(account: &[u8]) -> bool {
    let host = account.rsplit(|byte| *byte == b'@').next().unwrap_or_default();
    host == b"localhost" || host == b"::1" || host.starts_with(b"127.")
}

#[cfg(test)]
mod tests {
    use mysql_common::auth::plugins::mysql_native_password::scramble_native;
    use plimsoll_node::config::PasswordSha1;

    use super::*;

    #[test]
    fn the_sha1_is_recovered_only_from_a_right_proof() {
        let (nonce, once) = ([b'n'; 20], sha1(b"secret"));
        let proof = |password: &[u8]| scramble_native(&nonce, password).unwrap();
        assert_eq!(recover(&proof(b"secret"), &nonce, &sha1(&once)), Some(PasswordSha1(once)));
        assert_eq!(recover(&proof(b"other"), &nonce, &sha1(&once)), None);
        assert_eq!(recover(&proof(b"secret")[1..], &nonce, &sha1(&once)), None);
    }

    #[test]
    fn local_accounts_are_recognized() {
        let accounts = ["root@localhost", "a@b@127.0.0.1", "app@%", "localhost@10.%"];
        let expected = [true, true, false, false];
        assert_eq!(accounts.map(|account| is_local(account.as_bytes())), expected);
    }
}
