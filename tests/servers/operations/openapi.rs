//! Real responses of agents and the coordinator match their OpenAPI descriptions. The router's are
//! checked in `query.rs`.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::{Value, json};

use crate::openapi::operations;
use crate::packaging::capture;
use crate::support::environment::cache;
use crate::support::{Context, Flavor, Playground, Result, ensure, http, operator, sql, wait};

/// Sends requests to one role, and collects the responses with their schemas.
struct Client {
    document: Value,
    unused: BTreeSet<String>,
    cases: Vec<Value>,
}

impl Client {
    fn new(document: Value) -> Client {
        let routes = operations(&document).map(|(method, path, _)| format!("{method} {path}"));
        Client { unused: routes.collect(), document, cases: Vec::new() }
    }

    /// `request` is `method /path?query`, with `name` for `{name}`. Returns the status and a JSON body.
    fn send(&mut self, at: &str, request: &str, name: &str, body: &Value) -> Result<(u16, Value)> {
        let (method, target) = request.split_once(' ').context("no method")?;
        let path = target.split('?').next().unwrap_or(target);
        let url = format!("http://{at}{}", target.replace("{name}", name));
        let mut response = match method {
            "post" => http::client().post(url).send_json(body)?,
            "delete" => http::client().delete(url).call()?,
            _ => http::client().get(url).call()?,
        };
        let status = response.status().as_u16();
        let described = &self.document["paths"][path][method]["responses"][status.to_string()];
        ensure!(described.is_object(), "{request}: status {status} is not described");
        self.unused.remove(&format!("{method} {path}"));
        let Some(media_type) = response.body().mime_type().map(str::to_owned) else {
            ensure!(described["content"].is_null(), "{request}: {status} has no body");
            return Ok((status, Value::Null));
        };
        let schema = &described["content"][&media_type]["schema"];
        ensure!(schema.is_object(), "{request}: {media_type} is not described for {status}");
        if media_type != "application/json" {
            return Ok((status, Value::Null));
        }
        let body: Value = response.body_mut().read_json()?;
        let components = &self.document["components"];
        self.cases.push(
            json!({ "request": request, "schema": schema, "body": body, "components": components }),
        );
        Ok((status, body))
    }

    fn expect(&mut self, at: &str, request: &str, body: &Value, wanted: u16) -> Result<Value> {
        let (status, body) = self.send(at, request, "reader", body)?;
        ensure!(status == wanted, "{request}: {status} instead of {wanted}: {body}");
        Ok(body)
    }

    fn validate(self) -> Result<()> {
        ensure!(self.unused.is_empty(), "this test does not request {:?}", self.unused);
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, serde_json::to_vec(&self.cases)?)?;
        // Its validator is installed with schemathesis.
        let mut python = Command::new(cache()?.join("python/bin/python"));
        capture(python.args(["-c", include_str!("openapi.py")]).arg(file.path())).map(drop)
    }
}

#[test]
fn responses_match_the_description_on_mariadb() {
    crate::support::run(Flavor::Mariadb, async |flavor| {
        let play = Playground::start_with(flavor, &["--routers", "1"]).await?;
        let write = ["CREATE DATABASE d", "CREATE TABLE d.t (i INT KEY)", "INSERT d.t VALUES (7)"];
        sql::run(&play.source()?, &write).await?;
        let token = http::token(&play.source()?.agent.http).await?;
        operator::protected(&play, "").await?;
        unknown_input_is_refused(&play).await?;

        let mut agent = Client::new(plimsoll::agent::describe());
        ask_agents(&mut agent, &play, &token).await?;
        verify(&mut agent, &play)?;
        agent.validate()?;
        let mut coordinator = Client::new(plimsoll::coordinator::describe());
        ask_coordinator(&mut coordinator, &play, &token).await?;
        coordinator.validate()?;
        play.end().await
    });
}

async fn unknown_input_is_refused(play: &Playground) -> Result<()> {
    let router = play.router()?;
    for (at, document) in [
        (play.coordinator()?, plimsoll::coordinator::describe()),
        (play.server("s2")?.agent.http, plimsoll::agent::describe()),
        (router.http, plimsoll::router::query::describe()),
    ] {
        let mut client = Client::new(document.clone());
        for (method, path, operation) in operations(&document) {
            let mut refuses = |query: &str, body: Value, words: &str| {
                let answer = client.expect(&at, &format!("{method} {path}{query}"), &body, 400)?;
                ensure!(answer["error"].to_string().contains(words), "{method} {path}: {answer}");
                Ok(())
            };
            refuses("?misspelled=s2", Value::Null, "misspelled")?;
            let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
            let fields = schema["$ref"].as_str().and_then(|name| document.pointer(&name[1..]));
            if method == "post" && schema.is_null() {
                refuses("", json!({ "to": "s2" }), "unexpected request body")?;
            } else if fields.is_some_and(|fields| fields["additionalProperties"] == false) {
                refuses("", json!({ "misspelled": 1 }), "misspelled")?;
            }
        }
    }
    for (path, status) in [("/v1/status?misspelled", 400), ("/v1/status?", 200)] {
        ensure!(http::head(&router.monitoring, path).await? == status, "HEAD {path}");
    }
    Ok(())
}

