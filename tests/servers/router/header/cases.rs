//! What each middleware must do.

use std::time::Duration;

use axum::http::{HeaderMap, HeaderName};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use super::client::{Reply, Request, post, unique};
use super::recorder::{PREPARE, QUERY, Recorder};
use crate::support::{Context, Result, ensure, wait};

const HEADER: &str = "Plimsoll-Timestamp";
const COOKIE: &str = "plimsoll_timestamp";
/// On a starved machine the router may skip the replica, or a valid token may time out and be
/// replaced. Checks that expect neither are repeated for this long. Checks for fresh reads never are.
const UNDISTURBED: Duration = Duration::from_secs(60);

/// A service under test.
pub struct Service {
    pub name: &'static str,
    pub url: String,
    /// A service with another middleware.
    pub other_url: String,
    /// In front of the router that takes all writes, and of the other one.
    pub writer: Recorder,
    pub reader: Recorder,
    /// Distinct tokens that the replica has applied.
    pub applied: Vec<String>,
}

fn insert(id: usize) -> Value {
    json!(["query", format!("INSERT INTO h.t VALUES ({id})")])
}

fn count(kind: &str, id: usize) -> Value {
    match kind {
        "prepared" => json!([kind, "SELECT COUNT(*) FROM h.t WHERE id = ?", id]),
        _ => json!([kind, format!("SELECT COUNT(*) FROM h.t WHERE id = {id}")]),
    }
}

fn timestamp(token: &str) -> Result<u64> {
    Ok(u64::from_be_bytes(URL_SAFE_NO_PAD.decode(&token[1..])?[8..16].try_into()?))
}

/// Flips a bit in one of the token's bytes, and corrects the checksum.
pub fn forged(token: &str, byte: usize) -> Result<String> {
    let mut bytes = URL_SAFE_NO_PAD.decode(&token[1..])?;
    bytes[byte] ^= 0x40;
    let checksum = crc32fast::hash(&[b"a", &bytes[..16]].concat());
    bytes[16..].copy_from_slice(&checksum.to_be_bytes());
    Ok(format!("a{}", URL_SAFE_NO_PAD.encode(bytes)))
}

impl Service {
    pub async fn check(&self) -> Result<()> {
        self.headers_and_cookies().await.context("headers and cookies")?;
        self.kinds_of_reads().await.context("kinds of reads")?;
        self.kinds_of_writes().await.context("kinds of writes")?;
        self.calls_and_transactions().await.context("calls and transactions")?;
        self.unusable_tokens().await.context("unusable tokens")?;
        self.statement_cache().await.context("statement cache")?;
        wait::until("round trips", UNDISTURBED, async || self.round_trips().await).await?;
        wait::until("concurrent requests", UNDISTURBED, async || self.concurrent().await).await?;
        // Last, which shows that the replica was behind for all other checks.
        wait::until("no token", UNDISTURBED, async || self.no_token().await).await
    }

