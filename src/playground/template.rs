//! A data folder per server version, initialised once and then copied: that takes a tenth of the time.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::installation::{Installation, ServerFlavor};
use super::settings;

/// Grows whenever the way a template is made changes.
const FORM: u32 = 2;

/// Makes `target` a fresh data folder that has never been started.
pub fn copy_to(installation: &Installation, target: &Path) -> Result<()> {
    let name = format!("{}-{}-{FORM}", installation.flavor.name(), installation.version);
    let template = cached(&installation.cache, &name, |building| {
        let options = building.with_extension("cnf");
        fs::write(&options, settings::initial_options(installation))
            .context("cannot write the template's option file")?;
        run(&mut initialise(installation, &options, building)?)?;
        fs::remove_file(&options).context("cannot remove the template's option file")?;
        tidy(building)
    })?;
    copy(&template, target)
}

/// Copies a template with its owners and holes.
pub fn copy(template: &Path, target: &Path) -> Result<()> {
    run(Command::new("cp").args(["-a", "--reflink=auto"]).arg(template).arg(target))
}

/// The template of this name. If it is missing, `make` creates it at the path that it is given.
pub fn cached(cache: &Path, name: &str, make: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let templates = cache.join("templates");
    fs::create_dir_all(&templates)
        .with_context(|| format!("cannot create {}", templates.display()))?;
    let place = templates.join(name);
    // Several playgrounds may start at once; one makes it, the others wait.
    let lock =
        File::create(templates.join("lock")).context("cannot open the template lock file")?;
    lock.lock().context("cannot lock the templates")?;
    if place.exists() {
        return Ok(place);
    }
    let building = templates.join(format!("{name}.building"));
    if building.exists() {
        fs::remove_dir_all(&building).context("cannot remove an incomplete template")?;
    }
    make(&building)?;
    make_sparse(&building)?;
    fs::rename(&building, &place).context("cannot rename the finished template")?;
    Ok(place)
}

fn initialise(installation: &Installation, options: &Path, data: &Path) -> Result<Command> {
    let options = format!("--defaults-file={}", options.display());
    let data = format!("--datadir={}", data.display());
    match installation.flavor {
        ServerFlavor::Mariadb => {
            let mut command = Command::new(installation.program("mariadb-install-db")?);
            command.args([&options, &data]);
            // Nobody logs in as root: the accounts of the playground are made at the first start.
            command.args(["--auth-root-authentication-method=socket", "--skip-test-db"]);
            Ok(command)
        }
        ServerFlavor::Mysql => {
            let mut command = installation.server();
            command.args([&options, &data]).arg("--initialize-insecure");
            Ok(command)
        }
    }
}

/// Most of a new data directory is zeros. As holes they cost no time to copy.
fn make_sparse(data: &Path) -> Result<()> {
    let mut dense = data.as_os_str().to_owned();
    dense.push(".dense");
    // Left by a playground that was killed here.
    drop(fs::remove_dir_all(&dense));
    fs::rename(data, &dense).context("cannot rename the new template")?;
    run(Command::new("cp").args(["-a", "--sparse=always"]).arg(&dense).arg(data))?;
    fs::remove_dir_all(&dense).context("cannot remove the template's first copy")
}

/// Removes the files that must differ between servers.
fn tidy(data: &Path) -> Result<()> {
    for name in ["auto.cnf", "server.pid"] {
        let file = data.join(name);
        if file.exists() {
            fs::remove_file(&file).with_context(|| format!("cannot remove {}", file.display()))?;
        }
    }
    Ok(())
}

/// Runs a program to its end. The error has the last lines of its output.
pub fn run(command: &mut Command) -> Result<()> {
    let program = command.get_program().display().to_string();
    let done = command.output().with_context(|| format!("cannot start {program}"))?;
    if !done.status.success() {
        let text = [done.stdout, done.stderr].concat();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        let tail = lines[lines.len().saturating_sub(8)..].join("\n  ");
        bail!("{program} exited with {}:\n  {tail}", done.status);
    }
    Ok(())
}