/// The HTTP token alone must not let a client choose a secret.
fn without_proof() -> Value {
    json!({ "subject": "secret", "step": "add", "value": "chosen-by-the-client", "proofs": [] })
}

async fn ask_agents(client: &mut Client, play: &Playground, token: &str) -> Result<()> {
    let (source, replica) = (play.source()?, play.replicas()?.remove(0));
    let (at_source, at_replica) = (&source.agent.http, &replica.agent.http);
    let none = Value::Null;
    let account = json!({
        "host": source.host, "port": source.port, "user": source.user, "password": source.password,
    });
    let verified = json!({ "id": "run", "different": [], "equal": [], "complete": true });
    for (at, request, body, status) in [
        (at_source, "get /healthz", &none, 200),
        (at_source, "get /metrics", &none, 200),
        (at_source, "post /v1/secrets", &without_proof(), 409),
        (at_source, "get /v1/token", &none, 200),
        (at_source, "get /v1/token?gtid=9-9-9", &none, 404),
        (at_replica, format!("get /v1/wait?after={token}&timeout=25s").as_str(), &none, 200),
        (at_replica, "get /v1/wait", &none, 400),
        (at_replica, "get /v1/clock", &none, 200),
        (at_source, "post /v1/hold", &json!({ "id": "a", "do": "begin" }), 409),
        (at_replica, "post /v1/hold", &json!({ "id": "a", "do": "end" }), 200),
        (at_replica, "get /v1/throttle?max_lag=1h", &none, 200),
        (at_replica, "get /v1/throttle?unknown=1", &none, 400),
        (at_source, "get /v1/throttle", &none, 409),
        (at_replica, "get /v1/role?is=replica", &none, 200),
        (at_replica, "get /v1/role", &none, 503),
        (at_source, "get /v1/rewind", &none, 200),
        (at_replica, "post /v1/rewind", &none, 409),
        (at_replica, "get /v1/restart", &none, 409),
        (at_replica, "post /v1/restart", &none, 409),
        (at_replica, "get /v1/slots", &none, 409),
        (at_source, "post /v1/rejoin", &json!({ "do": "show" }), 200),
        (at_source, "post /v1/adopt", &json!({ "at": "binlog.000001:4" }), 409),
        (at_source, "post /v1/seed", &json!({ "overwrite": true }), 409),
        (at_replica, "post /v1/seed", &json!({ "parallel": 0 }), 400),
        (at_replica, "get /v1/seed/databases", &none, 200),
        (at_replica, "post /v1/seed/cancel", &none, 409),
        (at_replica, "get /v1/applier", &none, 200),
        (at_replica, "post /v1/applier/retry", &none, 200),
        (at_replica, "post /v1/applier/skip", &json!({ "lsn": 1, "by": "a", "reason": "b" }), 409),
        (at_source, "post /v1/native", &json!({ "ask": "place" }), 200),
        (at_replica, "post /v1/native/check", &account, 200),
        (at_replica, "post /v1/postgres/verify", &json!({}), 400),
        (
            at_replica,
            "post /v1/postgres/detach",
            &json!({ "wait_seconds": 1, "force": false }),
            409,
        ),
        (at_replica, "post /v1/eligibility/verified", &verified, 200),
        (at_replica, "post /v1/eligibility/accept", &none, 200),
        (at_replica, "get /v1/changes?consumer=reader", &none, 404),
        (at_replica, "get /v1/changes?consumer=reader&from=earliest", &none, 200),
        (at_replica, "post /v1/consumers/{name}", &json!({ "token": token }), 200),
        (at_replica, "post /v1/consumers/{name}/delivered", &json!({ "token": token }), 200),
        (at_replica, "get /v1/changes/end", &none, 200),
        (at_replica, "get /v1/consumers", &none, 200),
        (at_replica, "post /v1/binlog/retention", &json!({ "server_id": 7, "keep": true }), 200),
        (at_replica, "post /v1/binlog/retention", &json!({ "server_id": 0, "keep": true }), 400),
        (at_source, "post /v1/resync", &none, 409),
        (at_source, "post /v1/gtids/enable", &json!({ "obstacle": null }), 200),
        (at_replica, "post /v1/gtids/enable", &json!({ "obstacle": null }), 409),
        (at_source, "get /v1/status", &none, 200),
        (at_replica, "get /v1/status", &none, 200),
        (at_replica, "delete /v1/consumers/{name}", &none, 204),
    ] {
        client.expect(at, request, body, status)?;
    }
    Ok(())
}

