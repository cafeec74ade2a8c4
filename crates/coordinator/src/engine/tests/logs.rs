//! Replaced logs, and logs that came back shorter.

use plimsoll_node::cluster::DomainName;

use super::*;

#[test]
fn a_new_log_votes_in_its_current_failure_domain() {
    let domain_named = |rack: &str| Some(DomainName::new(rack).unwrap());
    let mut settings = settings(3, 2);
    let racks = ["a", "b", "b"];
    for (member, rack) in settings.members.iter_mut().zip(racks) {
        member.domain = domain_named(rack);
    }
    let of = settings.members.iter().map(|one| (one.name.clone(), one.domain.clone().unwrap()));
    settings.rule = QuorumPolicy::Domains { k: 2, least: 2, of: of.collect() };
    let mut rig = Rig::of(settings);
    (0..3).for_each(|index| drop(rig.register(index, 1)));
    rig.settings.members[1].domain = domain_named("a");
    let (engine, commands) = Engine::start(rig.stored.take(), &rig.settings, CLUSTER);
    rig.engine = engine;
    rig.keep(&commands);
    rig.register(1, 2);
    assert_eq!(rig.replace(1)[1], "started 2");
    let incoming = rig.engine.state().incoming.as_ref().unwrap();
    assert_eq!(incoming.rule.domain(&name(1)), domain_named("a").as_ref());
}

#[test]
fn only_the_current_source_can_report_a_shortened_log() {
    let mut rig = Rig::three();
    let [deposed, current] = [(); 2].map(|()| rig.granted(0, 1).shipper.epoch);
    let mut report = |epoch| described(&rig.handle(Event::Shortened(vec![(epoch, voter(1, 1))])));
    assert_eq!(report(deposed), [""; 0]);
    assert_eq!(report(current), ["save", "publish"]);
    assert_eq!(report(current), [""; 0]);
    assert!(matches!(rig.voter_status(1), VoterStatus::Excluded { .. }));
}

#[test]
fn a_shortened_log_never_counts_again() {
    let mut rig = Rig::three();
    rig.granted(0, 1);
    let reached = vec![(voter(1, 1), point(1, 9)), (voter(2, 7), point(1, 9))];
    assert_eq!(described(&rig.handle(Event::Reached(reached.clone()))), ["save"]);
    assert_eq!(described(&rig.handle(Event::Reached(reached))), [""; 0]);
    assert_eq!(rig.granted(0, 1).reached, [(voter(1, 1), point(1, 9))]);
    for whole in [point(1, 9), point(1, 12), point(2, 10)] {
        assert_eq!(rig.register_with(registration(1, 1, Some(whole))), ["registered", "publish"]);
    }
    rig.restart();
    let texts = rig.register_with(registration(1, 1, Some(point(1, 8))));
    assert_eq!(texts, ["save", "registered", "publish"]);
    rig.register_with(registration(1, 1, Some(point(2, 20))));
    assert!(matches!(rig.voter_status(1), VoterStatus::Excluded { .. }));
    rig.register(0, 1);
    let alone = described(&rig.ask_grant(0, 1));
    assert!(alone[0].contains("waiting for 1 of s2, s3 to register"), "{alone:?}");
    rig.register(2, 1);
    let grant = rig.granted(0, 1);
    assert_eq!(grant.reached.len(), 1);
    assert_eq!(grant.reached[0].1.lsn.get(), u64::MAX);
    assert!(rig.replace(1)[0].starts_with("refused: s2 still has its truncated log"));
    rig.register(1, 2);
    assert_eq!(rig.replace(1)[1], "started 2");
    rig.changed(grant.shipper, 2);
    rig.register_with(registration(1, 1, Some(point(2, 20))));
    assert!(
        rig.replace(1)[0].starts_with("refused: s2 still has its truncated log"),
        "it came back"
    );
}

#[test]
fn a_server_on_loopback_is_registered_under_its_agents_host() {
    let mut rig = Rig::three();
    for (host, expected) in
        [("127.0.0.1", "h2"), ("LocalHost", "h2"), ("0.0.0.0", "h2"), ("db", "db")]
    {
        let server = plimsoll_replication::report::ServerAddress {
            host: host.to_owned(),
            port: 3306,
            flavor: None,
            uuid: None,
        };
        rig.register_with(Registration { server: Some(server), ..registration(1, 1, None) });
        assert_eq!(rig.engine.registered()[&name(1)].server.as_ref().unwrap().host, expected);
    }
}
