//! SQL over HTTP, at routers before real clusters.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::support::environment::cache;
use crate::support::operator::SOON;
use crate::support::playground::Router;
use crate::support::{
    Context, Flavor, Playground, Result, compare, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! {
    #[long_on_mysql] answers_are_typed_and_never_stale,
    a_write_with_a_key_runs_once,
    #[same_on_both] transactions_hold_until_they_end,
    #[same_on_both] tokens_of_a_cluster_that_was_given_up_are_refused_by_name;
    mariadb:
        #[long] the_description_holds;
    mysql:
        #[same_on_both] the_description_holds
}

/// A status, the two headers of ours, and the body.
pub struct Answer {
    status: u16,
    server: Option<String>,
    token: Option<String>,
    body: Value,
}

impl Answer {
    pub fn ok(self) -> Result<Answer> {
        ensure!(self.status < 300, "{}: {}", self.status, self.body);
        Ok(self)
    }

    fn refused(self, status: u16, code: &str) -> Result<Value> {
        let is = self.status == status && self.body["code"] == code;
        ensure!(is, "{status} {code} was to come, not {}: {}", self.status, self.body);
        Ok(self.body)
    }
}

async fn post(
    router: &Router,
    path: &str,
    body: Value,
    headers: &[(&str, &str)],
) -> Result<Answer> {
    let url = format!("http://{}{path}", router.http);
    let headers: Vec<_> = headers.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
    tokio::task::spawn_blocking(move || {
        let request = http::client().post(&url).config();
        let mut request = request.timeout_global(Some(Duration::from_secs(60))).build();
        for (name, value) in &headers {
            request = request.header(name, value);
        }
        let mut answer = request.send_json(body).with_context(|| format!("POST {url}"))?;
        let header = |name: &str| Some(answer.headers().get(name)?.to_str().ok()?.to_owned());
        let (server, token) = (header("plimsoll-served-by"), header("plimsoll-timestamp"));
        let status = answer.status().as_u16();
        let text = answer.body_mut().with_config().limit(64 << 20).read_to_string()?;
        let body =
            serde_json::from_str(&text).with_context(|| format!("{url}: {status}: {text}"))?;
        Ok(Answer { status, server, token, body })
    })
    .await?
}

pub async fn query(
    router: &Router,
    sql: &str,
    params: Value,
    headers: &[(&str, &str)],
) -> Result<Answer> {
    post(router, "/v1/query", json!({ "sql": sql, "params": params }), headers).await
}

async fn start(flavor: Flavor, replicas: &str, routers: &str) -> Result<(Playground, Vec<Router>)> {
    let play = Playground::start_with(
        flavor,
        &["--replicas", replicas, "--routers", routers, "--consistency", "session"],
    )
    .await?;
    let routers = play.ready()?.routers;
    let create = "CREATE TABLE shop.t (id BIGINT AUTO_INCREMENT PRIMARY KEY, v VARCHAR(20), d DECIMAL(5,2), \
                  n INT UNSIGNED, b VARBINARY(9), at TIMESTAMP(1) NULL)";
    query(&routers[0], "CREATE DATABASE shop", json!([]), &[]).await?.ok()?;
    query(&routers[0], create, json!([]), &[]).await?.ok()?;
    Ok((play, routers))
}

const INSERT: &str = "INSERT INTO shop.t (v) VALUES (?)";
const COUNT: &str = "SELECT COUNT(*) FROM shop.t";

async fn answers_are_typed_and_never_stale(flavor: Flavor) -> Result<()> {
    let (play, routers) = start(flavor, "2", "2").await?;
    let insert = "INSERT INTO shop.t (v, d, n, b, at) VALUES (?, ?, ?, ?, '2026-01-02 03:04:05.6')";
    let params = json!(["it's ?", "1.50", 7, { "base64": "/w==" }]);
    let written = query(&routers[0], insert, params, &[]).await?.ok()?;
    ensure!(written.server.as_deref() == Some("s1"), "{:?}", written.server);
    let expected = json!({ "affected_rows": 1, "last_insert_id": "1", "timestamp": written.token });
    ensure!(written.body == expected, "{}", written.body);

    let token = written.token.context("a write without a token")?;
    let after = [("Plimsoll-Timestamp", token.as_str())];
    // The read goes to the source while the replicas lag.
    let read = wait::until("a replica answers", SOON, async || {
        let read = query(&routers[1], "SELECT * FROM shop.t", json!([]), &after).await?.ok()?;
        ensure!(
            read.server.as_deref().is_some_and(|name| name != "s1"),
            "read at {:?}",
            read.server
        );
        Ok(read)
    })
    .await?;
    let row = json!(["1", "it's ?", "1.50", 7, { "base64": "/w==" }, "2026-01-02T03:04:05.6Z"]);
    ensure!(read.body["rows"] == json!([row]), "{}", read.body);
    let types: Vec<&Value> = read.body["columns"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|column| &column["type"])
        .collect();
    let expected = ["BIGINT", "VARCHAR", "DECIMAL", "INT UNSIGNED", "VARBINARY", "TIMESTAMP"];
    ensure!(types == expected, "{types:?}");

    for count in 2..30_u32 {
        let written = query(&routers[0], INSERT, json!([count]), &[]).await?.ok()?;
        let token = written.token.context("no token")?;
        let after = [("Plimsoll-Timestamp", token.as_str())];
        let strong = [("Plimsoll-Consistency", "strong")];
        for headers in [&after, &strong] {
            let read = query(&routers[1], COUNT, json!([]), headers).await?.ok()?;
            ensure!(read.body["rows"] == json!([[count.to_string()]]), "{count}: {}", read.body);
        }
    }

    hidden_session_state(&play, &routers, flavor).await?;

    let long = "SELECT a.id, REPEAT('x', 100) FROM shop.t a, shop.t b, shop.t c";
    let long = query(&routers[0], long, json!([]), &[]).await?.ok()?;
    ensure!(long.token.is_some() && long.body["timestamp"].is_string(), "a long answer has no end");
    ensure!(long.body["rows"].as_array().map(Vec::len) == Some(29 * 29 * 29), "not all rows");
    refusals(&routers[0]).await?;
    compare::all_equal(&play).await?;
    play.end().await
}

/// A view or a virtual column that depends on the session is read at the source.
async fn hidden_session_state(play: &Playground, routers: &[Router], flavor: Flavor) -> Result<()> {
    let mut objects = vec![("VIEW", "here", "AS SELECT CONNECTION_ID() AS id")];
    if flavor == Flavor::Mariadb {
        objects.push(("TABLE", "computed", "(n INT, id BIGINT AS (CONNECTION_ID()))"));
    }
    for (kind, name, definition) in objects {
        let create = format!("CREATE {kind} shop.{name} {definition}");
        let created = query(&routers[0], &create, json!([]), &[]).await?.ok()?;
        let token = created.token.context("no token")?;
        compare::caught_up(play).await?;
        let select = format!("SELECT * FROM shop.{name}");
        for _ in 0..5 {
            let after = [("Plimsoll-Timestamp", token.as_str())];
            let read = query(&routers[1], &select, json!([]), &after).await?.ok()?;
            ensure!(read.server.as_deref() == Some("s1"), "{name} was read at {:?}", read.server);
        }
    }
    Ok(())
}

async fn refusals(router: &Router) -> Result<()> {
    let ask = async |sql: &str, params| query(router, sql, params, &[]).await;
    let wrong = ask("SELEC 1", json!([])).await?.refused(422, "PLM862")?;
    ensure!(wrong["number"] == 1064 && wrong["state"] == "42000", "{wrong}");
    ask("SELECT ?", json!([])).await?.refused(400, "PLM821")?;
    ask("SET autocommit = 0", json!([])).await?.refused(400, "PLM861")?;
    ask("/* plimsoll: consistency=fresh */ SELECT 1", json!([])).await?.refused(400, "PLM860")?;
    ask("/* plimsoll: request_token=junk */ SELECT 1", json!([])).await?.ok()?;
    let token = [("Plimsoll-Timestamp", "aYB")];
    query(router, COUNT, json!([]), &token).await?.refused(400, "PLM820")?;
    post(router, "/v1/nothing", json!({}), &[]).await?.refused(404, "PLM821")?;
    Ok(())
}

async fn a_write_with_a_key_runs_once(flavor: Flavor) -> Result<()> {
    let (play, routers) = start(flavor, "1", "2").await?;
    let key = [("Idempotency-Key", "order-7")];
    // At once, at both routers: one runs, the others get its answer.
    let asked = (0..8).map(|index| {
        let router = routers[index % 2].clone();
        tokio::spawn(async move { query(&router, INSERT, json!(["a"]), &key).await })
    });
    for answer in asked.collect::<Vec<_>>() {
        let answer = answer.await??.ok()?;
        ensure!(answer.body["last_insert_id"] == "1" && answer.token.is_some(), "{}", answer.body);
    }
    query(&routers[0], INSERT, json!(["b"]), &key).await?.refused(422, "PLM866")?;
    // What commits by itself does not run with a key: nobody could say later whether it has.
    let own = [("Idempotency-Key", "ddl")];
    let procedure = "CREATE PROCEDURE shop.p() INSERT INTO shop.t (v) VALUES ('p')";
    sql::run(&play.source()?, &[procedure]).await?;
    for sql in ["DROP TABLE shop.t", "CALL shop.p()", "INSERT INTO shop.t (v) VALUES ('c'); COMMIT"]
    {
        let told = query(&routers[0], sql, json!([]), &own).await?.refused(400, "PLM861")?;
        ensure!(told["error"].as_str().is_some_and(|e| e.contains("IF NOT EXISTS")), "{told}");
    }

    // What is too long to be stored is not done.
    let own = [("Idempotency-Key", "long")];
    let long = "SELECT REPEAT('x', 2000000) FROM shop.t FOR UPDATE";
    query(&routers[0], long, json!([]), &own).await?.refused(422, "PLM866")?;
    // An error is no answer: the next one with the key may work.
    let own = [("Idempotency-Key", "mended")];
    query(&routers[0], "INSERT INTO shop.u VALUES (1)", json!([]), &own)
        .await?
        .refused(422, "PLM862")?;
    let count = query(&routers[0], COUNT, json!([]), &[("Plimsoll-Consistency", "strong")]).await?;
    ensure!(count.body["rows"] == json!([["1"]]), "{}", count.body);

    // The answer is where the data is.
    compare::caught_up(&play).await?;
    for server in play.replicas()? {
        let stored = sql::number(&server, "SELECT COUNT(*) FROM plimsoll.requests").await?;
        ensure!(stored == 1, "{stored} at {}", server.name);
    }
    play.end().await
}

async fn transactions_hold_until_they_end(flavor: Flavor) -> Result<()> {
    let (play, routers) = start(flavor, "1", "1").await?;
    let router = &routers[0];
    let begin = async |body| -> Result<String> {
        let begun = post(router, "/v1/transactions", body, &[]).await?.ok()?;
        Ok(begun.body["transaction"].as_str().context("no name")?.to_owned())
    };
    let strong = [("Plimsoll-Consistency", "strong")];
    let count = async |headers: &[(&str, &str)]| -> Result<Value> {
        Ok(query(router, COUNT, json!([]), headers).await?.ok()?.body["rows"][0][0].clone())
    };

    let name = begin(json!({})).await?;
    let inside = [("Plimsoll-Transaction", name.as_str())];
    query(router, INSERT, json!(["a"]), &inside).await?.ok()?;
    ensure!(count(&inside).await? == "1" && count(&strong).await? == "0", "seen from outside");
    query(router, "DROP TABLE shop.t", json!([]), &inside).await?.refused(400, "PLM861")?;
    let commit = format!("/v1/transactions/{name}/commit");
    let key = [("Idempotency-Key", "commit-1")];
    let committed = post(router, &commit, json!({}), &key).await?.ok()?;
    ensure!(committed.token.is_some() && count(&strong).await? == "1", "{}", committed.body);
    post(router, &commit, json!({}), &key).await?.ok()?;
    post(router, &commit, json!({}), &[]).await?.refused(404, "PLM865")?;

    let name = begin(json!({ "read_only": true })).await?;
    let inside = [("Plimsoll-Transaction", name.as_str())];
    query(router, INSERT, json!(["b"]), &inside).await?.refused(400, "PLM861")?;
    post(router, &format!("/v1/transactions/{name}/rollback"), json!({}), &[]).await?.ok()?;

    // One that is forgotten gives its locks back.
    let name = begin(json!({})).await?;
    let inside = [("Plimsoll-Transaction", name.as_str())];
    query(router, "UPDATE shop.t SET v = 'c'", json!([]), &inside).await?.ok()?;
    wait::until("a forgotten transaction is undone", Duration::from_secs(90), async || {
        query(router, "SELECT v FROM shop.t FOR UPDATE NOWAIT", json!([]), &[]).await?.ok()
    })
    .await?;
    query(router, COUNT, json!([]), &inside).await?.refused(404, "PLM865")?;
    play.end().await
}

/// The operator sets the cluster up anew, under the same name: what was written before is not there.
async fn tokens_of_a_cluster_that_was_given_up_are_refused_by_name(flavor: Flavor) -> Result<()> {
    let (before, routers) = start(flavor, "1", "1").await?;
    let written = query(&routers[0], INSERT, json!(["a"]), &[]).await?.ok()?;
    let token = written.token.context("a write without a token")?;
    before.end().await?;

    let (play, routers) = start(flavor, "1", "1").await?;
    let router = &routers[0];
    let named = |told: &str| -> Result<()> {
        ensure!(told.contains("PLM825") && told.contains("the token is from epoch"), "{told}");
        Ok(())
    };
    let after = [("Plimsoll-Timestamp", token.as_str())];
    for sql in [COUNT, "INSERT INTO shop.t (v) VALUES ('b')", "SELECT v FROM shop.t FOR UPDATE"] {
        named(&query(router, sql, json!([]), &after).await?.refused(400, "PLM825")?.to_string())?;
    }
    post(router, "/v1/transactions", json!({}), &after).await?.refused(400, "PLM825")?;

    let mut conn =
        sql::open(sql::options(&router.host, router.port, &router.user, &router.password)).await?;
    let hint = format!("/* plimsoll: after={token} */");
    for sql in [
        format!("SET plimsoll_timestamp = '{token}'"),
        format!("SELECT {hint} COUNT(*) FROM shop.t"),
        format!("INSERT {hint} INTO shop.t (v) VALUES ('b')"),
    ] {
        let told = conn.query_drop(&sql).await.err().with_context(|| format!("{sql} ran"))?;
        named(&told.to_string())?;
    }
    let agents = [play.source()?, play.replicas()?.remove(0)].map(|server| server.agent.http);
    let waits = agents.map(|agent| (agent, "wait"));
    for (at, path) in waits.into_iter().chain([(play.coordinator()?, "replica")]) {
        let (status, told) = http::get(&at, &format!("/v1/{path}?after={token}")).await?;
        ensure!(status == 400, "{path}: {status}");
        named(&told)?;
    }
    let count =
        query(router, COUNT, json!([]), &[("Plimsoll-Consistency", "strong")]).await?.ok()?;
    ensure!(count.body["rows"] == json!([["0"]]), "a refused write ran: {}", count.body);
    play.end().await
}

/// What the answers are held to. A status of 5xx is one that the description has, too.
const CHECKS: &str = "status_code_conformance,content_type_conformance,response_headers_conformance,\
                      response_schema_conformance,unsupported_method";

/// A tester asks whatever `schemas/openapi.json` allows, and much that it does not.
async fn the_description_holds(flavor: Flavor) -> Result<()> {
    let (play, routers) = start(flavor, "1", "1").await?;
    let mut tester = Command::new(cache()?.join("python/bin/schemathesis"));
    tester.args(["run", &format!("http://{}/v1/openapi.json", routers[0].http)]);
    tester.args(["--checks", CHECKS, "--phases", "examples,coverage,fuzzing", "--warnings", "off"]);
    tester.args([
        "--max-examples",
        "50",
        "--seed",
        "1",
        "--generation-database",
        "none",
        "--no-color",
    ]);
    // It leaves a folder where it runs.
    let folder = tempfile::tempdir()?;
    tester.current_dir(folder.path());
    let done = tester.kill_on_drop(true).output().await.context("run: cargo xtask servers")?;
    let said = String::from_utf8_lossy(&done.stdout).into_owned();
    ensure!(done.status.success(), "{said}\n{}", String::from_utf8_lossy(&done.stderr));
    query(&routers[0], COUNT, json!([]), &[]).await?.ok()?;
    play.end().await
}
