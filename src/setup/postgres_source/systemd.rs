//! Lets the agent's service run as the server's user, and start and stop the server through the server's own unit.
//!
//! A postmaster that the agent started itself would share the agent's control group and sandbox, and end with it.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context;

use crate::setup::host::files::{Owner, cannot, replace, system_user};
use crate::setup::host::systemd::{self, UNITS, property, quoted, unit_name};
use crate::setup::{host_refused, list};
use crate::terminal::escape::clean;

const SUDOERS: &str = "/etc/sudoers.d";
const POLKIT_RULES: &str = "/etc/polkit-1/rules.d";
const HEADER: &str = "Written by plimsoll init or join.";

fn drop_ins() -> [PathBuf; 4] {
    ["", "-agent", "-coordinator", "-router"]
        .map(|role| format!("{UNITS}/plimsoll{role}.service.d/postgresql.conf").into())
}

/// For sudo, and for polkit.
fn permission_files(unit: &str) -> [PathBuf; 2] {
    let name = format!("plimsoll-{}", unit.trim_end_matches(".service").replace(['.', '@'], "-"));
    [Path::new(SUDOERS).join(&name), Path::new(POLKIT_RULES).join(format!("50-{name}.rules"))]
}

/// The files that set-up has written for a server with this `start_command`.
pub(crate) fn written(start_command: Option<&str>, packaged: bool) -> Vec<PathBuf> {
    let unit = start_command.and_then(|command| unit_name(command.rsplit(' ').next()?).ok());
    let all = unit
        .iter()
        .flat_map(|unit| permission_files(unit))
        .chain(drop_ins().into_iter().filter(|_| packaged));
    all.filter(|path| fs::read_to_string(path).is_ok_and(|text| text.contains(HEADER))).collect()
}

/// What this host's service needs.
#[derive(Default)]
pub(crate) struct Service {
    /// Path, mode and content.
    files: Vec<(PathBuf, u32, String)>,
    pub start_command: Option<String>,
    pub stop_command: Option<String>,
}

impl Service {
    /// `unit` is the server's. `packaged`: Plimsoll will run from its own unit.
    pub fn plan(
        unit: Option<&str>,
        (data_directory, owner): (&Path, Owner),
        packaged: bool,
    ) -> anyhow::Result<Service> {
        let mut service = Service::default();
        if packaged {
            // All units need the same user: `StateDirectory=` hands the whole directory to that of the unit that starts.
            let (agent, other) = (drop_in(unit, data_directory, owner), user_only(owner));
            for (path, text) in drop_ins().into_iter().zip([&agent, &agent, &other, &other]) {
                service.files.push((path, 0o644, text.clone()));
            }
        }
        let Some(unit) = unit else { return Ok(service) };
        let refused =
            |why: &str| host_refused(format!("the agent must start and stop {unit}: {why}"));
        if !rustix::process::geteuid().is_root() {
            return Err(refused("run this command as root, which can allow that").into());
        }
        if property(unit, "LoadState").as_deref() != Some("loaded") {
            return Err(refused("systemd has no such unit; correct --postgres-unit").into());
        }
        let systemctl = ["/usr/bin/systemctl", "/bin/systemctl"]
            .into_iter()
            .find(|path| Path::new(path).exists());
        let systemctl = systemctl.ok_or_else(|| refused("systemctl is not in /usr/bin"))?;
        // A standby's start can wait for WAL from the agent, which watches the server itself.
        let [start, stop] =
            ["start", "stop"].map(|verb| format!("{systemctl} --no-block {verb} {unit}"));
        let [sudoers, polkit] = permission_files(unit);
        let prefix = if Path::new("/usr/bin/sudo").exists() && Path::new(SUDOERS).is_dir() {
            let rule =
                format!("# {HEADER}\n#{} ALL=(root) NOPASSWD: {start}, {stop}\n", owner.user);
            service.files.push((sudoers, 0o440, rule));
            "sudo -n "
        } else if let Some((user, _)) = system_user(&owner.user.to_string())
            && Path::new(POLKIT_RULES).is_dir()
        {
            service.files.push((polkit, 0o644, polkit_rule(unit, &user)));
            ""
        } else {
            return Err(refused("install sudo or polkit, and run this command again").into());
        };
        service.start_command = Some(format!("{prefix}{start}"));
        service.stop_command = Some(format!("{prefix}{stop}"));
        Ok(service)
    }

