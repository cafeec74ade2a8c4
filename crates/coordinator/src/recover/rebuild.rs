//! Rebuilds the store's state from what the members know. Pure.
//!
//! The members know all of it. A configuration takes effect only once the shipper has received it, and every
//! agent saves a view before it acts on it. The shipper is a voter of the previous configuration. So if all
//! those voters have answered and none knows a newer configuration, there is none. A granted epoch is known
//! to its own shipper, which is one of them too.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_node::cluster::{GrantId, MemberName, Shipper, Voter};
use plimsoll_node::token::GivenUp;
use plimsoll_replication::report::{Knowledge, MemberView, Registration, View};
use wal::Epoch;

use crate::engine::{Granted, Member, Settings, SourceTransition, State, Step};

/// One member's answer.
#[derive(Debug, Clone)]
pub struct MemberAnswer {
    /// Its log, promise and timestamp server.
    pub registration: Registration,
    /// Its last view, if it has received one.
    pub view: Option<View>,
}

/// Members that are lost for good may have been granted epochs that no other knows. So the next epoch is this
/// far above the highest known one.
const LOST_MAY_HAVE: u32 = 1000;

/// Rebuilds the state. `lost`: members that will never answer. `fresh`: a random id. `now`: microseconds
/// since 1970 UTC.
///
/// # Errors
/// A message for the operator. More answers may resolve it.
pub fn rebuild(
    answers: &BTreeMap<MemberName, MemberAnswer>,
    lost: &BTreeSet<MemberName>,
    settings: &Settings,
    fresh: GrantId,
    now: i64,
) -> Result<State, String> {
    let newest = newest(answers).ok_or("no agent that knows the cluster has answered yet")?;
    let newest = &newest;
    for (name, answer) in answers.iter().filter(|(name, _)| !lost.contains(*name)) {
        let log = answer.registration.log.filter(|log| log.cluster != newest.cluster);
        if let Some(log) = log {
            let ours = newest.cluster;
            return Err(format!(
                "the log of {name} belongs to cluster {}, but the other logs belong to {ours}",
                log.cluster
            ));
        }
    }
    everybody_answered(newest, answers, lost)?;
    let mut state = State::new(settings, newest.cluster);
    state.source = newest.source.clone();
    // Until the new source is writable it may lack records that others have, so `quorum degrade` must not
    // treat it as complete.
    let opening =
        |from| SourceTransition { from, to: newest.source.clone(), step: Step::Opening, at: now };
    state.succession = newest.succeeds.clone().map(opening);
    state.ack = newest.ack;
    state.members = newest.members.iter().map(|member| known(member, newest, settings)).collect();
    state.log_format = newest.log_format;
    state.consumers.clone_from(&newest.consumers);
    state.timestamps = newest.timestamps.clone();
    let servers = answers.iter().filter_map(|(name, answer)| {
        let number = answer.registration.timestamps?.configuration;
        (number > Knowledge::from(newest).timestamps[1]).then_some((name, number))
    });
    if let Some((name, number)) = servers.max_by_key(|(_, number)| *number) {
        return Err(format!(
            "{name} knows of timestamp server configuration {number}, but no member that has \
             answered knows its servers"
        ));
    }
    state.granted = granted(newest, answers, !lost.is_empty(), fresh)?;
    let mut configs = newest.config.iter().cloned();
    (state.config, state.incoming) = (configs.next(), configs.next());
    // This covers every policy that a shipper may have committed under since the last complete epoch: a
    // policy is dropped only when the next one has committed (`State::narrow`), and a change is never undone.
    state.widen();
    state.degraded.clone_from(&newest.degraded);
    if state.is_weakening() {
        state.ask_all_that_are_left();
    }
    state.given_up = given_up(&state, answers);
    state.shortened = shortened(&state, answers);
    Ok(state)
}

/// Merges the newest version of each part that only grows. A member that got a later epoch from an older
/// store may know an older policy.
fn newest(answers: &BTreeMap<MemberName, MemberAnswer>) -> Option<View> {
    let views = || answers.values().filter_map(|answer| answer.view.as_ref());
    // Compare the newest number first, because a configuration exists before it is active.
    let age = |[in_force, newest]: [u64; 2]| [newest, in_force];
    let rule = |view: &View| age(Knowledge::from(view).generations);
    let time = |view: &View| age(Knowledge::from(view).timestamps);
    let newest = views().max_by_key(|view| (view.epoch, rule(view), time(view), view.revision))?;
    let ours = || views().filter(|view| view.cluster == newest.cluster);
    let ruled = ours().max_by_key(|view| (rule(view), view.epoch, view.revision))?;
    let timed = ours().max_by_key(|view| (time(view), view.revision))?;
    Some(View {
        log_format: ours().map(|view| view.log_format).max()?,
        config: ruled.config.clone(),
        degraded: ruled.degraded.clone(),
        members: ruled.members.clone(),
        timestamps: timed.timestamps.clone(),
        ..newest.clone()
    })
}

