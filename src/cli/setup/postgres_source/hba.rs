//! The lines in `pg_hba.conf` that admit the agents' role.

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use anyhow::Context;
use plimsoll_node::config::{ServerConfig, TlsMode};

use super::local_server::LocalServer;
use crate::cli::inspect::status::clean;
use crate::cli::setup::files::{Owner, cannot, replace_bytes};
use crate::cli::setup::{list, server_refused};

const COMMENT: &str = "# Plimsoll's agents. The first matching line counts, so keep these on top.";

/// The value of `--allow-from`, as `pg_hba.conf` writes it.
pub(super) fn network(text: &str) -> Result<String, &'static str> {
    let bad = "write a network such as 10.0.0.0/16, an IP address, samenet or all";
    if ["samenet", "all"].contains(&text) {
        return Ok(text.to_owned());
    }
    let (address, prefix) =
        text.split_once('/').map_or((text, None), |(ip, bits)| (ip, Some(bits)));
    let address: IpAddr = address.parse().map_err(|_| bad)?;
    let most = if address.is_ipv4() { 32 } else { 128 };
    let bits =
        prefix.map_or(Some(most), |bits| bits.parse::<u8>().ok()).filter(|bits| *bits <= most);
    Ok(format!("{address}/{}", bits.ok_or(bad)?))
}

/// The line that admits `login` from `network`, to all databases and for replication.
pub(in crate::cli) fn line(login: &ServerConfig, network: &str) -> String {
    let kind = if login.tls == TlsMode::Disabled { "host" } else { "hostssl" };
    format!(
        "{kind} all,replication \"{}\" {network} scram-sha-256",
        login.user.replace('"', "\"\"")
    )
}

/// The lines that a server's file lacks.
pub(super) struct Addition {
    file: PathBuf,
    lines: Vec<String>,
    /// The file belongs to the server's user. Any other is someone else's to change.
    is_own: bool,
}

impl Addition {
    pub async fn inspect(server: &LocalServer, wanted: &[String]) -> anyhow::Result<Addition> {
        let named = PathBuf::from(server.facts.get("hba_file"));
        let errors = server.session.hba_errors().await?;
        if !errors.is_empty() {
            let text = format!(
                "correct {}, which the server cannot load: {}",
                named.display(),
                errors.join("; ")
            );
            return Err(server_refused(clean(&text)).into());
        }
        let file = named.canonicalize().with_context(|| cannot("read", &named))?;
        let content = fs::read(&file).with_context(|| cannot("read", &file))?;
        let is_own = file.metadata()?.uid() == server.directory.owner()?.0;
        Ok(Addition { lines: missing(&String::from_utf8_lossy(&content), wanted), file, is_own })
    }

    pub fn show(&self) -> std::io::Result<()> {
        let file = self.file.display();
        let heading = match self.is_own {
            true => format!("Lines to add at the top of {file}"),
            false => format!(
                "Lines that YOU must add at the top of {file}, which is not the server's own file"
            ),
        };
        list(&clean(&heading), &self.lines)
    }

    /// The server reads them at its next reload.
    pub fn write(&self) -> anyhow::Result<()> {
        if self.lines.is_empty() || !self.is_own {
            return Ok(());
        }
        let file = &self.file;
        let (old, found) =
            (fs::read(file).with_context(|| cannot("read", file))?, file.metadata()?);
        let new = [format!("{COMMENT}\n{}\n\n", self.lines.join("\n")).into_bytes(), old].concat();
        let owner = Owner { user: found.uid(), group: found.gid() };
        replace_bytes(
            file,
            &new,
            found.mode() & 0o777,
            rustix::process::geteuid().is_root().then_some(owner),
        )
    }
}

fn missing(content: &str, wanted: &[String]) -> Vec<String> {
    let has =
        |line: &str| content.lines().any(|old| old.split_whitespace().eq(line.split_whitespace()));
    wanted.iter().filter(|line| !has(line)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_networks_reach_the_file() {
        assert_eq!(network("10.0.0.1").unwrap(), "10.0.0.1/32");
        assert_eq!(network("2001:db8::/32").unwrap(), "2001:db8::/32");
        for bad in ["", "10.0.0.0/33", "10.0.0.0/", "all trust", "all\nhost", "db1"] {
            assert!(network(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_line_counts_whatever_its_spacing() {
        let wanted = ["host a b".to_owned(), "host c d".to_owned()];
        assert_eq!(missing("host\ta   b\r\n# host c d\n", &wanted), ["host c d"]);
    }
}
