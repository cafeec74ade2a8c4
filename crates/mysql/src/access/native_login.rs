//! Recovers a client's credential from its `mysql_native_password` proof, with the accounts' stored hashes.

use plimsoll_node::config::PasswordSha1;

use super::Accounts;
use crate::protocol::server::handshake::{AuthExchange, Credential, Failure, recover};
use crate::protocol::server::rsa_key::LazyRsaKey;

impl AuthExchange<'_> {
    /// The password's SHA-1, from a native proof. After a wrong proof it tries an account's next method, as MariaDB
    /// does. Without one it returns a random SHA-1, so that the server counts the failed login. `None` is as for
    /// [`AuthExchange::password`].
    pub async fn after_native(
        &mut self,
        proof: &[u8],
        accounts: &Accounts,
        rsa_key: &LazyRsaKey,
    ) -> Result<Option<Credential>, Failure> {
        let found =
            accounts.native_hashes.iter().find_map(|hash| recover(proof, &self.nonce, hash));
        if found.is_none() && accounts.has_second_method {
            self.proof(false, None).await?;
            return self.password(rsa_key).await;
        }
        Ok(Some(Credential::Sha1(found.unwrap_or_else(|| PasswordSha1(rand::random())))))
    }
}
