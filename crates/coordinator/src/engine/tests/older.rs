//! A store that was restored from an older copy.

use plimsoll_replication::report::Knowledge;

use super::*;

#[test]
fn a_store_that_is_an_older_copy_grants_nothing() {
    let mut rig = Rig::three();
    rig.granted(0, 1);
    let mut ahead = registration(1, 1, Some(point(1, 5)));
    ahead.promised = Epoch::new(4);
    rig.register_with(ahead);
    let texts = described(&rig.ask_grant(0, 1));
    assert!(texts[0].starts_with("refused: s2 knows epoch 4"), "{texts:?}");
    assert_eq!(rig.replace(1), texts);
    assert!(rig.engine.why_not_source(&name(1)).is_some_and(|why| texts[0].contains(&why)));
    assert_eq!(
        rig.register(2, 1),
        [texts[0].as_str(), "publish"],
        "it shall ask another coordinator"
    );
}

/// Even if it lacks only a policy, or has granted an epoch again, and whichever member reports that.
#[test]
fn an_older_copy_is_known_by_whatever_it_lacks() {
    let mut rig = Rig::three();
    let shipper = rig.granted(0, 1).shipper;
    let stored = rig.engine.state().knowledge();
    let again = Shipper { grant: GrantId(77), ..shipper };
    for (known, lacks) in [
        (stored, None),
        (Knowledge { generations: [1, 2], ..stored }, Some("generation 2")),
        (Knowledge { shipper: Some(again), ..stored }, Some("another grant of epoch 1")),
        (Knowledge { timestamps: [0, 1], ..stored }, Some("configuration 1")),
    ] {
        rig.restart();
        let known = Some(known);
        rig.register_with(Registration { known, ..registration(1, 1, None) });
        let old = rig.engine.store_is_old().map(|old| old.text);
        assert_eq!(old.is_some(), lacks.is_some(), "{old:?}");
        assert!(old.unwrap_or_default().contains(lacks.unwrap_or_default()));
    }
    rig.restart();
    assert_eq!(rig.handle(Event::Follows(name(1), shipper)), []);
    assert_eq!(rig.handle(Event::Follows(name(1), again)), [Command::Publish]);
    assert!(rig.engine.store_is_old().is_some());
}
