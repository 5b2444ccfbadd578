//! No two attempts in a group share a fence, and a later take gets higher fences.

use super::{
    Evidence, evidence,
    receipts::{History, STEPS},
};

pub(crate) const NAME: &str = "fences_rise";

pub(crate) fn check(history: &History) -> Result<(), Evidence> {
    for step in 0..STEPS {
        for (take, attempt) in history.attempts(step) {
            for (other_take, other) in history.attempts(step) {
                let (receipt, other) = (attempt.receipt, other.receipt);
                if receipt.fence == other.fence && (receipt != other || take.token != other_take.token) {
                    return Err(evidence!("step {step} issued one fence twice, in {receipt} and {other}"));
                }
                if take.received_us < other_take.first_sent_us && other.fence < receipt.fence {
                    return Err(evidence!("step {step} issued {other} after {receipt}"));
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{
        super::receipts::{Take, examples::*},
        *,
    };

    #[test]
    fn a_reused_or_lower_fence_is_seen() {
        let passes = |second| check(&history(vec![take(10, attempt(1, 10)), second], Vec::new())).is_ok();
        assert!(passes(take(20, attempt(2, 20))));
        assert!(passes(Take { first_sent_us: 0, ..take(20, attempt(2, 5)) }));
        assert!(!passes(take(20, attempt(2, 5))));
        assert!(!passes(take(20, attempt(2, 10))) && !passes(take(20, attempt(1, 10))));
    }
}
