//! `plimsoll reference`: generates cli.md, configuration.md and errors.md in docs/reference.

use std::io::Write;
use std::process::ExitCode;

use clap::{Arg, Command, CommandFactory};

use crate::cli::Cli;
use crate::explain::list;

/// The help heading of the flags that most subcommands share.
const CONNECTION: &str = "Connection options";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The page to print.
    page: Page,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Page {
    Cli,
    Config,
    Errors,
}

/// Prints the page as Markdown.
pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    let text = match args.page {
        Page::Cli => cli(),
        Page::Config => plimsoll_node::config::reference(),
        Page::Errors => errors(),
    };
    std::io::stdout().write_all(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

fn errors() -> String {
    let mut page = "# Error codes\n\n\
        <!-- Generated: plimsoll reference errors > docs/reference/errors.md -->\n\n\
        Every error, alarm and WARN or ERROR log line has a code, which keeps its meaning in all \
        later versions.\n`plimsoll explain CODE` prints the same page as the links below.\n"
        .to_owned();
    for line in list().lines() {
        let (code, title) = line.trim_start().split_once("  ").unwrap_or((line, ""));
        page += &match line.starts_with(' ') {
            true => format!("| [{code}](../errors/{code}.md) | {} |\n", cell(title)),
            false => format!("\n## {code}: {title}\n\n| Code | Meaning |\n|---|---|\n"),
        };
    }
    page
}

fn cli() -> String {
    let mut root = Cli::command().disable_help_subcommand(true);
    root.build();
    let mut page =
        "# Command line\n\n<!-- Generated: plimsoll reference cli > docs/reference/cli.md -->\n\n\
        | Subcommand | Purpose |\n|---|---|\n"
            .to_owned();
    for command in visible(&root) {
        let (name, about) = (command.get_name(), command.get_about().unwrap_or_default());
        page += &format!("| [`{name}`](#plimsoll-{name}) | {} |\n", cell(&about.to_string()));
    }
    page += "\n## Exit codes\n\n| Code | Meaning |\n|---|---|\n";
    page.extend(super::help::EXIT_CODES.map(|(code, text)| format!("| {code} | {text} |\n")));
    page += "\n## Environment variables\n\n| Variable | Meaning |\n|---|---|\n";
    page.extend(super::help::VARIABLES.map(|(name, text)| format!("| `{name}` | {text} |\n")));
    page += &format!("\n## {CONNECTION}\n\n");
    let shared = root.find_subcommand("status").into_iter().flat_map(Command::get_arguments);
    page += &table(shared.filter(|arg| is_shared(arg)));
    page += "\n";
    page += include_str!("../client/discovery/manual.md");
    page.extend(visible(&root).map(section));
    page
}

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set())
}

fn is_shared(arg: &Arg) -> bool {
    arg.get_help_heading() == Some(CONNECTION)
}

fn section(command: &Command) -> String {
    let name = command.get_bin_name().unwrap_or_default();
    let level = "#".repeat(name.split(' ').count());
    let about = command.get_long_about().or(command.get_about()).unwrap_or_default().to_string();
    let stop = if about.ends_with('.') { "" } else { "." };
    let usage = command.clone().render_usage().to_string();
    let usage: Vec<&str> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    let mut text =
        format!("\n{level} {name}\n\n{about}{stop}\n\n```text\n{}\n```\n", usage.join("\n"));
    let mut own =
        command.get_arguments().filter(|arg| !is_shared(arg) && arg.get_id() != "help").peekable();
    if own.peek().is_some() {
        text += &format!("\n{}", table(own));
    }
    if command.get_arguments().any(is_shared) {
        let has_coordinator =
            command.get_arguments().any(|arg| arg.get_long() == Some("coordinator"));
        let except = if has_coordinator { "" } else { ", except `--coordinator`" };
        text += &format!("\nAlso takes the [connection options](#connection-options){except}.\n");
    }
    text.extend(visible(command).map(section));
    text
}

fn table<'a>(args: impl Iterator<Item = &'a Arg>) -> String {
    let rows =
        args.map(|arg| format!("| `{}` | {} |\n", cell(&arg.to_string()), cell(&describe(arg))));
    "| Argument | Meaning |\n|---|---|\n".to_owned() + &rows.collect::<String>()
}

fn describe(arg: &Arg) -> String {
    let help = arg.get_long_help().or(arg.get_help()).unwrap_or_default().to_string();
    let mut text = format!("{}.", help.trim_end_matches('.'));
    if !arg.get_action().takes_values() {
        return text;
    }
    let values = arg.get_possible_values();
    let values = values.iter().map(|value| match value.get_help() {
        Some(help) => format!("`{}` ({help})", value.get_name()),
        None => format!("`{}`", value.get_name()),
    });
    let values: Vec<String> = values.collect();
    if !values.is_empty() {
        text += &format!(" Values: {}.", values.join(", "));
    }
    if let Some(default) = arg.get_default_values().first() {
        text += &format!(" Default: `{}`.", default.display());
    }
    text
}

/// Text that fits in one table cell.
fn cell(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|")
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::*;

    fn docs() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference")
    }

    #[test]
    fn the_command_line_page_is_current() {
        let stored = std::fs::read_to_string(docs().join("cli.md")).unwrap();
        assert!(stored == cli(), "run: plimsoll reference cli > docs/reference/cli.md");
    }

    #[test]
    fn the_error_page_is_current_and_links_every_page() {
        let stored = std::fs::read_to_string(docs().join("errors.md")).unwrap();
        assert!(stored == errors(), "run: plimsoll reference errors > docs/reference/errors.md");
        let pages = "../errors";
        for file in std::fs::read_dir(docs().join(pages)).unwrap() {
            let link = format!("({pages}/{})", file.unwrap().file_name().display());
            assert!(stored.contains(&link), "{link}");
        }
    }
}
