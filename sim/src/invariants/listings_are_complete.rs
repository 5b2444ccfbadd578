//! On the plain port, `KEYS`, `SCAN` and `DBSIZE` include every key that existed throughout, also while slots move.

use std::collections::BTreeSet;

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "listings_are_complete";

/// `stored` are the keys that were acknowledged before the listing began. Only `SCAN` may list a key twice.
pub(crate) fn check(command: &str, stored: &BTreeSet<String>, listed: &[String]) -> Result<(), Evidence> {
    let distinct: BTreeSet<&String> = listed.iter().collect();
    match stored.iter().find(|key| !distinct.contains(key)) {
        Some(key) => Err(evidence!("{command} missed {key}")),
        None if command != "SCAN" && distinct.len() < listed.len() => {
            Err(evidence!("{command} listed a key twice"))
        }
        None => Ok(()),
    }
}

/// Only a lower bound, because other clients add and delete keys.
pub(crate) fn check_count(stored: usize, count: u64) -> Result<(), Evidence> {
    if count < stored as u64 {
        Err(evidence!("DBSIZE returned {count}, but {stored} keys exist"))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missed_key_a_repeated_key_and_a_low_count_are_seen() {
        let stored = BTreeSet::from(["a".to_owned()]);
        let passes = |command, listed: [&str; 2]| check(command, &stored, &listed.map(str::to_owned)).is_ok();
        assert!(passes("KEYS", ["a", "b"]) && passes("SCAN", ["a", "a"]));
        assert!(!passes("SCAN", ["b", "c"]) && !passes("KEYS", ["a", "a"]));
        assert!(check_count(2, 2).is_ok() && check_count(2, 1).is_err());
    }
}
