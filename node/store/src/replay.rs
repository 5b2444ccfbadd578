//! Rebuilds the state of each group from the records of the WAL.

use std::collections::{BTreeMap, VecDeque};

use crate::group::{Location, Written};
use crate::position::{GroupId, LogPosition};
use crate::record::{FLAG_PURGED, Kind, Record, decode_last, owned, record_bytes};

/// The records have valid checksums, but do not describe a consistent log.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplayError {
    #[error("log index overflow in group {0}")]
    IndexOverflow(GroupId),
    #[error("the segment number is too large")]
    SegmentNumberTooLarge,
    #[error("the file is too large")]
    FileTooLarge,
    #[error("the record is too large")]
    RecordTooLarge,
    #[error("found entry {found} of group {group}, expected entry {expected}")]
    OutOfOrder { group: GroupId, found: u64, expected: u64 },
    /// The state at the head of a segment differs from the result of replaying the earlier segments.
    #[error(
        "group {group} should be at {last:?}, purged up to {purged:?}, but is at {replayed_last:?}, purged up to \
         {replayed_purged:?}"
    )]
    HeadMismatch {
        group: GroupId,
        last: Option<LogPosition>,
        purged: Option<LogPosition>,
        replayed_last: Option<LogPosition>,
        replayed_purged: Option<LogPosition>,
    },
    #[error("group {group} cannot have {count} entries")]
    TooManyEntries { group: GroupId, count: u64 },
    #[error(
        "{count} entries of group {group} between {first} and {last} are missing: a segment file was removed"
    )]
    MissingEntries { group: GroupId, count: usize, first: u64, last: u64 },
}

