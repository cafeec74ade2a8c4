//! One round: statements from one seed on empty servers, with comparisons in between.

use std::path::Path;

use super::clients::Clients;
use super::cluster::{Cluster, Problem};
use super::generator::Generator;
use super::grammar::Grammar;
use super::tally::Tally;
use crate::support::{Flavor, Result, ensure};

/// Of a random round. It bounds the size of tables, and the time to repeat a failure.
pub const STATEMENTS: usize = 1000;
/// Statements between comparisons. Later statements can overwrite a difference.
const INTERVAL: usize = 100;

pub struct Round<'a> {
    flavor: Flavor,
    seed: u64,
    generator: Generator<'a>,
    clients: Clients,
    /// The length of the transcript when the servers were last equal.
    equal_at: usize,
}

impl<'a> Round<'a> {
    pub fn new(grammar: &'a Grammar, flavor: Flavor, seed: u64) -> Round<'a> {
        let generator = Generator::new(grammar, flavor, seed);
        Round { flavor, seed, generator, clients: Clients::default(), equal_at: 0 }
    }

    /// Runs a regression case, all of whose statements must do what it expects.
    pub async fn fixed(&mut self, cluster: &mut Cluster, case: &str) -> Result<Option<Problem>> {
        let steps = self.generator.plain(&format!("{{regression_setup}} ;; {case}"))?;
        let tally = self.clients.run(cluster, "regression", &steps).await?;
        ensure!(tally.accepted() == tally.sent(), "the source rejects a case:\n{}", self.recent());
        self.clients.disconnect_all(cluster).await?;
        cluster.check().await
    }

    /// Runs random scenarios until the replicas stop or disagree. Adds those after which they agreed to `compared`.
    pub async fn random(
        &mut self,
        cluster: &mut Cluster,
        kinds: &[&'a str],
        compared: &mut Tally,
    ) -> Result<Option<Problem>> {
        cluster.set_replica_binlog(self.seed % 2 == 1).await?;
        self.clients.run(cluster, "setup", &self.generator.plain("{setup}")?).await?;
        let (mut sent, mut drift) = (0, None);
        for due in (INTERVAL..=STATEMENTS).step_by(INTERVAL) {
            let mut tally = Tally::default();
            while sent + tally.sent() < due {
                let (kind, steps) = self.generator.next(kinds)?;
                tally.add(self.clients.run(cluster, kind, &steps).await?);
            }
            match cluster.check().await? {
                None => {}
                Some(Problem::Both(text)) => drift = drift.or(Some(Problem::Both(text))),
                Some(problem) => {
                    self.clients.disconnect_all(cluster).await?;
                    return Ok(Some(problem));
                }
            }
            let with = if drift.is_some() { "each other" } else { "the source" };
            self.clients.transcript.push(format!("-- the replicas agree with {with}"));
            self.equal_at = self.clients.transcript.len();
            sent += tally.sent();
            compared.add(tally);
        }
        self.clients.disconnect_all(cluster).await?;
        Ok(drift)
    }

    /// The steps since the servers were last equal.
    pub fn recent(&self) -> String {
        let lines = self.clients.transcript[self.equal_at..].iter().flat_map(|step| step.lines());
        lines.map(|line| format!("  | {line}")).collect::<Vec<_>>().join("\n")
    }

    /// Writes all steps to a file, and returns its path.
    pub fn save(&self) -> Result<String> {
        let name = format!("differential-{}-{}.sql", self.flavor, self.seed);
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR"));
        std::fs::create_dir_all(dir)?;
        std::fs::write(dir.join(&name), self.clients.transcript.join("\n"))?;
        Ok(dir.join(name).display().to_string())
    }
}
