//! The groups of subcommands in `plimsoll --help`, and its closing sections, which docs/reference/cli.md also shows.

use std::fmt::Write;

/// The README's four jobs come first.
#[rustfmt::skip]
const GROUPS: [(&str, &[&str]); 11] = [
    ("Stream changes", &["tail"]),
    ("Move to PostgreSQL", &["mirror"]),
    ("Protect a server", &["playground", "init", "invite", "join", "protect", "leave", "up"]),
    ("Read your writes", &["router"]),
    ("Check a cluster", &["status", "events", "explain", "doctor", "verify"]),
    ("Maintain", &["switchover", "pause", "resume", "restart", "member", "upgrade"]),
    ("Back up and restore", &["log", "hold", "backup-position", "restore"]),
    ("Migrate", &["attach", "detach", "cutover", "adopt"]),
    ("Repair", &["replica", "accept", "rejoin", "rewind", "resync", "promote", "release"]),
    ("Change settings", &["config", "quorum", "durability", "timestamp", "encrypt", "rotate"]),
    ("Other", &["agent", "coordinator", "reader", "completions"]),
];

/// A help template that lists the subcommands of `root` by task. Clap has only one list.
pub(crate) fn template(root: &clap::Command) -> String {
    let mut text = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let _ = write!(text, "\n{heading}:\n");
        for name in names {
            let about = root.find_subcommand(name).and_then(clap::Command::get_about);
            let _ = writeln!(text, "  {name:<15}  {}", about.cloned().unwrap_or_default());
        }
    }
    text + "\n`plimsoll help COMMAND` describes a command and its options.\n\nOptions:\n{options}{after-help}"
}

pub(super) const EXIT_CODES: [(u8, &str); 3] = [
    (0, "Success."),
    (
        1,
        "The command failed or was not confirmed, or `doctor` or `verify` found a problem, or `status` found \
         that commits cannot proceed. `plimsoll explain CODE` describes an error.",
    ),
    (2, "Usage error: an argument is invalid, or is missing and has no default."),
];

pub(super) const VARIABLES: [(&str, &str); 7] = [
    (
        "PLIMSOLL_CONFIG",
        "The configuration file to use without `--config`. Default: /etc/plimsoll/plimsoll.toml.",
    ),
    ("PLIMSOLL_HTTP_TOKEN", "The HTTP token. `--token-file` overrides it."),
    ("PLIMSOLL_HTTP_TOKEN_FILE", "A file with the HTTP token. PLIMSOLL_HTTP_TOKEN overrides it."),
    (
        "PLIMSOLL_INVITATION",
        "The invitation for `join`, without `--invitation` or `--invitation-file`.",
    ),
    (
        "PLIMSOLL_LOG",
        "The log filter of agent, coordinator and router: a level, or `target=level,...`. Default: info.",
    ),
    (
        "PLIMSOLL_PASSWORD",
        "The password of the account in the URL of `init`, `join`, `tail`, `mirror`, `restore` or `backup-position`, without `--password-file`.",
    ),
    (
        "PLIMSOLL_SERVERS",
        "The playground's directory for extra server versions and data directory templates. Default: \
         ~/.cache/plimsoll/servers.",
    ),
];

pub(crate) fn closing_sections() -> String {
    let codes = EXIT_CODES.map(|(code, text)| format!("  {code}  {text}"));
    let variables = VARIABLES.map(|(name, text)| format!("  {name:<24}  {text}"));
    format!("Exit codes:\n{}\n\nEnvironment:\n{}", codes.join("\n"), variables.join("\n"))
}
