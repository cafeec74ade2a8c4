//! docker-compose.yml as a Compose project of its own, and the clients that use it.

use std::process::{Child, Command, Stdio};

use anyhow::Result;

use crate::cargo;
use crate::containers::Engine;
use crate::shell::capture;

/// Not the file's own name, so that the volumes of a trial cluster are safe.
const NAME: &str = "plimsoll-test-compose";
/// Unset, so that the file's defaults apply.
const VARIABLES: [&str; 6] = [
    "PLIMSOLL_SECRET",
    "PLIMSOLL_PASSWORD",
    "PLIMSOLL_HTTP_TOKEN",
    "APP_PASSWORD",
    "MARIADB_ROOT_PASSWORD",
    "POSTGRES_PASSWORD",
];
const REMOVE: [&str; 3] = ["down", "--volumes", "--timeout=0"];
/// Runs its arguments once standard input closes, which also happens if this program is killed.
const AT_EXIT: &str = r#"trap '' INT HUP TERM; cat; exec "$@" >/dev/null 2>&1"#;

/// The containers and volumes are removed when this is dropped.
pub(super) struct Project<'a> {
    engine: &'a Engine,
    /// The command line of Compose, up to the subcommand.
    compose: Vec<String>,
    remover: Child,
}

impl<'a> Project<'a> {
    /// Removes what an earlier run may have left, and starts nothing.
    pub fn new(engine: &'a Engine, mut compose: Vec<String>) -> Result<Project<'a>> {
        let file = cargo::workspace().join("docker-compose.yml");
        compose.push(format!("--file={}", file.display()));
        compose.extend([format!("--project-name={NAME}"), "--env-file=/dev/null".into()]);
        let mut remover = engine.command("sh")?;
        remover.args(["-c", AT_EXIT, "sh", "timeout", "120"]).args(&compose).args(REMOVE);
        let project = Project { engine, compose, remover: remover.stdin(Stdio::piped()).spawn()? };
        project.compose(&REMOVE)?;
        Ok(project)
    }

    /// Runs a subcommand of Compose, and returns its standard output.
    pub fn compose(&self, arguments: &[&str]) -> Result<String> {
        capture(self.within(300)?.args(&self.compose).args(arguments))
    }

    /// Runs a subcommand of `plimsoll` in the coordinator's container.
    pub fn plimsoll(&self, arguments: &[&str]) -> Result<String> {
        self.compose(&[&["exec", "-T", "coordinator", "plimsoll"], arguments].concat())
    }

    /// Runs a statement through the router's published port, and returns bare values.
    pub fn router(&self, statement: &str) -> Result<String> {
        let login = ["mariadb", "--no-defaults", "-h127.0.0.1", "-P6446", "-uapp", "-papp", "app"];
        capture(self.within(60)?.args(login).args(["--skip-column-names", "--execute", statement]))
    }

    /// As [`Project::router`], in PostgreSQL.
    pub fn postgres(&self, statement: &str) -> Result<String> {
        let login = ["psql", "--no-psqlrc", "postgres://app:app@127.0.0.1:5432/app"];
        capture(self.within(60)?.args(login).args(["--no-align", "--tuples-only", "-c", statement]))
    }

    pub fn print_logs(&self) {
        for arguments in [&["logs", "--no-color", "--tail=60"][..], &["ps", "--all"]] {
            println!("{}", self.compose(arguments).unwrap_or_else(|error| format!("{error:#}")));
        }
    }

    /// Takes a command line, which fails if it runs longer than `seconds`.
    fn within(&self, seconds: u32) -> Result<Command> {
        let mut command = self.engine.command("timeout")?;
        command.args(["--foreground", "--verbose", "--kill-after=10", &seconds.to_string()]);
        for name in VARIABLES {
            command.env_remove(name);
        }
        Ok(command)
    }
}

impl Drop for Project<'_> {
    fn drop(&mut self) {
        // `wait` closes the remover's standard input.
        if !self.remover.wait().is_ok_and(|status| status.success()) {
            eprintln!("warning: cannot remove the containers of the Compose project {NAME}");
        }
    }
}
