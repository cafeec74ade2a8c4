//! Named consumers of the change feed.

use plimsoll_node::cluster::ConsumerName;
use plimsoll_replication::report::{ConsumerAsk, FeedStart, Subscription};

use super::*;

fn named(text: &str) -> ConsumerName {
    ConsumerName::new(text).unwrap()
}

fn lsn(number: u64) -> Lsn {
    Lsn::new(number).unwrap()
}

impl Rig {
    fn consumer(&mut self, ask: ConsumerAsk, now: i64) -> Vec<String> {
        described(&self.handle(Event::AsksConsumer { asker: Asker(1), ask, now }))
    }

    fn open(&mut self, name: &str, behind: Option<u64>) -> Vec<String> {
        let behind = behind.and_then(Lsn::new);
        self.consumer(ConsumerAsk::Open { name: named(name), behind, subscription: None }, 1)
    }

    fn acknowledge(&mut self, name: &str, at: u64, now: i64) -> Vec<String> {
        let (name, lsn, token) = (named(name), lsn(at), format!("token {at}"));
        self.consumer(ConsumerAsk::Acknowledge { name, lsn, token }, now)
    }
}

#[test]
fn an_offset_is_durable_before_it_is_answered_and_only_moves_forward() {
    let mut rig = Rig::new(3, 2);
    assert_eq!(rig.consumer(ConsumerAsk::Find { name: named("a"), delivered: None }, 1), ["[]"]);
    assert_eq!(rig.open("a", Some(7)), ["save", r#"[("a", Some(7))]"#, "publish"]);
    assert_eq!(rig.open("a", Some(3)), [r#"[("a", Some(7))]"#], "it is there already");
    let moved = ["save", r#"[("a", Some(9))]"#, "publish"];
    assert_eq!(rig.acknowledge("a", 9, 5), moved);
    for again in [9, 8] {
        assert_eq!(rig.acknowledge("a", again, 6), [r#"[("a", Some(9))]"#]);
    }
    rig.restart();
    let known = rig.engine.state().consumers.clone();
    assert_eq!((known[0].since, known[0].token.as_deref()), (5, Some("token 9")));
    let unknown = "refused: there is no consumer b; open its feed first";
    assert_eq!(rig.acknowledge("b", 1, 7), [unknown]);
}

#[test]
fn a_feed_that_starts_earlier_moves_the_offset_back() {
    let mut rig = Rig::new(3, 2);
    rig.open("a", Some(7));
    rig.acknowledge("a", 9, 5);
    let subscription =
        Some(Subscription { filters: String::new(), start: FeedStart::Latest, destination: None });
    for (from, stored, token) in [(12, 9, Some("token 9")), (8, 8, None)] {
        let (behind, sent) = (Lsn::new(from), subscription.clone());
        rig.consumer(ConsumerAsk::Open { name: named("a"), behind, subscription: sent }, 6);
        rig.restart();
        let known = &rig.engine.state().consumers[0];
        assert_eq!((known.acknowledged, known.token.as_deref()), (Lsn::new(stored), token));
        assert_eq!(known.subscription, subscription);
    }
}

#[test]
fn another_token_replaces_one_of_the_same_lsn() {
    let mut rig = Rig::new(3, 2);
    rig.open("a", Some(7));
    rig.acknowledge("a", 9, 5);
    let token = "checkpoint".to_owned();
    rig.consumer(ConsumerAsk::Acknowledge { name: named("a"), lsn: lsn(9), token }, 6);
    rig.restart();
    assert_eq!(rig.engine.state().consumers[0].token.as_deref(), Some("checkpoint"));
}

#[test]
fn the_view_says_what_logs_must_keep() {
    let mut rig = Rig::new(3, 2);
    let needed = |rig: &Rig| rig.engine.view(1).lowest_needed().map(Lsn::get);
    assert_eq!(needed(&rig), None);
    rig.open("a", Some(7));
    assert_eq!(needed(&rig), Some(8));
    rig.open("all", None);
    assert_eq!(needed(&rig), Some(1));
    rig.acknowledge("all", 20, 5);
    assert_eq!(needed(&rig), Some(8));
    let remove = |name| ConsumerAsk::Remove { name: named(name) };
    assert_eq!(rig.consumer(remove("a"), 6), ["save", "[]", "publish"]);
    assert_eq!(rig.consumer(remove("a"), 6), ["[]"]);
    assert_eq!(needed(&rig), Some(21));
}

#[test]
fn the_number_of_consumers_is_limited() {
    let mut rig = Rig::new(3, 2);
    for number in 0..100 {
        assert_eq!(rig.open(&format!("c{number}"), None).len(), 3);
    }
    let refused = rig.open("more", None);
    assert!(
        refused[0].starts_with("refused: the limit of 100 consumers is reached"),
        "{refused:?}"
    );
    assert_eq!(rig.open("c5", None).len(), 1, "who is there is not refused");
}
