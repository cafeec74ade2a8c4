//! Port probes do not count towards `max_connect_errors`, which would lock their host out.

use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::support::operator::SOON;
use crate::support::{Flavor, Playground, Result, ensure, on_both_flavors, sql, wait};

on_both_flavors!(probes_are_no_handshake_errors);

/// Servers keep no count for 127.0.0.1, so this connects from another loopback address.
async fn connect(port: u16) -> Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(([127, 0, 0, 2], 0).into())?;
    Ok(socket.connect(([127, 0, 0, 1], port).into()).await?)
}

async fn probes_are_no_handshake_errors(flavor: Flavor) -> Result<()> {
    let play = Playground::start_with(flavor, &["--bare", "--replicas", "0"]).await?;
    // Without name resolution there is no host cache.
    let file = play.dir().join("conf/s1.cnf");
    std::fs::write(
        &file,
        std::fs::read_to_string(&file)?.replace("skip-name-resolve", "")
            + "performance_schema=ON\n",
    )?;
    play.restart("s1").await?;
    let server = play.source()?;
    let relay = TcpListener::bind("127.0.0.1:0").await?;
    for _ in 0..3 {
        let mut to = connect(server.port).await?;
        to.peek(&mut [0]).await?;
        ensure!(plimsoll_mysql::reach::reachable(&relay.local_addr()?.to_string()).await);
        // Either side may reset the connection at its end.
        let _ = tokio::io::copy_bidirectional(&mut relay.accept().await?.0, &mut to).await;
    }
    let errors =
        "SELECT COALESCE(SUM(count_handshake_errors), 0) FROM performance_schema.host_cache";
    ensure!(sql::number(&server, errors).await? == 0, "the probes were counted");
    connect(server.port).await?.read_u8().await?;
    wait::until("a dropped handshake is counted", SOON, async || {
        ensure!(sql::number(&server, errors).await? == 1);
        Ok(())
    })
    .await?;
    play.end().await
}
