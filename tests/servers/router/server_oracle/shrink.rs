//! Removes the steps that a failure does not need. All candidates of a round run together and share switchovers.

use super::cluster::Cluster;
use super::step::Sequence;
use crate::support::Result;

/// A sequence, and how it failed.
pub type Failure = (Sequence, String);

/// Returns sequences that fail, and that pass without any one of their steps.
pub async fn shrink(cluster: &mut Cluster, mut failures: Vec<Failure>) -> Result<Vec<Failure>> {
    let mut minimal = Vec::new();
    while !failures.is_empty() {
        let singles =
            |(sequence, _): &Failure| (0..sequence.steps.len()).map(|at| vec![at]).collect();
        let candidates = failures.iter().map(singles).collect();
        let needless = still_failing(cluster, &failures, candidates).await?;
        // Steps that are needless alone may not be needless together: try the first two, the first three, and so on.
        let together = |found: &Vec<(Vec<usize>, String)>| {
            let steps: Vec<usize> = found.iter().map(|(removed, _)| removed[0]).collect();
            (2..=steps.len()).map(|count| steps[..count].to_vec()).collect()
        };
        let candidates = needless.iter().map(together).collect();
        let combined = still_failing(cluster, &failures, candidates).await?;
        let found = needless.into_iter().zip(combined);
        for (failure, (needless, mut combined)) in
            std::mem::take(&mut failures).into_iter().zip(found)
        {
            match combined.pop().or(needless.into_iter().next()) {
                Some((removed, how)) => failures.push((without(&failure.0, &removed), how)),
                None => minimal.push(failure),
            }
        }
    }
    Ok(minimal)
}

/// For each failure, those of its candidate sets of steps without which it still fails, and how.
async fn still_failing(
    cluster: &mut Cluster,
    failures: &[Failure],
    candidates: Vec<Vec<Vec<usize>>>,
) -> Result<Vec<Vec<(Vec<usize>, String)>>> {
    let candidates = candidates.into_iter().enumerate();
    let candidates: Vec<(usize, Vec<usize>)> =
        candidates.flat_map(|(of, sets)| sets.into_iter().map(move |set| (of, set))).collect();
    let sequences: Vec<Sequence> =
        candidates.iter().map(|(of, removed)| without(&failures[*of].0, removed)).collect();
    let mut found = vec![Vec::new(); failures.len()];
    for (index, how) in cluster.run(&sequences).await? {
        let (of, removed) = &candidates[index];
        found[*of].push((removed.clone(), how));
    }
    Ok(found)
}

fn without(sequence: &Sequence, removed: &[usize]) -> Sequence {
    let kept = sequence.steps.iter().enumerate().filter(|(at, _)| !removed.contains(at));
    Sequence { steps: kept.map(|(_, step)| step.clone()).collect(), ..sequence.clone() }
}
