//! Rebuilds the state from the views of a real engine's members.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_node::cluster::{
    AckWhen, GrantId, LogFormat, LogFormats, MemberName, QuorumPolicy, Shipper, Voter,
};
use plimsoll_replication::quorum::rule;
use plimsoll_replication::quorum::weights::Weighing;
use plimsoll_replication::report::{Knowledge, LogIdentity, Registration, Reply};
use plimsoll_replication::timestamp;
use wal::{ClusterId, Epoch, Incarnation, LogPoint, Lsn};

use super::rebuild::{MemberAnswer, rebuild};
use crate::engine::{Asker, Command, Engine, Event, Member, Replacing, Settings, State, Wanted};

const CLUSTER: ClusterId = ClusterId::from_bytes([9; 16]);

fn name(number: u8) -> MemberName {
    MemberName::new(format!("s{number}")).unwrap()
}

fn settings() -> Settings {
    let member = |number: u8| Member {
        name: name(number),
        listen: format!("h{number}:1"),
        has_server: true,
        domain: None,
    };
    let (rule, ack) = (QuorumPolicy::Any { k: 2 }, AckWhen::Flushed);
    Settings {
        source: name(1),
        rule,
        ack,
        members: (1..=3).map(member).collect(),
        timestamps: 3,
        shared: false,
    }
}

fn registration(number: u8, life: u8) -> Registration {
    let life = Incarnation::from_bytes([life; 16]);
    Registration {
        member: name(number),
        log: Some(LogIdentity { cluster: CLUSTER, incarnation: life }),
        listen: String::new(),
        http: String::new(),
        server: None,
        tail: Some(LogPoint { epoch: Epoch::FIRST, lsn: Lsn::FIRST }),
        promised: Some(Epoch::FIRST),
        log_formats: LogFormats::OURS,
        timestamps: Some(timestamp::TimestampState {
            instance: Incarnation::from_bytes([number; 16]),
            configuration: 1,
            limit: 7,
        }),
        known: None,
        weights: true,
    }
}

/// A cluster in its first epoch, and each member's answer.
struct Known {
    engine: Engine,
    shipper: Shipper,
    answers: BTreeMap<MemberName, MemberAnswer>,
}

impl Known {
    fn new() -> Known {
        let (mut engine, _) = Engine::start(None, &settings(), CLUSTER);
        let asker = Asker(0);
        for number in 1..=3 {
            let mut registration = registration(number, 1);
            (registration.tail, registration.promised) = (None, None);
            engine.handle(Event::Registers { asker, registration: registration.into() });
        }
        let incarnation = Incarnation::from_bytes([1; 16]);
        let asks = Event::AsksGrant { asker, member: name(1), incarnation, fresh: GrantId(5) };
        let shipper = engine.handle(asks).into_iter().find_map(|command| match command {
            Command::Answer(_, Reply::Granted(grant)) => Some(grant.shipper),
            _ => None,
        });
        let shipper = shipper.unwrap();
        engine.handle(Event::EpochComplete { asker, shipper, lsn: Lsn::FIRST });
        let mut known = Known { engine, shipper, answers: BTreeMap::new() };
        (1..=3).for_each(|number| known.saves_view(number, 10));
        known
    }

    /// Gives the member the current view.
    fn saves_view(&mut self, number: u8, revision: u64) {
        let view = Some(self.engine.view(revision));
        self.answers
            .insert(name(number), MemberAnswer { registration: registration(number, 1), view });
    }

    fn knows(&mut self, number: u8, shipper: Shipper) {
        let answers = &mut self.answers.get_mut(&name(number)).unwrap().registration;
        answers.known = Some(Knowledge::of_grant(CLUSTER, Some(shipper)));
    }

    fn rebuild(&self, lost: &[u8]) -> Result<State, String> {
        let lost: BTreeSet<MemberName> = lost.iter().map(|number| name(*number)).collect();
        rebuild(&self.answers, &lost, &settings(), GrantId(6), 0)
    }
}

#[test]
fn what_all_members_know_is_the_state() {
    let known = Known::new();
    let state = known.rebuild(&[]).unwrap();
    assert_eq!(&state, known.engine.state());
    let (engine, _) = Engine::start(Some(state), &settings(), CLUSTER);
    assert_eq!(engine.store_is_old(), None);
}

#[test]
fn the_log_format_is_the_highest_that_a_member_knows() {
    let mut known = Known::new();
    known.saves_view(3, 9);
    known.answers.get_mut(&name(3)).unwrap().view.as_mut().unwrap().log_format = LogFormat::WAL;
    assert_eq!(known.rebuild(&[]).unwrap().log_format, LogFormat::WAL);
}

