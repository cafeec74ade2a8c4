//! Clients that use the compressed protocol get through the router what they get from the server.

use mysql_async::Compression;
use mysql_async::prelude::Queryable;

use super::{options, start};
use crate::support::playground::Server;
use crate::support::{Flavor, Result, ensure, on_both_flavors, programs, sql};

on_both_flavors! { #[long_on_mysql] a_client_may_compress }

/// Around the limits of an uncompressed frame, of a batch, and of a packet.
const LENGTHS: [usize; 7] = [0, 45, 46, 65_531, 70_000, 0xff_fffb, 0x100_0010];

async fn a_client_may_compress(flavor: Flavor) -> Result<()> {
    let play = start(flavor).await?;
    let (source, router) = (play.source()?, play.router()?);
    for server in [source.clone(), play.server("s2")?] {
        sql::run(&server, &["SET GLOBAL local_infile = 1, GLOBAL max_allowed_packet = 67108864"])
            .await?;
    }
    sql::run(&source, &["CREATE DATABASE d", "CREATE TABLE d.t (n INT)"]).await?;

    let compressing = options(&router).compression(Compression::fast());
    let mut conn = sql::open(compressing.max_allowed_packet(Some(64 << 20))).await?;
    for length in LENGTHS {
        let sent: String = ('a'..='w').cycle().take(length).collect();
        let back: Option<String> = conn.query_first(format!("SELECT '{sent}' AS v")).await?;
        ensure!(back.as_ref() == Some(&sent), "{length} bytes have come back changed");
    }
    ensure!(conn.exec_first("SELECT ? + 1", (1,)).await? == Some(2));

    // The file is asked for after several frames, so that frames and packets have different numbers.
    let file = play.dir().join("numbers");
    std::fs::write(&file, "1234567\n".repeat(5000))?;
    let script = format!(
        "DELETE FROM d.t; SELECT REPEAT('x', 200000) AS v; LOAD DATA LOCAL INFILE '{}' INTO TABLE d.t; \
         SELECT SUM(n) FROM d.t; SELECT * FROM d.t",
        file.display()
    );
    let zstd = (flavor == Flavor::Mysql).then_some("--compression-algorithms=zstd");
    for option in ["--compress"].into_iter().chain(zstd) {
        let mut said = Vec::new();
        for port in [source.port, router.port] {
            let mut client = programs::client(&Server { port, ..source.clone() })?;
            client.args([option, "--local-infile", "--delimiter=//", "-e"]);
            said.push(programs::run(client.arg(&script)).await?);
        }
        ensure!(said[0].contains("6172835000") && said[0] == said[1], "{option}: {:.300}", said[1]);
    }
    // MySQL's client refuses to connect without zstd. MariaDB's would go on without compression.
    if flavor == Flavor::Mariadb {
        let mut client = programs::tool(&Server { port: router.port, ..source }, "", "mariadb")?;
        let status = programs::run(client.args(["--compress", "-e", "status"])).await?;
        ensure!(status.contains("Compressed"), "{status}");
    }
    play.end().await
}
