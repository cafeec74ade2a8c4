//! The subcommands that show or check the cluster, its servers and its log.

pub(crate) mod config;
pub(crate) mod doctor;
pub(crate) mod events;
pub(crate) mod log;
pub(crate) mod seed_progress;
pub(crate) mod status;
pub(crate) mod tail;
pub(crate) mod verify;
pub(super) mod reader;

// The options of `tail` and `log dump` that keep values as they are stored.
#[derive(Debug, Clone, Copy, clap::Args)]
struct Conversions {
    /// With `=false`, JSON has text in sjis, gbk, cp1251 and other legacy character sets as base64.
    #[arg(long, value_name = "BOOL", action = clap::ArgAction::Set, default_value_t = true,
          num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    convert_charsets: bool,
    /// With `=false`, JSON has MariaDB's UUID, INET4 and INET6 values as base64.
    #[arg(long, value_name = "BOOL", action = clap::ArgAction::Set, default_value_t = true,
          num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    convert_types: bool,
}