/// Lets [`Error::corrupt`](crate::Error::corrupt) take the error as its description.
impl From<ReplayError> for String {
    fn from(error: ReplayError) -> String {
        error.to_string()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Replay {
    groups: BTreeMap<GroupId, Written>,
    /// Whether the last record marks a clean shutdown.
    pub(crate) clean: bool,
}

impl Replay {
    /// Applies the next record of `segment`.
    pub(crate) fn apply(&mut self, segment: u64, record: &Record<'_>) -> Result<(), ReplayError> {
        self.clean = record.kind == Kind::Closed;
        let id = record.group;
        let index = record.position.index;
        if index == u64::MAX {
            return Err(ReplayError::IndexOverflow(id));
        }
        let location = || -> Result<Location, ReplayError> {
            Ok(Location {
                term: record.position.term,
                segment: u32::try_from(segment).map_err(|_| ReplayError::SegmentNumberTooLarge)?,
                offset: u32::try_from(record.offset).map_err(|_| ReplayError::FileTooLarge)?,
                len: u32::try_from(record.data.len()).map_err(|_| ReplayError::RecordTooLarge)?,
            })
        };
        match record.kind {
            Kind::Closed | Kind::Sealed => {}
            Kind::Entry => {
                let location = location()?;
                let appended = self.groups.entry(id).or_default().append(index, location);
                appended.map_err(|expected| ReplayError::OutOfOrder { group: id, found: index, expected })?;
            }
            Kind::Moved => {
                let location = location()?;
                if let Some(written) = self.groups.get_mut(&id) {
                    written.relocate(index, location);
                }
            }
            Kind::Vote => self.groups.entry(id).or_default().vote = Some(owned(record.data)),
            Kind::Committed => self.groups.entry(id).or_default().committed = Some(owned(record.data)),
            Kind::Truncate => self.groups.entry(id).or_default().truncate(Some(index), |_| {}),
            Kind::TruncateAll => self.groups.entry(id).or_default().truncate(None, |_| {}),
            Kind::Purge => self.groups.entry(id).or_default().purge(record.position, |_| {}),
            Kind::Group => self.head(id, record)?,
        }
        Ok(())
    }

    /// Applies a group's state from the head of a segment. A new group starts from that state, and a known group must
    /// already match it.
    fn head(&mut self, id: GroupId, record: &Record<'_>) -> Result<(), ReplayError> {
        let purged = (record.flags & FLAG_PURGED != 0).then_some(record.position);
        let last = decode_last(record.flags, record.data);
        if let Some(known) = self.groups.get(&id) {
            let index = |position: Option<LogPosition>| position.map(|position| position.index);
            if known.purged != purged || index(known.last) != index(last) {
                return Err(ReplayError::HeadMismatch {
                    group: id,
                    last,
                    purged,
                    replayed_last: known.last,
                    replayed_purged: known.purged,
                });
            }
            return Ok(());
        }
        let first = purged.map_or(record.position.index, |purged| purged.index + 1);
        let next = last
            .map_or(Some(first), |last| last.index.checked_add(1))
            .ok_or(ReplayError::IndexOverflow(id))?;
        // These entries were in segments that have been deleted. Later records must copy, truncate or purge them.
        let unknown = Location { term: 0, segment: 0, offset: 0, len: 0 };
        let too_many = |count: u64| ReplayError::TooManyEntries { group: id, count };
        let count = next.saturating_sub(first);
        let room = usize::try_from(count).map_err(|_| too_many(count))?;
        let mut locations = VecDeque::new();
        locations.try_reserve_exact(room).map_err(|_| too_many(count))?;
        locations.resize(room, unknown);
        self.groups.insert(id, Written { purged, last, vote: None, committed: None, first, locations });
        Ok(())
    }

    /// Returns the state of each group after the last record. Fails if a live entry is in no segment.
    pub(crate) fn finish(mut self) -> Result<BTreeMap<GroupId, Written>, ReplayError> {
        for (id, written) in &mut self.groups {
            let lost: Vec<u64> = written
                .locations
                .iter()
                .enumerate()
                .filter(|(_, location)| location.segment == 0)
                .map(|(i, _)| written.first + i as u64)
                .collect();
            if let (Some(first), Some(last)) = (lost.first(), lost.last()) {
                return Err(ReplayError::MissingEntries {
                    group: *id,
                    count: lost.len(),
                    first: *first,
                    last: *last,
                });
            }
            if let Some(back) = written.locations.back() {
                // The last entry's term may have been unknown when the log was truncated to it.
                written.last =
                    Some(LogPosition::new(back.term, written.first + written.locations.len() as u64 - 1));
            } else {
                written.first = written.next();
            }
        }
        Ok(self.groups)
    }
}

/// Bytes of live records by segment.
pub(crate) fn live_bytes(groups: &BTreeMap<GroupId, Written>) -> BTreeMap<u64, u64> {
    let mut live = BTreeMap::new();
    for location in groups.values().flat_map(|written| &written.locations) {
        *live.entry(u64::from(location.segment)).or_default() += record_bytes(location.len as usize) as u64;
    }
    live
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{FLAG_LAST, encode_last};

    /// Replays made-up records, as if their checksums had been verified.
    fn replayed(records: &[(Kind, u64, &[u8])]) -> Result<BTreeMap<GroupId, Written>, ReplayError> {
        let mut replay = Replay::default();
        for (kind, index, data) in records {
            let position = LogPosition::new(1, *index);
            let record =
                Record { kind: *kind, flags: FLAG_LAST, group: GroupId(1), position, data, offset: 64 };
            replay.apply(1, &record)?;
        }
        replay.finish()
    }

    #[test]
    fn an_index_that_would_overflow_is_corruption() {
        assert!(replayed(&[(Kind::Entry, u64::MAX, &[])]).is_err());
        assert!(replayed(&[(Kind::Truncate, u64::MAX, &[])]).is_err());
        for last in [u64::MAX, u64::MAX - 1] {
            let data = encode_last(Some(LogPosition::new(1, last)));
            assert!(replayed(&[(Kind::Group, 0, &data)]).is_err(), "a group that ends at {last}");
        }
    }

    #[test]
    fn a_later_purge_does_not_lower_the_purged_index() {
        let groups = replayed(&[(Kind::Purge, 18, &[]), (Kind::Purge, 0, &[])]).unwrap();
        assert_eq!(groups[&GroupId(1)].purged, Some(LogPosition::new(1, 18)));
    }

    #[test]
    fn a_log_that_was_emptied_continues_after_its_purged_index() {
        let records: [(Kind, u64, &[u8]); 4] = [
            (Kind::Entry, 79, &[]),
            (Kind::Purge, 1, &[]),
            (Kind::TruncateAll, 0, &[]),
            (Kind::Entry, 2, &[]),
        ];
        for count in [3, 4] {
            assert_eq!(replayed(&records[..count]).unwrap()[&GroupId(1)].first, 2);
        }
    }
}
