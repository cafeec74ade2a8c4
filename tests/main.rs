//! Integration tests. `servers` starts real MariaDB and MySQL servers, which `cargo xtask servers`
//! installs; so does `compatibility::cluster`. docs/internals/testing.md says how to select tests and repeat a failure.

mod support;

mod command_line;
mod compatibility;
mod coverage;
mod differential;
mod hostile;
#[cfg(test)]
mod import_cycles;
mod manual;
mod openapi;
mod packaging;
mod roles;
mod servers;
mod timestamps;
