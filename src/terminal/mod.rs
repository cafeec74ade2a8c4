//! What all subcommands share: common arguments, prompts, output, error messages, the log and signals.

pub(crate) mod confirm;
pub(crate) mod default_config;
pub(crate) mod durations;
pub(crate) mod escape;
pub(crate) mod failure;
pub(crate) mod logging;
pub(crate) mod output;
pub(crate) mod signals;
pub(crate) mod owner;
