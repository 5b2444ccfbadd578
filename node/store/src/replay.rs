//! From records back to the groups' states.

use std::collections::{BTreeMap, VecDeque};

use crate::group::{Location, Written};
use crate::position::{GroupId, LogPosition};
use crate::record::{FLAG_PURGED, Kind, Record, decode_last, owned, record_bytes};

#[derive(Debug, Default)]
pub(crate) struct Replay {
    groups: BTreeMap<GroupId, Written>,
    /// Whether the last thing that happened was an orderly end.
    pub(crate) clean: bool,
}

impl Replay {
    /// Applies the next record of `segment`. `Err` says what does not fit.
    pub(crate) fn apply(&mut self, segment: u64, record: &Record<'_>) -> Result<(), String> {
        self.clean = record.kind == Kind::Closed;
        let id = record.group;
        let index = record.position.index;
        if index == u64::MAX {
            return Err(no_next(id));
        }
        let location = || -> Result<Location, String> {
            Ok(Location {
                term: record.position.term,
                segment: u32::try_from(segment).map_err(|_| "the segment number is too large".to_owned())?,
                offset: u32::try_from(record.offset).map_err(|_| "the file is too large".to_owned())?,
                len: u32::try_from(record.data.len()).map_err(|_| "the record is too large".to_owned())?,
            })
        };
        match record.kind {
            Kind::Closed | Kind::Sealed => {}
            Kind::Entry => {
                let location = location()?;
                let appended = self.groups.entry(id).or_default().append(index, location);
                appended.map_err(|expected| {
                    format!("found entry {index} of group {id}, expected entry {expected}")
                })?;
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

    /// The state of a group at the head of a segment: the start for one not seen before, else a check.
    fn head(&mut self, id: GroupId, record: &Record<'_>) -> Result<(), String> {
        let purged = (record.flags & FLAG_PURGED != 0).then_some(record.position);
        let last = decode_last(record.flags, record.data);
        if let Some(known) = self.groups.get(&id) {
            let index = |position: Option<LogPosition>| position.map(|position| position.index);
            if known.purged != purged || index(known.last) != index(last) {
                return Err(format!(
                    "group {id} should be at {last:?}, purged up to {purged:?}, but is at {:?}, purged up to {:?}",
                    known.last, known.purged
                ));
            }
            return Ok(());
        }
        let first = purged.map_or(record.position.index, |purged| purged.index + 1);
        let next = last.map_or(Some(first), |last| last.index.checked_add(1)).ok_or_else(|| no_next(id))?;
        // These entries are in segments that are gone: copies have to follow, or a cut or purge of them.
        let unknown = Location { term: 0, segment: 0, offset: 0, len: 0 };
        let too_many = |count: u64| format!("group {id} cannot have {count} entries");
        let count = next.saturating_sub(first);
        let room = usize::try_from(count).map_err(|_| too_many(count))?;
        let mut locations = VecDeque::new();
        locations.try_reserve_exact(room).map_err(|_| too_many(count))?;
        locations.resize(room, unknown);
        self.groups.insert(id, Written { purged, last, vote: None, committed: None, first, locations });
        Ok(())
    }

    /// The groups, once all records are applied. `Err` says which entries are nowhere.
    pub(crate) fn finish(mut self) -> Result<BTreeMap<GroupId, Written>, String> {
        for (id, written) in &mut self.groups {
            let lost: Vec<u64> = written
                .locations
                .iter()
                .enumerate()
                .filter(|(_, location)| location.segment == 0)
                .map(|(i, _)| written.first + i as u64)
                .collect();
            if let (Some(first), Some(last)) = (lost.first(), lost.last()) {
                return Err(format!(
                    "{} entries of group {id} between {first} and {last} are missing: a segment file was removed",
                    lost.len()
                ));
            }
            if let Some(back) = written.locations.back() {
                // Its term may have been unknown when the log was cut to it.
                written.last =
                    Some(LogPosition::new(back.term, written.first + written.locations.len() as u64 - 1));
            } else {
                written.first = written.next();
            }
        }
        Ok(self.groups)
    }
}

fn no_next(id: GroupId) -> String {
    format!("log index overflow in group {id}")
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

    /// Records that no writer writes, with checksums that are right.
    fn replayed(records: &[(Kind, u64, &[u8])]) -> Result<BTreeMap<GroupId, Written>, String> {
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
    fn an_index_that_nothing_can_follow_is_damage() {
        assert!(replayed(&[(Kind::Entry, u64::MAX, &[])]).is_err());
        assert!(replayed(&[(Kind::Truncate, u64::MAX, &[])]).is_err());
        for last in [u64::MAX, u64::MAX - 1] {
            let data = encode_last(Some(LogPosition::new(1, last)));
            assert!(replayed(&[(Kind::Group, 0, &data)]).is_err(), "a group that ends at {last}");
        }
    }

    #[test]
    fn what_is_purged_stays_purged() {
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
