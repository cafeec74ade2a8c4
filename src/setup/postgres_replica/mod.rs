//! A PostgreSQL database that is to follow a MySQL or MariaDB source.

pub(crate) mod database;
