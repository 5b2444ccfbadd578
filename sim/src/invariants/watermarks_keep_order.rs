//! A snapshot covers only applied entries, and in the durability mode `always`, an applied entry is on the disks of a
//! majority. Within one process, a replica's term, snapshot index and applied index never decrease.

use std::collections::BTreeMap;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "watermarks_keep_order";

/// The progress of one replica.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Marks {
    pub(crate) term: u64,
    pub(crate) snapshot: u64,
    pub(crate) applied: u64,
}

/// The last progress of each replica, by node and shard, with the number of the node's process that it was seen in.
#[derive(Default)]
pub(crate) struct Watermarks(BTreeMap<(usize, u32), (u32, Marks)>);

impl Watermarks {
    /// Whether a replica of `shard` was seen on `node`.
    pub(crate) fn has(&self, node: usize, shard: u32) -> bool {
        self.0.contains_key(&(node, shard))
    }

    /// Forgets a deleted replica. If the shard returns to the node, it starts empty.
    pub(crate) fn forget(&mut self, node: usize, shard: u32) {
        self.0.remove(&(node, shard));
    }

    /// Records and checks the progress of the replica of `shard` on `node`. `life` counts the starts of the node's
    /// process.
    pub(crate) fn saw(&mut self, node: usize, life: u32, shard: u32, now: Marks) -> Result<(), Evidence> {
        if now.snapshot > now.applied {
            return Err(evidence!(
                "shard {shard} on n{}: snapshot index {} is ahead of applied index {}",
                node + 1,
                now.snapshot,
                now.applied
            ));
        }
        let before = self.0.insert((node, shard), (life, now));
        let Some((_, before)) = before.filter(|(of, _)| *of == life) else { return Ok(()) };
        let falls = [
            ("term", before.term, now.term),
            ("snapshot", before.snapshot, now.snapshot),
            ("applied index", before.applied, now.applied),
        ];
        match falls.into_iter().find(|(_, before, now)| now < before) {
            Some((what, before, now)) => {
                Err(evidence!("shard {shard} on n{}: its {what} went back from {before} to {now}", node + 1))
            }
            None => Ok(()),
        }
    }
}

/// Checks that `applied`, the highest applied index of any replica of `shard`, is durable on a majority.
///
/// `durable` has the last durable index of each voter. It is `None` for a voter that is down, which may have any entry.
pub(crate) fn check_majority(shard: u32, applied: u64, durable: &[Option<u64>]) -> Result<(), Evidence> {
    let holders = durable.iter().filter(|index| index.is_none_or(|index| index >= applied)).count();
    if 2 * holders > durable.len() {
        return Ok(());
    }
    Err(evidence!("shard {shard}: applied up to {applied}, but the voters' durable indexes are {durable:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_ahead_of_apply_and_a_mark_that_goes_back_are_seen() {
        let marks = |term, snapshot, applied| Marks { term, snapshot, applied };
        let mut seen = Watermarks::default();
        assert!(seen.saw(0, 1, 0, marks(2, 5, 9)).is_ok());
        assert!(seen.saw(0, 1, 0, marks(2, 10, 9)).is_err());
        assert!(seen.saw(1, 1, 0, marks(2, 5, 9)).is_ok());
        assert!(seen.saw(1, 1, 0, marks(2, 5, 8)).is_err());
        // A new process starts from the state of its disk, which may be older.
        assert!(seen.saw(1, 2, 0, marks(2, 0, 0)).is_ok());
        assert!(seen.saw(1, 2, 0, marks(1, 0, 0)).is_err());
    }

    #[test]
    fn what_only_a_minority_has_on_disk_must_not_be_applied() {
        assert!(check_majority(0, 9, &[Some(9), Some(9), Some(4)]).is_ok());
        assert!(check_majority(0, 9, &[Some(9), Some(8), None]).is_ok());
        assert!(check_majority(0, 9, &[Some(9), Some(8), Some(4)]).is_err());
    }
}
