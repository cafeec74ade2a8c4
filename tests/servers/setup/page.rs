//! The commands of docs/start/mysql.md, which the test must run in order and to the end.

use super::host::Host;
use crate::support::{Context, Result, ensure};

const PLACEHOLDER: &str = "plm1_...";

pub struct Page {
    /// Command and host.
    steps: std::vec::IntoIter<(&'static str, &'static str)>,
}

impl Page {
    pub fn read() -> Result<Page> {
        let blocks = include_str!("../../../docs/start/mysql.md").split("```sh\n").skip(1);
        let lines = blocks.flat_map(|block| block.lines().take_while(|line| *line != "```"));
        let step = |line: &'static str| {
            let (command, host) = line.trim_start_matches("sudo ").split_once("# on ")?;
            Some((command.trim(), host))
        };
        let steps: Vec<_> = lines.map(|line| step(line).context(line)).collect::<Result<_>>()?;
        Ok(Page { steps: steps.into_iter() })
    }

    /// The next command, which must be for `host`.
    pub fn next(&mut self, host: &Host) -> Result<&'static str> {
        let (command, name) = self.steps.next().context("the page has no more commands")?;
        ensure!(name == host.name, "the page runs {command:?} on {name}, not on {}", host.name);
        Ok(command)
    }

    /// The next command, with the invitation of the matching line that `plimsoll invite` printed.
    pub fn next_join(&mut self, host: &Host, printed: &str) -> Result<String> {
        let start = self.next(host)?.strip_suffix(PLACEHOLDER).context("no invitation")?;
        let line = printed.lines().find(|line| line.starts_with(start));
        Ok(line.with_context(|| format!("invite did not print {start:?}: {printed}"))?.to_owned())
    }

    pub fn start_service(&mut self, host: &mut Host) -> Result<()> {
        ensure!(self.next(host)? == "systemctl enable --now plimsoll");
        host.start_service()
    }

    pub fn finish(mut self) -> Result<()> {
        ensure!(self.steps.next().is_none(), "the page has commands that were not run");
        Ok(())
    }
}
