//! Decides what happens to each slot of a standby. Pure.

use std::collections::BTreeMap;

use plimsoll_postgres::TEMPLATE_SLOT;
use plimsoll_postgres::protocol::Feedback;
use plimsoll_postgres::slots::{Slot, Slots, is_agents};

use crate::engine::postgres::stored::SlotOrigin;

/// Left free for a promotion.
pub(super) const RESERVED: usize = 2;
/// A standby that is further behind does not hold back the source's VACUUM.
const FEEDBACK_LAG: u64 = 1 << 30;
/// The same for the tables other than the catalogs.
const XMIN_LAG: u64 = 16 << 20;
/// Until then, copying from the template decodes little.
const TEMPLATE_LAG: u64 = 16 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Create the copy at this position.
    Copy(u64),
    Advance(u64),
    /// The consumer reads from this standby.
    AdvanceAtSource(u64),
    Drop,
    /// Nobody uses it, and it keeps too much WAL.
    DropStranded,
    ReportStranded,
}

/// Why a standby has no copy of a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Obstacle {
    NameTaken,
    NoRoom,
    TwoPhase,
    /// The template is past the slot's position, or does not exist yet.
    TooOld,
    /// The standby has not replayed the slot's position.
    Lagging,
}

/// A standby and its source. `own` was listed first, so its position is on the source's timeline or before it.
pub(super) struct Situation<'a> {
    pub own: &'a Slots,
    /// Empty if this standby keeps no copies.
    pub source: &'a Slots,
    pub origins: &'a BTreeMap<String, SlotOrigin>,
}

/// The first and the latest position at which each slot was seen at one source.
#[derive(Debug, Default)]
pub(super) struct Seen(BTreeMap<String, (u64, u64)>);

impl Seen {
    /// A slot that has moved back was created anew. It is hidden once, so that its copy is dropped.
    pub fn update(&mut self, source: &mut Slots) {
        let before = std::mem::take(&mut self.0);
        source.all.retain(|slot| {
            let Some(now) = slot.confirmed else { return true };
            let (first, latest) = before.get(&slot.name).copied().unwrap_or((now, now));
            self.0.extend((now >= latest).then(|| (slot.name.clone(), (first, now))));
            now >= latest
        });
    }
}

fn is_unfinished(slot: &Slot) -> bool {
    slot.plugin.is_some() && slot.confirmed.is_none()
}

