//! The numbered configuration of timestamp servers, and how it changes [pure].
//!
//! The coordinator stores a [`Succession`] and publishes it. A change takes three steps, each durable before the next:
//! the change is recorded; M servers of the active configuration *make way* (they stop serving it, and report their
//! limits); the new configuration becomes active *above* the greatest of those limits.
//!
//! Why this keeps I10: a returned timestamp is known to N - M + 1 = M servers, and M servers have made way. One server
//! is in both sets, so no timestamp of the old configuration, past or future, exceeds the reported limits, while every
//! timestamp of the new one does. And a client that starts asking the old servers after M of them have made way cannot
//! get M answers. `sim` shows that both halves are needed.

use plimsoll_node::cluster::MemberName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use wal::Incarnation;

/// The most by which a client may raise the counter: two hundred days at a million a second. A larger step can only be
/// a mistake, and the counter cannot be lowered again. Up to the end of `CLOCK_COUNTERS` any step is allowed,
/// whatever this host's clock shows.
pub(super) const RAISE_MAX: u64 = 1 << 44;

/// One generation of N = 2M - 1 servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// From 1; grows by one at each change.
    pub number: u64,
    /// A counter. Its servers issue greater ones only.
    pub above: u64,
    /// An odd number of them, with different ids.
    pub servers: Vec<ServerEntry>,
}

/// One server of a configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerEntry {
    /// Low byte of every timestamp that it issues.
    pub id: u8,
    /// The member whose agent hosts it.
    pub member: MemberName,
    /// Identifies its stored state. Another instance at the same member is another server.
    pub instance: Incarnation,
}

/// The timestamp service's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TimestampServers")]
pub struct Roster {
    /// Increases with each change.
    pub number: u64,
    /// Its servers.
    pub servers: Vec<ServerLocation>,
}

/// A timestamp server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TimestampServer")]
pub struct ServerLocation {
    /// The member whose agent runs it.
    pub member: MemberName,
    /// `host:port` of that agent.
    pub address: String,
    /// The low byte of the timestamps that it issues.
    pub id: u8,
    /// The ID of its stored state.
    pub instance: Incarnation,
}

impl Roster {
    /// Whether there is an odd number of distinct servers, which a client's safety depends on.
    pub fn is_whole(&self) -> bool {
        let known = |index: usize, place: &ServerLocation| {
            let earlier = &self.servers[..index];
            earlier.iter().any(|other| other.id == place.id || other.instance == place.instance)
        };
        !self.servers.len().is_multiple_of(2)
            && !self.servers.iter().enumerate().any(|(index, place)| known(index, place))
    }
}

/// A server's durable state, as it reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimestampState {
    /// Made with its state.
    pub instance: Incarnation,
    /// It serves no configuration before this one.
    pub configuration: u64,
    /// It has issued no greater counter.
    pub limit: u64,
}

/// The active configuration, and the change in progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Succession {
    /// `None` until the members have registered for the first time.
    pub in_force: Option<Configuration>,
    /// At most one at a time.
    pub change: Option<Change>,
}

/// A configuration that is to follow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// Its number. Every server makes way for it.
    pub number: u64,
    /// Its servers.
    pub servers: Vec<ServerEntry>,
    /// Servers of the active configuration that have made way.
    pub made_way: Vec<TimestampState>,
}

/// The outcome of a request to replace a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Replaced {
    /// The change to this configuration is under way.
    Begun(u64),
    /// The requested server is already in this configuration, which is active.
    Serves(u64),
    /// There is no configuration yet.
    None,
    /// The member hosts no server of the active configuration.
    HostsNone,
    /// The member that is to take over hosts another one already.
    HostsAnother,
    /// The change to this configuration has not finished.
    Busy(u64),
    /// It is the only server, so no other knows how far its counter had advanced.
    Only,
}

impl Configuration {
    /// M: so many must answer.
    pub fn needed(&self) -> usize {
        self.servers.len().div_ceil(2)
    }

    /// The id of the server with this state; `None` if it is none of them.
    pub fn id_of(&self, instance: Incarnation) -> Option<u8> {
        self.servers.iter().find(|seat| seat.instance == instance).map(|seat| seat.id)
    }
}

