//! What all subcommands share: common arguments, prompts, output and error messages.

pub(crate) mod confirm;
pub(crate) mod default_config;
pub(crate) mod durations;
pub(crate) mod escape;
pub(crate) mod failure;
pub(crate) mod output;
pub(crate) mod owner;
