//! The state of one ordering key, and of its lanes.
//!
//! A key's entries are rows of [`super::Flow::by_tag`], except that it holds the first queued entry of each lane, and one
//! entry in flight, itself. Most deliveries and acknowledgements therefore need no search of that table. Which entries a
//! key holds itself depends on its history, and affects no outcome.

use super::name::Name;
use super::tag::{Level, STAGES, Stage, Tag};
use crate::command::Quota;
use crate::containers::{Tuple, TupleSet};
use alloc::{boxed::Box, vec::Vec};
use core::ops::{Deref, DerefMut};
use weir_types::EntryId;

/// An optional entry ID in twelve bytes. An ID with a very large sequence number does not fit.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct ShortId([u32; 3]);

impl ShortId {
    pub(super) const NONE: ShortId = ShortId([0, 0, u32::MAX]);

    /// Returns `None` if `id` does not fit.
    fn of(id: EntryId) -> Option<ShortId> {
        let seq = u32::try_from(id.seq).ok().filter(|seq| *seq < u32::MAX)?;
        Some(ShortId([(id.ms >> 32) as u32, id.ms as u32, seq]))
    }

    pub(super) fn get(self) -> Option<EntryId> {
        let [high, low, seq] = self.0;
        (seq < u32::MAX).then(|| EntryId::new(u64::from(high) << 32 | u64::from(low), seq.into()))
    }
}

/// The entries of one key at one priority level.
#[derive(Clone, Copy)]
pub(super) struct Lane {
    pub(super) level: Level,
    /// The group's turn counter when the lane was last served, or else created.
    pub(super) turn: u64,
    /// See [`crate::command::LaneRecord::passed`].
    pub(super) passed: u16,
    /// The number of the lane's entries in each stage.
    pub(super) counts: [u32; STAGES.len()],
    /// The lane's first queued entry, if that is not in the table.
    pub(super) head: ShortId,
    /// The stage of the entry that the lane can deliver next, or `None` if it is not ready.
    pub(super) next: Option<Stage>,
    /// What the lane offers to a reader that takes no suspects. Valid only while `next` is a retry.
    pub(super) fallback: Option<Offer>,
}

impl Lane {
    pub(super) fn new(level: Level, turn: u64) -> Lane {
        Lane {
            level,
            turn,
            passed: 0,
            counts: [0; STAGES.len()],
            head: ShortId::NONE,
            next: None,
            fallback: None,
        }
    }

    pub(super) fn count(&self, stage: Stage) -> u64 {
        self.counts[stage as usize].into()
    }
}

/// At least one lane, the most urgent first. Most keys have only one, which then needs no allocation.
#[derive(Clone)]
pub(super) enum Lanes {
    One(Lane),
    Many(Box<[Lane]>),
}

impl From<Vec<Lane>> for Lanes {
    fn from(lanes: Vec<Lane>) -> Lanes {
        match lanes[..] {
            [lane] => Lanes::One(lane),
            _ => Lanes::Many(lanes.into()),
        }
    }
}

impl Deref for Lanes {
    type Target = [Lane];

    fn deref(&self) -> &[Lane] {
        match self {
            Lanes::One(lane) => core::slice::from_ref(lane),
            Lanes::Many(lanes) => lanes,
        }
    }
}

impl DerefMut for Lanes {
    fn deref_mut(&mut self) -> &mut [Lane] {
        match self {
            Lanes::One(lane) => core::slice::from_mut(lane),
            Lanes::Many(lanes) => lanes,
        }
    }
}

/// The state of one ordering key. It exists while the key has entries, a pause, or deliveries within the window of
/// KEYRATE, and keeps its lanes for as long.
#[derive(Clone)]
pub(super) struct KeyState {
    pub(super) name: Name,
    /// The [`super::name::hash`] of the name.
    pub(super) hash: u32,
    pub(super) paused_until_ms: u64,
    /// The number of the key's deliveries in [`super::Flow::key_usage`].
    pub(super) used: u32,
    /// The number of deliveries with its hash in [`super::Flow::hashed_usage`]. They do not keep the key in the index.
    pub(super) hashed: u32,
    pub(super) lanes: Lanes,
    /// An entry in flight that is not in the table, and its level.
    pub(super) in_flight: (ShortId, Level),
}

impl KeyState {
    /// `hash` must be the hash of `name`.
    pub(super) fn new(name: Option<&[u8]>, hash: u32, lanes: Lanes) -> KeyState {
        let in_flight = (ShortId::NONE, Level::DEFAULT);
        KeyState { name: Name::new(name), hash, paused_until_ms: 0, used: 0, hashed: 0, lanes, in_flight }
    }

    /// Adds an entry with `tag`. A new lane starts at `turn`.
    #[inline]
    pub(super) fn add(&mut self, by_tag: &mut TupleSet, id: EntryId, tag: Tag, turn: u64) {
        let lane = self.lane_mut(tag.level, turn);
        let (count, short) = (&mut lane.counts[tag.stage as usize], ShortId::of(id));
        *count = count.wrapping_add(1);
        match (tag.stage, short) {
            (Stage::Queued, Some(short)) if *count == 1 => return lane.head = short,
            (Stage::Queued, _) => {
                if let Some(head) = lane.head.get().filter(|head| id < *head) {
                    by_tag.insert(tag.row(head));
                    lane.head = ShortId::NONE;
                }
            }
            (Stage::InFlight, Some(short)) if self.in_flight.0 == ShortId::NONE => {
                return self.in_flight = (short, tag.level);
            }
            _ => {}
        }
        by_tag.insert(tag.row(id));
    }

