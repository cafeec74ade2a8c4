//! `router.users`: the accounts of applications.

use super::Secret;
use super::choices::DefaultLevel;
use super::connection::non_empty;
use super::error::{Fault, at};
use super::files::Files;
use super::raw::RawRouterUser;

/// An application's account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouterUser {
    /// The name with which the application logs in to the router.
    pub name: String,
    /// Its password there.
    pub password: Secret,
    /// Its account at the servers. Default: `name`.
    pub server_user: String,
    /// That account's password. Default: `password`.
    pub server_password: Secret,
    /// Its own default level. Default: the router's.
    pub consistency: Option<DefaultLevel>,
}

pub(super) fn user(raw: RawRouterUser, files: &Files) -> Result<RouterUser, Fault> {
    let name = at("router.users.name", non_empty(raw.name, "write the account's name"))?;
    let keys = ("password_file", "password_env");
    let password = files.secret(raw.password_file, raw.password_env, keys);
    let password = at("router.users.password_file", password)?;
    let server_password = match (raw.server_password_file, raw.server_password_env) {
        (None, None) => password.clone(),
        (file, env) => {
            let keys = ("server_password_file", "server_password_env");
            at("router.users.server_password_file", files.secret(file, env, keys))?
        }
    };
    let server_user = raw.server_user.unwrap_or_else(|| name.clone());
    Ok(RouterUser { name, password, server_user, server_password, consistency: raw.consistency })
}
