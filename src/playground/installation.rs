//! Finds server programs, in the machine's packages or the cache directory, and says how to run them.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, anyhow, bail};

/// Which servers to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum ServerFlavor {
    /// MariaDB Server.
    Mariadb,
    /// MySQL Server.
    Mysql,
}

impl ServerFlavor {
    /// Lower-case name, as on the command line.
    pub fn name(self) -> &'static str {
        match self {
            ServerFlavor::Mariadb => "mariadb",
            ServerFlavor::Mysql => "mysql",
        }
    }
}

/// A server's programs on this machine.
#[derive(Debug, Clone)]
pub struct Installation {
    pub flavor: ServerFlavor,
    /// As the server names it: `10.11.19-MariaDB-0+deb12u1`, `9.7.4-2`.
    pub version: String,
    /// Where servers and templates are kept.
    pub cache: PathBuf,
    location: Location,
    /// Program and first arguments that start the server.
    start: Vec<PathBuf>,
    /// Option-file lines without which this installation does not run.
    pub needs: Vec<String>,
}

/// Where an installation is.
#[derive(Debug, Clone)]
enum Location {
    /// The machine's own package.
    System,
    /// MySQL in a root file system of its own, `mysql` in the cache.
    PrivateRoot(PathBuf),
    /// A directory with `bin`, `FLAVOR-VERSION` in the cache.
    Prefix(PathBuf),
}

impl Installation {
    /// Finds the flavor's default installation, or the one that matches `version` (`8.4`, `9`, `11.8.3`).
    ///
    /// # Errors
    /// It is not installed: names the versions that are, and how to get more.
    pub fn find(flavor: ServerFlavor, version: Option<&str>) -> Result<Installation> {
        let cache = cache_dir()?;
        let root = cache.join("mysql");
        let has_root = flavor == ServerFlavor::Mysql && root.join("usr/sbin/mysqld").is_file();
        let root = has_root.then_some(Location::PrivateRoot(root));
        let name = flavor.name();
        let unpack = format!(
            "unpack a server tarball into {}/{name}-VERSION (PLIMSOLL_SERVERS sets that directory) and \
             pass --server-version VERSION",
            cache.display()
        );
        let Some(wanted) = version else {
            return Installation::at(flavor, &cache, root.unwrap_or(Location::System))
                .map_err(|error| anyhow!("{error:#}. Alternatively, {unpack}"));
        };
        let prefixes = prefixes(flavor, &cache).into_iter().map(Location::Prefix);
        let system = system_server(flavor).is_ok().then_some(Location::System);
        let mut others = Vec::new();
        for location in root.into_iter().chain(system).chain(prefixes) {
            match Installation::at(flavor, &cache, location) {
                Ok(found) if is_version(&found.version, wanted) => return Ok(found),
                Ok(found) => others.push(found.version),
                Err(error) => others.push(format!("an unusable one ({error:#})")),
            }
        }
        let others = if others.is_empty() { "none".to_owned() } else { others.join(", ") };
        bail!(
            "--server-version {wanted:?}: no such {name} is installed; found {others}. Install that \
             version's {name}-server package, or {unpack}"
        )
    }

    fn at(flavor: ServerFlavor, cache: &Path, location: Location) -> Result<Installation> {
        let plain = |server: PathBuf| {
            let needs: &[&str] = match flavor {
                ServerFlavor::Mariadb => &[],
                // conda-forge's builds default to utf8mb3, unlike stock MySQL.
                ServerFlavor::Mysql => {
                    &["secure-file-priv=", "loose-mysqlx=OFF", "character-set-server=utf8mb4"]
                }
            };
            (vec![server], needs.iter().copied().map(str::to_owned).collect())
        };
        let (start, mut needs) = match &location {
            Location::System => plain(system_server(flavor)?),
            Location::PrivateRoot(root) => private_root(root)?,
            Location::Prefix(prefix) => plain(server_in(flavor, prefix)),
        };
        if runs_as_root() {
            needs.push("user=root".to_owned());
        }
        let (version, cache) = (String::new(), cache.to_owned());
        let mut found = Installation { flavor, version, cache, location, start, needs };
        found.version = found.ask_version()?;
        // MariaDB's packages install a `mysqld` too.
        if flavor == ServerFlavor::Mysql && found.version.contains("MariaDB") {
            bail!(
                "{} is MariaDB, not MySQL; pass --server mariadb, or install the package {}",
                found.start[0].display(),
                package_of("mysqld")
            );
        }
        Ok(found)
    }

