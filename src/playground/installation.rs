//! Where the server programs are that `cargo xtask servers` brought, and how to run them.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

/// Which servers to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum ServerFamily {
    /// MariaDB, from the machine's packages.
    Mariadb,
    /// MySQL, from its private root.
    Mysql,
}

impl ServerFamily {
    /// Lower-case name, as on the command line.
    pub fn name(self) -> &'static str {
        match self {
            ServerFamily::Mariadb => "mariadb",
            ServerFamily::Mysql => "mysql",
        }
    }
}

/// A server's programs on this machine.
#[derive(Debug, Clone)]
pub struct Installation {
    /// Its family.
    pub family: ServerFamily,
    /// As the server names it: `10.11.19-MariaDB-0+deb12u1`, `9.7.4-2`.
    pub version: String,
    /// Where servers and templates are kept.
    pub cache: PathBuf,
    /// The folder that holds its `bin`; `None` for the default installation.
    prefix: Option<PathBuf>,
    /// Program and first arguments that start the server.
    start: Vec<PathBuf>,
    /// Option-file lines without which this installation does not run.
    pub needs: Vec<String>,
}

impl Installation {
    /// Finds the flavor's default installation, or the one that matches `version` (`8.4`, `9`, `11.8.3`).
    ///
    /// # Errors
    /// It is not installed: names the versions that are, and how to get more.
    pub fn find(family: ServerFamily, version: Option<&str>) -> Result<Installation> {
        let cache = cache_dir()?;
        let Some(wanted) = version else { return Installation::at(family, &cache, None) };
        let prefixes = prefixes(family, &cache);
        let candidates = std::iter::once(None).chain(prefixes.into_iter().map(Some));
        let mut others = Vec::new();
        for prefix in candidates {
            match Installation::at(family, &cache, prefix) {
                Ok(found) if is_version(&found.version, wanted) => return Ok(found),
                Ok(found) => others.push(found.version),
                Err(error) => others.push(format!("an unusable one ({error:#})")),
            }
        }
        let name = family.name();
        bail!(
            "--server-version {wanted:?}: no such {name} is installed; found {}. `cargo xtask servers` \
             installs the supported versions; unpack any other into {}/{name}-VERSION",
            others.join(", "),
            cache.display()
        )
    }

    fn at(family: ServerFamily, cache: &Path, prefix: Option<PathBuf>) -> Result<Installation> {
        let (start, mut needs) = match (family, &prefix) {
            (ServerFamily::Mariadb, None) => (vec![find_program("mariadbd")?], Vec::new()),
            (ServerFamily::Mysql, None) => private_root(&cache.join("mysql"))?,
            (ServerFamily::Mariadb, Some(prefix)) => (vec![server_in(family, prefix)], Vec::new()),
            (ServerFamily::Mysql, Some(prefix)) => {
                // conda-forge's builds default to utf8mb3, unlike stock MySQL.
                let needs =
                    ["secure-file-priv=", "loose-mysqlx=OFF", "character-set-server=utf8mb4"]
                        .map(str::to_owned);
                (vec![server_in(family, prefix)], needs.into())
            }
        };
        if runs_as_root() {
            needs.push("user=root".to_owned());
        }
        let (version, cache) = (String::new(), cache.to_owned());
        let mut found = Installation { family, version, cache, prefix, start, needs };
        found.version = found.ask_version()?;
        Ok(found)
    }

    /// Another program of this installation.
    ///
    /// # Errors
    /// The installation lacks it.
    pub fn program(&self, name: &str) -> Result<PathBuf> {
        let Some(prefix) = &self.prefix else { return find_program(name) };
        let places = ["bin", "scripts"].map(|folder| prefix.join(folder).join(name));
        let found = places.into_iter().find(|file| file.is_file());
        found.with_context(|| format!("{} has no bin/{name}", prefix.display()))
    }

    /// The server program, not yet with any option.
    pub fn server(&self) -> Command {
        let mut command = Command::new(&self.start[0]);
        command.args(&self.start[1..]);
        command
    }

    fn ask_version(&self) -> Result<String> {
        let program = self.start.last().expect("never empty").display();
        let mut ask = self.server();
        let said = ask.args(["--no-defaults", "--version"]).output();
        let said = said.with_context(|| format!("start {program} --version"))?;
        let text = String::from_utf8_lossy(&said.stdout);
        let version = text.split_whitespace().skip_while(|word| *word != "Ver").nth(1);
        version.map(str::to_owned).with_context(|| {
            let error = String::from_utf8_lossy(&said.stderr);
            format!("{program} tells no version ({}): {}", said.status, error.trim())
        })
    }
}