#[test]
fn each_voter_is_waited_for_unless_lost() {
    let mut known = Known::new();
    let third = known.answers.remove(&name(3)).unwrap();
    assert_eq!(known.rebuild(&[]).unwrap_err(), "waiting for s3");
    let state = known.rebuild(&[3]).unwrap();
    assert!(state.epoch().unwrap().get() > 1000, "s3 may have been granted epochs");
    assert!(known.rebuild(&[9]).unwrap_err().contains("s9"));
    let other = MemberAnswer { registration: registration(3, 2), ..third };
    known.answers.insert(name(3), other);
    assert!(known.rebuild(&[]).unwrap_err().contains("s3 (with its registered log directory)"));
    // Two of three logs may have been the only ones with the last COMMIT. The policy that says so stays, and
    // only an operator can override it.
    known.answers.remove(&name(2));
    let state = known.rebuild(&[2, 3]).unwrap();
    let left = |voter: &Voter| voter.member == name(1);
    assert!(state.fence.iter().all(|one| rule::missing_for_fence(one, left).is_some()));
    known.answers.clear();
    assert!(known.rebuild(&[]).unwrap_err().contains("no agent"));
}

#[test]
fn a_change_that_only_the_source_knows_continues() {
    let mut known = Known::new();
    let ready = (1..=3).map(|number| Voter {
        member: name(number),
        incarnation: Incarnation::from_bytes([1; 16]),
    });
    let wanted =
        Wanted::QuorumPolicy { tolerate: Some(2), domains: None, weights: Weighing::Stays };
    let asks = Event::AsksChange { asker: Asker(0), wanted, ready: ready.collect() };
    let began = known.engine.handle(asks);
    let began = began.iter().any(|command| {
        matches!(command, Command::Replacing(_, Replacing::Started { generation: 2 }))
    });
    assert!(began);
    known.saves_view(1, 11);
    let state = known.rebuild(&[]).unwrap();
    assert_eq!(&state, known.engine.state());
    assert_eq!((state.commit().len(), state.fence.len()), (2, 2));
    // The same for the end of the change.
    let committed =
        Event::ConfigCommitted { asker: Asker(0), shipper: known.shipper, generation: 2 };
    known.engine.handle(committed);
    known.saves_view(2, 12);
    assert_eq!(&known.rebuild(&[]).unwrap(), known.engine.state());
}

#[test]
fn a_promotion_under_way_goes_on() {
    let mut known = Known::new();
    known.engine.handle(Event::Succeeds { to: name(2), now: 0 });
    known.saves_view(3, 11);
    let state = known.rebuild(&[]).unwrap();
    assert!(state.succession.is_some());
    assert_eq!((state.source, &state.succession), (name(2), &known.engine.state().succession));
}

#[test]
fn an_epoch_that_was_only_promised_is_not_granted_again() {
    let mut known = Known::new();
    let second = Epoch::new(2).unwrap();
    known.answers.get_mut(&name(2)).unwrap().registration.promised = Some(second);
    let granted = |known: &Known| known.rebuild(&[]).unwrap().granted.unwrap();
    let above = Shipper { epoch: Epoch::new(3).unwrap(), grant: GrantId(6) };
    assert_eq!((granted(&known).shipper, granted(&known).complete), (above, false));
    // If a member knows the grant too, that shipper continues.
    let shipper = Shipper { epoch: second, grant: GrantId(9) };
    known.knows(2, shipper);
    assert_eq!((granted(&known).shipper, granted(&known).complete), (shipper, false));
    // An older store has granted that epoch again.
    known.knows(3, Shipper { grant: GrantId(8), ..shipper });
    assert_eq!(granted(&known).shipper, above);
}

/// A view from an older store has the later epoch, but the older policy.
#[test]
fn each_part_comes_from_the_member_that_knows_the_newest() {
    let mut known = Known::new();
    let mut later = known.answers[&name(3)].view.clone().unwrap();
    let shipper = Shipper { epoch: Epoch::new(4).unwrap(), grant: GrantId(4) };
    (later.epoch, later.shipper) = (Some(shipper.epoch), Some(shipper));
    let gone = Voter { member: name(2), incarnation: Incarnation::from_bytes([1; 16]) };
    later.shortened.push(gone.clone());
    known.answers.get_mut(&name(3)).unwrap().view = Some(later);
    let view = known.answers.get_mut(&name(2)).unwrap().view.as_mut().unwrap();
    view.config[0].generation = 2;
    view.timestamps.in_force.as_mut().unwrap().number = 5;
    let state = known.rebuild(&[]).unwrap();
    assert_eq!((state.epoch(), state.knowledge().generations), (Some(shipper.epoch), [2, 2]));
    assert_eq!((state.knowledge().timestamps, state.shortened), ([5, 5], vec![gone]));
}

#[test]
fn what_does_not_fit_together_is_refused() {
    let mut known = Known::new();
    let answers = known.answers.get_mut(&name(2)).unwrap();
    answers.registration.timestamps.as_mut().unwrap().configuration = 2;
    assert!(known.rebuild(&[]).unwrap_err().contains("timestamp server configuration"));
    let answers = known.answers.get_mut(&name(2)).unwrap();
    answers.registration.log.as_mut().unwrap().cluster = ClusterId::from_bytes([8; 16]);
    assert!(known.rebuild(&[]).unwrap_err().contains("belongs to cluster"));
    // Its disk was lost, and it has met a new cluster since.
    known.answers.get_mut(&name(2)).unwrap().registration.timestamps = None;
    known.rebuild(&[2]).unwrap();
}
