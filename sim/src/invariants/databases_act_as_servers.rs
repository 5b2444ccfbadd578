//! Each numbered database behaves as a server of its own: it shares no key with another, and a script that lists its
//! keys is atomic.
//!
//! The workload's sweep script deletes every item that KEYS finds and counts itself. So an item exists exactly until the
//! count changes.

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "databases_act_as_servers";

/// Checks an item that was created after `created` sweeps, and was looked up after `now` sweeps.
pub(crate) fn check_item(item: &str, created: u64, now: u64, exists: bool) -> Result<(), Evidence> {
    match exists {
        _ if now < created => Err(evidence!("the count of sweeps fell from {created} to {now}")),
        false if now == created => Err(evidence!("{item} is gone without a sweep")),
        true if now > created => Err(evidence!("{item} was created before sweep {now}, which missed it")),
        _ => Ok(()),
    }
}

/// Checks a name or value that a client of `database` has read. Each names the database that it was written to.
pub(crate) fn check_origin(database: u8, text: &str) -> Result<(), Evidence> {
    if text.starts_with(&format!("item:{database}:")) {
        return Ok(());
    }
    Err(evidence!("a client of database {database} has read {text:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_missed_and_foreign_items_are_seen() {
        assert!(check_item("i", 3, 3, true).is_ok() && check_item("i", 3, 4, false).is_ok());
        for (now, exists) in [(3, false), (4, true), (2, false)] {
            assert!(check_item("i", 3, now, exists).is_err());
        }
        assert!(check_origin(1, "item:1:7").is_ok());
        assert!(check_origin(1, "item:12:7").is_err());
    }
}
