//! What the playground prints when it is ready.

use std::io::Write;
use std::time::Duration;

use super::Cluster;
use crate::playground::layout::USER;
use crate::playground::postgres::DATABASE;

impl Cluster {
    pub(super) fn announce(&self, took: Duration) {
        let layout = &self.layout;
        say!("ready after {:.1} s, in {}", took.as_secs_f64(), layout.dir.display());
        for server in &layout.servers {
            let role = if server.agent.member == self.roles.source { "source " } else { "replica" };
            let (server_at, agent_at) = (server.listen, server.agent.http);
            say!("  {:<10} {role}  {server_at}  agent http://{agent_at}", server.name);
        }
        for replica in &layout.postgres {
            let (server_at, agent_at) = (replica.listen, replica.agent.http);
            let about = format!("PostgreSQL, database {}", DATABASE);
            say!("  {:<10} replica  {server_at}  agent http://{agent_at}  {about}", replica.name);
        }
        for witness in &layout.witnesses {
            say!("  {:<10} witness  agent http://{}", witness.process, witness.http);
        }
        for coordinator in &layout.coordinators {
            say!("  {}  http://{}", coordinator.process, coordinator.http);
        }
        for node in &layout.etcd {
            say!("  {:<10} store    http://{}", node.process, node.http);
        }
        for router in &layout.routers {
            say!("  {:<10} router   {}", router.process, router.listen);
        }
        if layout.bare {
            let mut waiting = layout.names();
            waiting.retain(|name| !self.children.contains_key(name));
            say!("  not started: {}", waiting.join(" "));
        }
        say!("  user {}, password {}", USER, layout.password);
        if layout.flavor.is_none() {
            self.announce_urls();
        }
        if !layout.bare {
            // An agent's file names the coordinators too, and `doctor` needs its server.
            let file = layout.conf().join(format!("{}.toml", layout.servers[0].agent.process));
            say!("try: PLIMSOLL_CONFIG={} plimsoll status", file.display());
            say!("dashboard: http://{}/", layout.coordinators[0].http);
        }
        if let Some(all) = self.ready_file.coordinators().filter(|_| !layout.bare) {
            say!("all clusters are ready; try: plimsoll status --clusters {}", all.join(","));
        }
        say!("Ctrl-C stops the cluster and, without --keep, deletes its files");
    }

    fn announce_urls(&self) {
        let layout = &self.layout;
        let hosts: Vec<String> = layout.servers.iter().map(|one| one.listen.to_string()).collect();
        let url = format!("postgresql://{USER}:{}@{}/{DATABASE}", layout.password, hosts.join(","));
        say!("write: psql '{url}?target_session_attrs=read-write'");
        say!("read:  psql '{url}?target_session_attrs=prefer-standby'");
    }
}
