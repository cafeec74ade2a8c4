//! The command line and the ports of each process.

use std::net::SocketAddrV4;
use std::path::Path;
use std::process::Command;

use super::Cluster;
use crate::playground::files;
use crate::playground::layout::{Etcd, Server};
use crate::playground::postgres::user;

impl Cluster {
    pub(super) fn command(&self, name: &str) -> Option<Command> {
        let layout = &self.layout;
        if let Some(instance) = self.postgres.get(name) {
            return Some(instance.server());
        }
        if let (Some(server), Some(installation)) = (self.server(name), &self.installation) {
            let mut command = installation.server();
            let options = layout.conf().join(format!("{}.cnf", server.name));
            command.arg(format!("--defaults-file={}", options.display()));
            if !self.children.contains_key(name) {
                let accounts = layout.conf().join(files::ACCOUNTS);
                command.arg(format!("--init-file={}", accounts.display()));
            }
            return Some(command);
        }
        if let Some(node) = layout.etcd.iter().find(|node| node.process == name) {
            return Some(self.etcd_node(node));
        }
        let role = if layout.agent(name).is_some() {
            "agent"
        } else if layout.coordinators.iter().any(|one| one.process == name) {
            "coordinator"
        } else if layout.routers.iter().any(|router| router.process == name) {
            "router"
        } else {
            return None;
        };
        let mut command = match self.postgres_server_of(name) {
            // As in production, it runs as the owner of the data directory.
            Some(_) => user::command(&self.program),
            None => Command::new(&self.program),
        };
        command.arg(role).arg("--config").arg(layout.conf().join(format!("{name}.toml")));
        Some(command)
    }

    /// The PostgreSQL server that this agent may stop and start.
    pub(super) fn postgres_server_of(&self, agent: &str) -> Option<&Server> {
        self.layout.agent(agent)?.1.filter(|_| self.layout.flavor.is_none())
    }

    fn etcd_node(&self, node: &Etcd) -> Command {
        let url = |at: SocketAddrV4| format!("http://{at}");
        let all = self.layout.etcd.iter().map(|one| format!("{}={}", one.process, url(one.peers)));
        let mut command = Command::new(self.etcd.as_deref().unwrap_or(Path::new("etcd")));
        for (option, value) in [
            ("name", node.process.clone()),
            ("listen-client-urls", url(node.http)),
            ("advertise-client-urls", url(node.http)),
            ("listen-peer-urls", url(node.peers)),
            ("initial-advertise-peer-urls", url(node.peers)),
            ("initial-cluster", all.collect::<Vec<_>>().join(",")),
            ("auto-compaction-retention", "1h".to_owned()),
        ] {
            command.arg(format!("--{option}={value}"));
        }
        command.arg("--data-dir").arg(self.layout.home(&node.process));
        command
    }

    pub(super) fn ports(&self, name: &str) -> Vec<u16> {
        let layout = &self.layout;
        let server =
            self.server(name).map(|server| vec![server.listen.port(), server.fallback_port]);
        let agent = layout.agent(name).map(|(agent, _)| {
            [agent.listen, agent.http].into_iter().chain(agent.binlog).map(|at| at.port()).collect()
        });
        let router = layout.routers.iter().find(|router| router.process == name);
        let router = router
            .map(|router| vec![router.listen.port(), router.http.port(), router.monitoring.port()]);
        let coordinator = layout.coordinators.iter().find(|one| one.process == name);
        let coordinator = coordinator.map(|one| vec![one.listen.port(), one.http.port()]);
        let etcd = layout.etcd.iter().find(|node| node.process == name);
        let etcd = etcd.map(|node| vec![node.http.port(), node.peers.port()]);
        let postgres = layout.postgres(name).map(|replica| vec![replica.listen.port()]);
        server.or(postgres).or(agent).or(router).or(coordinator).or(etcd).unwrap_or_default()
    }
}
