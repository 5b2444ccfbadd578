//! A node becomes a voter only when it has every entry that was committed before it joined the group.

use std::collections::BTreeMap;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "voters_are_caught_up";

/// The index that each member of one group must reach before it votes.
#[derive(Default)]
pub(crate) struct Targets {
    committed: u64,
    members: BTreeMap<u64, u64>,
}

impl Targets {
    /// Records the leader's members, learners included, and its commit index.
    pub(crate) fn saw(&mut self, members: &[u64], committed: u64) {
        self.members.retain(|node, _| members.contains(node));
        for node in members {
            self.members.entry(*node).or_insert(self.committed);
        }
        self.committed = self.committed.max(committed);
    }

    /// Checks the promotion of `node`, whose log matches the leader's up to `matched`.
    pub(crate) fn check(&self, node: u64, matched: u64) -> Result<(), Evidence> {
        let target = self.members.get(&node).copied().unwrap_or(self.committed);
        if matched >= target {
            return Ok(());
        }
        Err(evidence!(
            "node {node} became a voter at index {matched}, but {target} was committed before it joined"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_early_promotion_is_seen_also_for_a_node_that_returns() {
        let mut targets = Targets::default();
        targets.saw(&[1], 50);
        targets.saw(&[1, 2], 60);
        assert!(targets.check(2, 49).is_err());
        assert!(targets.check(2, 50).is_ok());
        targets.saw(&[1], 90);
        targets.saw(&[1, 2], 91);
        assert!(targets.check(2, 60).is_err());
    }
}
