//! Every membership change ends: each group has exactly its planned voters, in a configuration that is not joint.

use std::{collections::BTreeSet, time::Duration};

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "membership_converges";

/// The time that one action of the operator may take after the last fault.
pub(crate) const WITHIN: Duration = Duration::from_secs(15);

/// Checks the voter sets that one replica uses against the voters in the cluster map.
pub(crate) fn check_replica(configs: &[BTreeSet<u64>], goal: &BTreeSet<u64>) -> Result<(), Evidence> {
    match configs {
        [voters] if voters == goal => Ok(()),
        [_, _] => Err(evidence!("is in the joint configuration {configs:?}")),
        _ => Err(evidence!("has the voters {configs:?} instead of {goal:?}")),
    }
}

/// Checks that a group has enough voters, all on nodes that may hold replicas.
pub(crate) fn check_redundancy(
    voters: &BTreeSet<u64>,
    active: &BTreeSet<u64>,
    wanted: usize,
) -> Result<(), Evidence> {
    if voters.len() >= wanted && voters.is_subset(active) {
        return Ok(());
    }
    Err(evidence!("has the voters {voters:?}, but needs {wanted} of {active:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_joint_configuration_and_missing_voters_are_seen() {
        let (old, new) = (BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 4]));
        let joint = [old.clone(), new.clone()];
        assert!(check_replica(&joint[1..], &new).is_ok());
        assert!(check_replica(&joint[..1], &new).is_err());
        assert!(check_replica(&joint, &new).is_err());
        assert!(check_redundancy(&new, &new, 3).is_ok());
        assert!(check_redundancy(&old, &new, 3).is_err());
        assert!(check_redundancy(&BTreeSet::from([1, 2]), &new, 3).is_err());
    }
}