fn server_in(family: ServerFamily, prefix: &Path) -> PathBuf {
    prefix.join(match family {
        ServerFamily::Mariadb => "bin/mariadbd",
        ServerFamily::Mysql => "bin/mysqld",
    })
}

/// The cache's `FLAVOR-VERSION` folders that hold a server, the highest name first.
fn prefixes(family: ServerFamily, cache: &Path) -> Vec<PathBuf> {
    let start = format!("{}-", family.name());
    let entries = std::fs::read_dir(cache).into_iter().flatten().flatten();
    let named = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&start));
    let mut found: Vec<PathBuf> = named.map(|entry| entry.path()).collect();
    found.retain(|prefix| server_in(family, prefix).is_file());
    found.sort_by(|one, other| other.cmp(one));
    found
}

/// Whether `version` starts with the whole numbers of `wanted`. `9.x` means `9`.
fn is_version(version: &str, wanted: &str) -> bool {
    let rest = version.strip_prefix(wanted.strip_suffix(".x").unwrap_or(wanted));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '-']))
}

/// A program of the machine, also where only root's PATH would look.
///
/// # Errors
/// It is nowhere: says how to get it.
pub fn find_program(name: &str) -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let usual = ["/usr/sbin", "/usr/local/sbin", "/usr/bin"].map(PathBuf::from);
    let found = std::env::split_paths(&path).chain(usual).map(|dir| dir.join(name));
    found
        .into_iter()
        .find(|file| file.is_file())
        .with_context(|| format!("{name} is not installed; run: cargo xtask servers"))
}

fn cache_dir() -> Result<PathBuf> {
    if let Some(dir) = std::env::var_os("PLIMSOLL_SERVERS") {
        return std::path::absolute(PathBuf::from(dir)).context("PLIMSOLL_SERVERS");
    }
    let home = std::env::var_os("HOME").context("HOME is not set; set PLIMSOLL_SERVERS=DIR")?;
    Ok(PathBuf::from(home).join(".cache/plimsoll/servers"))
}

/// The private root's server runs through the root's own loader and libraries: no chroot, any user.
fn private_root(root: &Path) -> Result<(Vec<PathBuf>, Vec<String>)> {
    let server = root.join("usr/sbin/mysqld");
    if !server.is_file() {
        bail!("MySQL is not in {}; run: cargo xtask servers", root.display());
    }
    let loaders = [
        ("lib64/ld-linux-x86-64.so.2", "x86_64-linux-gnu"),
        ("usr/lib64/ld-linux-x86-64.so.2", "x86_64-linux-gnu"),
        ("lib/ld-linux-aarch64.so.1", "aarch64-linux-gnu"),
        ("usr/lib/ld-linux-aarch64.so.1", "aarch64-linux-gnu"),
    ];
    let found = loaders.iter().find(|(name, _)| root.join(name).exists());
    let (loader, triplet) =
        found.with_context(|| format!("{} holds no dynamic loader", root.display()))?;
    let libraries = format!("{root}/usr/lib/{triplet}:{root}/lib/{triplet}", root = root.display());
    let start =
        vec![root.join(loader), PathBuf::from("--library-path"), PathBuf::from(libraries), server];
    let usr = root.join("usr");
    let needs = vec![
        format!("basedir={}", usr.display()),
        format!("lc-messages-dir={}", usr.join("share/mysql").display()),
        format!("character-sets-dir={}", usr.join("share/mysql/charsets").display()),
        format!("plugin-dir={}", usr.join("lib/mysql/plugin").display()),
        // Its compiled-in folder does not exist outside the root, and it would not start.
        "secure-file-priv=".to_owned(),
        "mysqlx=OFF".to_owned(),
    ];
    Ok((start, needs))
}

/// Servers refuse to run as root unless told to.
#[allow(unsafe_code)]
fn runs_as_root() -> bool {
    // SAFETY: geteuid takes nothing, touches no memory and cannot fail.
    unsafe { libc::geteuid() == 0 }
}

#[cfg(test)]
mod tests {
    use super::is_version;

    #[test]
    fn a_version_matches_by_whole_numbers() {
        for wanted in ["10", "10.x", "10.11", "10.11.19"] {
            assert!(is_version("10.11.19-MariaDB", wanted), "{wanted}");
        }
        for wanted in ["", "1", "10.", "10.1", "10.11.1", "11", ".x"] {
            assert!(!is_version("10.11.19-MariaDB", wanted), "{wanted}");
        }
    }
}