fn seats(servers: impl IntoIterator<Item = (MemberName, Incarnation)>) -> Vec<ServerEntry> {
    let seat = |(id, (member, instance))| ServerEntry { id, member, instance };
    let servers: Vec<ServerEntry> = (0..=u8::MAX).zip(servers).map(seat).collect();
    assert!(!servers.len().is_multiple_of(2), "N = 2M - 1 timestamp servers (I10)");
    servers
}

impl Succession {
    /// The first configuration, if there is none: nobody has issued anything yet.
    pub fn begin(&mut self, servers: impl IntoIterator<Item = (MemberName, Incarnation)>) {
        let servers = seats(servers);
        self.in_force.get_or_insert(Configuration { number: 1, above: 0, servers });
    }

    /// Whether this member hosts a server of the active or the next configuration.
    pub fn needs(&self, member: &MemberName) -> bool {
        let to_come = self.change.iter().flat_map(|change| &change.servers);
        self.in_force.as_ref().is_some_and(|now| now.hosts(member))
            || to_come.into_iter().any(|seat| seat.member == *member)
    }

    /// Restarts with a single server, without reports from M others. `told` is based on recent reports. The new
    /// counter starts above it by as much as one client can raise a counter (I10, unless an operator accepts a loss).
    pub fn begin_anew(
        &mut self,
        (member, instance): (MemberName, Incarnation),
        told: impl Iterator<Item = TimestampState>,
    ) {
        let (mut number, mut above) =
            self.in_force.as_ref().map_or((0, 0), |now| (now.number, now.above));
        number = number.max(self.change.as_ref().map_or(0, |change| change.number));
        for server_state in told {
            number = number.max(server_state.configuration);
            above = above.max(server_state.limit);
        }
        let (number, above) = (number + 1, above.saturating_add(RAISE_MAX));
        let servers = vec![ServerEntry { id: 0, member, instance }];
        self.in_force = Some(Configuration { number, above, servers });
        self.change = None;
    }

    /// Begins a change to these servers, an odd number of them, unless one is under way.
    pub fn follow(&mut self, servers: impl IntoIterator<Item = (MemberName, Incarnation)>) {
        let Some(now) = self.in_force.as_ref().filter(|_| self.change.is_none()) else { return };
        let (number, servers) = (now.number + 1, seats(servers));
        self.change = Some(Change { number, servers, made_way: Vec::new() });
    }

    /// Replaces `member`'s server with the one that has the state `instance` at member `with`.
    pub fn replace(
        &mut self,
        member: &MemberName,
        with: &MemberName,
        instance: Incarnation,
    ) -> Replaced {
        let Some(now) = &self.in_force else { return Replaced::None };
        if let Some(Change { number, servers, .. }) = &self.change {
            let wanted = servers.iter().any(|seat| seat.instance == instance);
            return if wanted { Replaced::Begun(*number) } else { Replaced::Busy(*number) };
        }
        if now.id_of(instance).is_some() && (member == with || !now.hosts(member)) {
            return Replaced::Serves(now.number);
        }
        if !now.hosts(member) {
            return Replaced::HostsNone;
        }
        if member != with && now.hosts(with) {
            return Replaced::HostsAnother;
        }
        if now.servers.len() == 1 && member == with {
            return Replaced::Only;
        }
        let seat = |seat: &ServerEntry| match seat.member == *member {
            true => ServerEntry { id: seat.id, member: with.clone(), instance },
            false => seat.clone(),
        };
        let (number, servers) = (now.number + 1, now.servers.iter().map(seat).collect());
        self.change = Some(Change { number, servers, made_way: Vec::new() });
        Replaced::Begun(number)
    }

    /// Records a server's reported state. Returns `true` if that changed something.
    pub fn observe(&mut self, server_state: TimestampState) -> bool {
        let (Some(now), Some(change)) = (&self.in_force, &mut self.change) else { return false };
        let known = change.made_way.iter().any(|known| known.instance == server_state.instance);
        let counts = now.id_of(server_state.instance).is_some();
        if known || !counts || server_state.configuration != change.number {
            return false;
        }
        change.made_way.push(server_state);
        if change.made_way.len() >= now.needed() {
            let above = change.made_way.iter().map(|server_state| server_state.limit).max();
            let above = above.unwrap_or(0).max(now.above);
            let Change { number, servers, .. } = change;
            let servers = std::mem::take(servers);
            self.in_force = Some(Configuration { number: *number, above, servers });
            self.change = None;
        }
        true
    }
}

