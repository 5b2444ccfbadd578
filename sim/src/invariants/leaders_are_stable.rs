//! Without a fault, the only election is the transfer of a shard to its preferred leader.

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "leaders_are_stable";

#[derive(Debug, Clone, Copy)]
pub(crate) struct Leader {
    pub(crate) node: usize,
    pub(crate) term: u64,
    /// The cluster map prefers this node as the shard's leader.
    pub(crate) preferred: bool,
}

/// Checks an election. `has_fault`: the failover time of the last fault has not passed yet, or the old leader's disk is slow.
pub(crate) fn check(shard: u32, old: Leader, new: Leader, has_fault: bool) -> Result<(), Evidence> {
    if has_fault || (new.preferred && !old.preferred) {
        return Ok(());
    }
    Err(evidence!(
        "shard {shard} went from n{} in term {} to n{} in term {} without a fault",
        old.node + 1,
        old.term,
        new.node + 1,
        new.term
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_without_a_fault_is_seen() {
        let leader = |node, term| Leader { node, term, preferred: node == 0 };
        assert!(check(0, leader(0, 1), leader(1, 2), true).is_ok());
        assert!(check(0, leader(1, 1), leader(0, 2), false).is_ok());
        for (old, new) in [(0, 0), (0, 1), (1, 1), (1, 2)] {
            assert!(check(0, leader(old, 1), leader(new, 2), false).is_err());
        }
    }
}
