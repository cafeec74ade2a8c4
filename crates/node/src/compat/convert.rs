//! Converts between the frozen structs and the working ones.

use super::original::{attach, attached, defaults, find};
use super::{
    AgentConfig, AgentServer, Config, CoordinatorConfig, HttpAccess, QueryConfig, RouterConfig,
    RouterUser, ServerConfig,
};
use crate::config::{self, Backend};

impl Config {
    pub(super) fn freeze(file: &config::Config) -> Config {
        let mut frozen = Config::copy_of(
            file,
            file.http.as_ref().map(HttpAccess::freeze),
            file.agent.as_ref().map(AgentConfig::freeze),
            file.coordinator.as_ref().map(CoordinatorConfig::freeze),
            file.router.as_ref().map(RouterConfig::freeze),
        );
        attach(&mut frozen.cluster.secrets, file);
        frozen
    }

    pub(crate) fn settings(&self) -> config::Config {
        let mut file =
            find(&self.cluster.secrets, |file| Some(file), |file| file.path == self.path);
        file.http = self.http.as_ref().map(|http| http.replacing(file.http.unwrap_or_default()));
        file.agent = self.agent.as_ref().map(AgentConfig::settings);
        file.coordinator = self.coordinator.as_ref().map(CoordinatorConfig::settings);
        file.router = self.router.as_ref().map(RouterConfig::settings);
        self.over(file)
    }
}

impl HttpAccess {
    fn freeze(access: &config::HttpAccess) -> HttpAccess {
        let mut frozen = HttpAccess::copy_of(access);
        attach(&mut frozen.tokens, access);
        frozen
    }

    fn replacing(&self, loaded: config::HttpAccess) -> config::HttpAccess {
        self.over(attached(&self.tokens).unwrap_or(loaded))
    }

    pub(super) fn settings(&self) -> config::HttpAccess {
        self.replacing(config::HttpAccess::default())
    }
}

impl ServerConfig {
    pub(super) fn freeze(server: &config::ServerConfig) -> ServerConfig {
        let mut frozen = ServerConfig::copy_of(server);
        attach([&mut frozen.password], server);
        frozen
    }

    fn replacing(&self, loaded: config::ServerConfig) -> config::ServerConfig {
        self.over(attached([&self.password]).unwrap_or(loaded))
    }

    #[doc(hidden)]
    pub fn settings(&self) -> config::ServerConfig {
        self.replacing(config::ServerConfig::default())
    }
}

impl AgentConfig {
    fn freeze(agent: &config::AgentConfig) -> AgentConfig {
        let server = agent
            .server()
            .map(|own| AgentServer::copy_of(own, ServerConfig::freeze(&own.connection)));
        let mut frozen = AgentConfig::copy_of(agent, HttpAccess::freeze(&agent.access), server);
        attach(&mut frozen.cluster.secrets, agent);
        frozen
    }

    #[doc(hidden)]
    pub fn settings(&self) -> config::AgentConfig {
        let is_same = |other: &config::AgentConfig| {
            other.data_dir == self.data_dir
                || (other.name == self.name && other.cluster.name == self.cluster.name)
        };
        let mut agent = find(&self.cluster.secrets, |file| file.agent.as_ref(), is_same);
        agent.access = self.access.replacing(agent.access);
        if let Some(server) = &self.server {
            let default = || defaults(|file| file.agent.as_ref()?.server());
            let mut loaded = agent.server().cloned().unwrap_or_else(default);
            loaded.connection = server.connection.replacing(loaded.connection);
            agent.backend = Backend::Mysql(server.over(loaded));
        } else if agent.server().is_some() {
            agent.backend = Backend::Witness;
        }
        self.over(agent)
    }
}

impl CoordinatorConfig {
    fn freeze(coordinator: &config::CoordinatorConfig) -> CoordinatorConfig {
        let mut frozen = Self::copy_of(coordinator, HttpAccess::freeze(&coordinator.access));
        attach(&mut frozen.cluster.secrets, coordinator);
        frozen
    }

    #[doc(hidden)]
    pub fn settings(&self) -> config::CoordinatorConfig {
        // Several coordinators share an etcd store.
        let has_own_store = matches!(self.store, config::StoreConfig::Folder(_));
        let is_same = |other: &config::CoordinatorConfig| {
            (has_own_store && other.store == self.store)
                || (other.listen == self.listen && other.cluster.name == self.cluster.name)
        };
        let mut loaded = find(&self.cluster.secrets, |file| file.coordinator.as_ref(), is_same);
        loaded.access = self.access.replacing(loaded.access);
        self.over(loaded)
    }
}

impl RouterConfig {
    fn freeze(router: &config::RouterConfig) -> RouterConfig {
        let users = router.users.iter().map(RouterUser::copy_of).collect();
        let query = router.query.as_ref().map(QueryConfig::freeze);
        let mut frozen = RouterConfig::copy_of(router, users, query);
        attach(&mut frozen.cluster.secrets, router);
        attach(frozen.users.iter_mut().map(|user| &mut user.server_password), router);
        frozen
    }

    #[doc(hidden)]
    pub fn settings(&self) -> config::RouterConfig {
        let is_same = |other: &config::RouterConfig| {
            other.listen == self.listen && other.cluster.name == self.cluster.name
        };
        let passwords = self.users.iter().map(|user| &user.server_password);
        let mut router =
            find(passwords.chain(&self.cluster.secrets), |file| file.router.as_ref(), is_same);
        let user = |user: &RouterUser| {
            let loaded = router.users.iter().find(|loaded| loaded.name == user.name).cloned();
            user.over(
                loaded.unwrap_or_else(|| defaults(|file| file.router.as_ref()?.users.first())),
            )
        };
        router.users = self.users.iter().map(user).collect();
        router.query = self.query.as_ref().map(|query| match router.query {
            Some(loaded) => query.replacing(loaded),
            None => config::QueryConfig { consistency: router.consistency, ..query.settings() },
        });
        self.over(router)
    }
}

impl QueryConfig {
    fn freeze(query: &config::QueryConfig) -> QueryConfig {
        let mut frozen = QueryConfig::copy_of(query, HttpAccess::freeze(&query.access));
        attach([&mut frozen.password], query);
        frozen
    }

    fn replacing(&self, mut loaded: config::QueryConfig) -> config::QueryConfig {
        loaded.access = self.access.replacing(loaded.access);
        self.over(loaded)
    }

    #[doc(hidden)]
    pub fn settings(&self) -> config::QueryConfig {
        let default = || defaults(|file| file.router.as_ref()?.query.as_ref());
        self.replacing(attached([&self.password]).unwrap_or_else(default))
    }
}