impl<'a> Situation<'a> {
    fn original(&self, slot: &Slot) -> Option<&'a Slot> {
        self.source.get(&slot.name).filter(|original| original.must_survive())
    }

    fn managed(&self) -> impl Iterator<Item = (&'a Slot, SlotOrigin)> {
        self.own.all.iter().filter_map(|slot| Some((slot, *self.origins.get(&slot.name)?)))
    }

    /// The copies that a consumer could use after a promotion.
    pub fn copies(&self) -> impl Iterator<Item = &'a Slot> {
        let slots = self.managed().map(|(slot, _)| slot);
        slots.filter(|slot| self.original(slot).is_some_and(|original| slot.can_replace(original)))
    }

    /// The copies that keep too much WAL, because nobody reads their slot.
    pub fn unread(&self) -> impl Iterator<Item = &'a Slot> {
        let is_unread =
            |slot: &Slot| !slot.active && self.original(slot).is_some_and(|one| !one.active);
        self.copies()
            .filter(move |slot| is_unread(slot) && self.own.retained(slot) > self.own.max_wal_bytes)
    }

    /// What is to be stored about the standby's slots.
    pub fn next_origins(&self) -> BTreeMap<String, SlotOrigin> {
        let next = |(slot, origin): (&Slot, SlotOrigin)| {
            let origin = match self.original(slot).and(self.source.timeline) {
                _ if slot.active || origin == SlotOrigin::Used => SlotOrigin::Used,
                Some(timeline) => SlotOrigin::Copy { timeline },
                None => origin,
            };
            (slot.name.clone(), origin)
        };
        self.managed().map(next).collect()
    }

    /// The source's slots without a copy, and where each can be created: never beyond what its consumer has confirmed.
    pub fn missing(&self, seen: &Seen) -> Vec<(&'a Slot, Result<u64, Obstacle>)> {
        let template = self.own.get(TEMPLATE_SLOT).filter(|slot| !slot.invalid);
        let template = template.and_then(|slot| slot.confirmed);
        let mut used = self.own.all.iter().filter(|slot| !is_agents(&slot.name)).count();
        let copies: Vec<&str> = self.copies().map(|slot| slot.name.as_str()).collect();
        let mut start = |slot: &Slot| {
            let exists = self.own.get(&slot.name).is_some();
            if exists && !self.origins.contains_key(&slot.name) {
                return Err(Obstacle::NameTaken);
            }
            used += usize::from(!exists);
            let first = seen.0.get(&slot.name).map(|(first, _)| *first).or(slot.confirmed);
            match template.filter(|template| Some(*template) <= slot.confirmed).zip(first) {
                _ if used + RESERVED > self.own.capacity => Err(Obstacle::NoRoom),
                _ if slot.two_phase => Err(Obstacle::TwoPhase),
                None => Err(Obstacle::TooOld),
                Some((_, first)) if first > self.own.lsn => Err(Obstacle::Lagging),
                Some((template, first)) => Ok(template.max(first)),
            }
        };
        let missing = self.source.surviving().filter(|slot| !copies.contains(&slot.name.as_str()));
        missing.map(|slot| (slot, start(slot))).collect()
    }

    /// In the order in which they must be done: each copy moves the template forward.
    pub fn actions(&self, seen: &Seen, drops_stranded: bool) -> Vec<(&'a Slot, Action)> {
        let action = |(slot, origin): (&'a Slot, SlotOrigin)| {
            let action = match self.original(slot) {
                Some(original) => self.follow(slot, original)?,
                None => self.without_original(slot, origin, drops_stranded)?,
            };
            Some((slot, action))
        };
        let creatable =
            self.missing(seen).into_iter().filter_map(|(slot, at)| Some((slot, at.ok()?)));
        let mut creatable: Vec<_> = creatable.collect();
        creatable.sort_by_key(|(_, at)| *at);
        let copies = creatable.into_iter().map(|(slot, at)| (slot, Action::Copy(at)));
        self.managed().filter_map(action).chain(copies).collect()
    }

    fn follow(&self, copy: &Slot, original: &Slot) -> Option<Action> {
        if !copy.can_replace(original) {
            return (!copy.active).then_some(Action::Drop);
        }
        let (own, confirmed) = copy.confirmed.zip(original.confirmed)?;
        if copy.active {
            return (!original.active && own > confirmed).then_some(Action::AdvanceAtSource(own));
        }
        let target = confirmed.min(self.own.lsn);
        (target > own).then_some(Action::Advance(target))
    }

    fn without_original(&self, slot: &Slot, origin: SlotOrigin, drops: bool) -> Option<Action> {
        let keeps_much = self.own.retained(slot) > self.own.max_wal_bytes;
        match origin {
            _ if slot.active => None,
            SlotOrigin::Copy { timeline } if Some(timeline) == self.source.timeline => {
                Some(Action::Drop)
            }
            SlotOrigin::Used => keeps_much.then_some(Action::ReportStranded),
            // A failover may have lost the original, and then this slot alone has the consumer's changes.
            _ if drops && (keeps_much || slot.invalid) => Some(Action::DropStranded),
            _ => Some(Action::ReportStranded),
        }
    }

    /// Whether a new template would release WAL, and no slot needs the old one.
    pub fn template_is_stale(&self, seen: &Seen) -> bool {
        let Some(template) = self.own.get(TEMPLATE_SLOT) else { return false };
        let is_awaited = self
            .missing(seen)
            .iter()
            .any(|(_, at)| matches!(at, Err(Obstacle::TooOld | Obstacle::Lagging)));
        let limit = match is_unfinished(template) || self.source.all.iter().any(is_unfinished) {
            true => self.own.max_wal_bytes,
            false => TEMPLATE_LAG,
        };
        // A slot that has not reached the template keeps more WAL at the source than that does here.
        !is_awaited && self.own.retained(template) > limit
    }

    /// Whether the template can move to the standby's position, which releases the source's catalog rows. A slot that
    /// the source creates later begins after that.
    pub fn template_can_advance(&self, seen: &Seen) -> bool {
        let needs_it = |start: &Result<u64, Obstacle>| {
            matches!(start, Ok(_) | Err(Obstacle::TooOld | Obstacle::Lagging))
        };
        let is_cheap = |template: &Slot| {
            template.confirmed.is_some() && self.own.retained(template) <= TEMPLATE_LAG
        };
        self.own.get(TEMPLATE_SLOT).is_some_and(is_cheap)
            && !self.source.all.iter().any(is_unfinished)
            && !self.missing(seen).iter().any(|(_, start)| needs_it(start))
    }

    /// What the source's VACUUM must keep. The statement that advances a copy has a snapshot, which must not block replay.
    pub fn feedback(&self, is_stuck: impl Fn(&Slot) -> bool) -> Feedback {
        let lag = self.source.lsn.saturating_sub(self.own.lsn);
        if !self.source.is_logical || lag > FEEDBACK_LAG {
            return Feedback::default();
        }
        let template = self.own.get(TEMPLATE_SLOT).filter(|slot| !slot.invalid);
        let slots = self.copies().filter(|slot| !is_stuck(slot)).chain(template);
        Feedback {
            xmin: (lag <= XMIN_LAG && self.source.surviving().next().is_some())
                .then_some(self.own.xmin),
            catalog_xmin: slots.filter_map(|slot| slot.catalog_xmin).chain([self.own.xmin]).min(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Action::*;
    use super::*;

    const COPY: SlotOrigin = SlotOrigin::Copy { timeline: 2 };

    fn slot(name: &str, confirmed: u64) -> Slot {
        let (plugin, at) = (Some("pgoutput".to_owned()), Some(confirmed));
        Slot { name: name.to_owned(), plugin, restart: at, confirmed: at, ..Slot::default() }
    }

    fn server(all: &[Slot]) -> Slots {
        Slots {
            all: all.to_vec(),
            timeline: Some(2),
            lsn: 900,
            capacity: 7,
            max_wal_bytes: 500,
            ..Slots::default()
        }
    }

    #[test]
    fn a_copy_is_never_ahead_of_its_consumer() {
        let own = server(&[slot(TEMPLATE_SLOT, 500), slot("taken", 100)]);
        let source = [
            ("late", 700),
            ("old", 499),
            ("new", 901),
            ("taken", 600),
            ("just", 500),
            ("more", 600),
        ];
        let source = server(&source.map(|(name, at)| slot(name, at)));
        let now = Situation { own: &own, source: &source, origins: &BTreeMap::new() };
        let starts = Vec::from_iter(now.missing(&Seen::default()).into_iter().map(|(_, at)| at));
        let [old, new, taken, more] =
            [Obstacle::TooOld, Obstacle::Lagging, Obstacle::NameTaken, Obstacle::NoRoom].map(Err);
        assert_eq!(starts, [Ok(700), old, new, taken, Ok(500), more]);
        assert_eq!(
            now.actions(&Seen::default(), true),
            [(&source.all[4], Copy(500)), (&source.all[0], Copy(700))]
        );
    }

    #[test]
    fn an_existing_slot_follows_its_original_or_is_cleaned_up() {
        let at = |confirmed| slot("cdc", confirmed);
        let active = |confirmed| Slot { active: true, ..at(confirmed) };
        for (own, original, origin, expected) in [
            (at(600), Some(active(700)), COPY, Some(Advance(700))),
            (at(600), Some(at(999)), SlotOrigin::Left, Some(Advance(900))),
            (at(800), Some(at(700)), COPY, None),
            (active(800), Some(at(700)), COPY, Some(AdvanceAtSource(800))),
            (active(800), Some(active(700)), COPY, None),
            (at(600), Some(Slot { two_phase: true, ..at(700) }), COPY, Some(Drop)),
            (at(600), Some(Slot { invalid: true, ..at(700) }), COPY, Some(Drop)),
            (at(600), None, COPY, Some(Drop)),
            (at(600), None, SlotOrigin::Copy { timeline: 1 }, Some(ReportStranded)),
            (at(300), None, SlotOrigin::Left, Some(DropStranded)),
            (active(300), None, SlotOrigin::Left, None),
            (at(300), None, SlotOrigin::Used, Some(ReportStranded)),
            (at(600), None, SlotOrigin::Used, None),
        ] {
            let (own, source) = (server(&[own]), server(original.as_slice()));
            let now = Situation {
                own: &own,
                source: &source,
                origins: &[("cdc".to_owned(), origin)].into(),
            };
            let action = now.actions(&Seen::default(), true).pop().map(|(_, action)| action);
            assert_eq!(action, expected, "{own:?} {original:?} {origin:?}");
        }
    }

    #[test]
    fn a_copy_that_a_client_has_read_stays_the_clients() {
        let (source, mut origins) =
            (server(&[slot("cdc", 600)]), [("cdc".to_owned(), COPY)].into());
        for active in [true, false] {
            let own = server(&[Slot { active, ..slot("cdc", 600) }]);
            origins = Situation { own: &own, source: &source, origins: &origins }.next_origins();
            assert_eq!(origins["cdc"], SlotOrigin::Used);
        }
    }

    #[test]
    fn a_lagging_standby_holds_back_less() {
        let own = Slots { xmin: 70, ..server(&[]) };
        for (lag, xmin, catalog_xmin) in
            [(0, Some(70), Some(70)), (1 << 25, None, Some(70)), (1 << 31, None, None)]
        {
            let source =
                Slots { is_logical: true, lsn: own.lsn + lag, ..server(&[slot("cdc", 600)]) };
            let now = Situation { own: &own, source: &source, origins: &BTreeMap::new() };
            assert_eq!(now.feedback(|_| false), Feedback { xmin, catalog_xmin });
        }
    }

    #[test]
    fn a_slot_that_moves_back_is_a_new_one() {
        let mut seen = Seen::default();
        let listed = [500, 700, 600, 650].map(|at| {
            let mut source = server(&[slot("cdc", at)]);
            seen.update(&mut source);
            source.get("cdc").map(|_| seen.0["cdc"].0)
        });
        assert_eq!(listed, [Some(500), Some(500), None, Some(650)]);
    }
}
