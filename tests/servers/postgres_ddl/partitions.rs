//! Generated changes of partitions. The oracle fails if a table loses a row and is not stale.

use anyhow::{Result, ensure};

use super::oracle::Oracle;
use crate::support::random::Choices;

/// A column type, a partitioning method, and ascending constants.
const KEYS: [(&str, &str, [&str; 5]); 6] = [
    ("INT", "RANGE (k)", ["-9", "0", "7", "10", "2147483000"]),
    ("BIGINT UNSIGNED", "RANGE (k)", ["1", "3", "10", "500", "18446744073709551000"]),
    ("BIGINT UNSIGNED", "RANGE (k + 1)", ["1", "3", "10", "500", "18446744073709551000"]),
    ("BIGINT UNSIGNED", "RANGE COLUMNS (k)", ["1", "3", "10", "500", "9223372036854775000"]),
    ("VARCHAR(9)", "RANGE COLUMNS (k)", ["'1'", "'10'", "'9'", "'a'", "'B'"]),
    (
        "DATE",
        "RANGE COLUMNS (k)",
        ["'1999-12-31'", "'2024-1-9'", "'2024-01-10'", "'20240201'", "'2030-01-01'"],
    ),
];

pub async fn run(oracle: &mut Oracle, seed: u64) -> Result<()> {
    let (mut choices, mut followed, mut copied) = (Choices::from_seed(seed), 0, 0);
    for (kind, method, constants) in KEYS {
        let bounds = [&constants[..], &["MAXVALUE"]].concat();
        for (old, new) in (2..6).flat_map(|old| (1..6).map(move |new| (old, new))) {
            if old < new && choices.pick(0..3) > 0 {
                continue;
            }
            let below = |name: &str, at: usize| {
                format!("PARTITION {name} VALUES LESS THAN ({})", bounds[at])
            };
            let first = choices.pick(0..old as u64) as usize;
            let parts = format!("{}, {}", below("a", first), below("b", old));
            oracle.run("DROP TABLE IF EXISTS t").await?;
            let create = format!("CREATE TABLE t (k {kind}) PARTITION BY {method} ({parts})");
            ensure!(oracle.run(&create).await?.error.is_none(), "{create}");
            oracle
                .run(&format!("INSERT IGNORE INTO t VALUES ({})", constants.join("), (")))
                .await?;
            if choices.pick(0..3) == 0 {
                misplace_rows(oracle, kind, &constants).await?;
            }
            let clause = match choices.pick(0..8) {
                0 => "REBUILD PARTITION ALL".to_owned(),
                1 => "OPTIMIZE PARTITION ALL".to_owned(),
                2..5 => format!("REORGANIZE PARTITION b INTO ({})", below("c", new)),
                _ => format!("REORGANIZE PARTITION a, b INTO ({})", below("c", new)),
            };
            let result = oracle.run(&format!("ALTER TABLE t {clause}")).await?;
            followed += usize::from(result.error.is_none() && result.stale.is_empty());
            copied += usize::from(!result.stale.is_empty());
        }
    }
    ensure!(
        followed > 20 && copied > 0,
        "{followed} changes were followed, and {copied} need a copy"
    );
    Ok(())
}

/// Gives partition `b` every constant. MariaDB refuses that before 11.4.
async fn misplace_rows(oracle: &mut Oracle, kind: &str, constants: &[&str]) -> Result<()> {
    for sql in [
        &format!("CREATE TABLE other (k {kind})"),
        &format!("INSERT INTO other VALUES ({})", constants.join("), (")),
        "ALTER TABLE t EXCHANGE PARTITION b WITH TABLE other WITHOUT VALIDATION",
        "DROP TABLE other",
    ] {
        oracle.run(sql).await?;
    }
    Ok(())
}
