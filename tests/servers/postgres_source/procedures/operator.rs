//! Types a page's commands on three hosts. A line `# on db2, db1` names the hosts for the lines below it.

use std::collections::BTreeMap;
use std::fs;
use std::process::{Command, Stdio};

use plimsoll_driver::{Signal, send};
use serde_json::Value;
use tokio::process::Child;

use crate::servers::postgres_source::stock::{Programs, Stock, URL, with_logs};
use crate::servers::setup::host::{Site, outcome};
use crate::support::environment::cache;
use crate::support::playground::PLIMSOLL;
use crate::support::{Context, Result, TEST_MAX, ensure, in_turn};

const NAMES: [&str; 3] = ["db1", "db2", "db3"];
pub const DB1: usize = 0;
pub const DB2: usize = 1;
pub const DB3: usize = 2;
const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const INVITATION: &str = "plm1_...";

const SOURCE_AND_WITNESS: &str = "# on db1
    sudo plimsoll init --source postgres://postgres@localhost
    sudo systemctl start plimsoll
    sudo plimsoll invite --witnesses 1
    # on db3
    sudo plimsoll join --witness <<< plm1_...
    sudo systemctl start plimsoll";
const STANDBY: &str = "# on db1
    sudo plimsoll invite
    # on db2
    sudo systemctl start $UNIT
    sudo plimsoll join --server postgres://postgres@localhost <<< plm1_...
    sudo systemctl start plimsoll
    sudo plimsoll protect on";

