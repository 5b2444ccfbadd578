//! A worker that has lost a reply can ask again. A repeated XSETTLE reports whether it has already taken effect, and a
//! repeated TOKEN returns the same attempts. A run is too short for a group to forget a receipt.

use weir_stream::delivery::SettleAction;

use super::{
    Evidence, evidence,
    receipts::{History, Outcome, Settlement},
};

pub(crate) const NAME: &str = "repeats_are_recognized";

pub(crate) fn check(history: &History) -> Result<(), Evidence> {
    check_settlements(history)?;
    check_tokens(history)
}

fn check_settlements(history: &History) -> Result<(), Evidence> {
    let applied = Vec::from_iter(history.applied());
    for (index, request) in history.requests.iter().enumerate() {
        let (settlement, outcome) = (&request.settlement, request.outcome);
        let ends_attempt = settlement.action != SettleAction::Renew;
        let twin = applied.iter().find(|(other, twin)| *other != index && twin.settlement == *settlement);
        match (outcome, twin) {
            (Outcome::Ok | Outcome::Stale, Some((twin, _))) if ends_attempt => {
                return Err(evidence!(
                    "request {index} got {outcome:?}, but the equal request {twin} took effect"
                ));
            }
            (Outcome::Repeat, _) if !ends_attempt || !may_be_repeat(history, settlement) => {
                return Err(evidence!(
                    "request {index} counted as a repeat, but nothing settled its receipts that way"
                ));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Whether each of its attempts may have ended with its action, alone or in any batch.
fn may_be_repeat(history: &History, settlement: &Settlement) -> bool {
    settlement.attempts.iter().all(|attempt| {
        history.maybe_applied().map(|request| &request.settlement).any(|other| {
            other.ends(settlement.step, attempt)
                && (other.action == settlement.action || (other.is_return() && settlement.is_return()))
        })
    })
}

fn check_tokens(history: &History) -> Result<(), Evidence> {
    for (index, first) in history.takes.iter().enumerate() {
        let Some(again) = history.takes[index + 1..].iter().find(|take| take.token == first.token) else {
            continue;
        };
        let is_same = first.attempts.iter().all(|attempt| again.attempts.contains(attempt));
        if !is_same && history.is_within_lease(first, again.received_us) {
            return Err(evidence!(
                "token {} returned {:?}, and then {:?}",
                first.token,
                first.attempts,
                again.attempts
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{
        super::receipts::{Attempt, Take, examples::*},
        *,
    };

    #[test]
    fn a_wrong_reply_to_a_repeated_settlement_is_seen() {
        let done = |outcome| request(20, SettleAction::Done, attempt(1, 10), outcome);
        let passes = |first, second| check(&history(Vec::new(), vec![done(first), done(second)])).is_ok();
        assert!(passes(Outcome::Ok, Outcome::Repeat) && passes(Outcome::Unknown, Outcome::Ok));
        assert!(!passes(Outcome::Ok, Outcome::Ok) && !passes(Outcome::Ok, Outcome::Stale));
        assert!(!passes(Outcome::Unknown, Outcome::Repeat));
    }

    #[test]
    fn a_token_that_is_forgotten_or_costs_an_attempt_is_seen() {
        let first = attempt(1, 10);
        let passes = |ms, again| {
            check(&history(vec![take(10, first), Take { token: 10, ..take(ms, again) }], Vec::new())).is_ok()
        };
        assert!(passes(20, first) && passes(200, attempt(2, 200)));
        assert!(!passes(20, attempt(2, 20)) && !passes(20, Attempt { number: 2, ..first }));
    }
}
