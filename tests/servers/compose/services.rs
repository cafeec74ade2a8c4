//! Runs the services of a Compose project as local processes. Only addresses and directories are changed.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::packaging::{capture, files_in};
use crate::support::operator::SOON;
use crate::support::playground::{PLIMSOLL, Signal, end_with_this_thread, send};
use crate::support::ports::free_port;
use crate::support::postgres::{Role, Standalone};
use crate::support::{Context, Result, ensure, wait};

/// The ports that the file uses inside the containers.
const PORTS: [u16; 8] = [3306, 3309, 6446, 6447, 7001, 7002, 7100, 7101];

/// Stands in for the two functions of the image's entrypoint that the init script calls.
const ENTRYPOINT: &str = r#"
set -eo pipefail
docker_process_sql() { mariadb --no-defaults --protocol=socket --socket=server.sock -uroot; }
docker_sql_escape_string_literal() { printf '%s\n' "$1" | sed "s/[\\\\']/\\\\&/g"; }
"#;

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub fn is_server(service: &Value) -> bool {
    text(&service["image"]).starts_with("mariadb:")
}

pub fn is_postgres(service: &Value) -> bool {
    text(&service["image"]).starts_with("postgres:")
}

pub fn environment(service: &Value) -> impl Iterator<Item = (&String, &str)> {
    service["environment"].as_object().into_iter().flatten().map(|(name, one)| (name, text(one)))
}

/// The content of the config that the service has at a path that begins with `target`.
pub fn mounted(project: &Value, service: &Value, target: &str) -> Result<String> {
    let mut mounts = service["configs"].as_array().into_iter().flatten();
    let mount = mounts.find(|mount| text(&mount["target"]).starts_with(target));
    let source = text(&mount.with_context(|| format!("nothing is mounted at {target}"))?["source"]);
    // `config` prints a file that can be read again, so `$` is still escaped.
    Ok(text(&project["configs"][source]["content"]).replace("$$", "$"))
}

/// The running services. They are killed when this is dropped.
pub struct Services {
    directory: TempDir,
    ports: BTreeMap<(String, u16), u16>,
    children: Vec<Child>,
    _postgres: Standalone,
}

impl Services {
    /// Initializes the servers, and starts every service after those that it depends on.
    pub async fn start(project: &Value) -> Result<Services> {
        let mut waiting = project["services"].as_object().context("no services")?.clone();
        let service = waiting.remove("postgres").context("no PostgreSQL")?;
        let postgres = start_postgres(project, &service).await?;
        let mut ports = BTreeMap::from([(("postgres".to_owned(), 5432), postgres.address.port())]);
        for key in waiting.keys().flat_map(|name| PORTS.map(|port| (name.clone(), port))) {
            ports.insert(key, free_port()?);
        }
        let mut services = Services {
            directory: tempfile::tempdir()?,
            ports,
            children: vec![],
            _postgres: postgres,
        };
        for (name, server) in waiting.iter().filter(|(_, service)| is_server(service)) {
            let done = services.initialize(project, name, server).await;
            done.with_context(|| services.logs())?;
        }
        while !waiting.is_empty() {
            let ready = waiting.iter().find(|(_, service)| {
                let mut needed = service["depends_on"].as_object().into_iter().flatten();
                needed.all(|(name, _)| !waiting.contains_key(name))
            });
            let (name, service) = ready.context("a dependency cycle")?;
            let command = match is_server(service) {
                true => services.server(name, service)?,
                false => services.role(project, name, service)?,
            };
            services.spawn(name, command)?;
            waiting.remove(&name.clone());
        }
        Ok(services)
    }

    /// The local port that stands for a container's port.
    pub fn port(&self, service: &str, port: u16) -> Result<u16> {
        self.ports.get(&(service.to_owned(), port)).copied().context("no such service or port")
    }

    /// What all processes have logged.
    pub fn logs(&self) -> String {
        let files = files_in(self.directory.path()).unwrap_or_default().into_iter();
        let logs = files.filter(|file| file.parent() == Some(self.directory.path()));
        let show = |file: &Path| {
            format!("---- {file:?}\n{}", fs::read_to_string(file).unwrap_or_default())
        };
        logs.map(|file| show(&file)).collect()
    }

    fn spawn(&mut self, name: &str, mut command: Command) -> Result<()> {
        let log = File::create(self.directory.path().join(format!("{name}.log")))?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        end_with_this_thread(&mut command);
        self.children.push(command.spawn().with_context(|| format!("start {name}"))?);
        Ok(())
    }

