//! The last release's command lines, error codes and metric names.

use clap::Parser;
use clap::error::ErrorKind;
use plimsoll::cli::Cli;

use super::names;

/// A line with what a subcommand requires, then indented lines with one flag each.
const COMMAND_LINES: &str = include_str!("f6488349/cli.txt");

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(["plimsoll"].into_iter().chain(line.split_whitespace()))
}

#[test]
fn no_subcommand_is_gone_or_requires_more() {
    for line in COMMAND_LINES.lines().filter(|line| !line.starts_with(' ')) {
        if let Err(error) = parse(line) {
            panic!("plimsoll {line}: {error}");
        }
    }
}

/// `--help` ends parsing after the flag and its value are checked, and before missing arguments are.
#[test]
fn every_flag_takes_its_values() {
    for line in COMMAND_LINES.lines().filter(|line| line.starts_with(' ')) {
        let error = parse(&format!("{line} --help")).expect_err("help ends parsing");
        assert_eq!(error.kind(), ErrorKind::DisplayHelp, "plimsoll {line}: {error}");
    }
}

#[test]
fn error_codes_keep_their_numbers() {
    for (code, released) in names::CODES {
        assert_eq!(code.to_string(), *released);
    }
}

#[test]
fn metrics_keep_their_names() {
    for (name, released) in names::METRICS {
        assert_eq!(name, released);
    }
}
