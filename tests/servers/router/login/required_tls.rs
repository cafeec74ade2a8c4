//! With `router.server_tls`, a client without TLS gets in only where the server itself lets it in.

use std::path::Path;

use mysql_async::prelude::Queryable;
use mysql_async::{ChangeUserOpts, Conn, Error, SslOpts};
use serde_json::json;

use super::tls::restart_with;
use crate::support::operator::{self, SOON};
use crate::support::playground::Server;
use crate::support::{
    Context, Flavor, Playground, Result, ensure, http, on_both_flavors, sql, wait,
};

on_both_flavors! {
    #[long_on_mysql] requirements_apply_to_the_clients_own_connection,
    #[long_on_mysql] optional_tls_changes_no_requirement,
}

async fn requirements_apply_to_the_clients_own_connection(flavor: Flavor) -> Result<()> {
    Box::pin(requirements_apply(flavor, true)).await
}

/// As by default, when the server is on another host.
async fn optional_tls_changes_no_requirement(flavor: Flavor) -> Result<()> {
    Box::pin(requirements_apply(flavor, false)).await
}

async fn requirements_apply(flavor: Flavor, verifies: bool) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (cert, key) = (folder.path().join("cert.pem"), folder.path().join("key.pem"));
    let play = start(flavor, verifies, &cert, &key).await?;
    let (listed, router) = (play.source()?, play.router()?);
    let unlisted = Server { user: "ann".to_owned(), ..listed.clone() };
    let mut admin = sql::connect(&listed).await?;
    admin.query_drop(format!("CREATE USER ann IDENTIFIED BY '{}', other", listed.password)).await?;
    let mut unused = log_in(&unlisted, router.port, false).await?;
    // Where TLS is optional, the router asks no server at the login of one of `router.users`.
    let first_use = async |conn: Result<Conn, Error>| match conn {
        Ok(mut conn) if !verifies => conn.query_drop("DO 0").await,
        other => other.map(drop),
    };
    for (change, is_admitted) in [
        ("DO 0", true),
        ("ALTER USER ann, player REQUIRE SSL", false),
        ("ALTER USER ann, player REQUIRE NONE", true),
        ("SET GLOBAL require_secure_transport = ON", false),
    ] {
        let other = Server { user: "other".to_owned(), password: String::new(), ..listed.clone() };
        let mut changing = Vec::new();
        for account in [&listed, &unlisted] {
            changing.push((account, log_in(&other, router.port, false).await?));
        }
        admin.query_drop(change).await?;
        for (account, mut conn) in changing {
            let what = format!("{} after {change}", account.user);
            for port in [account.port, account.binlog_port().port, router.port] {
                wait::until(&what, SOON, async || {
                    expect(first_use(log_in(account, port, false).await).await, is_admitted)
                })
                .await?;
                log_in(account, port, true).await?.query_drop("DO 0").await?;
                expect(first_use(log_in(account, port, false).await).await, is_admitted)
                    .context("after a login with TLS")?;
            }
            let to = ChangeUserOpts::new().with_user(Some(account.user.clone()));
            let changed = conn.change_user(to.with_pass(Some(account.password.clone()))).await;
            expect(first_use(changed.map(|()| conn)).await, is_admitted).context(what)?;
        }
        plain_http(&play, is_admitted).await.context(change)?;
    }
    expect(unused.query_drop("SET @plimsoll_binlog=1").await, false).context("a hand-over")?;
    https_is_served(&play, &mut admin, &cert, &key).await?;
    play.end().await
}

