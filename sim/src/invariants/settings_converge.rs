//! After the faults, all nodes use the last value that CONFIG SET on a plain port acknowledged, or one whose outcome is
//! unknown.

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_change_and_a_node_that_differs_are_seen() {
        let changes = Changes { acknowledged: Some(5), unknown: vec![3] };
        assert!(check(&changes, &[5, 5]).is_ok() && check(&changes, &[3, 3]).is_ok());
        assert!(check(&changes, &[4, 4]).is_err());
        assert!(check(&changes, &[5, 3]).is_err());
    }
}
