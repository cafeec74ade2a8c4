//! Generated cascades and DDL, which `tail` must turn into single rows. The reader checks each before image.

use std::collections::BTreeSet;

use super::client::Client;
use super::keys::Keys;
use super::reader::{Reader, Step};
use super::{Job, Kind, Server};
use crate::support::random::Choices;
use crate::support::{Result, Signal, TEST_MAX, ensure, environment, in_turn};

#[test]
fn cascaded_rows_equal_select_on_mariadb() {
    let seed = environment::number("PLIMSOLL_TEST_SEED").unwrap_or(1);
    in_turn("mariadb", TEST_MAX, Box::pin(run(Kind::Mariadb, Choices::from_seed(seed), 2)));
}

pub async fn run(kind: Kind, mut choices: Choices, rounds: usize) -> Result<()> {
    let server = Server::start(kind, 1, "").await?;
    let mut client = Box::pin(Client::new(&server)).await?;
    let mut keys = Box::pin(Keys::create(&mut client, choices.fork(), true)).await?;
    let mut reader = Box::pin(Reader::new(&server)).await?;
    keys.write(&mut client).await?;
    reader.note(Step::Compare).await?;
    let mut tail = Job::tail("reader", server.port, "--snapshot --until=now")?;
    tail.succeeds().await?;
    tail.arguments.pop();
    tail.start()?;
    reader.catch_up(&mut tail).await?;
    for _ in 0..rounds {
        let (mut piped, killed_at) = (String::new(), choices.index(4));
        for step in 0..6 {
            Box::pin(keys.alter(&mut client)).await?;
            reader.note(Step::Refresh).await?;
            Box::pin(keys.write(&mut client)).await?;
            if step == killed_at {
                tail.stop(Signal::Kill).await?;
            }
            reader.note(Step::Compare).await?;
        }
        // The position of a pipe trails, so the next run has to take the index back through all of that.
        tail.arguments.push("--until=now".to_owned());
        std::io::Read::read_to_string(&mut tail.start_piped()?, &mut piped)?;
        tail.succeeds().await?;
        tail.arguments.pop();
        tail.start()?;
        reader.catch_up(&mut tail).await?;
        let printed = BTreeSet::from_iter(tail.lines()?);
        let other = piped.split_inclusive('\n').find(|line| !printed.contains(*line));
        ensure!(!piped.is_empty() && other.is_none(), "a replay lacks {other:?}");
    }
    let logs_cascades = kind != Kind::Mariadb && client.version >= (9, 6);
    ensure!(reader.cascades == 0, "{} cascade lines: {}", reader.cascades, tail.said());
    ensure!((reader.cascaded < 20) == logs_cascades, "{} cascaded rows", reader.cascaded);
    ensure!(tail.state()?.join("cascades-tail.redb").exists() != logs_cascades);
    Ok(())
}
