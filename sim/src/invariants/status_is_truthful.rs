//! `WEIR STATUS` shows which members are down or frozen, and is not healthy if they have replicas. It becomes healthy once
//! the cluster has recovered.

use std::time::Duration;

use weir_admin::Status;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "status_is_truthful";

/// The status must be healthy within this time of the replicas' convergence.
pub(crate) const WITHIN: Duration = Duration::from_secs(15);

/// `was_down` tells whether the node with an address was down or frozen during the whole request.
pub(crate) fn check_green(status: &Status, was_down: impl Fn(&str) -> bool) -> Result<(), Evidence> {
    // The member that has answered is up. If it has just moved to another machine, the map still has its old address.
    for node in status.nodes.iter().filter(|node| node.name != status.reported_by && was_down(&node.address))
    {
        let has_replica =
            status.groups().flat_map(|group| &group.replicas).any(|replica| replica.node == node.name);
        if node.up {
            return Err(evidence!("{} is down, but the status says that it is up", node.name));
        } else if status.healthy && has_replica {
            return Err(evidence!("the status is healthy although {} is down", node.name));
        }
    }
    Ok(())
}

/// Describes a status that is not healthy.
pub(crate) fn describe(status: &Status) -> String {
    format!("the status is not healthy, with the warnings {:?}", status.warnings)
}

#[cfg(test)]
mod tests {
    use weir_admin::{NodeStatus, ReplicaStatus};

    use super::*;

    #[test]
    fn a_member_that_answers_from_a_new_address_is_up() {
        let node =
            NodeStatus { name: "n1".into(), address: "old:7001".into(), up: true, ..NodeStatus::default() };
        let status = |reported_by: &str| Status {
            reported_by: reported_by.into(),
            nodes: vec![node.clone()],
            ..Status::default()
        };
        assert!(check_green(&status("n1"), |_| true).is_ok());
        assert!(check_green(&status("n2"), |_| true).is_err());
    }

    #[test]
    fn a_dead_member_that_is_shown_as_up_or_whose_shard_is_healthy_is_seen() {
        let passes = |healthy, up, replica_on: &str| {
            let node =
                NodeStatus { name: "n1".into(), address: "n1:7001".into(), up, ..NodeStatus::default() };
            let mut status = Status { healthy, nodes: vec![node], ..Status::default() };
            status
                .metadata
                .replicas
                .push(ReplicaStatus { node: replica_on.into(), ..ReplicaStatus::default() });
            check_green(&status, |address| address == "n1:7001").is_ok()
        };
        assert!(passes(false, false, "n1") && passes(true, false, "n2"));
        assert!(!passes(true, false, "n1") && !passes(false, true, "n1"));
    }
}
