//! Every job of a pipeline commits once at each step, and appears once among the outputs.

use super::{Evidence, evidence, receipts::History};

pub(crate) const NAME: &str = "outputs_appear_once";

/// Call once the pipeline has had time to drain.
pub(crate) fn check(history: &History) -> Result<(), Evidence> {
    for (place, jobs) in history.effects() {
        for job in history.jobs.iter().chain(&jobs) {
            let times = jobs.iter().filter(|other| *other == job).count();
            let expected = usize::from(history.jobs.contains(job));
            if times != expected {
                return Err(evidence!("{job:?} appears {times} times in {place} instead of {expected}"));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{
        super::receipts::{Stored, examples::*},
        *,
    };

    fn passes(change: fn(&mut Stored)) -> bool {
        let mut history = finished();
        change(&mut history.stored);
        check(&history).is_ok()
    }

    #[test]
    fn a_lost_repeated_or_invented_output_is_seen() {
        assert!(passes(|_| {}));
        assert!(!passes(|stored| stored.outputs.truncate(1)));
        assert!(!passes(|stored| stored.outputs.push(attempt(2, 0).job)));
        assert!(!passes(|stored| stored.outputs.push(attempt(3, 0).job)));
        assert!(!passes(|stored| stored.journal.push((0, 20))));
    }
}
