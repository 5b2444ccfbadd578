//! The settings and stored records of ordering keys, rates, pauses and recurring timers. The order of
//! variants and fields is part of format level 7.

use super::{DeferredRecord, Format, KeyLanes, SchedulerState};
use alloc::{boxed::Box, string::String, vec::Vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use weir_types::EntryId;

/// The largest PERKEY, and the largest count of a rate.
pub const LIMIT_MAX: u64 = 1_000_000_000;

/// At most `count` deliveries in any `window_ms`. The default is no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the type's comment describes its fields")]
pub struct Rate {
    pub count: u64,
    pub window_ms: u64,
}

/// The options of XGROUP POLICY that decide which entries may be delivered next.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// KEYFIELD. Without it, only `rate` can be set.
    pub key_field: Option<Bytes>,
    /// PERKEY.
    pub per_key: u64,
    /// ONDEAD PAUSE.
    pub pause_on_dead: bool,
    /// RATE.
    pub rate: Rate,
    /// KEYRATE.
    pub key_rate: Rate,
}

/// New values for [`Limits`]. `None` keeps the current value, and an empty `key_field` turns ordering keys
/// off.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of `Limits`")]
pub struct LimitsChange {
    pub key_field: Option<Bytes>,
    pub per_key: Option<u64>,
    pub pause_on_dead: Option<bool>,
    pub rate: Option<Rate>,
    pub key_rate: Option<Rate>,
}

/// When a recurring timer fires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Repeat {
    /// EVERY, in milliseconds.
    Every(u64),
    /// CRON. Apply does not interpret it, because time zone rules differ between builds.
    Cron(Cron),
    /// A series that has or had NOOVERLAP. Needs format level 9.
    #[doc(hidden)]
    Tracked(Box<TrackedSeries>),
}

/// A series that remembers its last entry. The order of fields is part of format level 9.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrackedSeries {
    pub cadence: Cadence,
    /// NOOVERLAP. A REPLACE can turn it off, but the series stays tracked, because the next one may turn it on again.
    pub skips: bool,
    /// The last entry that the series appended.
    pub previous: Option<EntryId>,
    /// The occurrences that it has skipped since.
    pub skipped: u64,
}

/// The times of a series. Unlike a nested [`Repeat`], it cannot make a decoder recurse.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cadence<C = Cron> {
    Every(u64),
    Cron(C),
}

impl Repeat {
    /// The same times with NOOVERLAP.
    #[doc(hidden)]
    pub fn without_overlap(&self) -> Repeat {
        self.with_tracking(true, None, 0)
    }

    #[doc(hidden)]
    pub fn cadence(&self) -> Cadence<&Cron> {
        match self {
            Repeat::Every(ms) => Cadence::Every(*ms),
            Repeat::Cron(cron) => Cadence::Cron(cron),
            Repeat::Tracked(series) => match &series.cadence {
                Cadence::Every(ms) => Cadence::Every(*ms),
                Cadence::Cron(cron) => Cadence::Cron(cron),
            },
        }
    }

    #[doc(hidden)]
    pub fn tracked(&self) -> Option<&TrackedSeries> {
        if let Repeat::Tracked(series) = self { Some(&**series) } else { None }
    }

    /// Whether it has NOOVERLAP.
    pub(crate) fn skips(&self) -> bool {
        self.tracked().is_some_and(|series| series.skips)
    }

    /// This rule with the last entry of the series that it replaces.
    pub(crate) fn replacing(&self, old: Option<&Repeat>) -> Repeat {
        match old.and_then(Repeat::tracked) {
            Some(old) => self.with_tracking(self.skips(), old.previous, old.skipped),
            None => self.clone(),
        }
    }

    /// Forgets the last entry, unless the series has NOOVERLAP.
    pub(crate) fn drop_unused_tracking(&mut self) {
        if self.tracked().is_some_and(|series| !series.skips) {
            *self = match self.cadence() {
                Cadence::Every(ms) => Repeat::Every(ms),
                Cadence::Cron(cron) => Repeat::Cron(cron.clone()),
            };
        }
    }

    fn with_tracking(&self, skips: bool, previous: Option<EntryId>, skipped: u64) -> Repeat {
        let cadence = match self.cadence() {
            Cadence::Every(ms) => Cadence::Every(ms),
            Cadence::Cron(cron) => Cadence::Cron(cron.clone()),
        };
        Repeat::Tracked(Box::new(TrackedSeries { cadence, skips, previous, skipped }))
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of::<Repeat>()
            + self.tracked().map_or(0, |_| size_of::<TrackedSeries>())
            + if let Cadence::Cron(cron) = self.cadence() {
                cron.expression.len() + cron.zone.len()
            } else {
                0
            }
    }
}

/// A cron expression and the name of its time zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the type's comment describes its fields")]
pub struct Cron {
    pub expression: String,
    pub zone: String,
}

