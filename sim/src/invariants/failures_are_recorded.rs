//! The ERROR of a failure reaches the job's next attempt or its dead letter, and the next attempt waits for DELAY.

use super::{
    Evidence, evidence,
    receipts::{FENCES_PER_MS, History},
};

pub(crate) const NAME: &str = "failures_are_recorded";

pub(crate) fn check(history: &History) -> Result<(), Evidence> {
    for (index, request) in history.applied().filter(|(_, request)| request.settlement.error.is_some()) {
        let failure = &request.settlement;
        let due_ms =
            history.commits_of(index).next().zip(failure.delay_ms).map_or(0, |(at_ms, ms)| at_ms + ms);
        // A replay is due at once, and has no error text.
        let is_kept =
            |error: Option<u64>| error == failure.error || history.is_memory_short && error.is_none();
        let is_dead = |job| history.letters.iter().any(|(dead, error)| *dead == job && is_kept(*error));
        for failed in failure.attempts.iter().filter(|one| !is_dead(one.job)) {
            let later = history.attempts_after(failure.step, failed.receipt).map(|(_, attempt)| attempt);
            let Some(next) = later.min_by_key(|attempt| attempt.receipt) else { continue };
            if !is_kept(next.error) {
                return Err(evidence!(
                    "the error of request {index} reached neither a dead letter nor {next:?}"
                ));
            }
            if next.receipt.fence / FENCES_PER_MS < due_ms {
                return Err(evidence!(
                    "request {index} delayed a job until {due_ms}, but {} is older",
                    next.receipt
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use weir_stream::delivery::SettleAction;

    use super::{
        super::receipts::{Attempt, Outcome, examples::*},
        *,
    };

    /// A job fails at 20 ms with the error 7 and a delay of 30 ms.
    fn passes(retry_ms: u64, error: Option<u64>, dead_error: Option<u64>) -> bool {
        let mut failure = request(20, SettleAction::Fail, attempt(1, 10), Outcome::Ok);
        (failure.settlement.error, failure.settlement.delay_ms) = (Some(7), Some(30));
        let retry = Attempt { error, ..attempt(1, retry_ms) };
        let history = history(vec![take(retry_ms, retry)], vec![failure]);
        check(&History { letters: vec![(retry.job, dead_error)], ..history }).is_ok()
    }

    #[test]
    fn a_lost_error_text_or_an_early_retry_is_seen() {
        assert!(passes(50, Some(7), None) && passes(30, None, Some(7)));
        assert!(!passes(50, None, None) && !passes(50, Some(6), Some(6)));
        assert!(!passes(49, Some(7), None));
    }
}
