//! The counters that a pipeline increments under guards count every job once at each step.

use std::collections::BTreeMap;

use super::{
    Evidence, evidence,
    receipts::{History, STEPS},
};

pub(crate) const NAME: &str = "counters_are_exact";

pub(crate) fn check(history: &History) -> Result<(), Evidence> {
    let (found, mut expected) = (&history.stored.counters, BTreeMap::new());
    for job in &history.jobs {
        (0..STEPS).for_each(|step| *expected.entry((step, job.key)).or_insert(0) += job.number);
    }
    if *found != expected {
        return Err(evidence!("the counters by step and key are {found:?} instead of {expected:?}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{super::receipts::examples::*, *};

    #[test]
    fn a_lost_or_repeated_increment_is_seen() {
        for total in [2, 3, 4] {
            let mut history = finished();
            history.stored.counters.insert((1, 0), total);
            assert_eq!(check(&history).is_ok(), total == 3);
        }
    }
}
