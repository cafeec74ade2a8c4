//! `[http] trusted_origins`, at an agent and a coordinator with `open = true`.

use anyhow::{Result, ensure};

use super::credentials::{RENEWED, healthy, run};
use super::process::Roles;
use crate::support::http;

const FIRST: &str = "https://first.test";
const SECOND: &str = "https://second.test";

/// Both ports answer a page of `trusted`, and refuse one of `other`.
fn check(roles: &Roles, trusted: &str, other: &str) -> Result<()> {
    for port in &roles.ports {
        let ask = |origin: &str| {
            http::client().get(format!("http://{port}/v1/status")).header("origin", origin).call()
        };
        ensure!(ask(trusted)?.status() == 200, "{trusted} at {port}");
        let body = ask(other)?.body_mut().read_to_string()?;
        ensure!(body.contains("PLM827") && body.contains("[http] trusted_origins"), "{body}");
    }
    Ok(())
}

#[test]
fn they_are_allowed_and_reloaded() {
    run(async {
        let table = format!("[http]\nopen = true\ntrusted_origins = [\"{FIRST}/\"]\n");
        let mut roles = Roles::new(&table)?;
        roles.start(healthy).await?;
        check(&roles, FIRST, SECOND)?;
        let text = std::fs::read_to_string(roles.path("plimsoll.toml"))?;
        roles.write("plimsoll.toml", &text.replace(FIRST, SECOND))?;
        roles.hang_up(RENEWED).await?;
        check(&roles, SECOND, FIRST)
    });
}
