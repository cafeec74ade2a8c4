//! A child process that runs requests with one driver, so that the checks are written once for all languages.
//!
//! A request is one line of fields separated by tabs: its name, a slot that holds one connection, and values.
//!
//! | Request | Action |
//! |---|---|
//! | `borrow`, `release` | Takes the slot's connection from the pool, or returns it |
//! | `query SQL` | Runs a statement without parameters |
//! | `execute SQL VALUE…` | Prepares a statement and runs it once |
//! | `prepare SQL`, `run VALUE…` | Prepares a query and keeps it; runs it |
//! | `batch SQL VALUE…` | Runs a statement once for each value |
//! | `begin ISOLATION ACCESS`, `commit`, `rollback` | Uses the driver's transaction API |
//! | `multi SQL` | Sends several statements at once, and returns their result sets |
//! | `start SQL`, `cancel` | Starts a query without waiting; cancels it and returns `cancelled` |
//! | `timeout SQL` | Runs a query with a short timeout, and returns `timed out` |
//!
//! The response is one line, `ok RESULT` or `error NUMBER MESSAGE`. A result is the number of affected rows, or rows
//! with `,` between values, `;` between rows and `|` between result sets.

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use super::catalog::Driver;
use crate::support::operator::SOON;
use crate::support::playground::Router;
use crate::support::{Context, Result, ensure};

/// The connections in each pool, and the number of slots.
pub const POOL_SIZE: u8 = 3;

/// A running program. Dropping it kills the process.
pub struct Program {
    _child: Child,
    requests: ChildStdin,
    responses: Lines<BufReader<ChildStdout>>,
}

impl Program {
    /// Starts the driver's program, with a connection in every slot.
    pub async fn start(driver: &Driver, router: &Router, database: &str) -> Result<Program> {
        let mut command = Command::new(&driver.program);
        command.args(&driver.arguments).envs(driver.variable.clone());
        command.envs([
            ("DB_HOST", router.host.as_str()),
            ("DB_PORT", &router.port.to_string()),
            ("DB_USER", &router.user),
            ("DB_PASSWORD", &router.password),
            ("DB_NAME", database),
            ("POOL_SIZE", &POOL_SIZE.to_string()),
        ]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().with_context(|| {
            format!("cannot start {}; run: cargo xtask test --drivers", driver.program.display())
        })?;
        let requests = child.stdin.take().context("no standard input")?;
        let responses = BufReader::new(child.stdout.take().context("no standard output")?).lines();
        let mut program = Program { _child: child, requests, responses };
        for slot in 0..POOL_SIZE {
            program.call(slot, &["borrow"]).await?;
        }
        Ok(program)
    }

    /// Sends a request without waiting for the response.
    pub async fn send(&mut self, slot: u8, request: &[&str]) -> Result<()> {
        let slot = slot.to_string();
        let line = [&request[..1], &[slot.as_str()], &request[1..]].concat().join("\t") + "\n";
        Ok(self.requests.write_all(line.as_bytes()).await?)
    }

    /// The next response.
    pub async fn receive(&mut self) -> Result<String> {
        let line = tokio::time::timeout(SOON, self.responses.next_line()).await;
        line.context("no response")??.context("the program has exited")
    }

    /// The response to a request.
    pub async fn exchange(&mut self, slot: u8, request: &[&str]) -> Result<String> {
        self.send(slot, request).await?;
        self.receive().await.with_context(|| format!("{request:?}"))
    }

    /// The result of a request that must succeed.
    pub async fn call(&mut self, slot: u8, request: &[&str]) -> Result<String> {
        let response = self.exchange(slot, request).await?;
        let result = response.strip_prefix("ok ").map(str::to_owned);
        result.with_context(|| format!("{request:?}: {response}"))
    }

    /// Checks the result of a request.
    pub async fn expect(&mut self, slot: u8, request: &[&str], expected: &str) -> Result<()> {
        let result = self.call(slot, request).await?;
        ensure!(result == expected, "{request:?} returned {result:?}, not {expected:?}");
        Ok(())
    }

    /// Checks that a request fails with this error number.
    pub async fn expect_error(&mut self, slot: u8, request: &[&str], number: u16) -> Result<()> {
        let response = self.exchange(slot, request).await?;
        let expected = format!("error {number} ");
        ensure!(response.starts_with(&expected), "{request:?}: {response}, not {expected}");
        Ok(())
    }

    /// Returns the slot's connection to the pool and takes one again.
    pub async fn borrow_again(&mut self, slot: u8) -> Result<()> {
        self.call(slot, &["release"]).await?;
        self.call(slot, &["borrow"]).await.map(drop)
    }

    /// One value of `SHOW PLIMSOLL STATUS`.
    pub async fn status(&mut self, slot: u8, name: &str) -> Result<String> {
        let rows = self.call(slot, &["query", "SHOW PLIMSOLL STATUS"]).await?;
        let value = rows.split(';').find_map(|row| row.strip_prefix(name)?.strip_prefix(','));
        value.map(str::to_owned).with_context(|| format!("no {name} in {rows}"))
    }
}
