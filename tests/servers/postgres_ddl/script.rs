//! Lists of statements, one a line. Each must succeed and be followed, unless tags in brackets say otherwise:
//! `mariadb` or `mysql` (run only there), `from=VERSION`, `fails`, `incomplete`, and `stale=TABLE` for each table
//! that must be copied again. `RESET` starts over, and `READ AGAIN` replaces the definitions by the server's.

use std::collections::BTreeSet;

use anyhow::Result;

use super::oracle::Oracle;

pub const ALL: [&str; 3] =
    [include_str!("frameworks.sql"), include_str!("clauses.sql"), include_str!("copied.sql")];

pub async fn run(oracle: &mut Oracle, script: &str) -> Result<()> {
    for line in script.lines().filter(|line| !line.is_empty() && !line.starts_with("-- ")) {
        let tagged = line.strip_prefix('[').and_then(|line| line.split_once("] "));
        let (tags, sql) = tagged.unwrap_or(("", line));
        let has = |tag| tags.split(' ').any(|one| one == tag);
        let values = |key| tags.split(' ').filter_map(move |tag| tag.strip_prefix(key));
        let context = &oracle.schema.context;
        let too_old =
            values("from=").any(|from| from.parse().is_ok_and(|from: u32| context.version < from));
        match sql {
            _ if too_old || has(if context.mariadb { "mysql" } else { "mariadb" }) => {}
            "RESET" => oracle.reset().await?,
            "READ AGAIN" => oracle.read_again().await?,
            _ => {
                let followed = oracle.run(sql).await?;
                let stale: BTreeSet<&str> = values("stale=").collect();
                if followed.error.is_some() != has("fails")
                    || followed.incomplete != has("incomplete")
                    || !followed.stale.keys().eq(stale)
                {
                    oracle.fault(line, format!("{followed:?}"));
                }
            }
        }
    }
    Ok(())
}
