//! SIGHUP does not pass silently over a key that it cannot apply.

use super::credentials::{healthy, run};
use super::process::Roles;
use crate::support::ensure;

#[test]
fn a_changed_key_that_needs_a_restart_is_named() {
    run(async {
        let mut roles = Roles::new("[http]\nopen = true\n")?;
        roles.start(healthy).await?;
        let text = std::fs::read_to_string(roles.path("plimsoll.toml"))?
            .replace("[agent]", "[agent]\nkeep_age = \"9h\"")
            .replace("[coordinator]", "[coordinator]\npromote = \"manual\"");
        roles.write("plimsoll.toml", &text)?;
        roles.hang_up("takes effect only at a restart").await?;
        let (agent, coordinator) = (roles.words("agent"), roles.words("coordinator"));
        ensure!(
            agent.contains("agent.keep_age") && !agent.contains("coordinator.promote"),
            "{agent}"
        );
        ensure!(coordinator.contains("coordinator.promote"), "{coordinator}");
        Ok(())
    });
}
