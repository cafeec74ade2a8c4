//! What `init` and `join` encrypt with no option, on servers that require TLS and have settings of their own.

use std::fs;
use std::process::Command;

use serde_json::json;

use super::host::{Host, STEP_TIMEOUT, Site, outcome, with_logs};
use super::tls::Authority;
use super::until_status;
use crate::support::{Flavor, Result, ensure, on_one_flavor, wait};

on_one_flavor!(mariadb, Mariadb, a_new_cluster_uses_tls_and_the_sources_defaults);

async fn a_new_cluster_uses_tls_and_the_sources_defaults(flavor: Flavor) -> Result<()> {
    let site = Site::new(&["db1", "db2"]).await?;
    let mut hosts = [Host::new("db1", &site)?, Host::new("db2", &site)?];
    let done = Box::pin(set_up(flavor, &mut hosts)).await;
    with_logs(done, &hosts)
}

async fn set_up(flavor: Flavor, [db1, db2]: &mut [Host<'_>; 2]) -> Result<()> {
    let ca = Authority::new("servers")?;
    let secure = |host, address| {
        anyhow::Ok(ca.sign(host, "own", address)? + "\nrequire_secure_transport=ON")
    };
    let own =
        "\ndefault_time_zone='+09:00'\nsql_mode=''\ngroup_concat_max_len=4096\nft_min_word_len=2";
    let options = [secure(db1, "10.77.0.1")? + own, secure(db2, "10.77.0.2")?];
    tokio::try_join!(
        db1.install_with(flavor, true, &options[0]),
        db2.install_with(flavor, true, &options[1])
    )?;
    db1.run("plimsoll init --source mysql://root@localhost --yes").await?.succeeded()?;
    db1.start_service()?;
    until_status(db1, "the cluster runs", |status| status["healthy"] == true).await?;
    only_https_is_served(db1, db2).await?;

    let join = db1.run("plimsoll invite").await?.succeeded()?.out + " --yes";
    db2.run(&join).await?.succeeded()?;
    ensure!(!fs::read_to_string(db2.config())?.contains("encryption"), "the default is required");
    db2.stop_server(crate::support::Signal::Terminate).await?;
    db2.start_server().await?;
    db2.start_service()?;
    until_status(db2, "only a setting that needs a restart differs", |status| {
        let db2 = &status["members"][1];
        db2["promotable"] == true
            && db2["differences"] == json!(["ft_min_word_len: '4', but '2' at the source"])
    })
    .await?;
    wait::until("db2's agent logs in at db1 with TLS", STEP_TIMEOUT, async || {
        let accepted = "SELECT VARIABLE_VALUE FROM information_schema.GLOBAL_STATUS \
                        WHERE VARIABLE_NAME = 'SSL_FINISHED_ACCEPTS'";
        ensure!(db1.value(accepted).await? != "0", "none");
        Ok(())
    })
    .await?;
    ensure!(!db2.log().contains("cannot log in at the source"));
    Box::pin(a_lost_data_directory_is_rebuilt(db1, db2)).await?;

    // An audit table that only applications may write.
    db1.value("SET GLOBAL init_connect='INSERT INTO kept.t VALUES (CONNECTION_ID())'").await?;
    db2.stop_service().await?;
    db2.start_service()?;
    db1.run("plimsoll protect on --force").await?.succeeded()?;
    until_status(db1, "the failed login is a risk", |status| {
        let risk = &status["risks"][1];
        risk["failure"] == "the agent of db1 stops"
            && risk["reason"].to_string().contains("init_connect")
    })
    .await
}

async fn a_lost_data_directory_is_rebuilt(db1: &Host<'_>, db2: &mut Host<'_>) -> Result<()> {
    db1.value("CREATE DATABASE kept; CREATE TABLE kept.t (id INT PRIMARY KEY) SELECT 1 id").await?;
    db2.lose_data_directory().await?;
    let rebuild = "plimsoll member rebuild db2 --server mysql://root@localhost --yes";
    db1.run(rebuild).await?.failed_with("only on the host of db2")?;
    db2.run(rebuild).await?.succeeded()?;
    ensure!(db2.value("SELECT id FROM kept.t").await? == "1");
    until_status(db2, "db2 is back", |status| status["members"][1]["promotable"] == true).await
}

/// db2 is not a member yet.
async fn only_https_is_served(db1: &Host<'_>, db2: &Host<'_>) -> Result<()> {
    const BROWSE: &str = "import ssl, urllib.request as r
tls = ssl.create_default_context(cafile='ca.pem'); tls.verify_flags |= ssl.VERIFY_X509_STRICT
http = r.build_opener(r.ProxyHandler({}), r.HTTPSHandler(context=tls))
print(*(http.open('http://10.77.0.1:7101' + path).url for path in ('/healthz', '/')))";
    fs::copy(db1.home.join("etc/http-token"), db2.home.join("token"))?;
    fs::write(db2.home.join("ca.pem"), db1.run("plimsoll config ca").await?.succeeded()?.out)?;
    let status = "plimsoll status --coordinator 10.77.0.1:7101 --token-file token";
    db2.run(status).await?.failed_with("PLM829")?;
    db2.run(&format!("{status} --ca ca.pem")).await?.succeeded()?;
    let mut python = db2.wrap(Command::new("python3").args(["-c", BROWSE]))?;
    python.current_dir(&db2.home);
    let reached = outcome(python).await?.succeeded()?.out;
    ensure!(reached == "http://10.77.0.1:7101/healthz https://10.77.0.1:7101/\n", "{reached}");
    Ok(())
}
