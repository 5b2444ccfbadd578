//! What the index knows about one entry: its ordering key, its priority level and its stage.

use crate::command::{PRIORITIES, PRIORITY_DEFAULT};
use crate::containers::Tuple;
use weir_types::EntryId;

/// The key number of an entry whose fields have not been read. No key has this number.
pub(super) const UNKNOWN: u64 = 0;
/// Key numbers are below this, so that they fit a [`Tag`].
pub(super) const KEY_END: u64 = 1 << 58;

/// The stage of an unfinished entry. The numbers are stored, and must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Not delivered yet.
    Queued = 0,
    InFlight = 1,
    /// Released: waiting for its retry, or out of attempts.
    Released = 2,
    /// Its retry is due, and waits for its key's turn.
    Parked = 3,
    /// Dead-lettered under ONDEAD PAUSE. The entry is no longer pending, but blocks its key until it is replayed or
    /// the key is resumed.
    Dead = 4,
}

pub(super) const STAGES: [Stage; 5] =
    [Stage::Queued, Stage::InFlight, Stage::Released, Stage::Parked, Stage::Dead];

/// A priority level, counted from 0. A lower level is more urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Level(u8);

impl Level {
    pub(super) const DEFAULT: Level = Level(PRIORITY_DEFAULT - 1);
    pub(super) const ALL: [Level; PRIORITIES] = [Level(0), Level(1), Level(2), Level(3), Level(4)];

    /// Converts a priority as users write it, from 1.
    pub(super) fn of_priority(priority: u8) -> Option<Level> {
        Level::ALL.get(usize::from(priority.checked_sub(1)?)).copied()
    }

    pub(super) fn priority(self) -> u8 {
        self.0 + 1
    }

    pub(super) fn index(self) -> usize {
        self.0.into()
    }
}

/// The lane and the stage of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tag {
    pub(super) key: u64,
    pub(super) level: Level,
    pub(super) stage: Stage,
}

impl Tag {
    /// The tag of an entry whose fields have not been read.
    pub(super) const fn unknown(stage: Stage) -> Tag {
        Tag { key: UNKNOWN, level: Level::DEFAULT, stage }
    }

    /// The number that stands for the tag in the tables. It is part of format level 8.
    pub(super) fn encode(self) -> u64 {
        self.key << 6 | (self.stage as u64) << 3 | u64::from(self.level.0)
    }

    /// The row of an entry with this tag in [`super::Flow::by_tag`].
    pub(super) fn row(self, id: EntryId) -> Tuple {
        [self.encode(), id.ms, id.seq]
    }

    /// The row of an entry with this tag in the tables by ID.
    pub(super) fn row_by_id(self, id: EntryId) -> Tuple {
        [id.ms, id.seq, self.encode()]
    }

    /// The tag of the same lane for an entry in flight.
    pub(super) fn in_flight(self) -> Tag {
        Tag { stage: Stage::InFlight, ..self }
    }

    /// Whether the encoded tag `number` is that of a queued entry.
    pub(super) fn is_queued(number: u64) -> bool {
        number >> 3 & 7 == Stage::Queued as u64
    }

    pub(super) fn decode(number: u64) -> Option<Tag> {
        let (stage, level) = (STAGES.get(number as usize >> 3 & 7)?, Level::ALL.get(number as usize & 7)?);
        Some(Tag { key: number >> 6, level: *level, stage: *stage })
    }
}

/// The ID in a row of a table that is sorted by ID.
pub(super) fn id_of([ms, seq, _]: Tuple) -> EntryId {
    EntryId::new(ms, seq)
}
