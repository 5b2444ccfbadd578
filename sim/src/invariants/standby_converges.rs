//! Every operation on a pair ends, and once writes and faults stop, the standby equals the primary.

use std::{collections::BTreeMap, fmt::Debug};

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "standby_converges";

pub(crate) fn check<K: Ord + Debug, V: PartialEq>(
    first: &BTreeMap<K, V>,
    second: &BTreeMap<K, V>,
) -> Result<(), Evidence> {
    match first.keys().chain(second.keys()).find(|key| first.get(key) != second.get(key)) {
        Some(key) => Err(evidence!("{key:?} differs between the clusters")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_and_an_extra_key_are_seen() {
        let keys = BTreeMap::from([("a", 1)]);
        assert_eq!(check(&keys, &keys), Ok(()));
        assert!(check(&keys, &BTreeMap::from([("a", 2)])).is_err());
        assert!(check(&keys, &BTreeMap::from([("a", 1), ("b", 1)])).is_err());
    }
}
