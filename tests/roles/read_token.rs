//! The read-only token, at agent and coordinator: every route that is not for monitoring refuses it.

use anyhow::{Result, ensure};

use super::credentials::{RENEWED, TOKEN, healthy, run, said};
use super::process::Roles;
use crate::openapi::operations;
use crate::support::http;

const READ: &str = "a-token-that-only-reads";
const BOTH: &str = "[http]\ntoken_file = \"http-token\"\nread_token_file = \"read-token\"\n";

/// All that it may get from these two roles. A new route belongs here only if it shows no rows and changes nothing.
const ALLOWED: &str = "/metrics /v1/access /v1/activity /v1/consumers \
    /v1/events /v1/explain/{name} /v1/quorum /v1/role /v1/status /v1/successors /v1/throttle /v1/timestamps \
    /v1/clock /v1/replica /v1/token /v1/wait";

fn status_of(port: &str, method: &str, path: &str) -> Result<u16> {
    let request = ureq::http::Request::builder()
        .method(method.to_uppercase().as_str())
        .uri(format!("http://{port}{}", path.replace("{name}", "w1")))
        .header("authorization", format!("Bearer {READ}"))
        .body(())?;
    Ok(http::client().run(request)?.status().as_u16())
}

#[test]
fn it_allows_only_monitoring_and_is_reloaded() {
    run(async {
        let mut roles = Roles::new(BOTH)?;
        roles.write("read-token", &format!("\u{feff}{READ}\r\n"))?;
        roles.start(healthy).await?;
        let documents = [plimsoll::coordinator::describe(), plimsoll::agent::describe()];
        for (port, document) in roles.ports.iter().zip(&documents) {
            // Routes that need no token at all are left out.
            let routes = operations(document).filter(|(.., one)| one["security"].is_null());
            for (method, path, _) in routes {
                let allowed = method == "get" && ALLOWED.split(' ').any(|one| one == path);
                let status = status_of(port, method, path)?;
                ensure!(status != 401 && (status != 403) == allowed, "{method} {path}: {status}");
            }
            ensure!(status_of(port, "head", "/v1/status")? == 200);
        }
        let file = roles.path("read-token");
        let plimsoll = |command| {
            roles.plimsoll(&[command, "--coordinator", &roles.ports[0]], &[("--token-file", &file)])
        };
        for (command, expected) in
            [("status", "cluster roles"), ("events", "is the leader"), ("pause", "PLM826")]
        {
            let output = said(&plimsoll(command)?);
            ensure!(output.contains(expected), "{command}: {output}");
        }

        let next = "the-next-token-that-reads";
        roles.write("read-token", next)?;
        roles.hang_up(RENEWED).await?;
        for port in &roles.ports {
            for (token, expected) in [(READ, 401), (next, 200), (TOKEN, 200)] {
                let (status, _) = http::get_with(port, "/v1/status", Some(token)).await?;
                ensure!(status == expected, "{token}: {status}");
            }
        }
        Ok(())
    });
}

#[test]
fn it_needs_a_different_full_token() -> Result<()> {
    let alone = "[http]\nopen = true\nread_token_file = \"read-token\"\n";
    for (table, token, expected) in [
        (BOTH, TOKEN, "listed twice"),
        (BOTH, "short", "http.read_token_file"),
        (alone, READ, "needs a full token"),
    ] {
        let roles = Roles::new(table)?;
        roles.write("read-token", token)?;
        let file = roles.path("plimsoll.toml");
        let output = roles.plimsoll(&["config", "check", &file.to_string_lossy()], &[])?;
        ensure!(!output.status.success() && said(&output).contains(expected), "{}", said(&output));
    }
    Ok(())
}
