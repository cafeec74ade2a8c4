//! Compares the servers of one cluster with each other.

use super::super::facts::{Facts, Role};
use super::super::finding::{Finding, Verdict};

pub struct Examined<'a> {
    /// `host:port`.
    pub name: &'a str,
    pub facts: &'a Facts,
}

/// Findings about conflicts between servers, not about any single one.
pub fn members(all: &[Examined]) -> Vec<Finding> {
    if all.len() < 2 {
        return Vec::new();
    }
    let mut found = server_ids(all);
    found.extend(packets(all));
    found
}

fn server_ids(all: &[Examined]) -> Vec<Finding> {
    let topic = "server_id";
    let id = |one: &Examined| one.facts.variables.get("server_id").map(str::to_owned);
    let mut found = Vec::new();
    for (index, one) in all.iter().enumerate() {
        if let Some(other) = all[..index].iter().find(|other| id(other) == id(one)) {
            let id = id(one).unwrap_or_default();
            let what = format!(
                "server_id is {id} at both {} and {}: a server discards events that carry its own \
                 server_id",
                other.name, one.name
            );
            let way_out = "give one of them a unique server_id, with SET GLOBAL server_id and in the option file";
            found.push(Finding::new(topic, Verdict::Wrong, what).by_hand(way_out));
        }
    }
    if found.is_empty() {
        found.push(Finding::good(topic, "every server has a unique server_id"));
    }
    found
}

fn packets(all: &[Examined]) -> Vec<Finding> {
    let topic = "max_allowed_packet";
    let packet = |one: &Examined| one.facts.variables.get(topic)?.parse::<u64>().ok();
    let Some(source) = all.iter().find(|one| one.facts.role == Role::Source) else {
        return Vec::new();
    };
    let Some(least) = packet(source) else { return Vec::new() };
    let replicas = all.iter().filter(|one| one.facts.role == Role::Replica);
    replicas
        .filter_map(|one| {
            let found = packet(one)?;
            if found >= least {
                let what = format!("{topic} of {} is enough for the source's rows", one.name);
                return Some(Finding::good(topic, what));
            }
            let what = format!(
                "{topic} of {} is {found}, less than the source's {least}: after a failover, \
                 clients could not write the largest rows that the source accepts",
                one.name
            );
            let way_out =
                format!("at {}: SET GLOBAL {topic}={least}, and in the option file", one.name);
            Some(Finding::new(topic, Verdict::Warning, what).by_hand(way_out))
        })
        .collect()
}