    /// Does what the image does at its first start: runs the init script on a temporary server.
    async fn initialize(&mut self, project: &Value, name: &str, service: &Value) -> Result<()> {
        let home = self.directory.path().join(name);
        fs::create_dir(&home)?;
        let options = mounted(project, service, "/etc/mysql/conf.d/")?
            .replace("extra-port=3309", &format!("extra-port={}", self.port(name, 3309)?));
        let user = if rustix::process::geteuid().is_root() { "user=root" } else { "" };
        let local = format!(
            "{user}\ndatadir={home}/data\ntmpdir={home}\nsocket={home}/server.sock\n\
             bind-address=127.0.0.1\nport={port}\n",
            home = home.display(),
            port = self.port(name, 3306)?
        );
        fs::write(home.join("my.cnf"), options + &local)?;
        let mut install = Command::new("mariadb-install-db");
        install.arg(format!("--defaults-file={}/my.cnf", home.display()));
        install.args([
            "--auth-root-authentication-method=normal",
            "--skip-test-db",
            "--skip-log-bin",
        ]);
        capture(&mut install)?;

        let mut temporary = self.server(name, service)?;
        temporary.arg("--skip-networking");
        self.spawn(name, temporary)?;
        let run = |script: &str| {
            let mut bash = Command::new("bash");
            bash.arg("-c").arg([ENTRYPOINT, script].concat()).envs(environment(service));
            capture(bash.current_dir(&home))
        };
        wait::until("the server", SOON, async || run("docker_process_sql <<<'SELECT 1'")).await?;
        run(&mounted(project, service, "/docker-entrypoint-initdb.d/")?)?;
        let mut temporary = self.children.pop().context("no server")?;
        send(temporary.id(), Signal::Terminate)?;
        ensure!(temporary.wait()?.success(), "the temporary server failed");
        Ok(())
    }

    fn server(&self, name: &str, service: &Value) -> Result<Command> {
        let mut command = Command::new("/usr/sbin/mariadbd");
        let options = self.directory.path().join(name).join("my.cnf");
        command.arg(format!("--defaults-file={}", options.display()));
        command.args(service["command"].as_array().context("no command")?.iter().map(text));
        Ok(command)
    }

    fn role(&self, project: &Value, name: &str, service: &Value) -> Result<Command> {
        let home = self.directory.path().join(name);
        fs::create_dir(&home)?;
        let mut config = mounted(project, service, text(&service["command"][2]))?
            .replace("/var/lib/plimsoll", &home.to_string_lossy())
            .replace("\"0.0.0.0:", &format!("\"{name}:"));
        for ((host, port), local) in &self.ports {
            config =
                config.replace(&format!("\"{host}:{port}\""), &format!("\"127.0.0.1:{local}\""));
        }
        let mut config: toml::Table = config.parse()?;
        for table in ["server", "postgres"] {
            let Some(server) = config.get_mut("agent").and_then(|agent| agent.get_mut(table))
            else {
                continue;
            };
            let host = std::mem::replace(&mut server["host"], "127.0.0.1".into());
            for key in ["port", "fallback_port"] {
                let Some(port) = server.get(key).and_then(toml::Value::as_integer) else {
                    continue;
                };
                let port = port.try_into()?;
                server[key] = i64::from(self.port(host.as_str().context("host")?, port)?).into();
            }
        }
        fs::write(home.join("plimsoll.toml"), config.to_string())?;
        let mut command = Command::new(PLIMSOLL);
        command.args([text(&service["command"][0]), text(&service["command"][1])]);
        command.arg(home.join("plimsoll.toml")).envs(environment(service));
        Ok(command)
    }
}

/// Does what the image does at its first start: runs the init script with psql, on a server without other roles.
async fn start_postgres(project: &Value, service: &Value) -> Result<Standalone> {
    let server = Standalone::start(&[]).await?;
    let mut script = tempfile::NamedTempFile::new()?;
    writeln!(script, "\\connect postgres\nDROP DATABASE app;\nDROP ROLE plimsoll;")?;
    script.write_all(mounted(project, service, "/docker-entrypoint-initdb.d/")?.as_bytes())?;
    let mut psql = Command::new("psql");
    psql.args(["--no-psqlrc", "--set=ON_ERROR_STOP=1", "--dbname", &server.url(Role::Superuser)]);
    capture(psql.arg("--file").arg(script.path()).envs(environment(service)))?;
    Ok(server)
}

impl Drop for Services {
    fn drop(&mut self) {
        for child in &mut self.children {
            drop(child.kill());
            drop(child.wait());
        }
    }
}
