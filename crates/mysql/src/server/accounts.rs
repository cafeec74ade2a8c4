//! How the accounts with one user name authenticate.

use plimsoll_node::freshness::message::Accounts;

use super::{Error, Family, Session, quote, text};

/// The plugins whose login the router can repeat with the password.
const WITH_PASSWORD: [&str; 3] = ["caching_sha2_password", "sha256_password", "ed25519"];
/// One for each host pattern.
const ACCOUNTS_MAX: usize = 256;

/// Reads `mysql.user`.
///
/// # Errors
/// The session's.
pub async fn accounts(session: &mut Session, user: &str) -> Result<Accounts, Error> {
    let second_password = match session.family() {
        Family::Mysql => "User_attributes->>'$.additional_password'",
        Family::Mariadb => "NULL",
    };
    let sql = format!(
        "SELECT plugin, authentication_string, {second_password} FROM mysql.user \
         WHERE CAST(User AS BINARY) = CAST({} AS BINARY) LIMIT {ACCOUNTS_MAX}",
        quote(user)
    );
    let mut found = Accounts::default();
    for row in session.rows(sql).await? {
        let plugin = text(&row, 0);
        found.needs_password |= WITH_PASSWORD.contains(&plugin.as_str());
        if plugin == "mysql_native_password" {
            found
                .native_hashes
                .extend([1, 2].iter().filter_map(|at| native_hash(&text(&row, *at))));
        }
    }
    Ok(found)
}

fn native_hash(stored: &str) -> Option<[u8; 20]> {
    hex::decode(stored.strip_prefix('*')?).ok()?.try_into().ok()
}
