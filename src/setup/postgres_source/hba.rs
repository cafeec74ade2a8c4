//! The lines in `pg_hba.conf` that admit the agents' role.

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use plimsoll_node::config::{ServerConfig, TlsMode};

use super::local_server::LocalServer;
use crate::setup::host::files::{cannot, rewrite};
use crate::setup::{list, server_refused};
use crate::terminal::escape::clean;

const COMMENT: &str = "# Plimsoll's agents. The first matching line counts, so keep these on top.";

/// The value of `--allow-from`, as `pg_hba.conf` writes it.
pub(crate) fn network(text: &str) -> Result<String, &'static str> {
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

/// The line that admits `login` from `network`, to all databases and for replication. Set-up gives the agents
/// [`TlsMode::Preferred`] where a server's file demands TLS.
pub(crate) fn line(login: &ServerConfig, network: &str) -> String {
    line_with(!matches!(login.tls, TlsMode::Auto | TlsMode::Disabled), login, network)
}

pub(super) fn line_with(tls: bool, login: &ServerConfig, network: &str) -> String {
    let kind = if tls { "hostssl" } else { "host" };
    format!(
        "{kind} all,replication \"{}\" {network} scram-sha-256",
        login.user.replace('"', "\"\"")
    )
}

/// The lines that a server's file lacks.
pub(crate) struct Addition {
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
        let old = fs::read(file).with_context(|| cannot("read", file))?;
        let new = [format!("{COMMENT}\n{}\n\n", self.lines.join("\n")).into_bytes(), old].concat();
        rewrite(file, &new)
    }
}

/// Deletes the lines that set-up has written for `login`.
pub(crate) fn remove(file: &Path, login: &ServerConfig) -> anyhow::Result<()> {
    let old = fs::read(file).with_context(|| cannot("read", file))?;
    let new = without(&old, login);
    if new == old { Ok(()) } else { rewrite(file, &new) }
}

fn without(content: &[u8], login: &ServerConfig) -> Vec<u8> {
    let own = line(login, "all");
    let (mut kept, mut follows_own) = (Vec::new(), false);
    for bytes in content.split_inclusive(|byte| *byte == b'\n') {
        let text = String::from_utf8_lossy(bytes);
        let databases_and_role =
            |line: &str| line.split_whitespace().skip(1).take(2).collect::<Vec<_>>().join(" ");
        let is_own = text.trim() == COMMENT
            || text.starts_with("host") && databases_and_role(&text) == databases_and_role(&own);
        if !(is_own || follows_own && text.trim().is_empty()) {
            kept.extend(bytes);
        }
        follows_own = is_own;
    }
    kept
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
    fn only_the_agents_lines_are_removed() {
        let login = ServerConfig { user: "plimsoll".to_owned(), ..ServerConfig::default() };
        let before =
            b"\n# caf\xe9\r\nhost all,replication \"other\" all md5\nhost all plimsoll all reject";
        let added =
            format!("{COMMENT}\n{}\n{}\n\n", line(&login, "samenet"), line(&login, "::1/128"));
        assert_eq!(without(&[added.as_bytes(), before].concat(), &login), before);
    }

    #[test]
    fn a_line_counts_whatever_its_spacing() {
        let wanted = ["host a b".to_owned(), "host c d".to_owned()];
        assert_eq!(missing("host\ta   b\r\n# host c d\n", &wanted), ["host c d"]);
    }
}
