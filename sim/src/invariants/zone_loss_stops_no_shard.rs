//! With three zones, every group keeps a majority when one zone is lost, and every shard accepts a write.

use std::time::Duration;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "zone_loss_stops_no_shard";

/// The time for the failover and for a client to find each new leader.
pub(crate) const WITHIN: Duration = Duration::from_secs(8);

/// Checks the zones of one group's voters.
pub(crate) fn check(group: u32, zones: &[&str]) -> Result<(), Evidence> {
    match zones.iter().find(|zone| 2 * zones.iter().filter(|other| other == zone).count() >= zones.len()) {
        Some(zone) => {
            Err(evidence!("group {group} has no majority without zone {zone}: its voters are in {zones:?}"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_that_depends_on_one_zone_is_seen() {
        assert!(check(1, &["a", "b", "c"]).is_ok());
        assert!(check(1, &["a", "a", "b", "b", "c"]).is_ok());
        assert!(check(1, &["a", "b", "b"]).is_err());
        assert!(check(0, &["a", "a", "b", "c"]).is_err());
    }
}
