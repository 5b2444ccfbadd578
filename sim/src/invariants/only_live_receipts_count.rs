//! A receipt has no effect once its attempt was settled or its job was delivered again. Until then, it is not rejected
//! during its lease, even after a transaction with it has been aborted, unless an earlier job of its run has failed or
//! was returned.

use weir_stream::delivery::SettleAction;

use super::{
    Evidence, evidence,
    receipts::{Attempt, History, Outcome, Request},
};

pub(crate) const NAME: &str = "only_live_receipts_count";

pub(crate) fn check(history: &History) -> Result<(), Evidence> {
    let applied = Vec::from_iter(history.applied());
    for &(index, request) in &applied {
        let (step, action) = (request.settlement.step, request.settlement.action);
        for attempt in &request.settlement.attempts {
            let receipt = attempt.receipt;
            // No attempt may follow DONE, so for it the times do not matter.
            let replacement = history
                .attempts_after(step, receipt)
                .find(|(take, _)| action == SettleAction::Done || take.received_us < request.sent_us);
            if let Some((_, later)) = replacement {
                return Err(evidence!(
                    "request {index} applied {action:?} to {receipt} despite {}",
                    later.receipt
                ));
            }
            let end = applied.iter().find(|(other_index, other)| {
                let conflicts = action != SettleAction::Renew || other.outcome == Outcome::Ok;
                *other_index < index && conflicts && other.settlement.ends(step, attempt)
            });
            if let Some((other, _)) = end {
                return Err(evidence!(
                    "request {index} applied {action:?} to {receipt}, which request {other} settled"
                ));
            }
        }
    }
    let is_wrongly_stale = |request: &Request| {
        request.outcome == Outcome::Stale
            && request.settlement.attempts.iter().all(|attempt| is_certainly_live(history, request, attempt))
    };
    match history.requests.iter().position(is_wrongly_stale) {
        Some(index) => Err(evidence!("request {index} was rejected as stale during its lease")),
        None => Ok(()),
    }
}

fn is_certainly_live(history: &History, request: &Request, attempt: &Attempt) -> bool {
    let step = request.settlement.step;
    let leased = history
        .attempts(step)
        .find(|(take, taken)| *taken == attempt && history.is_within_lease(take, request.ended_us));
    let Some((take, _)) = leased else { return false };
    !history.maybe_applied().filter(|other| other.sent_us < request.ended_us).any(|other| {
        let other = &other.settlement;
        let breaks_run = other.action != SettleAction::Done
            && take.predecessors(*attempt).any(|before| other.ends(step, before));
        breaks_run || other.ends(step, attempt)
    })
}

#[cfg(test)]
mod tests {
    use weir_stream::delivery::SettleAction::{Done, Fail, Renew};

    use super::{super::receipts::examples::*, *};

    /// The requests use the receipt from 10 ms. The job is delivered again at 200 ms.
    fn passes(requests: &[(u64, SettleAction, Outcome)]) -> bool {
        let requests =
            requests.iter().map(|&(ms, action, outcome)| request(ms, action, attempt(1, 10), outcome));
        check(&history(vec![take(10, attempt(1, 10)), take(200, attempt(1, 200))], requests.collect()))
            .is_ok()
    }

    #[test]
    fn an_accepted_stale_receipt_is_seen() {
        let failure = (150, Fail, Outcome::Ok);
        assert!(passes(&[(20, Renew, Outcome::Ok), failure, (210, Done, Outcome::Stale)]));
        assert!(!passes(&[(210, Renew, Outcome::Ok)]) && !passes(&[(190, Done, Outcome::Ok)]));
        assert!(!passes(&[failure, (160, Renew, Outcome::Ok)]) && !passes(&[failure, failure]));
    }

    #[test]
    fn a_follower_is_stale_only_if_its_run_broke() {
        for action in [Done, Fail] {
            let run = run_of_two();
            let requests = vec![
                request(20, action, run.attempts[0], Outcome::Ok),
                request(30, Done, run.attempts[1], Outcome::Stale),
            ];
            assert_eq!(check(&history(vec![run], requests)).is_ok(), action == Fail);
        }
    }

    #[test]
    fn a_step_of_cluster_time_ends_a_lease() {
        for (issued_ms, has_stepped) in [(200, false), (4200, true)] {
            let takes = vec![take(10, attempt(1, 10)), take(200, attempt(1, issued_ms))];
            let stale = request(20, Done, attempt(1, 10), Outcome::Stale);
            assert_eq!(check(&history(takes, vec![stale])).is_ok(), has_stepped);
        }
    }

    #[test]
    fn a_rejected_live_receipt_is_seen() {
        assert!(passes(&[(20, Fail, Outcome::Ok), (30, Done, Outcome::Stale)]));
        assert!(!passes(&[(20, Done, Outcome::Aborted), (30, Done, Outcome::Stale)]));
    }
}
