//! The life of an installation on one host, with the commands that the manual gives.

use std::time::Instant;

use anyhow::{Context, Result, ensure};

use super::container::{Container, retry};
use super::database::Database;

const INSTALL: &str = "apt-get install --yes --no-install-recommends";
const LIST_SOCKETS: &str = "ls /etc/systemd/system/sockets.target.wants 2>/dev/null || true";

struct Scenario<'a> {
    host: &'a mut Container,
    database: &'a Database,
    /// How many rows have been committed.
    rows: u32,
    /// The socket units before set-up.
    sockets: String,
}

/// Returns the steps that failed. Continues after a failure if the cluster still works.
pub(super) fn run(host: &mut Container, database: &Database) -> Vec<String> {
    let steps = [
        ("install", Scenario::install as fn(&mut _) -> _),
        ("set up", Scenario::set_up),
        ("rotate", Scenario::rotate),
        ("router", Scenario::use_router),
        ("reboot", Scenario::reboot),
        ("upgrade", Scenario::upgrade),
        ("one unit per role", Scenario::use_role_units),
        ("leave and purge", Scenario::uninstall),
    ];
    let mut scenario = Scenario { host, database, rows: 0, sockets: String::new() };
    let mut failed = Vec::new();
    for (name, step) in steps.iter().filter(|(name, _)| database.has_router || *name != "router") {
        let (name, began) = (format!("{}: {name}", database.name), Instant::now());
        let Err(error) = step(&mut scenario) else {
            println!("{name}: ok ({} s)", began.elapsed().as_secs());
            continue;
        };
        println!("{name}: FAILED: {error:#}");
        let journal = scenario.host.run(&format!("{} --lines=20", database.journal()));
        println!("{}", journal.unwrap_or_else(|error| format!("no journal: {error:#}")));
        failed.push(name);
        if let Err(error) = scenario.host.run("plimsoll status") {
            println!("the remaining steps, if any, are not run: {error:#}");
            break;
        }
    }
    failed
}

