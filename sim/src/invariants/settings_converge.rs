//! After the faults, all nodes use the last value that CONFIG SET on a plain port acknowledged, or one whose outcome is
//! unknown. Every shard uses the block limits with which the cluster was created.

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "settings_converge";

/// The setting that the workload changes.
pub(crate) const SETTING: &str = "slowlog-max-len";

/// What the client knows of its changes.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) acknowledged: Option<u64>,
    /// These may take effect at any time, also after a later change.
    pub(crate) unknown: Vec<u64>,
}

/// `values` has the value in force on each running node.
pub(crate) fn check(changes: &Changes, values: &[u64]) -> Result<(), Evidence> {
    let allowed = |value: &u64| {
        changes.acknowledged.is_none_or(|last| last == *value) || changes.unknown.contains(value)
    };
    if values.iter().all(|value| allowed(value) && *value == values[0]) {
        return Ok(());
    }
    Err(evidence!("the nodes have {SETTING} {values:?} after {changes:?}"))
}

/// The limits are those on a block's entries and bytes.
pub(crate) fn check_block_limits(shard: u32, used: [u32; 2], configured: [u32; 2]) -> Result<(), Evidence> {
    if used == configured {
        return Ok(());
    }
    Err(evidence!("shard {shard} has the block limits {used:?} instead of {configured:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_with_other_block_limits_is_seen() {
        assert!(
            check_block_limits(0, [2, 99], [2, 99]).is_ok()
                && check_block_limits(0, [100, 99], [2, 99]).is_err()
        );
    }

    #[test]
    fn a_lost_change_and_a_node_that_differs_are_seen() {
        let changes = Changes { acknowledged: Some(5), unknown: vec![3] };
        assert!(check(&changes, &[5, 5]).is_ok() && check(&changes, &[3, 3]).is_ok());
        assert!(check(&changes, &[4, 4]).is_err());
        assert!(check(&changes, &[5, 3]).is_err());
    }
}
