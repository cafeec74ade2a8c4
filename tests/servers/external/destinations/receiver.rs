//! A webhook that records its requests.

use std::cell::RefCell;
use std::fs;
use std::path::PathBuf;

use serde_json::Value;

use super::copy::{Copies, Rows, text};
use super::python::Script;
use crate::support::environment::server_directory;
use crate::support::operator::SOON;
use crate::support::{Context, Result, ensure, wait};

pub const SECRET: &str = "whsec_c2VjcmV0IG9mIGEgdGVzdCdzIG93biB3ZWJob29rLg==";

pub struct Receiver {
    script: Script,
    copies: RefCell<Copies>,
    pub port: u64,
}

impl Receiver {
    /// With `has_tls`, its certificate is in the file `ca.pem`.
    pub async fn start(has_tls: bool) -> Result<Receiver> {
        let home = server_directory()?;
        fs::write(home.path().join("secret"), format!("{SECRET}\n"))?;
        fs::write(home.path().join("answer"), "200")?;
        if has_tls {
            let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
            fs::write(home.path().join("ca.pem"), own.cert.pem())?;
            fs::write(
                home.path().join("tls.pem"),
                own.cert.pem() + &own.signing_key.serialize_pem(),
            )?;
        }
        let arguments = [home.path().display().to_string()];
        let script = Script::start(home, include_str!("receiver.py"), &arguments)?;
        let port = wait::until("the receiver listens", SOON, async || {
            script.lines()?[0]["port"].as_u64().context("no port")
        });
        let port = port.await?;
        Ok(Receiver { script, copies: RefCell::default(), port })
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.script.home().join(name)
    }

    /// Those of `tail`.
    pub fn options(&self) -> String {
        format!(
            "--to http://127.0.0.1:{}/changes --webhook-secret-file {}",
            self.port,
            self.file("secret").display()
        )
    }

    /// `receiver.py` has the rules.
    pub fn answer(&self, rule: &str) -> Result<()> {
        fs::write(self.file("next"), rule)?;
        Ok(fs::rename(self.file("next"), self.file("answer"))?)
    }

    pub fn requests(&self) -> Result<Vec<Value>> {
        Ok(self.script.lines()?.split_off(1))
    }

    /// Waits until it has answered so many requests with `status`, and returns them.
    pub async fn answered(&self, status: u16, count: usize) -> Result<Vec<Value>> {
        wait::until(&format!("it has answered {status}"), SOON, async || {
            let mut all = self.requests()?;
            all.retain(|request| request["status"] == status);
            ensure!(all.len() >= count, "{} times", all.len());
            Ok(all)
        })
        .await
    }

    /// The elements of the batches that it has confirmed.
    pub fn confirmed(&self) -> Result<Vec<Value>> {
        let requests = self.requests()?.into_iter().filter(|request| request["status"] == 200);
        Ok(requests.flat_map(|request| request["batch"].as_array().cloned()).flatten().collect())
    }

    /// Applies only the changes of single rows, in either format.
    pub fn copy(&self, table: &str) -> Result<Rows> {
        let Copies { offset, tables } = &mut *self.copies.borrow_mut();
        let requests = self.script.lines_from(offset)?;
        let batches = requests
            .iter()
            .filter(|it| it["status"] == 200)
            .filter_map(|it| it["batch"].as_array());
        for change in batches.flatten().filter(|change| change["op"] != "snapshot_table") {
            if let Some(name) =
                change["table"]["name"].as_str().or(change["source"]["table"].as_str())
            {
                let rows = tables.entry(name.to_owned()).or_default();
                rows.remove(&change["before"]["id"].to_string());
                rows.extend(
                    change["after"].get("id").map(|id| (id.to_string(), text(&change["after"]))),
                );
            }
        }
        Ok(tables.get(table).cloned().unwrap_or_default())
    }
}
