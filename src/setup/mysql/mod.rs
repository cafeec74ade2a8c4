//! A MySQL or MariaDB server's settings, option file and accounts.

pub(crate) mod accounts;
pub(crate) mod late_address;
pub(crate) mod left_settings;
pub(crate) mod login;
pub(crate) mod lost_server;
pub(crate) mod option_file;
pub(crate) mod other_servers;
pub(crate) mod plan;
pub(crate) mod prepare;
pub(crate) mod protection;
pub(crate) mod replica;
pub(crate) mod socket_unit;
pub(crate) mod startup;