    /// Removes an entry that was added with `tag`.
    #[inline]
    pub(super) fn remove(&mut self, by_tag: &mut TupleSet, id: EntryId, tag: Tag) {
        let is_inline = self.inline(tag.level, tag.stage) == Some(id);
        if !is_inline {
            by_tag.remove(tag.row(id));
        } else if tag.stage == Stage::InFlight {
            self.in_flight.0 = ShortId::NONE;
        }
        let Some(lane) = self.lanes.iter_mut().find(|lane| lane.level == tag.level) else { return };
        let count = &mut lane.counts[tag.stage as usize];
        *count = count.wrapping_sub(1);
        if tag.stage == Stage::Queued && (is_inline || lane.head == ShortId::NONE) {
            let short = |[_, ms, seq]: Tuple| ShortId::of(EntryId::new(ms, seq));
            let next =
                (*count > 0).then(|| by_tag.take_ceiling(tag.row(EntryId::MIN), |row| short(row).is_some()));
            lane.head = next.flatten().and_then(short).unwrap_or(ShortId::NONE);
        }
    }

    /// The entry in `stage` of the lane at `level` that the key holds itself.
    #[inline]
    pub(super) fn inline(&self, level: Level, stage: Stage) -> Option<EntryId> {
        match stage {
            Stage::Queued => self.lane(level)?.head.get(),
            Stage::InFlight if self.in_flight.1 == level => self.in_flight.0.get(),
            _ => None,
        }
    }

    pub(super) fn lane(&self, level: Level) -> Option<&Lane> {
        self.lanes.iter().find(|lane| lane.level == level)
    }

    /// Returns the lane of `level`, and creates it with `turn` if necessary.
    #[inline]
    pub(super) fn lane_mut(&mut self, level: Level, turn: u64) -> &mut Lane {
        let at = self.lanes.iter().take_while(|lane| lane.level < level).count();
        if self.lanes.get(at).is_none_or(|lane| lane.level != level) {
            self.insert_lane(at, Lane::new(level, turn));
        }
        &mut self.lanes[at]
    }

    #[cold]
    fn insert_lane(&mut self, at: usize, lane: Lane) {
        let (before, after) = self.lanes.split_at(at);
        self.lanes = [before, &[lane], after].concat().into();
    }

    /// The number of the key's entries in each stage.
    #[inline]
    pub(super) fn counts(&self) -> Counts {
        match &self.lanes {
            Lanes::One(lane) => Counts(lane.counts),
            Lanes::Many(lanes) => Counts(lanes.iter().fold([0; STAGES.len()], |sums, lane| {
                core::array::from_fn(|stage| sums[stage].wrapping_add(lane.counts[stage]))
            })),
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.paused_until_ms > 0 || self.lanes.iter().any(|lane| lane.count(Stage::Dead) > 0)
    }

    /// The number of deliveries that count toward the key's KEYRATE.
    pub(super) fn usage(&self) -> u64 {
        u64::from(self.used) + u64::from(self.hashed)
    }

    /// Whether the key must be kept even if it has no entries.
    pub(super) fn has_restrictions(&self) -> bool {
        self.used > 0 || self.paused_until_ms > 0
    }

    /// The memory that the key has allocated.
    pub(super) fn heap_bytes(&self) -> u64 {
        let lanes = if let Lanes::Many(lanes) = &self.lanes { size_of_val(&**lanes) } else { 0 };
        (self.name.heap_bytes() + lanes) as u64
    }
}

/// See [`KeyState::counts`].
#[derive(Clone, Copy)]
pub(super) struct Counts([u32; STAGES.len()]);

impl Counts {
    pub(super) fn of(self, stage: Stage) -> u64 {
        self.0[stage as usize].into()
    }

    pub(super) fn pending(self) -> u64 {
        self.of(Stage::InFlight) + self.of(Stage::Released) + self.of(Stage::Parked)
    }

    /// Whether many pending entries have failed, and are not in flight again.
    pub(super) fn is_failing(self) -> bool {
        self.of(Stage::Released) + self.of(Stage::Parked) >= Quota::FAILING_KEY_ENTRIES
    }

    /// The kind of offer that the key's queued entries make.
    pub(super) fn first_offer(self) -> Offer {
        if self.is_failing() { Offer::NewAfterFailure } else { Offer::New }
    }

    pub(super) fn total(self) -> u64 {
        self.0.into_iter().map(u64::from).sum()
    }
}

/// What a ready lane would deliver. Each level has a ring for each kind, because the limits of the whole group can allow
/// one and not another.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Offer {
    New,
    /// A new entry of a key that has failed entries.
    NewAfterFailure,
    Retry,
}

impl Offer {
    pub(super) const ALL: [Offer; 3] = [Offer::New, Offer::NewAfterFailure, Offer::Retry];
}
