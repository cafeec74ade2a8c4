//! Captured binlogs of both flavors, read, assembled, compared with other readers, and damaged.

mod assembling;
mod corpus;
mod damage;
mod inverse;
mod stream;
