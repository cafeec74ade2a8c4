//! Logins, privileges and limits at the binlog port.

use mysql_async::prelude::Queryable;
use mysql_async::{OptsBuilder, SslOpts};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::dump::{self, Dump};
use super::{FIRST_FILE, ORDERS, as_reader, create_shop, refused};
use crate::servers::router::raw_client::{Packet, Reply};
use crate::support::operator::SOON;
use crate::support::playground::Server;
use crate::support::{
    Context, Flavor, Playground, Result, compare, ensure, on_both_flavors, programs, sql, wait,
};

on_both_flavors!(readers_have_the_rights_of_their_accounts, limits_are_enforced);

fn with_tls(at: &Server) -> OptsBuilder {
    let tls = SslOpts::default()
        .with_danger_accept_invalid_certs(true)
        .with_danger_skip_domain_validation(true);
    sql::options(&at.host, at.port, &at.user, &at.password).ssl_opts(tls)
}

async fn readers_have_the_rights_of_their_accounts(flavor: Flavor) -> Result<()> {
    let play = Playground::start_pair(flavor, &[]).await?;
    let (source, at) = (play.source()?, play.server("s2")?.binlog_port());
    let account = |name: &str| Server { user: name.to_owned(), ..as_reader(&at) };
    create_shop(&source).await?;
    let accounts = [
        "CREATE USER plain IDENTIFIED BY 'a-password'",
        "CREATE USER locked IDENTIFIED BY 'a-password' ACCOUNT LOCK",
        "CREATE USER secure IDENTIFIED BY 'a-password' REQUIRE SSL",
        "CREATE USER 'local'@'127.0.0.1' IDENTIFIED BY 'a-password'",
    ];
    sql::run(&source, &accounts).await?;
    compare::caught_up(&play).await?;

    ensure!(!dump::events(&account("reader"), FIRST_FILE).await?.is_empty());
    refused(sql::run(&account("reader"), &[ORDERS]).await, &["1142"])?;
    refused(dump::events(&account("plain"), FIRST_FILE).await, &["1227", "REPLICATION SLAVE"])?;
    let wrong = Server { password: "wrong".to_owned(), ..account("reader") };
    for denied in [wrong, account("nobody"), account("secure")] {
        refused(sql::run(&denied, &[]).await, &["1045"]).context(denied.user)?;
    }
    refused(sql::run(&account("locked"), &[]).await, &[])?;
    sql::open(with_tls(&account("reader"))).await?.ping().await?;
    if flavor == Flavor::Mysql {
        // The playground's MariaDB has no certificate.
        sql::open(with_tls(&account("secure"))).await?.ping().await?;
    }
    sql::run(&account("local"), &[]).await?;
    refused(from_another_address(&account("local")).await, &["1045", "127.0.0.2"])?;
    from_another_address(&account("reader")).await?;

    // An id of the server's own could be a waiting COMMIT's.
    let (mut direct, mut own) =
        (sql::connect(&play.server("s2")?).await?, sql::connect(&at).await?);
    let mut other = sql::connect(&account("reader")).await?;
    for id in [direct.id(), other.id()] {
        refused(sql::run(&at, &[&format!("KILL {id}")]).await, &["1094"])?;
    }
    sql::run(&at, &[&format!("KILL {}", own.id())]).await?;
    ensure!(own.ping().await.is_err() && direct.ping().await.is_ok() && other.ping().await.is_ok());

    let mut tool = programs::tool(&account("reader"), "usr/bin/mysqlbinlog", "mariadb-binlog")?;
    tool.arg(if flavor == Flavor::Mysql { "--ssl-mode=REQUIRED" } else { "--ssl" });
    let output = programs::run(tool.args(["--read-from-remote-server", FIRST_FILE])).await?;
    ensure!(output.contains("CREATE DATABASE shop"), "{output}");
    play.end().await
}

/// Logs in from 127.0.0.2.
async fn from_another_address(at: &Server) -> Result<()> {
    let relay = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let (through, socket) =
        (Server { port: relay.local_addr()?.port(), ..at.clone() }, TcpSocket::new_v4()?);
    socket.bind("127.0.0.2:0".parse()?)?;
    let mut agent = socket.connect(format!("127.0.0.1:{}", at.port).parse()?).await?;
    tokio::spawn(async move {
        tokio::io::copy_bidirectional(&mut relay.accept().await?.0, &mut agent).await
    });
    sql::run(&through, &[]).await
}

async fn limits_are_enforced(flavor: Flavor) -> Result<()> {
    let play =
        Playground::start_pair(flavor, &["--agent-option", "binlog.connections = 4"]).await?;
    let at = play.server("s2")?.binlog_port();
    let address = (at.host.as_str(), at.port);

    let mut oversized = TcpStream::connect(address).await?;
    oversized.write_all(&[1, 0, 1, 1]).await?;
    // It is refused by its header: the rest never comes.
    tokio::time::timeout(std::time::Duration::from_secs(5), oversized.read_to_end(&mut Vec::new()))
        .await??;

    let mut client = dump::log_in(&at).await?;
    for (request, wanted) in [(vec![0x12, 4], 1835), (vec![0x1e; 2 << 20], 1153)] {
        let reply = client.ask(&request, Reply::OnePacket).await?;
        ensure!(
            matches!(reply[..], [Packet::Error { number, .. }] if number == wanted),
            "{reply:?}"
        );
    }

    let mut first = Dump::request(client, FIRST_FILE, 77).await?;
    first.next().await?;
    let mut second = Dump::open(&at, FIRST_FILE, 77).await?;
    second.next().await?;
    refused(first.until(|_| false).await, &["1236", "the same server_id"])?;
    drop(first);

    let mut sessions = Vec::new();
    for _ in 0..3 {
        sessions
            .push(wait::until("a free connection", SOON, async || sql::connect(&at).await).await?);
    }
    refused(sql::connect(&at).await, &["1040", "agent.binlog.connections is 4"])?;
    drop(second);
    wait::until("a reader that has left frees its place", SOON, async || sql::connect(&at).await)
        .await?;
    play.end().await
}
