//! Tests with captured binlogs of both flavors: decoding, assembly, comparison with other readers, and corruption.

mod assembling;
pub(crate) mod corpus;
mod damage;
mod inverse;
mod stream;
