//! `plimsoll detach` and `plimsoll attach` in a cluster whose source is PostgreSQL.
//!
//! A `standby` changes its `primary_conninfo` while a slot keeps the source's WAL for it. The `primary` loses its slots
//! last. Both get back the settings that they had before.

pub(crate) mod primary;
pub(crate) mod standby;
