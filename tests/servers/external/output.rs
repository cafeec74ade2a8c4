//! The file to which `tail --source` appends.

use std::fs;

use super::job::Job;
use super::server::{Kind, Server};
use crate::support::{Result, Signal, TEST_MAX, ensure, in_turn};

#[test]
fn a_restart_never_appends_to_half_a_line() {
    in_turn("mariadb", TEST_MAX, Box::pin(restarts()));
}

async fn restarts() -> Result<()> {
    let server = Server::start(Kind::Mariadb, 1, "").await?;
    server
        .run("CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY, v LONGTEXT)")
        .await?;
    let mut tail = Job::tail("reader", server.port, "")?;
    tail.says("following").await?;
    // Longer than a block of the search for its start.
    server.run("INSERT INTO shop.t VALUES (0, REPEAT('x', 3000000))").await?;
    tail.prints(0).await?;
    let line = tail.lines()?.concat();
    for (id, cut) in (1..).zip([1, 9, 200, line.len() - 2, line.len() - 1]) {
        tail.stop(Signal::Kill).await?;
        let path = tail.next_output();
        let whole = if id % 2 == 0 { "" } else { line.as_str() };
        fs::write(&path, format!("{whole}{}", &line[..cut]))?;
        tail.start()?;
        server.run(&format!("INSERT INTO shop.t VALUES ({id}, '')")).await?;
        // It parses every line.
        tail.prints(id).await?;
        ensure!(
            fs::read_to_string(&path)?.starts_with(whole),
            "cut at {cut}: a whole line is gone"
        );
    }

    tail.stop(Signal::Kill).await?;
    let path = tail.next_output();
    fs::write(&path, "{\"note\":\"of another program\"}")?;
    tail.start()?;
    server.run("INSERT INTO shop.t VALUES (9, '')").await?;
    tail.prints(9).await?;
    ensure!(fs::read_to_string(&path)?.starts_with("{\"note\""), "another program's text is gone");
    Ok(())
}