    async fn send(&self, request: &Request, headers: &[(&str, &str)]) -> Result<Reply> {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(name.parse::<HeaderName>()?, value.parse()?);
        }
        post(&self.url, serde_json::to_value(request)?, map).await
    }

    fn writing(&self, steps: &[Value]) -> Request {
        Request::new(self.writer.port, steps)
    }

    fn reading(&self, steps: &[Value]) -> Request {
        Request::new(self.reader.port, steps)
    }

    /// Returns a new row's id and token.
    async fn write(&self) -> Result<(usize, String)> {
        let id = unique();
        let reply = self.send(&self.writing(&[insert(id)]), &[]).await?;
        ensure!(reply.lines == ["changed 1"], "{reply:?}");
        ensure!(reply.cookie(COOKIE) == Some(reply.token()?), "{reply:?}");
        ensure!(reply.cookie("own") == Some("1"), "the application's cookie is lost: {reply:?}");
        Ok((id, reply.token()?.to_owned()))
    }

    async fn no_token(&self) -> Result<()> {
        let (id, _) = self.write().await?;
        let empty = [(HEADER, ""), ("Cookie", "plimsoll_timestamp=; my_plimsoll_timestamp=x")];
        for headers in [&[][..], &empty] {
            let reply = self.send(&self.reading(&[count("query", id)]), headers).await?;
            ensure!(reply.lines == ["0"], "the read is not stale: {reply:?}");
            ensure!(reply.token().is_err() && reply.cookie(COOKIE).is_none(), "{reply:?}");
        }
        Ok(())
    }

    async fn headers_and_cookies(&self) -> Result<()> {
        let ((id, new), old) = (self.write().await?, self.applied[0].as_str());
        let cookie = |token: &str| format!("a=b; {COOKIE}={token}; c=d");
        let (new_cookie, old_cookie, list) = (cookie(&new), cookie(old), format!("{old}, {new}"));
        for headers in [
            &[(HEADER, new.as_str())][..],
            &[("Cookie", &new_cookie)],
            &[(HEADER, old), ("Cookie", &new_cookie)],
            &[(HEADER, &new), ("Cookie", &old_cookie)],
            &[(HEADER, old), (HEADER, &new), (HEADER, old)],
            &[(HEADER, &list)],
        ] {
            let reply = self.send(&self.reading(&[count("query", id)]), headers).await?;
            ensure!(reply.lines == ["1"], "{headers:?}: {reply:?}");
            ensure!(timestamp(reply.token()?)? >= timestamp(&new)?, "{headers:?}: {reply:?}");
        }
        Ok(())
    }

    async fn kinds_of_reads(&self) -> Result<()> {
        let (id, token) = self.write().await?;
        let hinted =
            format!("SELECT /* plimsoll: max_wait=9s */ COUNT(*) FROM h.t WHERE id = {id}");
        let (read_only, commit) =
            (json!(["query", "START TRANSACTION READ ONLY"]), json!(["commit"]));
        for steps in [
            vec![count("prepared", id)],
            vec![count("stream", id)],
            vec![json!(["query", hinted])],
            vec![json!(["query", "SELECT 2"]), json!(["flush"]), count("query", id)],
            vec![read_only.clone(), count("query", id), commit.clone()],
            vec![read_only, count("prepared", id), commit],
        ] {
            let reply = self.send(&self.reading(&steps), &[(HEADER, &token)]).await?;
            ensure!(reply.lines.contains(&"1".to_owned()), "{steps:?}: {reply:?}");
        }
        Ok(())
    }

    async fn kinds_of_writes(&self) -> Result<()> {
        let call = |name: &str, id| json!(["query", format!("CALL h.{name}({id})")]);
        let ids: [usize; 6] = std::array::from_fn(|_| unique());
        // DDL commits the open transaction, even if it fails.
        let ddl = json!(["query", "CREATE TABLE h.t (id INT)"]);
        let cases = [
            (vec![json!(["prepared", "INSERT INTO h.t VALUES (?)", ids[0]])], 200, "changed 1"),
            (vec![insert(ids[1]), json!(["fail"])], 500, ""),
            (vec![insert(ids[2]), json!(["flush"]), count("query", ids[2])], 200, "changed 1"),
            (vec![call("insert_and_select", ids[3])], 200, "7"),
            (vec![call("insert_and_fail", ids[4])], 200, "error 1644"),
            (vec![json!(["begin"]), insert(ids[5]), ddl, json!(["rollback"])], 200, "ok"),
        ];
        for (id, (steps, status, first)) in ids.into_iter().zip(cases) {
            let reply = self.send(&self.writing(&steps), &[]).await?;
            ensure!(reply.status == status, "{steps:?}: {reply:?}");
            ensure!(status == 500 || reply.lines[0] == first, "{steps:?}: {reply:?}");
            let token = reply.token().with_context(|| format!("{steps:?}"))?;
            let read = self.send(&self.reading(&[count("query", id)]), &[(HEADER, token)]).await?;
            ensure!(read.lines == ["1"], "{steps:?}: {read:?}");
            ensure!(timestamp(token)? < u64::MAX, "{steps:?}: the token is a placeholder");
        }
        Ok(())
    }

    async fn calls_and_transactions(&self) -> Result<()> {
        let call = |request: Request| json!(["call", self.other_url, request]);
        let (own, other) = (unique(), unique());
        let steps = [insert(own), call(self.reading(&[count("query", own)]))];
        let reply = self.send(&self.writing(&steps), &[]).await?;
        ensure!(reply.lines.len() == 2 && reply.lines[1].starts_with("1 "), "{reply:?}");

        let steps = [call(self.writing(&[insert(other)])), count("query", other)];
        let reply = self.send(&self.reading(&steps), &[]).await?;
        ensure!(reply.lines.len() == 2 && reply.lines[1] == "1", "{reply:?}");
        ensure!(reply.cookie(COOKIE) == Some(reply.token()?), "{reply:?}");

        let between = call(self.writing(&[insert(unique())]));
        let steps = [json!(["begin"]), insert(unique()), between, json!(["commit"])];
        let reply = self.send(&self.writing(&steps), &[]).await?;
        let between = reply.lines.get(2).and_then(|line| line.strip_prefix("changed 1 "));
        let between = timestamp(between.with_context(|| format!("{reply:?}"))?)?;
        ensure!(timestamp(reply.token()?)? > between, "not the token of the COMMIT: {reply:?}");
        Ok(())
    }

    async fn unusable_tokens(&self) -> Result<()> {
        let (id, valid) = self.write().await?;
        let future = forged(&valid, 8)?;
        let other_cluster = forged(&self.applied[0], 0)?;
        let bad_checksum = format!("{}AAAA", &self.applied[0][..24]);
        let (sql, short) = ("x */ DROP TABLE h.t -- ", &valid[..27]);
        for (token, kind) in [
            (future.as_str(), "query"),
            (&future, "prepared"),
            (&other_cluster, "query"),
            (&other_cluster, "prepared"),
            (&bad_checksum, "query"),
            (sql, "query"),
            (short, "stream"),
        ] {
            let (request, cookie) = (self.reading(&[count(kind, id)]), format!("{COOKIE}={token}"));
            let mut reply = self.send(&request, &[("Cookie", &cookie)]).await?;
            ensure!(reply.lines == ["1"], "{token} {kind}: {reply:?}");
            // Only the router can tell that a well-formed token is unusable. The next write replaces it.
            if token.len() == valid.len() {
                reply =
                    self.send(&self.writing(&[insert(unique())]), &[("Cookie", &cookie)]).await?;
            }
            let replacement =
                reply.cookie(COOKIE).with_context(|| format!("{token}: {reply:?}"))?;
            // Another cluster's token stays beside the new one.
            let replacement = match token == other_cluster {
                true => replacement
                    .strip_prefix(&format!("b.{token}."))
                    .context(replacement.to_owned())?,
                // A malformed header may have stood for other clusters too. Released packages omit that mark.
                false => replacement.strip_prefix("c.").unwrap_or(replacement),
            };
            let real = timestamp(&valid)?..timestamp(&future)?;
            ensure!(real.contains(&timestamp(replacement)?), "{token} {kind}: {reply:?}");
            let next = self.send(&request, &[]).await?;
            ensure!(next.lines == ["1"] && next.token().is_err(), "after {token}: {next:?}");
        }
        let commands = self.reader.take();
        ensure!(!commands.iter().any(|(_, text)| text.contains("DROP")), "{commands:?}");

        let begin = json!(["query", "START TRANSACTION READ ONLY"]);
        let steps = [begin, count("query", id), json!(["commit"])];
        let reply = self.send(&self.reading(&steps), &[(HEADER, &future)]).await?;
        ensure!(reply.lines == ["changed 0", "1", "ok"], "in a transaction: {reply:?}");

        // A second INSERT of the row would fail.
        let write = self.writing(&[insert(unique())]);
        let reply = self.send(&write, &[(HEADER, &other_cluster)]).await?;
        ensure!(reply.lines == ["changed 1"], "{reply:?}");
        let own = reply.token()?.strip_prefix(&format!("b.{other_cluster}."));
        ensure!(timestamp(own.context("not a list")?)? > timestamp(&valid)?, "{reply:?}");
        Ok(())
    }

    async fn statement_cache(&self) -> Result<()> {
        let request = self.reading(&[count("prepared", 0)]);
        for token in &self.applied {
            let reply = self.send(&request, &[(HEADER, token)]).await?;
            ensure!(reply.lines == ["0"], "{reply:?}");
        }
        let mut prepared = self.reader.take();
        prepared.retain(|(command, _)| *command == PREPARE);
        prepared.dedup();
        // PyMySQL has no prepared statements.
        let texts = usize::from(["express", "tower"].contains(&self.name));
        ensure!(prepared.len() == texts, "{prepared:?}");
        Ok(())
    }

    async fn round_trips(&self) -> Result<()> {
        let pool = self.writing(&[json!(["query", "SELECT 1"])]);
        self.send(&pool, &[]).await?;
        // mysql_async has neither session tracking nor query attributes.
        let [per_commit, per_token] = [usize::from(self.name == "tower"); 2];
        let transaction = [json!(["begin"]), insert(unique()), insert(unique()), json!(["commit"])];
        for (steps, extra) in [
            (&[count("query", 0), count("query", 0)][..], 0),
            (&[count("prepared", 0), count("prepared", 0)], per_token),
            (&[insert(unique())], per_commit),
            (&transaction, per_commit),
        ] {
            self.writer.take();
            let reply = self.send(&pool.then(steps), &[(HEADER, &self.applied[0])]).await?;
            let mut commands = self.writer.take();
            commands.retain(|(command, _)| *command != PREPARE);
            ensure!(reply.status == 200 && commands.len() == steps.len() + extra, "{commands:?}");
        }
        Ok(())
    }

    /// More requests than connections. Each statement and response has its own request's token.
    async fn concurrent(&self) -> Result<()> {
        let pool = Request { size: 2, ..self.reading(&[]) };
        let token_of = |number: usize| self.applied.get(number % (self.applied.len() + 1));
        self.reader.take();
        let requests = (0..15).map(async |number| {
            let step = json!(["query", format!("SELECT {number}")]);
            let token = token_of(number).map_or("", String::as_str);
            let reply = self.send(&pool.then(&[step.clone(), step]), &[(HEADER, token)]).await?;
            ensure!(reply.lines == [number.to_string(), number.to_string()], "{reply:?}");
            ensure!(reply.token().unwrap_or_default() == token, "{token}: {reply:?}");
            ensure!(reply.cookie(COOKIE).is_none(), "a read sets the cookie: {reply:?}");
            Ok(())
        });
        try_join_all(requests).await?;
        let mut checked = 0;
        for (_, text) in self.reader.take().iter().filter(|(command, _)| *command == QUERY) {
            let number = text.split_once("SELECT ").and_then(|(_, number)| number.parse().ok());
            if let Some(number) = number {
                let sent = text.split_once("request_token=").and_then(|(_, rest)| rest.get(..28));
                ensure!(sent == token_of(number).map(String::as_str), "{text}");
                checked += 1;
            }
        }
        ensure!(checked == 30, "{checked} statements");
        Ok(())
    }
}
