//! A job is delivered at most MAXDELIVER times, plus once per `XNACK SILENT`, and never after it has ended. It is
//! dead-lettered only when it has no attempts left.

use super::{
    Evidence, evidence,
    queue::{Action, History, Policy, Span, State},
};

pub(crate) const NAME: &str = "attempts_are_bounded";

pub(crate) fn check(policy: &Policy, history: &History, last: &State) -> Result<(), Evidence> {
    let limit = policy.deliveries_max;
    for id in history.entries.keys() {
        let deliveries = history.deliveries(*id);
        let seen = deliveries.len().saturating_sub(history.returns(*id)) as u64;
        if seen > limit {
            return Err(evidence!("{id} was delivered {seen} times with MAXDELIVER {limit}"));
        }
        let mut ends = history.spans(*id, |action| matches!(action, Action::Ack | Action::LateAck));
        for letter in last.letters.iter().filter(|letter| letter.source == *id) {
            let exhausted = match letter.reason.as_str() {
                "fatal" => !history.spans(*id, |action| action == Action::Nack { fatal: true }).is_empty(),
                _ => letter.deliveries == limit,
            };
            if !exhausted || !(seen..=limit).contains(&letter.deliveries) {
                return Err(evidence!("{letter:?} follows {seen} deliveries with MAXDELIVER {limit}"));
            }
            ends.push(Span::at(letter.appended_ms));
        }
        if let Some(end) = ends.iter().find(|end| deliveries.iter().any(|delivery| end.precedes(*delivery))) {
            return Err(evidence!("{id} was delivered after it had ended at {}", end.latest_ms));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{super::queue::examples::*, *};
    use Action::{Ack, Delivery, Nack, Return};

    fn passes(events: &[(u64, Action, u64)], last: &State) -> bool {
        check(&Policy { deliveries_max: 2, ..Policy::default() }, &history(&[1], events), last).is_ok()
    }

    #[test]
    fn a_delivery_too_many_or_after_the_end_is_seen() {
        let none = State::default();
        assert!(passes(&[(1, Delivery, 1), (1, Delivery, 2), (1, Ack, 2)], &none));
        assert!(!passes(&[(1, Delivery, 1), (1, Delivery, 2), (1, Delivery, 3)], &none));
        assert!(passes(&[(1, Delivery, 1), (1, Return, 1), (1, Delivery, 2), (1, Delivery, 3)], &none));
        assert!(!passes(&[(1, Delivery, 1), (1, Ack, 2), (1, Delivery, 3)], &none));
        assert!(!passes(&[(1, Delivery, 101)], &dead(1, 2, "nack")));
    }

    #[test]
    fn a_dead_letter_with_attempts_left_is_seen() {
        assert!(passes(&[(1, Delivery, 1)], &dead(1, 2, "nack")));
        assert!(passes(&[(1, Delivery, 1), (1, Nack { fatal: true }, 2)], &dead(1, 1, "fatal")));
        assert!(!passes(&[(1, Delivery, 1)], &dead(1, 1, "nack")));
        assert!(!passes(&[(1, Delivery, 1)], &dead(1, 1, "fatal")));
    }
}
