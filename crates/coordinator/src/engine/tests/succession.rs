use super::*;
use crate::engine::Step;

impl Rig {
    fn succeeds(&mut self, index: usize, now: i64) -> Vec<Command> {
        self.handle(Event::Succeeds { to: name(index), now })
    }

    fn switch(&mut self, index: usize) -> Switching {
        let commands =
            self.handle(Event::AsksSwitchover { asker: Asker(1), to: name(index), now: 1 });
        let found = commands.into_iter().find_map(|command| match command {
            Command::Switching(_, outcome) => Some(outcome),
            _ => None,
        });
        found.expect("an answer")
    }

    fn handed_over(&mut self, shipper: Shipper, why_not: Option<&str>) -> Vec<String> {
        let why_not = why_not.map(str::to_owned);
        described(&self.handle(Event::HandedOver { asker: Asker(1), shipper, why_not }))
    }

    fn step(&self) -> Option<Step> {
        self.engine.state().succession.as_ref().map(|known| known.step)
    }
}

#[test]
fn a_promotion_survives_a_coordinator_restart() {
    let mut rig = Rig::three();
    let first = rig.granted(0, 1).shipper;
    rig.complete(first);
    rig.succeeds(1, 7);
    rig.restart();
    (0..3).for_each(|index| drop(rig.register(index, 1)));
    assert_eq!(described(&rig.ask_grant(0, 1)), ["refused: the source is s2, not s1"]);
    let second = rig.granted(1, 1).shipper;
    assert_eq!(second.epoch, first.epoch.next().unwrap());
    assert_eq!(rig.complete(first), ["fenced"]);
    rig.complete(second);
    assert_eq!(rig.step(), Some(Step::Opening));
    rig.handle(Event::Opened(first));
    assert_eq!(rig.step(), Some(Step::Opening), "only the new one's word counts");
    rig.handle(Event::Opened(second));
    assert_eq!(rig.step(), Some(Step::Open));
    assert_eq!(rig.engine.state().falls.len(), 1);
}

#[test]
fn only_a_voter_can_be_promoted() {
    let mut rig = Rig::three();
    for wrong in [0, 7] {
        assert_eq!(rig.succeeds(wrong, 1), [], "s{}", wrong + 1);
    }
    rig.register(1, 2);
    assert_eq!(rig.succeeds(1, 1), [], "another log than the one that counts");
    assert_eq!(rig.engine.state().source, name(0));
}

#[test]
fn a_switchover_waits_until_the_old_source_is_read_only() {
    let mut rig = Rig::three();
    let shipper = rig.granted(0, 1).shipper;
    assert!(matches!(rig.switch(1), Switching::Refused(_)), "its epoch is not complete");
    rig.complete(shipper);
    assert!(matches!(rig.switch(1), Switching::Started { .. }));
    assert!(matches!(rig.switch(1), Switching::Started { .. }), "asked again");
    assert!(matches!(rig.switch(2), Switching::Refused(_)), "one at a time");
    assert_eq!(rig.engine.view(1).handover, Some(name(1)));
    assert_eq!(rig.engine.state().source, name(0), "it takes writes until it is closed");
    // The source could not stop its writes.
    let taken = ["save", "noted", "publish"];
    assert_eq!(rig.handed_over(shipper, Some("a long statement")), taken);
    assert_eq!((rig.step(), rig.engine.view(1).handover), (None, None));
    assert!(rig.handed_over(shipper, None)[0].starts_with("refused"), "nobody asks any more");

    assert!(matches!(rig.switch(1), Switching::Started { .. }));
    assert_eq!(rig.handed_over(shipper, None), taken);
    assert_eq!(rig.handed_over(shipper, None), ["noted"], "the answer was lost");
    assert_eq!((rig.engine.state().source.clone(), rig.step()), (name(1), Some(Step::Opening)));
    assert!(rig.engine.state().falls.is_empty(), "nobody died");
}
