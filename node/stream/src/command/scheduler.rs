//! The settings and stored records of a group's scheduler: priorities, filters and turns. The order of variants and
//! fields is part of format level 8.

use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The number of priority levels. Level 1 is the most urgent.
#[doc(hidden)]
pub const PRIORITIES: usize = 5;
/// The level of an entry whose priority field is missing or invalid.
#[doc(hidden)]
pub const PRIORITY_DEFAULT: u8 = 3;
/// The default of PRIORITYRATIO.
#[doc(hidden)]
pub const PRIORITY_RATIO_DEFAULT: u64 = 10;
/// The most patterns in a FILTER.
#[doc(hidden)]
pub const FILTER_PATTERNS_MAX: usize = 64;

/// The options of XGROUP POLICY that select entries by their fields, other than KEYFIELD.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// PRIORITYFIELD.
    pub priority_field: Option<Bytes>,
    /// PRIORITYRATIO. 0 means strict priorities.
    pub priority_ratio: u64,
    /// FILTER.
    pub filter: Option<Filter>,
}

impl Selection {
    /// No priorities and no filter.
    pub const NONE: Selection =
        Selection { priority_field: None, priority_ratio: PRIORITY_RATIO_DEFAULT, filter: None };

    /// Whether it has priorities or a filter.
    pub fn is_active(&self) -> bool {
        self.priority_field.is_some() || self.filter.is_some()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.priority_field.as_ref().map_or(0, Bytes::len) + self.filter.as_ref().map_or(0, Filter::bytes)
    }
}

impl Default for Selection {
    fn default() -> Selection {
        Selection::NONE
    }
}

/// A group gets only the entries whose `field` matches one of `patterns`.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filter {
    pub field: Bytes,
    /// Each is an exact value, or a prefix followed by `*`.
    pub patterns: Vec<Bytes>,
}

impl Filter {
    /// Whether an entry passes if its field has this value.
    pub fn matches(&self, value: &[u8]) -> bool {
        self.patterns.iter().any(|pattern| match pattern.strip_suffix(b"*") {
            Some(prefix) => value.starts_with(prefix),
            None => value == &pattern[..],
        })
    }

    fn bytes(&self) -> usize {
        self.field.len()
            + self.patterns.iter().map(|pattern| size_of::<Bytes>() + pattern.len()).sum::<usize>()
    }
}

/// New values for a [`Selection`]. `None` keeps the current value. An empty `priority_field` turns priorities off, and
/// a filter without patterns removes the filter.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SelectionChange {
    pub priority_field: Option<Bytes>,
    pub priority_ratio: Option<u64>,
    pub filter: Option<Filter>,
}

impl SelectionChange {
    pub(crate) fn bytes(&self) -> usize {
        self.priority_field.as_ref().map_or(0, Bytes::len) + self.filter.as_ref().map_or(0, Filter::bytes)
    }
}

/// What an entry's fields mean for one group. `K` is the type of the ordering key.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement<K = Bytes> {
    /// The ordering key, if the group has a KEYFIELD and the entry has that field.
    pub key: Option<K>,
    /// The priority level, from 1.
    pub priority: u8,
    /// Whether the entry passes the group's filter.
    pub matches: bool,
}

impl<K> Placement<K> {
    /// The placement of an entry in a group without priorities or a filter.
    pub fn of_key(key: Option<K>) -> Placement<K> {
        Placement { key, priority: PRIORITY_DEFAULT, matches: true }
    }
}

impl<K: AsRef<[u8]>> Placement<K> {
    pub(crate) fn copied(&self) -> Placement {
        let key = self.key.as_ref().map(|key| Bytes::copy_from_slice(key.as_ref()));
        Placement { key, priority: self.priority, matches: self.matches }
    }
}

/// The settings and counters that format level 8 adds to [`super::FlowState`].
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchedulerState {
    /// The settings.
    pub selection: Selection,
    /// For each priority level, how many of its deliveries have passed over ready work of a lower level since a lower
    /// level last had a delivery.
    pub passed: [u64; PRIORITIES],
    /// The number of entries that the filter has rejected.
    pub filtered: u64,
}

/// An ordering key of a group, from format level 8 on.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyLanes {
    /// See [`super::KeyRecord`] for the first three fields.
    pub number: u64,
    pub name: Option<Bytes>,
    pub paused_until_ms: u64,
    /// One lane for each priority level at which the key has had entries, the most urgent first.
    pub lanes: Vec<LaneRecord>,
}

/// The position of one ordering key within one priority level.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaneRecord {
    /// The priority level, from 1.
    pub priority: u8,
    /// The value of the group's turn counter when the lane was last served, or else created.
    pub turn: u64,
    /// As [`SchedulerState::passed`], for the deliveries that used up a limit of the key.
    pub passed: u16,
}
