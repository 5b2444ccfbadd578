//! A take delivers at most SUSPECTS suspects, and marks each job whose last counted attempt had no result.

use weir_stream::delivery::SettleAction;

use super::{
    Evidence, evidence,
    receipts::{Attempt, History},
};

pub(crate) const NAME: &str = "suspects_are_limited";

pub(crate) fn check(history: &History) -> Result<(), Evidence> {
    let settlements = history.maybe_applied().map(|request| &request.settlement);
    let failures = Vec::from_iter(settlements.filter(|one| one.action == SettleAction::Fail));
    for take in &history.takes {
        let Some(limit) = take.suspects else { continue };
        let count = take.attempts.iter().filter(|attempt| attempt.is_suspect == Some(true)).count();
        if count > limit {
            return Err(evidence!("token {} got {count} suspects with SUSPECTS {limit}", take.token));
        }
        for attempt in &take.attempts {
            let mut failed =
                failures.iter().filter(|one| one.step == take.step).flat_map(|one| &one.attempts);
            let is_possible = match attempt.is_suspect {
                // The followers in a run that timed out are suspects without an attempt.
                Some(true) => attempt.number > 1 || history.has_runs,
                Some(false) => attempt.number == 1 || failed.any(|earlier| precedes(earlier, attempt)),
                None => false,
            };
            if !is_possible {
                return Err(evidence!("{attempt:?} of step {} has the wrong mark", take.step));
            }
        }
    }
    Ok(())
}

/// Whether `earlier` can be the last counted attempt before `later`.
fn precedes(earlier: &Attempt, later: &Attempt) -> bool {
    earlier.receipt.id == later.receipt.id
        && earlier.receipt < later.receipt
        && earlier.number + 1 == later.number
}

#[cfg(test)]
mod tests {
    use super::{
        super::receipts::{Outcome, Take, examples::*},
        *,
    };

    /// The worker sends `action` for the first attempt, and then gets the second.
    fn passes(action: SettleAction, limit: usize, is_suspect: bool) -> bool {
        let retry = Attempt { number: 2, is_suspect: Some(is_suspect), ..attempt(1, 200) };
        let takes = vec![Take { suspects: Some(limit), ..take(200, retry) }];
        check(&history(takes, vec![request(20, action, attempt(1, 10), Outcome::Ok)])).is_ok()
    }

    #[test]
    fn a_surplus_or_unmarked_suspect_is_seen() {
        assert!(passes(SettleAction::Renew, 1, true) && passes(SettleAction::Fail, 0, false));
        assert!(!passes(SettleAction::Renew, 0, true));
        assert!(!passes(SettleAction::Renew, 1, false));
    }
}
