//! Who may log in at the router, and as whom it goes on to the servers.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;

use plimsoll_node::config::RouterUser;

/// One of them. Cheap to clone.
#[derive(Debug, Clone)]
pub struct User(Arc<RouterUser>);

impl Deref for User {
    type Target = RouterUser;

    fn deref(&self) -> &RouterUser {
        &self.0
    }
}

/// All of them.
#[derive(Debug, Clone)]
pub struct Users(HashMap<Vec<u8>, User>);

impl Users {
    pub fn new(users: &[RouterUser]) -> Users {
        let user = |user: &RouterUser| User(Arc::new(user.clone()));
        Users(users.iter().map(|u| (u.name.clone().into_bytes(), user(u))).collect())
    }

    /// By the bytes of a login.
    pub fn find(&self, name: &[u8]) -> Option<&User> {
        self.0.get(name)
    }

    /// Any of them.
    pub fn any(&self) -> impl Iterator<Item = &User> {
        self.0.values()
    }
}
