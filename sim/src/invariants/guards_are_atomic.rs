//! A guarded transaction or script that succeeds commits once. One that gets an error reply, or has a command that
//! fails, leaves nothing behind. This checks its first write; the counters and the outputs show the others.

use super::{
    Evidence, evidence,
    receipts::{History, Outcome},
};

pub(crate) const NAME: &str = "guards_are_atomic";

pub(crate) fn check(history: &History) -> Result<(), Evidence> {
    for (index, request) in history.requests.iter().enumerate().filter(|(_, one)| one.settlement.is_guarded) {
        let (commits, outcome) = (history.commits_of(index).count(), request.outcome);
        let is_possible = match (outcome, request.has_failing_command) {
            (Outcome::Ok, true) => {
                return Err(evidence!("request {index} succeeded despite a failing command"));
            }
            (Outcome::Ok, false) => commits == 1,
            (Outcome::Unknown, false) => commits <= 1,
            _ => commits == 0,
        };
        if !is_possible {
            return Err(evidence!(
                "request {index} had the outcome {outcome:?}, and its write appears {commits} times"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{super::receipts::examples::*, *};

    fn passes(outcome: Outcome, has_failing_command: bool, commits: usize) -> bool {
        let mut history = finished();
        history.requests.truncate(1);
        (history.requests[0].outcome, history.requests[0].has_failing_command) =
            (outcome, has_failing_command);
        history.stored.journal = vec![(0, 10); commits];
        check(&history).is_ok()
    }

    #[test]
    fn a_write_of_a_refused_transaction_is_seen() {
        for outcome in [Outcome::Stale, Outcome::Repeat, Outcome::Aborted, Outcome::Rejected] {
            assert!(passes(outcome, false, 0) && !passes(outcome, false, 1));
        }
        assert!(!passes(Outcome::Unknown, true, 1) && !passes(Outcome::Ok, true, 0));
    }

    #[test]
    fn a_lost_or_repeated_commit_is_seen() {
        assert_eq!([0, 1, 2].map(|commits| passes(Outcome::Ok, false, commits)), [false, true, false]);
        assert_eq!([0, 1, 2].map(|commits| passes(Outcome::Unknown, false, commits)), [true, true, false]);
    }
}