impl Configuration {
    fn hosts(&self, member: &MemberName) -> bool {
        self.servers.iter().any(|seat| seat.member == *member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(number: u8) -> MemberName {
        MemberName::new(format!("s{number}")).unwrap()
    }

    fn life(number: u8) -> Incarnation {
        Incarnation::from_bytes([number; 16])
    }

    fn of(servers: u8) -> Succession {
        let mut succession = Succession::default();
        succession.begin((1..=servers).map(|number| (name(number), life(number))));
        succession
    }

    fn stands(number: u8, configuration: u64, limit: u64) -> TimestampState {
        TimestampState { instance: life(number), configuration, limit }
    }

    #[test]
    fn a_replacement_comes_into_force_above_what_m_others_said() {
        let mut succession = of(3);
        assert_eq!(succession.replace(&name(2), &name(2), life(9)), Replaced::Begun(2));
        assert_eq!(succession.replace(&name(2), &name(2), life(9)), Replaced::Begun(2));
        assert_eq!(succession.replace(&name(1), &name(1), life(8)), Replaced::Busy(2));
        // Not yet made way, no server of it, and the new one itself.
        for none in [stands(1, 1, 99), stands(7, 2, 99), stands(9, 2, 99), stands(1, 3, 99)] {
            assert!(!succession.observe(none), "{none:?}");
        }
        assert!(succession.observe(stands(3, 2, 40)));
        assert!(!succession.observe(stands(3, 2, 40)), "heard twice");
        assert_eq!(succession.in_force.as_ref().map(|now| now.number), Some(1));
        assert!(succession.observe(stands(1, 2, 70)));
        let now = succession.in_force.clone().unwrap();
        assert_eq!((now.number, now.above, succession.change.clone()), (2, 70, None));
        let ids: Vec<_> = now.servers.iter().map(|seat| (seat.id, seat.instance)).collect();
        assert_eq!(ids, [(0, life(1)), (1, life(9)), (2, life(3))]);
        assert_eq!(succession.replace(&name(2), &name(2), life(9)), Replaced::Serves(2));
    }

    #[test]
    fn another_member_may_take_over() {
        let mut succession = of(3);
        assert_eq!(succession.replace(&name(4), &name(4), life(4)), Replaced::HostsNone);
        assert_eq!(succession.replace(&name(1), &name(2), life(2)), Replaced::HostsAnother);
        assert_eq!(succession.replace(&name(1), &name(4), life(4)), Replaced::Begun(2));
        succession.observe(stands(2, 2, 5));
        succession.observe(stands(3, 2, 5));
        assert_eq!(succession.in_force.as_ref().unwrap().servers[0].member, name(4));
        assert_eq!(succession.replace(&name(1), &name(4), life(4)), Replaced::Serves(2));
    }

    #[test]
    fn one_alone_begins_above_whatever_the_others_may_have_issued() {
        let mut succession = of(3);
        succession.replace(&name(2), &name(2), life(9));
        let told = [stands(1, 1, 70), stands(4, 2, 9)];
        succession.begin_anew((name(1), life(1)), told.into_iter());
        let now = succession.in_force.clone().unwrap();
        assert_eq!((now.number, now.above, now.needed()), (3, 70 + RAISE_MAX, 1));
        succession.follow((1..=3).map(|number| (name(number), life(number))));
        assert_eq!(succession.change.as_ref().unwrap().number, 4);
        assert!(succession.observe(stands(1, 4, now.above + 5)));
        let now = succession.in_force.unwrap();
        assert_eq!((now.above, now.servers.len()), (75 + RAISE_MAX, 3));
    }

    #[test]
    fn nobody_vouches_for_a_single_one_but_itself() {
        assert_eq!(Succession::default().replace(&name(1), &name(1), life(9)), Replaced::None);
        let mut succession = of(1);
        assert_eq!(succession.replace(&name(1), &name(1), life(9)), Replaced::Only);
        assert_eq!(succession.replace(&name(1), &name(2), life(2)), Replaced::Begun(2));
        assert!(succession.observe(stands(1, 2, 6)));
        assert_eq!(succession.in_force.unwrap().above, 6);
    }
}
