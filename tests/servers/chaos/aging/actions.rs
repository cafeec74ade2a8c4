//! The actions, and their order. Each starts in a settled cluster whose writers are paused.

use super::{Run, cluster, writers};
use crate::support::operator::{self, SOON, start, stop, subcommand};
use crate::support::playground::Server;
use crate::support::random::Choices;
use crate::support::{Result, Signal, ensure, sql, wait};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Switchover,
    Rebuild,
    /// The source's server is killed under load.
    Crash,
    /// Server and agent are killed, with a transaction that the neighbor has applied and the log lacks.
    CrashWithTail,
    /// The same, but the server is rebuilt instead of rejoining.
    CrashAndRebuild,
    RestartReplica,
    RestartAgent,
    RestartCoordinator,
    ToggleReplicaBinlog,
}

/// With two servers, the one that was rebuilt or has rejoined is always the next source.
const SHORT: [Action; 9] = [
    Action::Switchover,
    Action::Rebuild,
    Action::CrashWithTail,
    Action::Switchover,
    Action::ToggleReplicaBinlog,
    Action::Crash,
    Action::Rebuild,
    Action::Switchover,
    Action::ToggleReplicaBinlog,
];
const WEIGHTS: [(Action, usize); 8] = [
    (Action::Switchover, 8),
    (Action::Rebuild, 4),
    (Action::Crash, 2),
    (Action::CrashWithTail, 2),
    (Action::CrashAndRebuild, 1),
    (Action::RestartReplica, 1),
    (Action::RestartAgent, 2),
    (Action::RestartCoordinator, 1),
];
const TOGGLE_EVERY: usize = 25;

/// `count` random actions, or those of the short run.
pub fn plan(count: Option<usize>, random: &mut Choices) -> Vec<Action> {
    let Some(count) = count else { return SHORT.to_vec() };
    let all = WEIGHTS.map(|(action, weight)| vec![action; weight]).concat();
    let action = |number| match number % TOGGLE_EVERY {
        0 => Action::ToggleReplicaBinlog,
        _ => random.one_of(&all),
    };
    (1..=count).map(action).collect()
}

fn agent(server: &Server) -> String {
    format!("{}-agent", server.name)
}

impl Run {
    pub async fn act(&mut self, action: Action) -> Result<()> {
        let (source, servers) = (self.play.source()?, self.play.ready()?.servers);
        let replica = self.random.one_of(&self.play.replicas()?).name;
        if matches!(action, Action::CrashWithTail | Action::CrashAndRebuild) {
            self.write_tail(&source).await?;
        } else {
            self.writers.commit(4).await?;
        }
        match action {
            Action::Switchover => operator::switchover(&self.play, &replica).await.map(drop),
            Action::Rebuild => self.rebuild(&replica).await,
            Action::Crash => self.crash(&[&source.name]).await,
            Action::CrashWithTail => self.crash(&[&source.name, &agent(&source)]).await,
            Action::CrashAndRebuild => {
                self.crash(&[&source.name, &agent(&source)]).await?;
                self.rebuild(&source.name).await
            }
            Action::RestartReplica => self.play.restart(&replica).await,
            Action::RestartAgent => self.play.restart(&agent(&self.random.one_of(&servers))).await,
            Action::RestartCoordinator => self.play.restart("coordinator-1").await,
            Action::ToggleReplicaBinlog => {
                self.replica_binlog = !self.replica_binlog;
                let line = |on: bool| format!("replica_binlog = {on}");
                for agent in servers.iter().map(agent) {
                    operator::edit(
                        &self.play,
                        &agent,
                        &line(!self.replica_binlog),
                        &line(self.replica_binlog),
                    )?;
                    self.play.restart(&agent).await?;
                }
                Ok(())
            }
        }
    }

    async fn rebuild(&self, name: &str) -> Result<()> {
        operator::status(&self.play, "all agents report", operator::all_registered).await?;
        subcommand(&self.play, &["member", "rebuild", name, "--yes"]).await.map(drop)
    }

    async fn write_tail(&self, source: &Server) -> Result<()> {
        let (entry, at) = (self.writers.new_entry(), source.clone());
        self.play.signal(&agent(source), Signal::Stop).await?;
        // It fails when the server is killed.
        tokio::spawn(async move { sql::run(&at, &[&writers::insert(entry)]).await });
        wait::until("the neighbor has the waiting commit", SOON, async || {
            ensure!(
                sql::number(&self.neighbor.native.server, &writers::count(entry)).await? == 1,
                "not yet"
            );
            Ok(())
        })
        .await
    }

    /// The first of the `processes` is the source's server.
    async fn crash(&mut self, processes: &[&str]) -> Result<()> {
        stop(&self.play, processes, Signal::Kill).await?;
        self.writers.resume();
        self.neighbor.follow(&cluster::source(&self.play, processes[0]).await?).await?;
        // Before the tail is undone.
        self.binlogs.read()?;
        start(&self.play, processes).await
    }
}
