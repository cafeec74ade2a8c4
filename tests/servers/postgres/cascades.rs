//! Foreign-key cascades, which most servers leave out of the binlog.

use super::script;
use crate::support::{Family, Playground, Result, on_both_families};

on_both_families!(cascades_are_carried_out);

async fn cascades_are_carried_out(family: Family) -> Result<()> {
    let arguments = ["--postgres-agent-option", "exclude = ['*.excluded']"];
    let play = Playground::start_with_postgres(family, &arguments).await?;
    let cases = script::cases(include_str!("cascades.txt"), "c", &play.source()?, family).await?;
    let mut failures = Vec::new();
    script::follow(&play, &cases, &mut failures).await?;
    script::finish(play, &failures).await
}
