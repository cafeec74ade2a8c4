//! The users that may log in at the router, and the accounts that they use at the servers.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard};

use plimsoll_mysql::access::Admission;
use plimsoll_mysql::protocol::server::handshake::Credential;
use plimsoll_node::config::{PasswordSha1, RouterUser, Secret, ServerConfig, TlsMode};
use tokio::time::Instant;

use crate::fleet::Target;
use crate::mutex::lock;

#[derive(Debug, Clone, Eq)]
pub struct User(Arc<Login>, Option<Arc<Admission>>);

/// The same login, whichever client it is for.
impl PartialEq for User {
    fn eq(&self, other: &User) -> bool {
        self.0 == other.0
    }
}

#[derive(Debug, PartialEq, Eq)]
struct Login {
    user: RouterUser,
    /// In place of the passwords.
    sha1: Option<PasswordSha1>,
    is_server_account: bool,
    /// Whether its client uses TLS. `None` for one of `router.users`, unless its client is without.
    client_tls: Option<bool>,
}

impl Deref for User {
    type Target = RouterUser;

    fn deref(&self) -> &RouterUser {
        &self.0.user
    }
}

impl User {
    /// Not yet accepted by a server.
    pub(crate) fn of_server_account(name: &str, credential: Credential, is_secure: bool) -> User {
        let (password, sha1) = match credential {
            Credential::Password(password) => (password, None),
            Credential::Sha1(sha1) => (Secret::new(""), Some(sha1)),
        };
        let user = RouterUser {
            name: name.to_owned(),
            password: password.clone(),
            server_user: name.to_owned(),
            server_password: password,
            consistency: None,
        };
        User(
            Arc::new(Login { user, sha1, is_server_account: true, client_tls: Some(is_secure) }),
            None,
        )
    }

    /// Each server must choose an account that the `admission` allows.
    pub fn admitted(self, admission: Admission) -> User {
        User(self.0, admission.hosts.is_some().then(|| Arc::new(admission)))
    }

    pub fn admission(&self) -> Option<&Admission> {
        self.1.as_deref()
    }

    /// Its password is its client's, and not from the configuration.
    pub(crate) fn is_server_account(&self) -> bool {
        self.0.is_server_account
    }

    /// The same user, for a client without TLS.
    pub fn without_tls(&self) -> User {
        User(
            Arc::new(Login {
                user: self.0.user.clone(),
                sha1: self.0.sha1,
                is_server_account: self.0.is_server_account,
                client_tls: Some(false),
            }),
            self.1.clone(),
        )
    }

    /// Whether its client is known to use no TLS.
    pub(crate) fn lacks_tls(&self) -> bool {
        self.0.client_tls == Some(false)
    }

    /// The credential that a client must have.
    pub fn credential(&self) -> Credential {
        self.0.sha1.map_or_else(|| Credential::Password(self.password.clone()), Credential::Sha1)
    }

    /// Its login at a server.
    pub fn at(&self, target: &Target, tls: &TlsMode) -> ServerConfig {
        ServerConfig {
            host: target.host.clone(),
            port: target.port,
            user: self.server_user.clone(),
            password: self.server_password.clone(),
            password_sha1: self.0.sha1,
            tls: if self.0.client_tls == Some(true) {
                tls.at_least_preferred()
            } else {
                tls.clone()
            },
            ..Default::default()
        }
    }
}

/// The last login that a server has accepted under some name.
#[derive(Debug, Clone)]
pub struct Accepted {
    pub user: User,
    pub at: Instant,
    /// The `user@host` that the server has chosen.
    pub account: Vec<u8>,
}

#[derive(Debug)]
pub struct Users {
    listed: Vec<User>,
    /// Each name is an account's or a listed user's, which bounds their number.
    accepted: Mutex<HashMap<String, Accepted>>,
}

impl Users {
    pub fn new(users: &[RouterUser]) -> Users {
        let user = |user: &RouterUser| Login {
            user: user.clone(),
            sha1: None,
            is_server_account: false,
            client_tls: None,
        };
        let listed = users.iter().map(|one| User(Arc::new(user(one)), None)).collect();
        Users { listed, accepted: Mutex::default() }
    }

    /// Those of `router.users`.
    pub fn listed(&self) -> &[User] {
        &self.listed
    }

    /// Finds a listed user by the name in a login packet.
    pub fn find(&self, name: &[u8]) -> Option<&User> {
        self.listed.iter().find(|user| user.name.as_bytes() == name)
    }

    /// The server account that a router user maps to.
    pub fn server_user<'a>(&'a self, name: &'a str) -> &'a str {
        self.find(name.as_bytes()).map_or(name, |user| &user.server_user)
    }

    fn all_accepted(&self) -> MutexGuard<'_, HashMap<String, Accepted>> {
        lock(&self.accepted)
    }

    pub fn accepted(&self, name: &str) -> Option<Accepted> {
        self.all_accepted().get(name).cloned()
    }

    pub fn last_accepted(&self) -> Option<User> {
        self.all_accepted().values().max_by_key(|one| one.at).map(|one| one.user.clone())
    }

    pub fn accept(&self, login: Accepted) {
        self.all_accepted().insert(login.user.name.clone(), login);
    }

    /// A server has refused this login. Repeating it could lock the account.
    pub fn forget(&self, user: &User) {
        self.all_accepted().retain(|_, known| known.user != *user);
    }
}
