//! Writes the files that children need at their start: data directories, options, configurations and secrets.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;

use anyhow::{Context, Result};

use super::folder::private_file;
use super::installation::Installation;
use super::layout::{Layout, Server};
use super::postgres::{Instance, Passwords};
use super::{roles, settings, template};
use crate::setup::host::file_names::{PASSWORD, SECRET};
use crate::setup::host::files::{create_dir, disk_size};

/// Statements of a server's first start, in the folder of configurations.
pub const ACCOUNTS: &str = "accounts.sql";

pub fn write(
    layout: &Layout,
    installation: Option<&Installation>,
    postgres: &BTreeMap<String, Instance>,
) -> Result<()> {
    for dir in [layout.conf(), layout.dir.join("output")] {
        std::fs::create_dir(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    }
    let write_in_conf = |name: &str, text: &str| -> Result<()> {
        let path = layout.conf().join(name);
        let mut file = private_file(&path)?;
        file.write_all(text.as_bytes()).with_context(|| format!("cannot write {}", path.display()))
    };
    write_in_conf(SECRET, &layout.secret)?;
    write_in_conf(PASSWORD, &layout.agent_password)?;
    write_in_conf(roles::PLAYER_FILE, &layout.password)?;
    if let Some(installation) = installation {
        let at_start = settings::at_start(layout, installation);
        write_in_conf(settings::AT_START, &at_start)?;
        write_in_conf(ACCOUNTS, &(settings::accounts(layout) + &at_start))?;
        for server in &layout.servers {
            create_mysql_directories(layout, server, installation)?;
            let options = settings::options(layout, server, installation);
            write_in_conf(&format!("{}.cnf", server.name), &options)?;
        }
    }
    if let Some(sockets) = &layout.sockets {
        let created = std::fs::DirBuilder::new().mode(0o700).create(sockets);
        created.with_context(|| format!("cannot create {}", sockets.display()))?;
    }
    if !postgres.is_empty() {
        write_in_conf(roles::POSTGRES_FILE, &layout.postgres_password)?;
    }
    let passwords = Passwords {
        reader: &layout.password,
        owner: &layout.agent_password,
        superuser: &layout.postgres_password,
    };
    for replica in &layout.postgres {
        postgres[&replica.name].create(replica.listen, passwords, &layout.postgres_options)?;
    }
    for (agent, server) in layout.agents() {
        let instance = postgres.get(&agent.member);
        if let (Some(server), Some(instance)) = (server, instance) {
            instance.create_member(layout, server, passwords)?;
        }
        let text = roles::agent(layout, (agent, server), instance, disk_size(&layout.dir)?);
        write_in_conf(&format!("{}.toml", agent.process), &text)?;
    }
    for (index, router) in layout.routers.iter().enumerate() {
        create_dir(&layout.home(&router.process), None)?;
        write_in_conf(&format!("{}.toml", router.process), &roles::router(layout, index))?;
    }
    for coordinator in &layout.coordinators {
        let text = roles::coordinator(layout, coordinator);
        write_in_conf(&format!("{}.toml", coordinator.process), &text)?;
    }
    Ok(())
}

fn create_mysql_directories(
    layout: &Layout,
    server: &Server,
    installation: &Installation,
) -> Result<()> {
    let copied = template::copy_to(installation, &layout.home(&server.name));
    copied.map_err(|error| match installation.confinement_hint() {
        Some(hint) => error.context(hint),
        None => error,
    })?;
    let temporary = layout.temporary(server);
    std::fs::create_dir(&temporary)
        .with_context(|| format!("cannot create {}", temporary.display()))
}
