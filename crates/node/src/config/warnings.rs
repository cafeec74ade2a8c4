//! Likely mistakes in a configuration that is valid.

use super::{AgentConfig, Config, Secret, StoreConfig};
use crate::explain::MysqlOnly;

impl Config {
    /// One line for each secret with a stray invisible character, and for a role that cannot run. Never shows a secret.
    pub fn warnings(&self) -> Vec<String> {
        let mut secrets: Vec<(String, &Secret)> = Vec::new();
        secrets.extend(self.cluster.secrets.iter().map(|one| ("the cluster secret".into(), one)));
        if let Some(server) = self.agent.as_ref().and_then(AgentConfig::server) {
            secrets.push(("the password of agent.server".into(), &server.connection.password));
        }
        if let Some(server) = self.agent.as_ref().and_then(AgentConfig::postgres) {
            secrets.push(("the password of agent.postgres".into(), &server.connection.password));
        }
        let postgres_server = self.agent.as_ref().and_then(AgentConfig::postgres_server);
        if let Some(server) = postgres_server {
            let what = "the password of agent.postgres_server";
            secrets.push((what.into(), &server.connection.password));
        }
        if let Some(coordinator) = &self.coordinator
            && let StoreConfig::Etcd(etcd) = &coordinator.store
            && let Some((_, password)) = &etcd.login
        {
            secrets.push(("the password of coordinator.etcd".into(), password));
        }
        for user in self.router.iter().flat_map(|router| &router.users) {
            let name = &user.name;
            secrets.push((format!("the password of router user {name:?}"), &user.password));
            if user.server_password != user.password {
                let what = format!("the server password of router user {name:?}");
                secrets.push((what, &user.server_password));
            }
        }
        let warning = |(what, secret): (String, &Secret)| {
            let stray = secret.stray_character()?;
            Some(format!("{what} {stray}, which counts as part of it; remove that if unintended"))
        };
        // No error: the agent must start in any case, because COMMITs wait for it.
        let router = postgres_server.and(self.router.as_ref());
        let router = router.map(|_| MysqlOnly::Router.refusal().to_string());
        secrets.into_iter().filter_map(warning).chain(router).collect()
    }
}