/// A CRON timer that is due. Times are Unix milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Occurrence {
    /// The timer's token.
    pub token: Bytes,
    /// The due time that the leader saw. If apply finds a different one, the timer has already fired or was
    /// replaced.
    pub due_ms: u64,
    /// The rule that the leader saw. If apply finds a different one, the timer was replaced.
    pub cron: Cron,
    /// The next time at which the timer fires. With `None`, it does not fire again.
    pub next_ms: Option<u64>,
}

/// The settings and counters of a group's flow control, without its tables.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowState {
    /// The settings.
    pub limits: Limits,
    /// When the group's pause ends, in Unix milliseconds. 0 without a pause, and `u64::MAX` for one without an end.
    pub paused_until_ms: u64,
    /// A lower bound of the reported `last-delivered-id`, unless an earlier entry is queued.
    pub(crate) delivered_id: EntryId,
    /// Changes each time that KEYFIELD is set, so that an admission prepared for an earlier KEYFIELD is
    /// ignored.
    pub(crate) epoch: u64,
    /// The highest number given to an ordering key so far.
    pub(crate) last_key: u64,
    /// A counter that orders deliveries. It increases with each delivery. Before format level 9, it was also at least
    /// the current time in units of 1/1024 ms.
    pub(crate) turn: u64,
    /// The total of the cluster clock's forward steps. Rates subtract it from the time, so that a step does
    /// not count as elapsed time.
    pub(crate) stepped_ms: u64,
    /// Where the last of those steps ended or, from format level 9 on, the time of a later delivery.
    pub(crate) seen_ms: u64,
}

/// An ordering key of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRecord {
    /// The number that identifies the ordering key in the tables.
    pub number: u64,
    /// The value of the KEYFIELD field. `None` stands for the entries that lack the field.
    pub name: Option<Bytes>,
    /// The value of the group's `turn` counter at the key's last delivery.
    pub served: u64,
    /// As [`FlowState::paused_until_ms`].
    pub paused_until_ms: u64,
}

/// A stored table of a group's flow control. `stream/queue/flow/mod.rs` describes their rows. The tables after
/// `KeyUsage` need format level 8, in which the ranked tables replace `Queued` and `Started`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "see the type's comment")]
pub enum FlowTable {
    Queued,
    Started,
    GroupUsage,
    KeyUsage,
    RankedQueued,
    RankedStarted,
    Grace,
    /// Needs format level 10.
    HashedUsage,
}

/// A part of a group's flow control, or a change to it, in a snapshot or fragment. Records appear in this
/// order: the state, the scheduler, removed rows, keys or lanes, added rows, removed keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant's comment describes its fields")]
pub enum FlowRecord {
    /// Creates or updates the flow control. `cursor` is the last admitted entry, and `entries_read` counts
    /// the entries up to that one.
    State { state: Box<FlowState>, cursor: EntryId, entries_read: Option<u64> },
    /// Adds or replaces ordering keys.
    Keys(Vec<KeyRecord>),
    /// Removes and adds rows, which are packed as in `containers/tuple_set.rs`.
    Rows { table: FlowTable, removed: Bytes, added: Bytes },
    /// Removes ordering keys by number.
    RemoveKeys(Vec<u64>),
    /// Removes the group's flow control entirely.
    Remove,
    /// Switches the flow control to the scheduler of format level 8, or updates that.
    Scheduler(Box<SchedulerState>),
    /// Replaces `Keys` from format level 8 on.
    Lanes(Vec<KeyLanes>),
    /// The entries that wait outside the index. Needs format level 9.
    #[doc(hidden)]
    Deferred(DeferredRecord),
}

impl FlowRecord {
    pub(crate) fn format(&self) -> Format {
        match self {
            FlowRecord::Scheduler(_)
            | FlowRecord::Lanes(_)
            | FlowRecord::Rows {
                table: FlowTable::RankedQueued | FlowTable::RankedStarted | FlowTable::Grace,
                ..
            } => Format::Level8,
            FlowRecord::Deferred(_) => Format::Level9,
            FlowRecord::Rows { table: FlowTable::HashedUsage, .. } => Format::Level10,
            _ => Format::Corrections,
        }
    }

    /// About how many elements it has, and their bytes.
    pub(crate) fn size(&self) -> (usize, usize) {
        match self {
            FlowRecord::State { state, .. } => (1, state.limits.key_field.as_ref().map_or(0, Bytes::len)),
            FlowRecord::Keys(keys) => {
                (keys.len(), keys.iter().flat_map(|key| &key.name).map(Bytes::len).sum())
            }
            FlowRecord::Rows { removed, added, .. } => ((removed.len() + added.len()) / 4, 0),
            FlowRecord::RemoveKeys(numbers) => (numbers.len(), 0),
            FlowRecord::Remove => (0, 0),
            FlowRecord::Deferred(record) => record.size(),
            FlowRecord::Scheduler(state) => (1, state.selection.bytes()),
            FlowRecord::Lanes(keys) => (
                keys.iter().map(|key| key.lanes.len()).sum(),
                keys.iter().flat_map(|key| &key.name).map(Bytes::len).sum(),
            ),
        }
    }
}
