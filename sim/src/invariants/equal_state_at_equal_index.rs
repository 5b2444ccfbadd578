//! Replicas that applied the same index have the same state.

use std::collections::BTreeMap;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "equal_state_at_equal_index";

/// The first state hash that was seen for each shard and applied index, with the name of the node that had it.
#[derive(Default)]
pub(crate) struct States(BTreeMap<(u32, u64), (u64, String)>);

impl States {
    pub(crate) fn forget(&mut self, shard: u32) {
        self.0.retain(|(of, _), _| *of != shard);
    }

    /// Records the state hash of `node`'s replica. Fails if another hash was seen at the same index.
    pub(crate) fn saw(&mut self, shard: u32, applied: u64, hash: u64, node: &str) -> Result<(), Evidence> {
        let (first, by) = self.0.entry((shard, applied)).or_insert_with(|| (hash, node.to_owned()));
        if *first == hash {
            return Ok(());
        }
        Err(evidence!(
            "shard {shard} at index {applied}: {by} has state {first:016x}, {node} has {hash:016x}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_state_at_the_same_index_is_seen() {
        let mut states = States::default();
        assert!(states.saw(0, 10, 7, "n1").is_ok());
        assert!(states.saw(0, 10, 7, "n2").is_ok());
        assert!(states.saw(0, 11, 8, "n2").is_ok());
        assert!(states.saw(0, 10, 8, "n3").is_err());
    }
}
