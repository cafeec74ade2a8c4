//! Applies the log of a MySQL or MariaDB source to PostgreSQL.
