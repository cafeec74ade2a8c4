//! Reads the JSON feed in step with a test's statements.

use std::collections::HashMap;
use std::io::BufRead;
use std::process::Stdio;

use serde_json::Value;
use serde_json::value::RawValue;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use super::model::check_schema;
use crate::support::operator::SOON;
use crate::support::playground::{PLIMSOLL, Server};
use crate::support::{Context, Playground, Result, bail, ensure, http, sql};

/// Logged each time, whether the database exists or not.
const MARK: &str = "CREATE DATABASE IF NOT EXISTS feed_mark";
/// Follows [`MARK`], and is left out. A source's own log learns of a commit with the next record, which would
/// otherwise be a heartbeat, a second later.
const FILLER: &str = "CREATE DATABASE IF NOT EXISTS `feed_mark`";

/// Parses a line. Floating-point values are parsed again, because serde_json may miss their last bit.
pub fn parse(text: &str) -> Result<Value> {
    let mut line: Value = serde_json::from_str(text)?;
    let fields: HashMap<String, &RawValue> = serde_json::from_str(text)?;
    for image in ["before", "after"].into_iter().filter(|image| fields.contains_key(*image)) {
        let row: Option<HashMap<String, &RawValue>> = serde_json::from_str(fields[image].get())?;
        for (column, raw) in row.into_iter().flatten() {
            if line[image][&column].is_f64() {
                line[image][&column] = raw.get().parse::<f64>()?.into();
            }
        }
    }
    Ok(line)
}

/// The HTTP address of the first witness.
pub fn witness(play: &Playground) -> Result<String> {
    Ok(play.ready()?.witnesses.first().context("no witness")?.agent.http.clone())
}

/// The lines of `GET /v1/changes?query` for everything that is committed, with those of progress.
pub async fn over_http(source: &Server, agent: &str, query: &str) -> Result<Vec<Value>> {
    let mark = format!("{MARK} /* {} */", rand::random::<u64>());
    sql::run(source, &[&mark, FILLER]).await?;
    let url = format!("http://{agent}/v1/changes?{query}");
    let read = move || {
        let answer = http::client().get(&url).call()?;
        let mut all = Vec::new();
        for line in std::io::BufReader::new(answer.into_body().into_reader()).lines() {
            let line = parse(&line?)?;
            check_schema(&line).with_context(|| line.to_string())?;
            let is_last = line["statement"] == *mark;
            all.push(line);
            if is_last {
                return Ok(all);
            }
        }
        bail!("the feed ended after {:?}", all.last())
    };
    tokio::task::spawn_blocking(read).await?
}

/// A running `plimsoll tail`.
pub struct Feed {
    source: Server,
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Feed {
    /// Starts after everything that is committed.
    pub async fn open(source: &Server, flags: &[&str]) -> Result<Feed> {
        Feed::after(source, &http::token(&source.agent.http).await?, flags)
    }

    /// Starts after a token.
    pub fn after(source: &Server, token: &str, flags: &[&str]) -> Result<Feed> {
        Feed::at(source, &source.agent.http, token, flags)
    }

    /// As [`Feed::after`], at another agent.
    pub fn at(source: &Server, agent: &str, token: &str, flags: &[&str]) -> Result<Feed> {
        Feed::start(source, agent, &format!("--from={token}"), flags)
    }

    /// Starts with the rows of `server`.
    pub fn with_snapshot(source: &Server, server: &Server, flags: &[&str]) -> Result<Feed> {
        Feed::start(source, &server.agent.http, "--snapshot", flags)
    }

    /// Starts at the position of the consumer that the first flag names.
    pub fn resume(source: &Server, flags: &[&str]) -> Result<Feed> {
        Feed::start(source, &source.agent.http, flags[0], &flags[1..])
    }

    fn start(source: &Server, agent: &str, start: &str, flags: &[&str]) -> Result<Feed> {
        let mut command = Command::new(PLIMSOLL);
        command.args(["tail", "--agent", agent, start]);
        command.args(flags).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn()?;
        let lines = BufReader::new(child.stdout.take().context("no output")?).lines();
        Ok(Feed { source: source.clone(), child, lines })
    }

    /// The lines for what was committed since the last call. Only one feed may be read at a time.
    pub async fn read(&mut self) -> Result<Vec<Value>> {
        sql::run(&self.source, &[MARK, FILLER]).await?;
        let mut all = Vec::new();
        while let Some(line) = self.next().await? {
            if line["statement"] == MARK {
                return Ok(all);
            }
            all.push(line);
        }
        bail!("the feed ended after {:?}: {}", all.last(), self.error().await?)
    }

    /// The rest of the snapshot's lines.
    pub async fn snapshot(&mut self) -> Result<Vec<Value>> {
        let mut all = Vec::new();
        while let Some(line) = self.next().await? {
            let last = line["op"] == "snapshot_end";
            ensure!(line["snapshot"] == true && line["last"] == last, "{line}");
            all.push(line);
            if last {
                return Ok(all);
            }
        }
        bail!("the feed ended within the snapshot: {}", self.error().await?)
    }

    pub async fn next(&mut self) -> Result<Option<Value>> {
        while let Some(line) = tokio::time::timeout(SOON, self.lines.next_line()).await?? {
            let line = parse(&line)?;
            if line["statement"] != FILLER {
                return Ok(Some(line));
            }
        }
        Ok(None)
    }

    /// Reads the output, in any format, up to a line with this text.
    pub async fn skip_to(&mut self, text: &str) -> Result<()> {
        while let Some(line) = tokio::time::timeout(SOON, self.lines.next_line()).await?? {
            if line.contains(text) {
                return Ok(());
            }
        }
        bail!("the feed ended before {text:?}: {}", self.error().await?)
    }

    /// Ends `tail`, and returns what it wrote to standard error.
    pub async fn stop(mut self) -> Result<String> {
        self.child.kill().await?;
        Ok(String::from_utf8(self.child.wait_with_output().await?.stderr)?)
    }

    /// Waits for the feed to fail without another line, and returns its message.
    pub async fn error(&mut self) -> Result<String> {
        let line = self.next().await?;
        ensure!(line.is_none(), "the feed continues: {line:?}");
        let mut message = Vec::new();
        tokio::io::copy(self.child.stderr.as_mut().context("no output")?, &mut message).await?;
        ensure!(!self.child.wait().await?.success(), "tail ended with success");
        Ok(String::from_utf8(message)?)
    }
}