    /// Advice for a failure to initialize a data directory, if this machine gives reason for any.
    pub(crate) fn confinement_hint(&self) -> Option<String> {
        let profile = Path::new("/etc/apparmor.d/usr.sbin.mysqld");
        let packaged =
            self.flavor == ServerFlavor::Mysql && matches!(self.location, Location::System);
        (packaged && profile.exists()).then(|| {
            format!(
                "cannot create a data directory (if access was denied, the AppArmor profile {} may \
                 confine mysqld to its own; unpack a MySQL tarball into {}/mysql-VERSION and pass \
                 --server-version VERSION)",
                profile.display(),
                self.cache.display()
            )
        })
    }

    /// The path of another program of this installation.
    pub fn program(&self, name: &str) -> Result<PathBuf> {
        let Location::Prefix(prefix) = &self.location else { return find_program(name) };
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
        let output = ask.args(["--no-defaults", "--version"]).output();
        let output = output.with_context(|| format!("cannot start {program} --version"))?;
        let text = String::from_utf8_lossy(&output.stdout);
        let version = text.split_whitespace().skip_while(|word| *word != "Ver").nth(1);
        version.map(str::to_owned).with_context(|| {
            let error = String::from_utf8_lossy(&output.stderr);
            format!("{program} --version printed no version ({}): {}", output.status, error.trim())
        })
    }
}

fn system_server(flavor: ServerFlavor) -> Result<PathBuf> {
    find_program(match flavor {
        ServerFlavor::Mariadb => "mariadbd",
        ServerFlavor::Mysql => "mysqld",
    })
}

/// The package that provides a program, as Debian, Ubuntu and Fedora name it.
fn package_of(program: &str) -> &'static str {
    match program {
        "mysqld" => "mysql-server (mysql-community-server in Oracle's repositories)",
        "etcd" => "etcd-server (etcd on Fedora)",
        _ => "mariadb-server",
    }
}

fn server_in(flavor: ServerFlavor, prefix: &Path) -> PathBuf {
    prefix.join(match flavor {
        ServerFlavor::Mariadb => "bin/mariadbd",
        ServerFlavor::Mysql => "bin/mysqld",
    })
}

/// The cache's `FLAVOR-VERSION` folders that hold a server, the highest name first.
fn prefixes(flavor: ServerFlavor, cache: &Path) -> Vec<PathBuf> {
    let start = format!("{}-", flavor.name());
    let entries = std::fs::read_dir(cache).into_iter().flatten().flatten();
    let named = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&start));
    let mut found: Vec<PathBuf> = named.map(|entry| entry.path()).collect();
    found.retain(|prefix| server_in(flavor, prefix).is_file());
    found.sort_by(|one, other| other.cmp(one));
    found
}

/// Whether `version` starts with the whole numbers of `wanted`. `9.x` means `9`.
pub fn is_version(version: &str, wanted: &str) -> bool {
    let rest = version.strip_prefix(wanted.strip_suffix(".x").unwrap_or(wanted));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '-']))
}

/// Finds a program, also in directories that only root's PATH has. The error names the package to install.
pub fn find_program(name: &str) -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let usual = ["/usr/sbin", "/usr/local/sbin", "/usr/bin", "/usr/libexec"].map(PathBuf::from);
    let found = std::env::split_paths(&path).chain(usual).map(|dir| dir.join(name));
    found.into_iter().find(|file| file.is_file()).with_context(|| {
        format!(
            "{name} is not installed; install the package {}, or add its directory to PATH",
            package_of(name)
        )
    })
}

pub fn cache_dir() -> Result<PathBuf> {
    if let Some(dir) = std::env::var_os("PLIMSOLL_SERVERS") {
        return std::path::absolute(PathBuf::from(dir)).context("PLIMSOLL_SERVERS");
    }
    let home = std::env::var_os("HOME").context("HOME is not set; set PLIMSOLL_SERVERS=DIR")?;
    Ok(PathBuf::from(home).join(".cache/plimsoll/servers"))
}

/// The private root's server runs through the root's own loader and libraries: no chroot, any user.
fn private_root(root: &Path) -> Result<(Vec<PathBuf>, Vec<String>)> {
    let server = root.join("usr/sbin/mysqld");
    let loaders = [
        ("lib64/ld-linux-x86-64.so.2", "x86_64-linux-gnu"),
        ("usr/lib64/ld-linux-x86-64.so.2", "x86_64-linux-gnu"),
        ("lib/ld-linux-aarch64.so.1", "aarch64-linux-gnu"),
        ("usr/lib/ld-linux-aarch64.so.1", "aarch64-linux-gnu"),
    ];
    let found = loaders.iter().find(|(name, _)| root.join(name).exists());
    let (loader, triplet) =
        found.with_context(|| format!("{} has no dynamic loader", root.display()))?;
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
