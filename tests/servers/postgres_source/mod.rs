//! Clusters whose source is PostgreSQL. `tests/support/postgres_source.rs` starts them.

mod playground;
