//! Turns checksums into a report, and a report into an alarm.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use weir_admin::Alarm;
use weir_cluster::ShardId;
use weir_cluster::map::ClusterMap;
use weir_raft::NodeId;

/// The outcome of one comparison.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) index: u64,
    /// Orders the reports of an idle shard, which have the same index.
    sequence: u64,
    pub(super) voters: BTreeSet<NodeId>,
    pub(super) compared: BTreeSet<NodeId>,
    pub(super) mismatch: Option<Mismatch>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mismatch {
    index: u64,
    suspects: BTreeSet<NodeId>,
    /// A majority agreed on another checksum. Otherwise any of the suspects may be right.
    outvoted: bool,
}

impl Report {
    /// Builds the report of one comparison. A suspect from the `previous` report is cleared only when it
    /// agrees with a majority or has left the shard.
    pub(super) fn new(
        index: u64,
        voters: BTreeSet<NodeId>,
        checksums: &BTreeMap<NodeId, u64>,
        previous: Option<Report>,
    ) -> Report {
        let sequence = previous.as_ref().map_or(0, |previous| previous.sequence + 1);
        let compared: BTreeSet<NodeId> = checksums.keys().copied().collect();
        let count = |checksum: &u64| checksums.values().filter(|other| *other == checksum).count();
        let majority = checksums.values().find(|checksum| count(checksum) * 2 > voters.len());
        let open = if majority.is_some() { &voters - &compared } else { voters.clone() };
        let earlier = previous
            .and_then(|previous| previous.mismatch)
            .map(|earlier| Mismatch { suspects: &earlier.suspects & &open, ..earlier })
            .filter(|earlier| !earlier.suspects.is_empty());

        let explained = |node| earlier.as_ref().is_some_and(|m| m.outvoted && m.suspects.contains(node));
        let distinct: BTreeSet<u64> =
            checksums.iter().filter(|(node, _)| !explained(*node)).map(|(_, checksum)| *checksum).collect();
        let mismatch = if distinct.len() > 1 {
            let differing = compared.iter().filter(|node| checksums.get(node) != majority);
            Some(Mismatch {
                index,
                suspects: differing.chain(earlier.iter().flat_map(|m| &m.suspects)).copied().collect(),
                outvoted: majority.is_some() && earlier.as_ref().is_none_or(|m| m.outvoted),
            })
        } else {
            earlier
        };
        Report { index, sequence, voters, compared, mismatch }
    }

    /// Higher for later reports.
    pub(super) fn order(&self) -> (u64, u64) {
        (self.index, self.sequence)
    }

    /// The alarm about the suspects that still hold a replica.
    pub(super) fn alarm(&self, shard: ShardId, map: &ClusterMap) -> Option<Alarm> {
        let Mismatch { index, suspects, outvoted } = self.mismatch.as_ref()?;
        let remaining = suspects.iter().filter(|node| map.holds(**node, shard.group()));
        let nodes: Vec<String> = remaining.map(|node| map.name_of(*node)).collect();
        let (first, names) = (nodes.first()?, nodes.join(", "));
        let finding = if *outvoted {
            format!(
                "the data on {names} differs from the majority. Stop {first}, move its data directory aside and \
                 start it with --replace"
            )
        } else {
            format!("no majority confirms the data on {names}. Start every replica and run `weir verify`")
        };
        let message = format!(
            "checksum mismatch in shard {} at log index {index}: {finding}; see docs/failures.md",
            shard.0
        );
        Some(Alarm { shard: shard.0, index: *index, nodes, message })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The suspects after these rounds among nodes 1 to 3, and whether they were outvoted. 0 is no reply.
    fn after(rounds: &[[u64; 3]]) -> Option<(Vec<NodeId>, bool)> {
        let last = rounds.iter().fold(None, |previous, round| {
            let checksums = (1..).zip(*round).filter(|(_, checksum)| *checksum != 0).collect();
            Some(Report::new(5, [1, 2, 3].into(), &checksums, previous))
        });
        last?.mismatch.map(|mismatch| (mismatch.suspects.into_iter().collect(), mismatch.outvoted))
    }

    #[test]
    fn only_a_majority_identifies_the_wrong_replica() {
        assert_eq!(after(&[[7, 7, 7]]), None);
        assert_eq!(after(&[[7, 0, 0]]), None);
        assert_eq!(after(&[[8, 7, 7]]), Some((vec![1], true)));
        assert_eq!(after(&[[8, 7, 0]]), Some((vec![1, 2], false)));
        assert_eq!(after(&[[7, 8, 9]]), Some((vec![1, 2, 3], false)));
        assert_eq!(after(&[[8, 7, 0], [8, 7, 7]]), Some((vec![1], true)));
    }

    #[test]
    fn a_suspect_stays_until_it_agrees_with_a_majority_or_leaves() {
        for incomplete in [[0, 7, 7], [8, 7, 0], [8, 0, 0]] {
            assert_eq!(after(&[[8, 7, 7], incomplete]), Some((vec![1], true)));
        }
        assert_eq!(after(&[[8, 7, 7], [7, 7, 0]]), None);
        let first = Report::new(5, [1, 2, 3].into(), &[(1, 8), (2, 7), (3, 7)].into(), None);
        assert_eq!(Report::new(6, [2, 3, 4].into(), &[(2, 7)].into(), Some(first)).mismatch, None);
    }
}
