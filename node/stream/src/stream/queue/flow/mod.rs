//! Flow control of a group: order per key, fairness, rates and pauses. Format level 7; see ADR 0044.
//!
//! In this module, a *key* is an ordering key: the value of an entry's KEYFIELD. With KEYFIELD, the group's cursor
//! moves when an entry is *admitted* to the queue of its key, and the entry becomes pending only when it is
//! delivered.
//!
//! `keys` tracks the entries and picks the next one, and `admission` finds their keys. `rates` handles everything
//! that depends on time, `group` connects flow control to the pending list, and `records` serializes it.

mod admission;
mod group;
mod keys;
mod rates;
mod records;
mod report;

pub(crate) use admission::{key_of, shortened};
pub(crate) use keys::KeyState;
pub(crate) use records::{FlowPosition, flow_changes};
pub use report::FlowStats;

use crate::command::{FlowState, Limits};
use crate::containers::{CowMap, TupleSet};

/// The key number of an entry whose fields have not been read. It has no [`KeyState`].
const UNKNOWN: u64 = 0;

/// The stage of an unfinished entry. The numbers are stored, and must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Not delivered yet.
    Queued = 0,
    InFlight = 1,
    /// Released: waiting for its retry, or out of attempts.
    Released = 2,
    /// Its retry is due, but waits for its key.
    Parked = 3,
    /// Dead-lettered under ONDEAD PAUSE. The entry is no longer pending, but blocks its key until it is replayed or
    /// the key is resumed.
    Dead = 4,
}

const STAGES: [Stage; 5] = [Stage::Queued, Stage::InFlight, Stage::Released, Stage::Parked, Stage::Dead];

/// The key and stage of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Tag {
    key: u64,
    stage: Stage,
}

impl Tag {
    fn encode(self) -> u64 {
        self.key << 3 | self.stage as u64
    }

    fn decode(number: u64) -> Option<Tag> {
        Some(Tag { key: number >> 3, stage: *STAGES.get(number as usize & 7)? })
    }
}

/// The flow control state of a group. It exists while the group has limits, a pause or queued entries.
#[derive(Clone, Default)]
pub(crate) struct Flow {
    pub(crate) state: FlowState,
    keys: CowMap<u64, KeyState>,
    /// The ID and tag of each queued entry. If KEYFIELD is removed, these entries stay queued, with an unknown key.
    queued: TupleSet,
    /// The ID and tag of each entry in any other stage. Empty without KEYFIELD.
    started: TupleSet,
    /// The deliveries within the window of RATE, as (time, 0, count).
    group_usage: TupleSet,
    /// The deliveries within the window of KEYRATE, as (time, key, count).
    key_usage: TupleSet,

    // The remaining fields are derived, and not stored.
    /// All tracked entries, as (tag, ID).
    by_tag: TupleSet,
    /// Finds a key by its name, as (hash of the name, key, 0).
    by_name: TupleSet,
    /// The keys that can deliver an entry now, ordered by [`KeyState::rank`].
    ready: TupleSet,
    /// The keys that XGROUP PAUSE has paused, as (end of the pause, key, 0).
    pauses: TupleSet,
    /// The total number of deliveries in `group_usage`.
    used: u64,
    /// The number of entries with an unknown key, per stage.
    unknown: [u64; STAGES.len()],
    /// The number of keys that have used up their KEYRATE.
    throttled: u64,
    /// The number of keys that a command or a dead letter has paused.
    paused: u64,
    name_bytes: u64,
}

impl Flow {
    pub(crate) fn is_keyed(&self) -> bool {
        self.state.limits.key_field.is_some()
    }

    fn is_unused(&self) -> bool {
        self.state.limits == Limits::default() && self.state.paused_until_ms == 0 && self.queued.len() == 0
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        const ENTRY: u64 = 16;
        const KEY: u64 = 140;
        const USAGE: u64 = 8;
        let usage = self.group_usage.len() + self.key_usage.len();
        let keys = self.keys.len() as u64 * KEY + self.name_bytes;
        size_of::<Flow>() as u64 + self.by_tag.len() * ENTRY + keys + usage * USAGE
    }

    /// Returns the parts that can be large, so that they can be freed incrementally.
    pub(crate) fn into_parts(self) -> (CowMap<u64, KeyState>, [TupleSet; 6]) {
        (self.keys, [self.queued, self.started, self.key_usage, self.by_tag, self.by_name, self.ready])
    }
}
