//! Background checksums raise no alarm, and a node with an intact directory is never fenced as rolled back.

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "no_false_alarms";

/// `tampered`: the node's directory was restored from a copy or damaged.
pub(crate) fn check(node: &str, alarm: bool, fence: Option<&str>, tampered: bool) -> Result<(), Evidence> {
    match fence {
        _ if alarm => Err(evidence!("{node} reports that the checksums of replicas differ")),
        Some(evidence) if !tampered => Err(evidence!("{node} was fenced without a rollback: {evidence}")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_and_a_fence_without_a_rollback_are_seen() {
        assert!(check("n1", false, None, false).is_ok());
        assert!(check("n1", false, Some("n2 saw more"), true).is_ok());
        assert!(check("n1", false, Some("n2 saw more"), false).is_err());
        assert!(check("n1", true, None, true).is_err());
    }
}
