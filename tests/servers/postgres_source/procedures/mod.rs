//! Runs the commands of the pages `docs/operate/postgresql-*.md`.

mod operator;
mod patroni;
mod pgbackrest;
mod pitr;
mod stray_file;
mod upgrade;
