//! A group is initialized once, and every leader continues the log that earlier leaders committed.

use std::collections::{BTreeMap, BTreeSet};

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "one_history_per_group";

/// What the replicas of one group have shown.
#[derive(Default)]
pub(crate) struct Lineage {
    /// The voter sets of each membership entry, by term and index.
    configs: BTreeMap<(u64, u64), Vec<BTreeSet<u64>>>,
    /// The highest commit index of each term's leader.
    committed: BTreeMap<u64, u64>,
}

impl Lineage {
    /// Records a replica's newest membership entry.
    pub(crate) fn saw_config(
        &mut self,
        term: u64,
        index: u64,
        configs: &[BTreeSet<u64>],
    ) -> Result<(), Evidence> {
        let known = self.configs.entry((term, index)).or_insert_with(|| configs.to_vec());
        if known == configs {
            return Ok(());
        }
        Err(evidence!(
            "has the voters {configs:?} at index {index} of term {term}, where another replica had {known:?}"
        ))
    }

    /// Records the log of a leader.
    pub(crate) fn saw_leader(&mut self, term: u64, last: u64, committed: u64) -> Result<(), Evidence> {
        self.committed.insert(term, committed);
        match self.committed.range(..term).find(|(_, index)| **index > last) {
            Some((earlier, index)) => Err(evidence!(
                "leads term {term} with a log that ends at {last}, but term {earlier} committed {index}"
            )),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_initialization_and_a_leader_without_committed_entries_are_seen() {
        let mut lineage = Lineage::default();
        assert!(lineage.saw_config(0, 0, &[[1, 2, 3].into()]).is_ok());
        assert!(lineage.saw_config(1, 9, &[[1, 2, 4].into()]).is_ok());
        assert!(lineage.saw_config(0, 0, &[[1, 2, 4].into()]).is_err());
        assert!(lineage.saw_leader(2, 40, 38).is_ok());
        assert!(lineage.saw_leader(1, 20, 20).is_ok());
        assert!(lineage.saw_leader(3, 37, 0).is_err());
    }
}
