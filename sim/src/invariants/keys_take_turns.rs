//! No key starves. While a key is ready and has no pending job, no other key is served twice at its priority level, and
//! no key that arrives in a later round goes first. A retry counts as a turn of its key, unless it may have used the turn of
//! a less urgent lane of that key.

use std::collections::BTreeMap;

use weir_checker::history::Id;

use super::{
    Evidence, evidence,
    keyed::{History, Key, Op},
    waits::Wait,
};

pub(crate) const NAME: &str = "keys_take_turns";

pub(crate) fn check(history: &History, waits: &[Wait]) -> Result<(), Evidence> {
    for wait in waits {
        let Some((key, level)) = wait.job.key.zip(wait.job.levels.exact()) else { continue };
        let starved = |ahead: String| {
            evidence!(
                "job {} of key {key} was ready since {}, but {ahead}",
                wait.job.id,
                wait.period.after_ms
            )
        };
        let mut turns = BTreeMap::new();
        for (ms, job) in wait.served.iter().filter(|(_, job)| job.levels.exact() == Some(level)) {
            if job.lender > level && is_retry(history, job.id, *ms) {
                continue;
            }
            if let Some((earlier_ms, earlier)) = turns.insert(job.key, (ms, job.id)) {
                return Err(starved(format!(
                    "key {:?} had two turns: job {earlier} at {earlier_ms}, and job {} at {ms}",
                    job.key, job.id
                )));
            }
            if let Some(new) = job.key.filter(|key| first_use_ms(history, *key) > Some(wait.served[0].0)) {
                return Err(starved(format!("job {} of the new key {new} went first at {ms}", job.id)));
            }
        }
    }
    Ok(())
}

fn is_retry(history: &History, job: Id, delivered_ms: u64) -> bool {
    let mut rows = history.samples.iter().flat_map(|sample| &sample.pending);
    rows.any(|row| row.id == job && row.delivered_ms == Some(delivered_ms) && row.attempt > 1)
}

/// When a key first had a job or a pause.
fn first_use_ms(history: &History, key: Key) -> Option<u64> {
    let jobs = history.jobs.iter().filter(|(_, job)| job.key == Some(key)).map(|(id, _)| id.ms);
    let pauses =
        history.ops.iter().filter(|(_, op)| matches!(op, Op::Pause { key: Some(one), .. } if *one == key));
    jobs.chain(pauses.map(|(ms, _)| *ms)).min()
}

#[cfg(test)]
mod tests {
    use super::{
        super::{
            keyed::Job,
            waits::{self, examples::*},
        },
        *,
    };

    fn passes(history: &History) -> bool {
        check(history, &waits::find(history)).is_ok()
    }

    #[test]
    fn a_second_turn_ahead_of_a_ready_key_is_seen() {
        assert!(passes(&history((Some(0), 3), &[(11, Some(1), 3), (12, Some(2), 3), (13, None, 3)])));
        assert!(!passes(&history((Some(0), 3), &[(11, Some(1), 3), (12, Some(1), 3)])));
        assert!(!passes(&history((Some(0), 3), &[(11, Some(1), 3), (11, Some(1), 3)])), "a retry");
    }

    #[test]
    fn only_a_retry_may_use_the_turn_of_a_less_urgent_lane() {
        for (per_key, attempt, is_excused) in [(2, 2, true), (2, 1, false), (1, 2, false)] {
            let mut history = history((Some(0), 3), &[(11, Some(1), 3), (12, Some(1), 3)]);
            history.jobs.insert(id(14), Job { key: Some(1), priority: Some(4), ..Job::default() });
            history.ops.push((300, Op::Ack(id(14))));
            (history.limits.per_key, history.limits.priority_ratio) = (per_key, Some(2));
            history
                .samples
                .iter_mut()
                .flat_map(|sample| &mut sample.pending)
                .for_each(|row| row.attempt = attempt);
            assert_eq!(passes(&history), is_excused, "{per_key} {attempt}");
        }
    }

    #[test]
    fn a_shortage_of_memory_excuses_only_the_turns_of_earlier_jobs() {
        for (first, may_lose_index, is_excused) in [(8, true, true), (8, false, false), (11, true, false)] {
            let history = history((Some(0), 3), &[(first, Some(1), 3), (first + 1, Some(1), 3)]);
            assert_eq!(passes(&History { may_lose_index, ..history }), is_excused);
        }
    }

    #[test]
    fn a_new_key_that_overtakes_is_seen() {
        assert!(passes(&history((Some(0), 3), &[(11, Some(1), 3), (105, Some(2), 3)])));
        assert!(!passes(&history((Some(0), 3), &[(11, Some(1), 3), (115, Some(2), 3)])));
    }

    #[test]
    fn a_key_may_wait_for_a_reason() {
        let passes_with = |change: fn(&mut History)| {
            let mut history = history((Some(0), 3), &[(11, Some(1), 3), (12, Some(1), 3)]);
            change(&mut history);
            passes(&history)
        };
        assert!(passes_with(|history| history.samples[0].ready_keys.clear()));
        assert!(passes_with(|history| history.samples[0].is_indexing = true));
        assert!(passes_with(|history| history
            .ops
            .insert(2, (100, Op::Pause { key: Some(0), for_ms: None }))));
        assert!(passes_with(|history| history.letters.push((105, id(10)))));
        assert!(
            passes_with(|history| history.ops.retain(|(_, op)| *op != Op::SelectionOn)),
            "format level 7"
        );
        assert!(passes_with(|history| {
            history.limits.priority_ratio = Some(0);
            history.jobs.entry(id(12)).or_default().priority = Some(1);
        }));
    }
}
