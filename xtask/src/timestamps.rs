//! `cargo xtask timestamps`: the check of I10 in full size.

use anyhow::Result;

use crate::cargo;

/// Options of `cargo xtask timestamps`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// So many million timestamps with three servers, and as many with five.
    #[arg(long, default_value_t = 20)]
    millions: u64,
}

/// Takes them by processes of their own while servers are killed, stopped, cut off and replaced, and
/// checks their order. The same tests run in small size with `cargo xtask test`.
///
/// # Errors
/// A timestamp was out of order, or something could not be done.
pub fn run(args: &Args) -> Result<()> {
    let wanted = (args.millions * 1_000_000).to_string();
    let arguments = ["--release", "--test", "main", "--"];
    cargo::run_tests(&[("PLIMSOLL_TEST_TIMESTAMPS", wanted)], &arguments, "timestamps::")
}
