//! Readers that print what they get, and the check that it is each transaction once.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use tokio::process::{Child, Command};
use wal::Gtid;

use super::FIRST_FILE;
use crate::support::environment::cache;
use crate::support::operator::SOON;
use crate::support::playground::{PLIMSOLL, Server, end_with_this_thread};
use crate::support::{Context, Flavor, Playground, Result, ensure, programs, wait};

/// What a reader has got.
#[derive(Debug, Default)]
pub struct Received {
    pub gtids: Vec<String>,
    /// The ids that were inserted into `shop.orders`.
    pub orders: Vec<u64>,
}

impl Received {
    /// `executed` is the source's GTID set.
    pub fn is_all_once(&self, executed: &str, orders: &[u64]) -> Result<()> {
        let mut got = self.orders.clone();
        got.sort_unstable();
        ensure!(got == orders, "orders {got:?}, expected {orders:?}");
        let distinct: BTreeSet<&String> = self.gtids.iter().collect();
        ensure!(distinct.len() == self.gtids.len(), "a transaction came twice: {:?}", self.gtids);
        let (mut mysql, mut sequence) = (Vec::new(), 0);
        for gtid in &self.gtids {
            match gtid.parse()? {
                Gtid::Mariadb { sequence: next, .. } if next > sequence => sequence = next,
                Gtid::Mariadb { .. } => anyhow::bail!("{gtid} is out of order"),
                gtid @ Gtid::Mysql { .. } => mysql.push(gtid),
            }
        }
        let got = match self.gtids.last() {
            Some(last) if mysql.is_empty() => last.clone(),
            _ => mysql.into_iter().collect::<plimsoll_mysql::binlog::GtidState>().to_string(),
        };
        ensure!(got == executed, "got {got}, and the source has {executed}");
        Ok(())
    }
}

/// A reader's process, with its output in a file.
pub struct Process {
    pub name: String,
    child: Child,
    output: PathBuf,
}

pub fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/servers/binlog_server").join(name)
}

impl Process {
    pub fn spawn(play: &Playground, name: &str, command: &mut Command) -> Result<Process> {
        let output = play.dir().join(format!("{name}.out"));
        let errors = File::create(output.with_extension("err"))?;
        end_with_this_thread(command.as_std_mut());
        let child =
            command.stdout(File::create(&output)?).stderr(errors).kill_on_drop(true).spawn();
        Ok(Process { name: name.to_owned(), child: child.context(name.to_owned())?, output })
    }

    /// `mode` is `gtid` or `position`.
    pub fn python(play: &Playground, flavor: Flavor, at: &Server, mode: &str) -> Result<Process> {
        let mut command = Command::new(cache()?.join("python/bin/python"));
        command.arg(script("reader.py")).env("MYSQL_PWD", &at.password);
        command.args([&at.port.to_string(), &at.user, mode, &flavor.to_string()]);
        Process::spawn(play, &format!("python-by-{mode}"), &mut command)
    }

    /// `cargo test` builds the examples.
    pub fn mysql_cdc(play: &Playground, at: &Server) -> Result<Process> {
        let mut command =
            Command::new(Path::new(PLIMSOLL).with_file_name("examples/binlog_reader"));
        command
            .args([&format!("{}:{}", at.host, at.port), &at.user])
            .env("MYSQL_PWD", &at.password);
        Process::spawn(play, "mysql_cdc", &mut command)
    }

    /// Waits until `is_complete` accepts the output.
    pub async fn output(&mut self, is_complete: impl Fn(&str) -> bool) -> Result<String> {
        let output = wait::until("the output is complete", 2 * SOON, async || {
            let output = fs::read_to_string(&self.output)?;
            let has_ended = self.child.try_wait()?.is_some();
            ensure!(has_ended || is_complete(&output), "{} bytes", output.len());
            Ok((!has_ended).then_some(output))
        });
        let output = output.await.and_then(|output| output.context("it has ended"));
        let errors = fs::read_to_string(self.output.with_extension("err"))?;
        let errors = &errors[errors.floor_char_boundary(errors.len().saturating_sub(6000))..];
        output.with_context(|| format!("{}: {errors}", self.name))
    }

    /// What it has printed up to the transaction that inserts the order `last`.
    pub async fn received(&mut self, last: u64) -> Result<Received> {
        let order = |line: &str| -> Option<u64> {
            let row = line.strip_prefix("insert shop.orders ")?;
            row.split(|c: char| !c.is_ascii_digit()).find_map(|digits| digits.parse().ok())
        };
        let output = self.output(|text| text.lines().any(|line| order(line) == Some(last))).await?;
        let mut received = Received::default();
        for line in output.lines() {
            received.gtids.extend(line.strip_prefix("gtid ").map(str::to_owned));
            received.orders.extend(order(line));
            if received.orders.last() == Some(&last) {
                break;
            }
        }
        Ok(received)
    }
}

/// `mysqlbinlog` or `mariadb-binlog`, run again and again from where it has ended.
pub struct BinlogTool {
    file: String,
    offset: String,
    pub received: Received,
}

impl BinlogTool {
    pub fn new() -> BinlogTool {
        let (file, offset) = (FIRST_FILE.to_owned(), "4".to_owned());
        BinlogTool { file, offset, received: Received::default() }
    }

    pub async fn read(&mut self, at: &Server) -> Result<()> {
        let mut command = programs::tool(at, "usr/bin/mysqlbinlog", "mariadb-binlog")?;
        command.args(["--read-from-remote-server", "--to-last-log", "--base64-output=decode-rows"]);
        command.args(["--verbose", "--start-position", &self.offset, &self.file]);
        let output = programs::run(&mut command).await?;
        let word_after = |line: &str, text: &str| {
            let rest = line.split_once(text)?.1;
            rest.split([' ', '\t', '\'']).next().map(str::to_owned)
        };
        let mut in_orders = false;
        for line in output.lines() {
            let is_header = line.starts_with('#') && line.contains(" server id ");
            let end = word_after(line, "end_log_pos ").filter(|end| is_header && end != "0");
            self.offset = end.unwrap_or(self.offset.clone());
            if let Some(file) = word_after(line, "Rotate to ").filter(|_| is_header) {
                (self.file, self.offset) = (file, word_after(line, "pos: ").context("no offset")?);
            }
            let gtid = word_after(line, "\tGTID ").or(word_after(line, "GTID_NEXT= '"));
            self.received.gtids.extend(gtid.filter(|gtid| gtid.contains('-')));
            if let Some(id) = line.strip_prefix("###   @1=").filter(|_| in_orders) {
                self.received.orders.push(id.parse()?);
            }
            if line.starts_with("### INSERT INTO") {
                in_orders = line.ends_with("`shop`.`orders`");
            }
        }
        Ok(())
    }
}
