use plimsoll_node::cluster::{AckWhen, MemberName, QuorumPolicy};
use plimsoll_replication::report::Controls;
use wal::ClusterId;

use super::*;
use crate::engine::{Member, Settings, SourceFailure, SourceTransition, State, Step};

fn name(text: &str) -> MemberName {
    MemberName::new(text).unwrap()
}

fn state(cluster: u8) -> State {
    let (rule, ack, members) = (QuorumPolicy::Any { k: 1 }, AckWhen::Flushed, Vec::new());
    let settings =
        Settings { source: name("s1"), rule, ack, members, timestamps: 1, shared: false };
    State::new(&settings, ClusterId::from_bytes([cluster; 16]))
}

fn change(step: Step, at: i64) -> Option<SourceTransition> {
    Some(SourceTransition { from: name("s1"), to: name("s2"), step, at })
}

/// The events that are new at 3 s, after the history was stored and read again.
fn follow(history: &mut History, state: &State, cause: Option<&(i64, String)>) -> Vec<String> {
    *history = serde_json::from_slice(&serde_json::to_vec(history).unwrap()).unwrap();
    let known = history.events.len();
    let causes = Causes { decided: cause.cloned(), canceled: cause.cloned() };
    history.follow(Facts::of(state, &Controls::default()), &causes, Time::from_micros(3_000_000));
    history.events.iter().skip(known).map(|event| event.text.clone()).collect()
}

#[test]
fn a_failover_is_recorded_once_also_by_the_next_leader() {
    let (mut history, mut state) = (History::default(), state(1));
    assert!(follow(&mut history, &state, None).is_empty());
    let mut of_next_leader = history.clone();
    let cause = (1_000_000, "its server is down".to_owned());
    state.falls.push(SourceFailure { member: name("s1"), at: cause.0 });
    state.succession = change(Step::Opening, cause.0);
    let expected = ["failover from s1 to s2: its server is down"];
    assert_eq!(follow(&mut history, &state, Some(&cause)), expected);
    state.succession = change(Step::Open, cause.0);
    let expected = ["s2 is the source and takes writes, after 2.00 s"];
    assert_eq!(follow(&mut history, &state, Some(&cause)), expected);
    assert!(follow(&mut history, &state, None).is_empty());

    let expected = ["failover from s1 to s2", "s2 is the source and takes writes"];
    assert_eq!(follow(&mut of_next_leader, &state, None), expected);
    assert_eq!(of_next_leader.events[0].time, "1970-01-01T00:00:01.000000Z");
}

#[test]
fn a_canceled_switchover_and_members_are_recorded() {
    let (mut history, mut state) = (History::default(), state(1));
    state.succession = change(Step::Closing, 5);
    assert_eq!(follow(&mut history, &state, None), ["switchover from s1 to s2"]);
    state.succession = None;
    let listen = String::new();
    state.members.push(Member { name: name("s3"), listen, has_server: true, domain: None });
    let expected = ["the switchover from s1 to s2 was canceled", "member s3 was added"];
    assert_eq!(follow(&mut history, &state, None), expected);
    state.members.clear();
    assert_eq!(follow(&mut history, &state, None), ["member s3 was removed"]);

    state.succession = change(Step::Closing, 6);
    follow(&mut history, &state, None);
    state.succession = None;
    let expected = ["the switchover from s1 to s2 was canceled: s2 lags"];
    assert_eq!(follow(&mut history, &state, Some(&(6, "s2 lags".to_owned()))), expected);

    follow(&mut history, &self::state(2), None);
    assert!(history.events.is_empty(), "another cluster starts its own history");
}

#[test]
fn the_history_is_bounded() {
    let mut history = History::default();
    for _ in 0..2 * EVENTS_MAX {
        history.push(HistoryEvent::new(Time::now(), "member", "€".repeat(TEXT_MAX)));
    }
    for _ in 0..EVENTS_MAX {
        history.push(HistoryEvent::new(Time::now(), "coordinator", "restarted".to_owned()));
    }
    assert_eq!(history.last(usize::MAX).len(), EVENTS_MAX);
    let kinds: Vec<String> = history.last(2).into_iter().map(|event| event.kind).collect();
    assert_eq!(kinds, ["member", "coordinator"]);
    assert!(serde_json::to_vec(&history).unwrap().len() < 256 << 10);
}

#[test]
fn routine_events_do_not_push_out_a_failover() {
    let mut history = History::default();
    history.push(HistoryEvent::new(Time::now(), "failover", String::new()));
    for number in 0..2 * EVENTS_MAX {
        history.push(HistoryEvent::new(Time::now(), ROUTINE[number % 2], number.to_string()));
    }
    assert_eq!(history.events.len(), EVENTS_MAX);
    assert_eq!(history.events[0].kind, "failover");
    assert_eq!(history.events[1].text, (EVENTS_MAX + 1).to_string());
}
