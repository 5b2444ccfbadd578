//! CONSUMERTTL removes every consumer that has stopped reading. [`super::jobs_end_once`] covers its entries.

use std::collections::BTreeSet;

use super::{Evidence, evidence, queue::State};

pub(crate) const NAME: &str = "idle_consumers_are_removed";

/// `stopped` has the consumer names that are no longer in use.
pub(crate) fn check(stopped: &BTreeSet<String>, last: &State) -> Result<(), Evidence> {
    match stopped.intersection(&last.consumers).next() {
        Some(name) => Err(evidence!("consumer {name} still exists long after its last read")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopped_consumer_that_remains_is_seen() {
        let last = State { consumers: ["a".to_owned()].into(), ..State::default() };
        assert!(check(&["b".to_owned()].into(), &last).is_ok());
        assert!(check(&["a".to_owned()].into(), &last).is_err());
    }
}