impl Scenario<'_> {
    fn install(&mut self) -> Result<()> {
        let Scenario { host, database, .. } = self;
        host.run(&format!("{INSTALL} {} etcd-server /plimsoll.deb", database.package))?;
        host.expect("systemctl list-units --no-legend 'plimsoll*'", "")?;
        host.expect("systemd-analyze verify --man=no /usr/lib/systemd/system/plimsoll* 2>&1", "")?;
        let modes = "root:plimsoll 750\nplimsoll:plimsoll 750";
        host.expect("stat --format '%U:%G %a' /etc/plimsoll /var/lib/plimsoll", modes)?;
        host.run(
            &database.sql("CREATE SCHEMA shop; CREATE TABLE shop.orders (id int PRIMARY KEY)"),
        )?;
        self.sockets = self.host.run(LIST_SOCKETS)?;
        self.write()
    }

    fn set_up(&mut self) -> Result<()> {
        let Scenario { host, database, .. } = self;
        let init = format!("plimsoll init --source {} --yes", database.url);
        if database.needs_restart {
            let refusal = host.run(&format!("! {init} 2>&1"))?;
            ensure!(refusal.contains("PLM142"), "init did not ask for a restart:\n{refusal}");
            host.run(&format!("systemctl restart '{}'", database.unit))?;
        }
        host.run(&init)?;
        host.run("systemctl enable --now plimsoll")?;
        retry(|| host.run("plimsoll status").map(drop))?;
        host.run("plimsoll protect on --force")?;
        self.check_protected()
    }

    fn rotate(&mut self) -> Result<()> {
        let before = self.processes()?;
        for (subject, file) in
            [("token", "http-token"), ("secret", "secret"), ("password", "password")]
        {
            let read = format!("cat /etc/plimsoll/{file}");
            let old = self.host.run(&read)?;
            self.host.run(&format!("plimsoll rotate {subject} --yes"))?;
            let new = self.host.run(&read)?;
            ensure!(new.lines().count() == 1 && new != old, "{file} should have only a new value");
            self.check_protected()?;
        }
        self.host.expect("find /etc/plimsoll -type f -perm /o=rwx", "")?;
        self.check_not_restarted(&before)
    }

    fn use_router(&mut self) -> Result<()> {
        let grant = "GRANT ALL ON shop.* TO shop IDENTIFIED BY 'shop-password'";
        self.host.run(&self.database.sql(grant))?;
        self.check_router()
    }

    fn reboot(&mut self) -> Result<()> {
        let list_ports = "ss -Hltn | awk '{ sub(/.*:/, \"\", $4); print $4 }' | sort -nu | xargs";
        let ports = self.host.run(list_ports)?;
        // Without default dependencies, the writer runs until the end of the shutdown.
        let insert = self.database.sql("INSERT INTO shop.events VALUES ($id)");
        self.host.run(&self.database.sql("CREATE TABLE shop.events (id int PRIMARY KEY)"))?;
        self.host.run(&format!(
            "echo 'for id in $(seq 9999); do {insert} && echo $id; done >/acknowledged' >/writer
            systemd-run --property=DefaultDependencies=no sh /writer"
        ))?;
        self.host.wait_for("test -s /acknowledged", "")?;
        self.host.reboot()?;
        // The agent must acknowledge commits until the server is down.
        let journal = self.database.journal();
        let stopped =
            format!("{journal} -b -1 -o cat --output-fields=UNIT JOB_TYPE=stop | tail -2");
        self.host.expect(&stopped, "plimsoll.service\nplimsoll.service")?;
        self.check_everything()?;
        let stored = self.database.sql("SELECT id FROM shop.events");
        self.host.expect(&format!("comm -23 <(sort /acknowledged) <({stored} | sort)"), "")?;
        self.host.wait_for(list_ports, &ports).context("the listening ports have changed")
    }

    fn upgrade(&mut self) -> Result<()> {
        let before = self.processes()?;
        self.host.run(&format!(
            "dpkg-deb --raw-extract /plimsoll.deb /next
            sed -i '/^Version:/s/$/+next/' /next/DEBIAN/control
            dpkg-deb -Znone --build /next /next.deb
            {INSTALL} /next.deb
            dpkg-query --show plimsoll | grep '+next$'"
        ))?;
        self.check_everything()?;
        self.check_not_restarted(&before)?;
        self.host.run("systemctl restart plimsoll")?;
        self.check_everything()
    }

    fn use_role_units(&mut self) -> Result<()> {
        let router = if self.database.has_router { "plimsoll-router" } else { "" };
        let units = format!("plimsoll-agent plimsoll-coordinator {router}");
        self.host
            .run(&format!("systemctl disable --now plimsoll; systemctl enable --now {units}"))?;
        self.check_everything()?;
        self.rotate()?;
        self.host
            .run(&format!("systemctl disable --now {units}; systemctl enable --now plimsoll"))?;
        self.check_everything()
    }

    fn uninstall(&mut self) -> Result<()> {
        let objects = self.database.sql(self.database.plimsoll_objects);
        ensure!(!self.host.run(&objects)?.is_empty(), "`{objects}` should find Plimsoll's account");
        self.host.run("plimsoll leave --all --yes")?;
        self.host.expect("pgrep --list-full --exact plimsoll || [ $? = 1 ]", "")?;
        self.write()?;
        self.host.run("apt-get remove --yes plimsoll; apt-get purge --yes plimsoll")?;
        self.host.run(&format!("systemctl restart '{}'", self.database.unit))?;
        self.host.wait_for(&self.database.sql(self.database.is_synchronous), "0")?;
        self.write()?;
        self.host.expect(&objects, "")?;
        self.host.expect(LIST_SOCKETS, &self.sockets)?;
        // A purge keeps the two directories and the system user, as docs/start/install.md says.
        self.host.expect("find /etc/plimsoll /var/lib/plimsoll -mindepth 1", "")?;
        self.host.expect("find /etc/*/ /usr -mindepth 1 -name '*plimsoll*'", "")?;
        self.host.expect("grep -ril plimsoll /etc/mysql* /etc/postgresql* 2>/dev/null || true", "")
    }

    fn check_everything(&mut self) -> Result<()> {
        self.check_protected()?;
        if self.database.has_router {
            self.check_router()?;
        }
        // systemd logs a result only for a failure, such as a crash or a stop that timed out.
        let results =
            format!("{} --output=cat --output-fields=UNIT_RESULT", self.database.journal());
        self.host.expect(&results, "")
    }

    fn check_protected(&mut self) -> Result<()> {
        retry(|| {
            let status = self.host.run("plimsoll status")?;
            let is_healthy = status.lines().next().is_some_and(|line| line.ends_with(": healthy"));
            let is_protected = status.split([' ', '\n', ',']).any(|word| word == "protected");
            ensure!(is_healthy && is_protected, "not healthy and protected:\n{status}");
            Ok(())
        })?;
        self.host.expect(&self.database.sql(self.database.is_synchronous), "1")?;
        self.write()
    }

    fn check_router(&mut self) -> Result<()> {
        let login = "timeout 30 mariadb -h127.0.0.1 -P6446 -ushop -N shop";
        self.host
            .wait_for(&format!("{login} -pshop-password -e 'SELECT CURRENT_USER()'"), "shop@%")?;
        let refusal = self.host.run(&format!("! {login} -pwrong -e 'SELECT 1' 2>&1"))?;
        ensure!(refusal.contains("ERROR 1045"), "a wrong password should be denied:\n{refusal}");
        self.rows += 1;
        self.host.run(&format!(
            "{login} -pshop-password -e 'INSERT INTO orders VALUES ({})'",
            self.rows
        ))?;
        self.check_rows()
    }

    fn write(&mut self) -> Result<()> {
        self.rows += 1;
        self.host
            .run(&self.database.sql(&format!("INSERT INTO shop.orders VALUES ({})", self.rows)))?;
        self.check_rows()
    }

    fn check_rows(&self) -> Result<()> {
        self.host
            .expect(&self.database.sql("SELECT count(*) FROM shop.orders"), &self.rows.to_string())
    }

    /// The process IDs of `plimsoll up` and its roles.
    fn processes(&self) -> Result<String> {
        self.host.run("pgrep --exact plimsoll")
    }

    fn check_not_restarted(&self, before: &str) -> Result<()> {
        let now = self.processes()?;
        let all_run = before.lines().all(|pid| now.lines().any(|other| other == pid));
        ensure!(all_run, "a process was restarted: the IDs were {before:?}, and are now {now:?}");
        Ok(())
    }
}
