//! Foreign-key cascades, which most servers leave out of the binlog.

use super::script;
use crate::support::{Flavor, Playground, Result, on_both_flavors};

on_both_flavors! { #[long] cascades_are_carried_out }

async fn cascades_are_carried_out(flavor: Flavor) -> Result<()> {
    let arguments = ["--postgres-agent-option", "exclude = ['*.excluded']"];
    let play = Playground::start_with_postgres(flavor, &arguments).await?;
    let cases = script::cases(include_str!("cascades.txt"), "c", &play.source()?, flavor).await?;
    let mut failures = Vec::new();
    script::follow(&play, &cases, &mut failures).await?;
    script::finish(play, &failures).await
}
