//! Accounts and TLS at the router.

pub mod login_oracle;
pub mod required_tls;
pub mod server_accounts;
pub mod tls;
