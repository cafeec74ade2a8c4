//! The configuration file that is used when `--config` is not given.

use std::path::PathBuf;

use super::failure::Usage;

/// Also the path in the systemd units.
pub(crate) const PATH: &str = "/etc/plimsoll/plimsoll.toml";

/// `$PLIMSOLL_CONFIG`, or else the standard path. The file need not exist.
pub(crate) fn path() -> PathBuf {
    let named = std::env::var_os("PLIMSOLL_CONFIG").filter(|path| !path.is_empty());
    named.map_or_else(|| PATH.into(), PathBuf::from)
}

/// The default file, unless it does not exist. Then the error asks for `arguments` instead.
pub(crate) fn existing(arguments: &str) -> Result<PathBuf, Usage> {
    let path = path();
    // Any other error is reported, with its cause, when the file is read.
    if path.try_exists().is_ok_and(|exists| !exists) {
        return Err(Usage(format!(
            "the default configuration file {} does not exist; pass {arguments}, or set \
             PLIMSOLL_CONFIG to the path of the configuration file. On a new host, `plimsoll init` or \
             `plimsoll join` creates it",
            path.display()
        )));
    }
    Ok(path)
}

/// The value of `--config`, or else the default file.
pub(crate) fn or(given: Option<PathBuf>) -> Result<PathBuf, Usage> {
    given.map_or_else(|| existing("--config FILE"), Ok)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::PATH;

    #[test]
    fn the_systemd_units_use_the_default_path() {
        let units = Path::new(env!("CARGO_MANIFEST_DIR")).join("ops/systemd");
        for (name, role) in [
            ("plimsoll", "up"),
            ("plimsoll-agent", "agent"),
            ("plimsoll-coordinator", "coordinator"),
            ("plimsoll-router", "router"),
        ] {
            let unit = std::fs::read_to_string(units.join(format!("{name}.service")));
            assert!(unit.unwrap().contains(&format!("{role} --config {PATH}\n")), "{role}");
        }
    }
}
