//! Flow control of a group: order per key, fairness, rates and pauses. Format level 7; see ADR 0044.
//!
//! With KEYFIELD, the group's cursor moves when an entry is *admitted* to the queue of its key, and a pending row begins
//! only at delivery. `keys` tracks the entries and picks the next one, `admission` gives them their keys, `rates` has
//! all that depends on time, `group` connects them to the pending list, and `records` stores them.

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

/// Where an unfinished entry is. The numbers are permanent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Not delivered yet.
    Queued = 0,
    InFlight = 1,
    /// In back-off, or exhausted.
    Released = 2,
    /// Its retry is due, but waits for its key.
    Parked = 3,
    /// Dead-lettered under ONDEAD PAUSE. It has no pending row, and holds its key until it is replayed or resumed.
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

/// A group has one while it has limits, a pause or queued entries.
#[derive(Clone, Default)]
pub(crate) struct Flow {
    pub(crate) state: FlowState,
    keys: CowMap<u64, KeyState>,
    /// (ID, tag) of the queued entries. They stay when keys are turned off, with an unknown key.
    queued: TupleSet,
    /// (ID, tag) of the entries in all other stages. Empty without KEYFIELD.
    started: TupleSet,
    /// (time, 0, deliveries) within the window of RATE.
    group_usage: TupleSet,
    /// (time, key, deliveries) within the window of KEYRATE.
    key_usage: TupleSet,

    // The remaining fields are derived, and not stored.
    /// (tag, ID) of all entries.
    by_tag: TupleSet,
    /// (hash of the name, key, 0)
    by_name: TupleSet,
    /// The keys that can start an entry, by [`KeyState::rank`].
    ready: TupleSet,
    /// (end of the pause, key, 0)
    pauses: TupleSet,
    /// The sum of `group_usage`.
    used: u64,
    /// The entries with an unknown key, by stage.
    unknown: [u64; STAGES.len()],
    /// The keys that have used up KEYRATE.
    throttled: u64,
    /// The keys that a command or a dead letter has paused.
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

    /// The parts that can be large.
    pub(crate) fn into_parts(self) -> (CowMap<u64, KeyState>, [TupleSet; 6]) {
        (self.keys, [self.queued, self.started, self.key_usage, self.by_tag, self.by_name, self.ready])
    }
}