pub struct Operator<'a> {
    /// Patroni or etcd, by host. They end before the servers, which Patroni would start again.
    daemons: BTreeMap<usize, Child>,
    pub hosts: [Stock<'a>; 3],
    /// The page's variables that `host.sh` does not set.
    pub variables: Vec<(&'static str, String)>,
    page: String,
    /// What `plimsoll invite` has last printed.
    invitations: String,
}

fn page_path(name: &str) -> String {
    format!("{ROOT}/docs/operate/postgresql-{name}.md")
}

/// Runs a test of a page. The servers have the distribution's version, which its pgBackRest supports.
pub fn with_page(name: &str, test: impl AsyncFnOnce(&mut Operator<'_>) -> Result<()>) {
    let test = async {
        let (site, programs) = (Site::new(&NAMES).await?, Programs::with(None, &[&cache()?])?);
        let [db1, db2, db3] = NAMES.map(|name| Stock::new(name, &site, &programs));
        let mut operator = Operator {
            daemons: BTreeMap::new(),
            hosts: [db1?, db2?, db3?],
            variables: Vec::new(),
            page: fs::read_to_string(page_path(name))?,
            invitations: String::new(),
        };
        let done = Box::pin(test(&mut operator)).await;
        with_logs(done, &operator.hosts)
    };
    in_turn("on PostgreSQL", TEST_MAX, Box::pin(test));
}

fn members(status: &Value) -> impl Iterator<Item = &Value> {
    status["members"].as_array().into_iter().flatten()
}

fn all_vote(status: &Value) -> bool {
    members(status).filter(|one| one["standing"] == "counts").count() == NAMES.len()
}

/// A coordinator that is handing over refuses commands. That happens when the third host joins, and after a new source.
fn leadership_has_settled(status: &Value) -> bool {
    let all = status["coordinators"].as_array().into_iter().flatten();
    let is_settled = |one: &&Value| {
        one["state"] == "standby" || one["state"] == "leader" && one["member"] != status["source"]
    };
    all.filter(is_settled).count() == NAMES.len()
}

fn follows(status: &Value, name: &str, promotable: bool) -> bool {
    let member = members(status).find(|one| one["name"] == name);
    member.is_some_and(|one| {
        one["state"] == "following" && (!promotable || one["promotable"] == true)
    })
}

impl Operator<'_> {
    /// Runs all commands below the heading that starts so.
    pub async fn follow(&mut self, heading: &str) -> Result<()> {
        let section = self.page.split("\n## ").find(|section| section.starts_with(heading));
        let blocks = section.unwrap_or_default().split("```sh\n").skip(1);
        let script: String = blocks.filter_map(|block| block.split("```").next()).collect();
        self.run(&script).await.context(heading.to_owned())
    }

    async fn run(&mut self, script: &str) -> Result<()> {
        for part in script.strip_prefix("# on ").context("no commands")?.split("# on ") {
            let (names, lines) = part.split_once('\n').context("no commands")?;
            for name in names.split(", ") {
                let host = NAMES.iter().position(|one| *one == name).context("no such host")?;
                for line in lines.trim().lines().map(str::trim) {
                    let done = Box::pin(self.enter(host, line)).await;
                    done.with_context(|| format!("{name}: {line}"))?;
                }
            }
        }
        Ok(())
    }

    async fn enter(&mut self, host: usize, line: &str) -> Result<()> {
        eprintln!("{}: {line}", NAMES[host]);
        let (command, stock) = (self.command(host, line)?, &mut self.hosts[host]);
        match line.split_whitespace().skip(1).collect::<Vec<_>>()[..] {
            ["systemctl", "start", "plimsoll"] | ["systemctl", "enable", "--now", "plimsoll"] => {
                stock.start_service()?;
                let is_up = |one: &Value| one["name"] == NAMES[host] && one["live"] == true;
                let runs = |now: &Value| now["healthy"] == true && members(now).any(is_up);
                stock.until_status("the agent runs", runs).await?;
            }
            ["systemctl", "stop", "plimsoll"] => stock.stop_service().await?,
            ["systemctl", "disable", "--now", "patroni"] => {
                let mut patroni = self.daemons.remove(&host).context("not started")?;
                send(patroni.id().context("it has ended")?, Signal::Terminate)?;
                patroni.wait().await?;
            }
            ["plimsoll", "leave", ..] => {
                let leaving = stock.host.start_leaving(command).await?;
                stock.stop_service().await?;
                leaving.finish().await?;
            }
            ["plimsoll", "status", "--watch", .., "vote"] => {
                stock.until_status("all vote", all_vote).await?;
            }
            ["plimsoll", "status", "--watch", "#", "until", name, .., goal] => {
                // The status can be from before a restart.
                let standby = self.hosts.iter().find(|one| one.host.name == name);
                let standby = standby.context("no such host")?;
                standby.until_sql("SELECT sender_port FROM pg_stat_wal_receiver", "7432").await?;
                standby
                    .until_status("it follows", |now| follows(now, name, goal == "promoted"))
                    .await?;
            }
            ["plimsoll", "invite", ..] => {
                self.invitations = outcome(command).await?.succeeded()?.out;
            }
            _ => drop(outcome(command).await?.succeeded()?),
        }
        Ok(())
    }

    fn command(&self, host: usize, line: &str) -> Result<Command> {
        let (stock, is_witness) = (&self.hosts[host], |line: &str| line.contains("--witness"));
        let printed = self.invitations.lines().find(|one| is_witness(one) == is_witness(line));
        let line = line
            .replace("postgres://postgres@localhost", URL)
            .replace("/var/lib/plimsoll", "../etc/data")
            .replace("/etc/patroni/", "")
            .replace(
                INVITATION,
                printed.and_then(|one| one.rsplit(' ').next()).unwrap_or_default(),
            );
        let prelude =
            fs::read_to_string(format!("{ROOT}/tests/servers/postgres_source/procedures/host.sh"))?;
        let mut command = stock.as_root("bash", ["-ec", &format!("{prelude}\n{line}")])?;
        command.env("PLIMSOLL", PLIMSOLL).env("BIN", &stock.programs.bin).env("SERVERS", cache()?);
        command.envs(self.variables.iter().cloned());
        Ok(command)
    }

    /// Runs commands that are not on the page, such as the functions of `host.sh`.
    pub async fn shell(&self, host: usize, line: &str) -> Result<()> {
        outcome(self.command(host, line)?).await?.succeeded().context(line.to_owned()).map(drop)
    }

    pub fn start_daemon(&mut self, host: usize, function: &str) -> Result<()> {
        let mut command = tokio::process::Command::from(self.command(host, function)?);
        self.daemons.insert(host, command.stdin(Stdio::null()).kill_on_drop(true).spawn()?);
        Ok(())
    }

    /// Creates and starts db1's server, with the archive settings of the pgBackRest page.
    pub async fn start_archiving_server(&mut self) -> Result<()> {
        let page = fs::read_to_string(page_path("pgbackrest"))?;
        let settings = page.split("```").find_map(|block| block.strip_prefix("ini"));
        self.variables.push(("ARCHIVING", settings.context("no settings")?.to_owned()));
        self.shell(DB2, "configure_pgbackrest").await?;
        self.shell(DB1, "configure_pgbackrest; start_archiving_server").await
    }

    /// Creates a cluster of db1's running server and the witness db3, with the table `orders`.
    pub async fn create_cluster(&mut self) -> Result<()> {
        self.hosts[DB1].sql(&["CREATE TABLE orders (id int PRIMARY KEY)"]).await?;
        self.run(SOURCE_AND_WITNESS).await
    }

    /// Adds db2, and turns protection on.
    pub async fn add_standby(&mut self) -> Result<()> {
        self.shell(DB2, "create_server").await?;
        self.run(STANDBY).await?;
        self.until_protected(DB1, DB2).await
    }

    pub async fn insert(&self, host: usize, id: u32) -> Result<()> {
        self.hosts[host].sql(&[&format!("INSERT INTO orders VALUES ({id})")]).await.map(drop)
    }

    pub async fn until_orders(&self, host: usize, ids: &str) -> Result<()> {
        let query = "SELECT string_agg(id::text, ' ' ORDER BY id) FROM orders";
        self.hosts[host].until_sql(query, ids).await
    }

    pub async fn until_alarm(&self, words: &str) -> Result<()> {
        self.hosts[DB1].until_status(words, |now| now["alarms"].to_string().contains(words)).await
    }

    pub async fn until_protected(&self, source: usize, standby: usize) -> Result<()> {
        let holds = |now: &Value| {
            now["source"] == NAMES[source]
                && now["protection"] == "protected"
                && now["healthy"] == true
                && all_vote(now)
                && leadership_has_settled(now)
                && follows(now, NAMES[standby], true)
        };
        self.hosts[source].until_status("the cluster is protected", holds).await
    }

    /// Crashes the source's server, and waits until the standby is the protected source.
    pub async fn fail_over(&self, source: usize, standby: usize) -> Result<()> {
        self.until_protected(source, standby).await?;
        // Otherwise its agent could start it before the coordinators have a leader.
        let data = &self.hosts[source].data;
        ensure!(data.join("postmaster.pid").exists(), "the source does not run in {data:?}");
        fs::rename(data.join("postgresql.conf"), data.join("postgresql.conf.gone"))?;
        self.hosts[source].quit_server().await?;
        let holds = |now: &Value| {
            now["source"] == NAMES[standby]
                && now["protection"] == "protected"
                && now["healthy"] == true
        };
        self.hosts[standby].until_status("the standby takes over", holds).await
    }
}
