//! A primary and its standby never both have a shard that takes writes, except after a forced promotion.

use std::collections::BTreeMap;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "one_primary_at_a_time";

/// For each cluster and group: the highest index that a replica has applied, and whether it took writes there.
#[derive(Debug, Default)]
pub(crate) struct Writable([BTreeMap<u32, (u64, bool)>; 2]);

impl Writable {
    pub(crate) fn saw(&mut self, side: usize, group: u32, applied: u64, takes_writes: bool) {
        let known = self.0[side].entry(group).or_default();
        *known = if applied > known.0 { (applied, takes_writes) } else { *known };
    }

    /// The logs of `side` go back to earlier indexes.
    pub(crate) fn forget(&mut self, side: usize) {
        self.0[side].clear();
    }

    pub(crate) fn on(&self, side: usize) -> Option<u32> {
        self.0[side].iter().find(|(_, (_, takes_writes))| *takes_writes).map(|(group, _)| *group)
    }

    pub(crate) fn check(&self) -> Result<(), Evidence> {
        match (self.on(0), self.on(1)) {
            (Some(first), Some(second)) => {
                Err(evidence!("groups {first} and {second} take writes, one in each cluster"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_writable_clusters_are_seen() {
        let mut writable = Writable::default();
        writable.saw(0, 0, 5, false);
        writable.saw(0, 0, 4, true);
        writable.saw(1, 1000, 9, true);
        assert_eq!(writable.check(), Ok(()), "a replica that lags commits nothing");
        writable.saw(0, 0, 6, true);
        assert!(writable.check().is_err());
    }
}