/// Checks that all voters have answered, or all members before the first configuration.
fn everybody_answered(
    newest: &View,
    answers: &BTreeMap<MemberName, MemberAnswer>,
    lost: &BTreeSet<MemberName>,
) -> Result<(), String> {
    let stranger = lost.iter().find(|name| newest.member(name).is_none());
    if let Some(name) = stranger {
        return Err(format!("{name} was declared lost, but is not a member of this cluster"));
    }
    let counted = newest.config.iter().flat_map(|config| &config.voters);
    let counted = counted.filter(|voter| !lost.contains(&voter.member));
    let mut waiting: BTreeSet<String> = counted.filter_map(|voter| lacks(voter, answers)).collect();
    if newest.config.is_empty() {
        let names = newest.members.iter().map(|member| &member.member);
        let silent = names.filter(|name| !answers.contains_key(*name) && !lost.contains(*name));
        waiting.extend(silent.map(ToString::to_string));
    }
    if !waiting.is_empty() {
        let waiting: Vec<String> = waiting.into_iter().collect();
        return Err(format!("waiting for {}", waiting.join(", ")));
    }
    // If too many are lost for a fence, the rebuilt store's policy says so. Only an operator can override that.
    Ok(())
}

fn lacks(voter: &Voter, answers: &BTreeMap<MemberName, MemberAnswer>) -> Option<String> {
    let Some(answer) = answers.get(&voter.member) else { return Some(voter.member.to_string()) };
    let same = answer.registration.log.is_some_and(|log| log.incarnation == voter.incarnation);
    (!same).then(|| format!("{} (with its registered log directory)", voter.member))
}

/// The current epoch continues, unless a member knows of a later one.
fn granted(
    newest: &View,
    answers: &BTreeMap<MemberName, MemberAnswer>,
    somebody_lost: bool,
    fresh: GrantId,
) -> Result<Option<Granted>, String> {
    let promised = answers.values().flat_map(|MemberAnswer { registration, .. }| {
        [registration.promised, registration.tail.map(|tail| tail.epoch)]
    });
    let known = answers.values().filter_map(|answer| answer.registration.known);
    let known = known.filter(|known| known.cluster == newest.cluster);
    let shippers: Vec<Shipper> =
        known.filter_map(|known| known.shipper).chain(newest.shipper).collect();
    let epochs = shippers.iter().map(|shipper| Some(shipper.epoch));
    let Some(highest) = promised.chain(epochs).flatten().max() else { return Ok(None) };
    let source = newest.config.iter().flat_map(|config| &config.voters);
    let source = source.into_iter().find(|voter| voter.member == newest.source);
    let Some(voter) = source.cloned() else {
        return Err(format!(
            "the source {} is not a voter in any known configuration",
            newest.source
        ));
    };
    // More than one: an older store has granted that epoch again.
    let mut last = shippers.iter().filter(|shipper| shipper.epoch == highest);
    let first = last.next().filter(|_| !somebody_lost);
    let only = first.filter(|first| last.all(|other| other == *first)).copied();
    Ok(Some(match only {
        Some(shipper) => {
            let complete = newest.complete && newest.shipper == Some(shipper);
            Granted { shipper, voter, complete }
        }
        None => {
            let above = if somebody_lost { LOST_MAY_HAVE } else { 1 };
            let epoch = Epoch::new(highest.get().saturating_add(above)).unwrap_or(highest);
            Granted { shipper: Shipper { epoch, grant: fresh }, voter, complete: false }
        }
    }))
}

fn known(member: &MemberView, newest: &View, settings: &Settings) -> Member {
    let named = settings.members.iter().find(|named| named.name == member.member);
    let ruled = newest.config.iter().find_map(|config| config.rule.domain(&member.member));
    Member {
        name: member.member.clone(),
        listen: member.listen.clone(),
        has_server: member.has_server,
        domain: named.and_then(|named| named.domain.clone()).or(ruled.cloned()),
    }
}

/// The union of all members' lists, because an entry is never removed.
fn given_up(state: &State, answers: &BTreeMap<MemberName, MemberAnswer>) -> Vec<GivenUp> {
    let views = answers.values().filter_map(|answer| answer.view.as_ref());
    let views = views.filter(|view| view.cluster == state.cluster);
    let all: BTreeSet<GivenUp> = views.flat_map(|view| view.given_up.iter().copied()).collect();
    all.into_iter().collect()
}

/// The union of all members' lists: such a log never votes again, and the newest view may come from an older store.
fn shortened(state: &State, answers: &BTreeMap<MemberName, MemberAnswer>) -> Vec<Voter> {
    let views = answers.values().filter_map(|answer| answer.view.as_ref());
    let views = views.filter(|view| view.cluster == state.cluster);
    let all: BTreeSet<&Voter> = views.flat_map(|view| &view.shortened).collect();
    all.into_iter().cloned().collect()
}
