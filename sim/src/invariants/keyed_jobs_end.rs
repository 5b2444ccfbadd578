//! Every job of a keyed queue is acknowledged or dead-lettered, and comes back only if it is replayed. That also holds
//! when keys are turned on and off. A job that the filter may have rejected need not end.

use super::{
    Evidence, evidence,
    keyed::{History, Op},
};

pub(crate) const NAME: &str = "keyed_jobs_end";

/// Call once the queue has had time to drain.
pub(crate) fn check(history: &History) -> Result<(), Evidence> {
    let added = history.ops.iter().filter(|(_, op)| matches!(op, Op::Add(_))).count();
    let found = history.jobs.values().filter(|job| job.series.is_none()).count();
    if added != found {
        return Err(evidence!("{added} jobs were added, but the stream had {found}"));
    }
    if let Some(id) = history.unfinished(u64::MAX).next() {
        return Err(evidence!("job {id} was neither acknowledged nor dead-lettered"));
    }
    for &(ms, id) in history.deliveries().iter().chain(&history.letters) {
        let is_replayed = history.times_of(Op::Replay(id)).any(|replay_ms| replay_ms <= ms);
        if let Some(end_ms) = history.ends_of(id).find(|end_ms| *end_ms < ms && !is_replayed) {
            return Err(evidence!("job {id} ended at {end_ms}, but was delivered or dead-lettered at {ms}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{
        super::keyed::{Job, examples::*},
        *,
    };

    /// Job 1 is dead-lettered at 20 ms, and the others are acknowledged.
    fn passes(later: &[(u64, Op)], starts: &[(u64, &[u64])]) -> bool {
        let ops = [&[2, 3, 4].map(|job| (20, Op::Ack(id(job)))), later].concat();
        check(&History { letters: vec![(20, id(1))], ..history(&ops, starts) }).is_ok()
    }

    #[test]
    fn a_lost_unfinished_or_returning_job_is_seen() {
        let replay = (30, Op::Replay(id(1)));
        assert!(passes(&[], &[]) && passes(&[replay, (50, Op::Ack(id(1)))], &[(40, &[1])]));
        assert!(check(&history(&[], &[])).is_err());
        assert!(!passes(&[(30, Op::Add(Job::default()))], &[]));
        assert!(!passes(&[replay], &[]));
        assert!(!passes(&[], &[(40, &[1])]) && !passes(&[], &[(40, &[2])]));
    }
}
