//! A job spends no attempt if its worker returns it, or if its predecessor in a run fails, is returned or times out.
//!
//! A take whose reply is lost can spend an attempt that no worker sees. That takes a whole lease, and leaves a suspect.

use super::{
    Evidence, evidence,
    receipts::{Attempt, FENCES_PER_MS, History},
};

pub(crate) const NAME: &str = "returns_spend_no_attempt";

pub(crate) fn check(history: &History) -> Result<(), Evidence> {
    let applied = Vec::from_iter(history.applied());
    for &(index, request) in applied.iter().filter(|(_, request)| request.settlement.is_return()) {
        for returned in &request.settlement.attempts {
            let next = next_if_charged(history, request.settlement.step, returned);
            if let Some(next) = next.filter(|next| next.is_suspect == Some(false)) {
                return Err(evidence!("request {index} returned {returned:?}, which came back as {next:?}"));
            }
        }
    }
    for (step, follower) in history.stranded_followers() {
        let Some((next, before)) = next_if_charged(history, step, follower).zip(follower.follows) else {
            continue;
        };
        // No attempt can count until the predecessor has committed.
        let commit = applied.iter().find(|(_, request)| request.settlement.finishes(step, before));
        let free_ms = commit.and_then(|(index, _)| history.commits_of(*index).next());
        let is_soon =
            free_ms.is_some_and(|ms| next.receipt.fence / FENCES_PER_MS < ms + history.lease_ms / 2);
        if is_soon || next.is_suspect == Some(false) {
            return Err(evidence!("the run of {follower:?} broke before it, but it came back as {next:?}"));
        }
    }
    Ok(())
}

/// The next attempt at the same job that a worker has seen, if it has a higher number.
fn next_if_charged(history: &History, step: usize, attempt: &Attempt) -> Option<Attempt> {
    let later = history.attempts_after(step, attempt.receipt).map(|(_, later)| *later);
    later.min_by_key(|later| later.receipt).filter(|next| next.number > attempt.number)
}

#[cfg(test)]
mod tests {
    use weir_stream::delivery::SettleAction::{Done, Fail, Unstarted};

    use super::{
        super::receipts::{Outcome, examples::*},
        *,
    };

    #[test]
    fn a_return_that_counts_is_seen() {
        let passes = |action, number, is_suspect| {
            let next = Attempt { number, is_suspect: Some(is_suspect), ..attempt(1, 200) };
            check(&history(vec![take(200, next)], vec![request(20, action, attempt(1, 10), Outcome::Ok)]))
                .is_ok()
        };
        assert!(passes(Unstarted, 1, false) && passes(Unstarted, 2, true) && passes(Fail, 2, false));
        assert!(!passes(Unstarted, 2, false));
    }

    #[test]
    fn a_follower_that_pays_for_its_predecessor_is_seen() {
        let passes = |ms, number, is_suspect| {
            let next = Attempt { number, is_suspect: Some(is_suspect), ..attempt(2, ms) };
            let takes = vec![run_of_two(), take(200, attempt(1, 200)), take(ms, next)];
            check(&history(takes, vec![request(210, Done, attempt(1, 200), Outcome::Ok)])).is_ok()
        };
        assert!(passes(220, 1, false) && passes(220, 1, true) && passes(400, 2, true));
        assert!(!passes(220, 2, true));
        assert!(!passes(400, 2, false));
    }
}