fn verify(client: &mut Client, play: &Playground) -> Result<()> {
    let at = play.source()?.agent.http;
    let (table, range) = (json!({ "schema": "d", "name": "t" }), json!({}));
    for (mut body, status) in [
        (json!({ "do": "unknown" }), 422),
        (json!({ "do": "source_snapshot", "after": 1 }), 422),
        (json!({ "do": "rows", "table": table, "range": { "misspelled": 1 } }), 422),
        (json!({ "do": "catalog" }), 503),
        (json!({ "do": "source_snapshot" }), 200),
        (json!({ "do": "catalog" }), 200),
        (json!({ "do": "chunk", "table": table, "range": range, "rows": 1 }), 200),
        (json!({ "do": "rows", "table": table, "range": range }), 200),
        (json!({ "do": "end" }), 200),
    ] {
        body["id"] = "run".into();
        client.expect(&at, "post /v1/verify", &body, status).with_context(|| body.to_string())?;
    }
    Ok(())
}

async fn ask_coordinator(client: &mut Client, play: &Playground, token: &str) -> Result<()> {
    let (at, none) = (play.coordinator()?, Value::Null);
    // What the coordinator knows comes from the agents' reports, so these answers may take a moment.
    for (request, status) in [
        ("get /healthz", 200),
        ("get /metrics", 200),
        ("get /v1/status", 200),
        (format!("get /v1/replica?after={token}").as_str(), 200),
        ("get /v1/replica", 400),
        (format!("get /v1/replica?after={token}&engine=postgresql").as_str(), 503),
        ("get /v1/throttle?max_lag=1h", 200),
        ("get /v1/quorum", 200),
        ("post /v1/quorum?tolerate=1", 200),
        ("post /v1/quorum?tolerate=many", 400),
        ("post /v1/members/{name}/add", 400),
        ("post /v1/members/{name}/remove", 404),
        ("post /v1/members/{name}/replace", 404),
        ("get /v1/timestamps", 200),
        ("post /v1/timestamps/{name}/replace", 404),
        ("get /v1/successors", 200),
        ("post /v1/promote?here=unknown", 409),
        ("post /v1/upgrade/finalize", 200),
        ("post /v1/durability/quorum", 200),
        ("post /v1/durability/local", 200),
        ("post /v1/max-clock-skew?value=off", 200),
        ("post /v1/pause", 200),
        ("post /v1/resume", 200),
        ("post /v1/protect/on", 200),
    ] {
        wait::until(request, operator::SOON, async || client.expect(&at, request, &none, status))
            .await?;
    }
    for (request, name, status) in [
        ("get /", "", 200),
        ("get /dashboard/{name}", "main.js", 200),
        ("get /dashboard/{name}", "..%2Fmod.rs", 404),
        ("get /v1/access", "", 200),
        ("get /v1/activity", "", 200),
        ("get /v1/events?limit=2", "", 200),
        ("get /v1/events?limit=-1", "", 400),
        ("get /v1/explain/{name}", "PLM401", 200),
        ("get /v1/explain/{name}", "PLM000", 404),
    ] {
        let (found, body) = client.send(&at, request, name, &none)?;
        ensure!(found == status, "{request} with {name}: {found}: {body}");
    }
    client.expect(&at, "post /v1/coordinators/take-over", &none, 409)?;
    client.expect(&at, "post /v1/coordinators/move?to=s2", &none, 409)?;
    let refusal = client.expect(&at, "post /v1/secrets", &without_proof(), 409)?;
    ensure!(refusal["error"].to_string().contains("lacks the cluster secret"), "{refusal}");
    for request in ["get /v1/promote", "post /v1/quorum/degrade"] {
        client.send(&at, request, "", &none)?;
    }
    client.expect(&at, "post /v1/cutover", &none, 409)?;
    let switch = async || client.expect(&at, "post /v1/switchover", &none, 202);
    wait::until("a switchover", operator::SOON, switch).await?;
    client.expect(&at, "post /v1/protect/off", &none, 200).map(drop)
}
