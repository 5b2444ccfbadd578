//! After the faults, every node uses the last value that CONFIG SET on a plain port acknowledged, or a later one.

pub(crate) const NAME: &str = "settings_converge";

/// The setting that the workload changes. Its values only rise.
pub(crate) const SETTING: &str = "slowlog-max-len";

/// `values` has the value in force on each running node.
pub(crate) fn check(acknowledged: u64, values: &[u64]) -> Result<(), String> {
    if values.iter().all(|value| *value >= acknowledged && *value == values[0]) {
        return Ok(());
    }
    Err(format!("{SETTING} was set to {acknowledged}, but the nodes have {values:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_change_and_a_node_that_differs_are_seen() {
        assert!(check(5, &[5, 5]).is_ok() && check(5, &[6, 6]).is_ok());
        assert!(check(5, &[4, 4]).is_err());
        assert!(check(5, &[5, 6]).is_err());
    }
}