    pub fn show(&self) -> std::io::Result<()> {
        self.files.iter().try_for_each(|(path, _, text)| {
            let lines: Vec<&str> = text.lines().filter(|line| !line.ends_with(HEADER)).collect();
            list(&format!("File to write: {}", path.display()), &lines)
        })
    }

    /// If the server `is_running`, starting it changes nothing, and shows that the permission works.
    pub fn apply(&self, owner: Owner, is_running: bool) -> anyhow::Result<()> {
        for (path, mode, text) in &self.files {
            path.parent()
                .map_or(Ok(()), fs::create_dir_all)
                .with_context(|| cannot("create", path))?;
            replace(path, text, *mode, None)?;
        }
        if !self.files.is_empty() && systemd::is_running() {
            let reloaded = Command::new("systemctl").arg("daemon-reload").status();
            anyhow::ensure!(reloaded?.success(), host_refused("`systemctl daemon-reload` failed"));
        }
        let Some(start) = self.start_command.as_ref().filter(|_| is_running) else { return Ok(()) };
        let mut shell = Command::new("sh");
        shell
            .args(["-c", start])
            .uid(owner.user)
            .gid(owner.group)
            .current_dir("/")
            .stdin(Stdio::null());
        let mut output = shell.output()?;
        if !output.status.success() {
            // polkit reads a new rule a moment later.
            std::thread::sleep(std::time::Duration::from_secs(1));
            output = shell.output()?;
        }
        let why = clean(String::from_utf8_lossy(&output.stderr).trim());
        let text = format!(
            "the server's system user cannot run `{start}`: {why}. Allow that, and run this command again"
        );
        anyhow::ensure!(output.status.success(), host_refused(text));
        Ok(())
    }
}

fn user_only(Owner { user, group }: Owner) -> String {
    format!("# {HEADER}\n[Service]\nUser={user}\nGroup={group}\n")
}

fn drop_in(unit: Option<&str>, data_directory: &Path, Owner { user, group }: Owner) -> String {
    let mut text = format!("# {HEADER}\n");
    // Writing to a String cannot fail.
    if let Some(unit) = unit {
        let _ = writeln!(text, "[Unit]\nBefore={unit}");
    }
    let _ = writeln!(text, "[Service]\nUser={user}\nGroup={group}");
    text += "# pg_rewind, and a server that the agent starts, must outlive a restart of this unit.\nKillMode=process\n";
    if unit.is_none() {
        return text + "OOMPolicy=continue\nProtectSystem=no\n";
    }
    let path = quoted(&format!("-{}", data_directory.display()));
    let _ = writeln!(
        text,
        "# pg_rewind and pg_basebackup also write to pg_wal and to tablespaces, wherever those are."
    );
    let _ = writeln!(text, "ProtectSystem=full\nReadWritePaths={path}");
    text
}

fn polkit_rule(unit: &str, user: &str) -> String {
    format!(
        "// {HEADER}\npolkit.addRule(function (action, subject) {{\n  \
         if (action.id == \"org.freedesktop.systemd1.manage-units\" && subject.user == {user} &&\n      \
         action.lookup(\"unit\") == \"{unit}\" && [\"start\", \"stop\"].indexOf(action.lookup(\"verb\")) >= 0) {{\n    \
         return polkit.Result.YES;\n  }}\n}});\n",
        user = serde_json::Value::from(user)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_packaged_unit_runs_as_the_servers_user() {
        let server = (Path::new("/srv"), Owner { user: 26, group: 27 });
        let files = Service::plan(None, server, true).unwrap().files;
        for unit in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/ops/systemd")).unwrap() {
            let directory = format!("{UNITS}/{}.d", unit.unwrap().file_name().display());
            let (_, _, text) = files.iter().find(|file| file.0.starts_with(&directory)).unwrap();
            assert!(text.contains("[Service]\nUser=26\nGroup=27\n"), "{directory}");
        }
    }

    #[test]
    fn the_agents_programs_outlive_it() {
        let (path, owner) = (Path::new("/srv/50% \"a\""), Owner { user: 26, group: 27 });
        let managed = drop_in(Some("postgresql-18.service"), path, owner);
        assert!(managed.contains("Before=postgresql-18.service\n[Service]\nUser=26\nGroup=27\n"));
        assert!(
            managed.ends_with("ReadWritePaths=\"-/srv/50%% \\\"a\\\"\"\n")
                && managed.contains("KillMode=process")
        );
        assert!(drop_in(None, path, owner).contains("KillMode=process"));
    }
}
