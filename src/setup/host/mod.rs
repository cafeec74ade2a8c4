//! A host's configuration file, secrets, directories and ports.

pub(crate) mod address;
pub(crate) mod certificates;
pub(crate) mod client_ports;
pub(crate) mod config_text;
pub(crate) mod coordinator_table;
pub(crate) mod file_names;
pub(crate) mod files;
pub(crate) mod inherited;
pub(crate) mod replacement;
pub(crate) mod server_certificates;
pub(crate) mod systemd;
