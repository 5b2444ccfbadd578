//! The state of one ordering key, and of its lanes.

use super::tag::{Level, STAGES, Stage};
use alloc::{boxed::Box, sync::Arc, vec::Vec};
use core::ops::{Deref, DerefMut};
use siphasher::sip::SipHasher13;

/// The entries of one key at one priority level. The entries themselves are in [`super::Flow::by_tag`].
#[derive(Clone, Copy)]
pub(super) struct Lane {
    pub(super) level: Level,
    /// The group's turn counter when the lane was last served, or else created.
    pub(super) turn: u64,
    /// See [`crate::command::LaneRecord::passed`].
    pub(super) passed: u16,
    /// The number of the lane's entries in each stage.
    pub(super) counts: [u32; STAGES.len()],
    /// The stage of the entry that the lane can deliver next, or `None` if it is not ready.
    pub(super) next: Option<Stage>,
}

impl Lane {
    pub(super) fn new(level: Level, turn: u64) -> Lane {
        Lane { level, turn, passed: 0, counts: [0; STAGES.len()], next: None }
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
    /// `None` stands for all entries that lack the KEYFIELD, and for all entries of a group without one. They take
    /// turns as one key, but PERKEY and KEYRATE do not limit them.
    pub(super) name: Option<Arc<[u8]>>,
    /// The [`hash`] of the name.
    pub(super) hash: u32,
    pub(super) paused_until_ms: u64,
    /// The number of the key's deliveries within the window of KEYRATE.
    pub(super) used: u32,
    pub(super) lanes: Lanes,
}

/// The hash by which a key's name is found. It is not stored, and affects no outcome.
pub(super) fn hash(name: Option<&[u8]>) -> u32 {
    name.map_or(0, |name| SipHasher13::new().hash(name) as u32)
}

impl KeyState {
    pub(super) fn new(name: Option<&[u8]>, lanes: Lanes) -> KeyState {
        KeyState { name: name.map(Arc::from), hash: hash(name), paused_until_ms: 0, used: 0, lanes }
    }

    pub(super) fn lane(&self, level: Level) -> Option<&Lane> {
        self.lanes.iter().find(|lane| lane.level == level)
    }

    /// Returns the lane of `level`, and creates it with `turn` if necessary.
    pub(super) fn lane_mut(&mut self, level: Level, turn: u64) -> &mut Lane {
        let at = self.lanes.iter().take_while(|lane| lane.level < level).count();
        if self.lanes.get(at).is_none_or(|lane| lane.level != level) {
            let (before, after) = self.lanes.split_at(at);
            self.lanes = [before, &[Lane::new(level, turn)], after].concat().into();
        }
        &mut self.lanes[at]
    }

    /// The number of the key's entries in each stage.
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

    /// Whether the key must be kept even if it has no entries.
    pub(super) fn has_restrictions(&self) -> bool {
        self.used > 0 || self.paused_until_ms > 0
    }

    /// The memory that the key has allocated.
    pub(super) fn heap_bytes(&self) -> u64 {
        const ARC: usize = 24;
        let lanes = if let Lanes::Many(lanes) = &self.lanes { size_of_val(&**lanes) } else { 0 };
        (self.name.as_ref().map_or(0, |name| ARC + name.len()) + lanes) as u64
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

    pub(super) fn total(self) -> u64 {
        self.0.into_iter().map(u64::from).sum()
    }
}
