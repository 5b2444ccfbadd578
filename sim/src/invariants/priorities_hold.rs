//! Urgent jobs go first, and less urgent ones get the share that PRIORITYRATIO promises.
//!
//! While a job is ready, at least `ratio` deliveries at its level or above separate any two below it, and a ratio of 0
//! allows none below it. Likewise, a more urgent level has at most `ratio` deliveries before a lower level has one.

use super::{Evidence, evidence, waits::Wait};

pub(crate) const NAME: &str = "priorities_hold";

pub(crate) fn check(waits: &[Wait]) -> Result<(), Evidence> {
    for wait in waits {
        let Some(ratio) = wait.ratio else { continue };
        check_precedence(wait, ratio).and_then(|()| check_share(wait, ratio)).map_err(|text| {
            evidence!(
                "job {} of priority {} was ready from {} to {} with PRIORITYRATIO {ratio}, but {text}",
                wait.job.id,
                wait.job.levels.last,
                wait.period.after_ms,
                wait.period.before_ms
            )
        })?;
    }
    Ok(())
}

fn check_precedence(wait: &Wait, ratio: u64) -> Result<(), Evidence> {
    let level = wait.job.levels.last;
    let lower = wait.served.iter().filter(|(_, job)| job.levels.first > level);
    let lower: Vec<String> = lower.map(|(_, job)| job.id.to_string()).collect();
    let urgent_max = wait.deliveries_max(|levels| levels.first <= level);
    let allowed = urgent_max.checked_div(ratio).map_or(0, |shares| shares + 1);
    if lower.len() as u64 > allowed {
        return Err(evidence!(
            "the less urgent jobs {} went first, and at most {urgent_max} others",
            lower.join(", ")
        ));
    }
    Ok(())
}

fn check_share(wait: &Wait, ratio: u64) -> Result<(), Evidence> {
    for level in (1..wait.job.levels.first).filter(|_| ratio > 0) {
        let served = wait.served.iter().filter(|(_, job)| job.levels.exact() == Some(level)).count();
        let lower_max = wait.turns_below_max(level);
        if served as u64 > ratio * (lower_max + 1) {
            return Err(evidence!(
                "priority {level} had {served} deliveries, and the lower ones at most {lower_max}"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{
        super::{
            keyed::{History, Job, Op},
            waits::{self, examples::*},
        },
        *,
    };

    fn passes_with(ratio: u64, mut history: History) -> bool {
        history.limits.priority_ratio = Some(ratio);
        check(&waits::find(&history)).is_ok()
    }

    /// Jobs without keys and with the priorities `served` go ahead of one with the priority `waiting`.
    fn passes(ratio: u64, waiting: u8, served: &[u8]) -> bool {
        let served: Vec<_> = (11..).zip(served).map(|(job, priority)| (job, None, *priority)).collect();
        passes_with(ratio, history((None, waiting), &served))
    }

    #[test]
    fn a_job_that_overtakes_a_more_urgent_one_is_seen() {
        assert!(passes(0, 2, &[1, 2, 1]) && !passes(0, 2, &[3]));
        assert!(passes(2, 2, &[3, 2, 2, 5]) && !passes(2, 2, &[3, 2, 5]));
        assert!(passes(0, 3, &[9]) && !passes(0, 2, &[9]), "an invalid priority is 3");
    }

    #[test]
    fn a_level_that_starves_is_seen() {
        assert!(passes(2, 5, &[1, 1, 4, 1, 1]) && !passes(2, 5, &[1, 1, 1]));
        assert!(passes(0, 5, &[1, 1, 1]));
    }

    #[test]
    fn a_job_may_go_in_the_turn_of_its_key() {
        assert!(passes_with(0, history((Some(0), 2), &[(11, Some(1), 5), (12, Some(1), 1)])));
        assert!(!passes_with(0, history((Some(0), 2), &[(11, Some(1), 5), (12, Some(2), 1)])));
    }

    #[test]
    fn a_less_urgent_lane_may_lend_its_turn_only_if_its_key_has_several_jobs_in_flight() {
        let passes_with_per_key = |per_key| {
            let mut history = history((None, 5), &[(11, Some(1), 1), (12, None, 1), (13, None, 1)]);
            history.jobs.insert(id(14), Job { key: Some(1), priority: Some(5), ..Job::default() });
            history.ops.push((300, Op::Ack(id(14))));
            history.limits.per_key = per_key;
            passes_with(2, history)
        };
        assert!(passes_with_per_key(2) && !passes_with_per_key(1));
    }

    #[test]
    fn a_job_from_before_the_setting_may_have_the_default_priority() {
        let passes_since = |on_ms| {
            let mut history = history((None, 1), &[(11, None, 3)]);
            history.ops[1] = (on_ms, Op::SelectionOn);
            passes_with(0, history)
        };
        assert!(passes_since(10) && !passes_since(9));
    }
}
