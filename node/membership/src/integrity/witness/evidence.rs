//! What one node has seen of another's progress.

use super::history::Mark;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use weir_store::LogPosition;

/// The progress that a node is known to have made. It remains true however late it is delivered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Evidence {
    /// The last synced WAL position that the node reported.
    pub(super) mark: Option<Mark>,
    /// The node's highest acknowledgement in each Raft group, by group number.
    pub(super) acknowledged: BTreeMap<u32, Acknowledgement>,
}

/// The highest log entry that one replica acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Acknowledgement {
    /// The replica's WAL group. A later replica of the same shard on that node starts empty in another WAL
    /// group, so it ignores this acknowledgement.
    pub(super) log: u32,
    term: u64,
    index: u64,
}

impl Acknowledgement {
    pub(super) fn entry(self) -> LogPosition {
        LogPosition::new(self.term, self.index)
    }
}

/// The replica of a group that a peer is known to run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Incarnation {
    /// Its WAL group.
    pub(super) log: u32,
    /// Entries up to this position may have been acknowledged by an earlier replica on the same node.
    pub(super) after: LogPosition,
}

impl Incarnation {
    /// A replica from the creation of the cluster.
    pub(super) fn first(group: u32) -> Self {
        Incarnation { log: group, after: LogPosition::new(0, 0) }
    }
}

impl Evidence {
    /// Records an acknowledgement under the WAL group of `replica`. It may really come from a later replica
    /// on the same node. That is harmless, because the later replica ignores evidence about other WAL groups.
    pub(super) fn record(&mut self, group: u32, replica: Incarnation, entry: LogPosition) {
        let known = self.acknowledged.get(&group).filter(|known| known.log == replica.log);
        if entry > replica.after && known.is_none_or(|known| entry > known.entry()) {
            let LogPosition { term, index } = entry;
            self.acknowledged.insert(group, Acknowledgement { log: replica.log, term, index });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_replica_does_not_inherit_acknowledgements() {
        let mut evidence = Evidence::default();
        let mut record = |replica, index| {
            evidence.record(1, replica, LogPosition::new(2, index));
            (evidence.acknowledged[&1].log, evidence.acknowledged[&1].index)
        };
        assert_eq!(record(Incarnation::first(1), 10), (1, 10));
        assert_eq!(record(Incarnation::first(1), 9), (1, 10));
        let second = Incarnation { log: 77, after: LogPosition::new(2, 12) };
        assert_eq!(record(second, 12), (1, 10), "a late reply of the deleted replica");
        assert_eq!(record(second, 13), (77, 13));
    }
}