/// One server, to which its agent and the router connect with TLS.
async fn start(flavor: Flavor, verifies: bool, cert: &Path, key: &Path) -> Result<Playground> {
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    std::fs::write(cert, own.cert.pem())?;
    std::fs::write(key, own.signing_key.serialize_pem())?;
    let files = [format!("ssl-cert={}", cert.display()), format!("ssl-key={}", key.display())];
    let mut arguments = vec!["--replicas", "0", "--witnesses", "1", "--routers", "1"];
    arguments.extend(files.iter().flat_map(|file| ["--server-option", file]));
    let play = Playground::start_with(flavor, &arguments).await?;
    let mode = |key| match verifies {
        true => format!("{key} = \"verify-ca\"\n{key}_ca = {cert:?}\n"),
        false => format!("{key} = \"preferred\"\n"),
    };
    let tls = format!("[agent.server]\n{}", mode("tls"));
    operator::edit(&play, "s1-agent", "[agent.server]", &tls)?;
    play.restart("s1-agent").await?;
    if !verifies {
        a_pool_without_tls_admits_no_later_request(&play).await?;
    }
    let keys = mode("server_tls");
    restart_with(&play, &keys).await?;
    let routed = Server { port: play.router()?.port, ..play.source()? };
    wait::until("the router serves", SOON, async || sql::run(&routed, &["DO 0"]).await).await?;
    Ok(play)
}

/// By default, the router uses no TLS for a server on its own host.
async fn a_pool_without_tls_admits_no_later_request(play: &Playground) -> Result<()> {
    let source = play.source()?;
    let mut admin = sql::connect(&source).await?;
    plain_http(play, true).await?;
    for (change, is_admitted) in [
        ("ALTER USER player REQUIRE SSL", false),
        ("ALTER USER player REQUIRE NONE", true),
        ("SET GLOBAL require_secure_transport = ON", false),
        ("SET GLOBAL require_secure_transport = OFF", true),
    ] {
        admin.query_drop(change).await?;
        expect(log_in(&source, source.port, false).await, is_admitted)?;
        plain_http(play, is_admitted).await.context(change)?;
    }
    Ok(())
}

async fn plain_http(play: &Playground, is_admitted: bool) -> Result<()> {
    let router = play.router()?;
    wait::until("plain HTTP gets the server's verdict", SOON, async || {
        let (status, text) =
            http::post(&router.http, "/v1/query", json!({ "sql": "SELECT 1" })).await?;
        ensure!(status == if is_admitted { 200 } else { 403 }, "{status} {text}");
        Ok(())
    })
    .await
}

async fn log_in(account: &Server, port: u16, tls: bool) -> Result<Conn, Error> {
    let any = SslOpts::default()
        .with_danger_accept_invalid_certs(true)
        .with_danger_skip_domain_validation(true);
    let options = sql::options(&account.host, port, &account.user, &account.password);
    // With a timeout given, the driver runs no query after the login.
    Conn::new(options.wait_timeout(Some(600)).ssl_opts(tls.then_some(any))).await
}

fn expect<T>(outcome: Result<T, Error>, is_admitted: bool) -> Result<()> {
    let error = outcome.err();
    let is_refused = matches!(&error, Some(Error::Server(e)) if [1045, 3159].contains(&e.code));
    ensure!(if is_admitted { error.is_none() } else { is_refused }, "the error is {error:?}");
    Ok(())
}

async fn https_is_served(
    play: &Playground,
    admin: &mut Conn,
    cert: &Path,
    key: &Path,
) -> Result<()> {
    let tls = format!("[http]\ntls = {{ cert = {cert:?}, key = {key:?}, ca = {cert:?} }}");
    operator::edit(play, "router-1", "[http]", &tls)?;
    // The playground logs in without TLS, to see that the router has started.
    admin.query_drop("SET GLOBAL require_secure_transport = OFF").await?;
    play.restart("router-1").await?;
    admin.query_drop("SET GLOBAL require_secure_transport = ON").await?;
    let tls = plimsoll_node::http::client_tls(Some(cert), None)?;
    let client = ureq::Agent::config_builder().proxy(None).tls_config(tls).build().new_agent();
    let url = format!("https://{}/v1/query", play.router()?.http);
    wait::until("HTTPS is served", SOON, async || {
        Ok(client.post(&url).send_json(json!({ "sql": "SELECT 1" })).map(drop)?)
    })
    .await
}
