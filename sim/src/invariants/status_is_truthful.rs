//! `WEIR STATUS` is not healthy while a member is down, and becomes healthy once the cluster has recovered.

use std::time::Duration;

use weir_admin::Status;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "status_is_truthful";

/// The status must be healthy within this time of the replicas' convergence.
pub(crate) const WITHIN: Duration = Duration::from_secs(15);

/// `was_down` tells whether the node with an address was down during the whole request.
pub(crate) fn check_green<'a>(
    is_healthy: bool,
    mut addresses: impl Iterator<Item = &'a str>,
    was_down: impl Fn(&str) -> bool,
) -> Result<(), Evidence> {
    match addresses.find(|address| is_healthy && was_down(address)) {
        Some(address) => Err(evidence!("the status is healthy although {address} is down")),
        None => Ok(()),
    }
}

/// Describes a status that is not healthy.
pub(crate) fn describe(status: &Status) -> String {
    format!("the status is not healthy, with the warnings {:?}", status.warnings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_healthy_status_with_a_dead_member_is_seen() {
        let check = |is_healthy, down| check_green(is_healthy, ["n1", "n2"].into_iter(), |node| node == down);
        assert!(check(true, "n3").is_ok() && check(false, "n2").is_ok() && check(true, "n2").is_err());
    }
}
