//! Which server gets a read, and how fresh the answer is.

pub mod fleet;
pub mod hidden;
pub mod pools;
pub mod read_only;
pub mod request_token;
pub mod statements;
pub mod tokens;
pub mod views;
