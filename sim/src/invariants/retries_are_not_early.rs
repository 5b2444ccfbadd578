//! A job is delivered again only after its release and the back-off of that attempt. A heartbeat postpones the
//! release, and `XNACK SILENT` has no back-off.

use super::{
    Evidence, evidence,
    queue::{Action, History, Policy, Span},
};

pub(crate) const NAME: &str = "retries_are_not_early";

pub(crate) fn check(policy: &Policy, history: &History) -> Result<(), Evidence> {
    for id in history.entries.keys() {
        let deliveries = history.deliveries(*id);
        let nacks = history.spans(*id, |action| matches!(action, Action::Nack { .. } | Action::Return));
        let released_ms_min = |held: Span| {
            let nacked = nacks.iter().filter(|nack| !nack.precedes(held));
            nacked
                .map(|nack| nack.earliest_ms.max(held.earliest_ms))
                .fold(held.earliest_ms + policy.hold_ms(), u64::min)
        };
        let due_ms_min = |delivery: Span| {
            let earlier = deliveries.iter().filter(|other| other.precedes(delivery)).count();
            let backoff_ms = match history.returns(*id) {
                // A late return and a heartbeat can leave a consumer with a job that has no attempts, and so no back-off.
                returns if returns > earlier.max(1) => None,
                returns => policy
                    .backoff_ms
                    .get(earlier.saturating_sub(returns))
                    .or_else(|| policy.backoff_ms.last()),
            };
            let returns = history.spans(*id, |action| action == Action::Return);
            returns
                .iter()
                .filter(|returned| !returned.precedes(delivery))
                .map(|returned| returned.earliest_ms.max(delivery.earliest_ms))
                .fold(released_ms_min(delivery) + backoff_ms.unwrap_or(&0), u64::min)
        };
        for heartbeat in history.spans(*id, |action| action == Action::Heartbeat) {
            let held_ms = released_ms_min(heartbeat);
            if let Some(early) = deliveries.iter().find(|d| heartbeat.precedes(**d) && d.latest_ms < held_ms)
            {
                return Err(evidence!("{id} was retried at {early:?} despite a heartbeat at {heartbeat:?}"));
            }
        }
        // Replies can overtake each other, so either of two deliveries may have been the first.
        for (index, one) in deliveries.iter().enumerate() {
            for other in &deliveries[index + 1..] {
                let due_ms = due_ms_min(*one);
                if other.latest_ms < due_ms && one.latest_ms < due_ms_min(*other) {
                    let early_ms = due_ms - other.latest_ms;
                    return Err(evidence!(
                        "{id} was retried {early_ms} ms early or more: {one:?}, then {other:?}"
                    ));
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{super::queue::examples::*, *};
    use Action::{Delivery, Heartbeat, Return};

    const NACK: Action = Action::Nack { fatal: false };

    fn passes(events: &[(u64, Action, u64)]) -> bool {
        let policy = Policy { ack_wait_ms: 100, backoff_ms: vec![10, 50], ..Policy::default() };
        check(&policy, &history(&[1], events)).is_ok()
    }

    #[test]
    fn a_retry_before_its_timeout_or_back_off_is_seen() {
        assert!(passes(&[(1, Delivery, 0), (1, Delivery, 110), (1, Delivery, 260), (1, Delivery, 410)]));
        assert!(passes(&[(1, Delivery, 110), (1, Delivery, 0)]));
        assert!(!passes(&[(1, Delivery, 0), (1, Delivery, 109)]));
        assert!(!passes(&[(1, Delivery, 0), (1, Delivery, 110), (1, Delivery, 259)]));
        assert!(passes(&[(1, Delivery, 0), (1, NACK, 5), (1, Delivery, 15)]));
        assert!(!passes(&[(1, Delivery, 0), (1, NACK, 5), (1, Delivery, 14)]));
        assert!(!passes(&[(1, Delivery, 0), (1, NACK, 5), (1, Delivery, 15), (1, Delivery, 100)]));
    }

    #[test]
    fn a_heartbeat_restarts_the_timeout_and_a_return_skips_the_back_off() {
        assert!(passes(&[(1, Delivery, 0), (1, Heartbeat, 50), (1, Delivery, 160)]));
        assert!(!passes(&[(1, Delivery, 0), (1, Heartbeat, 50), (1, Delivery, 149)]));
        assert!(passes(&[(1, Delivery, 0), (1, Heartbeat, 50), (1, NACK, 60), (1, Delivery, 70)]));
        assert!(passes(&[(1, Delivery, 0), (1, Return, 5), (1, Delivery, 15), (1, Delivery, 125)]));
        assert!(passes(&[(1, Delivery, 0), (1, Return, 5), (1, Delivery, 5)]));
        assert!(!passes(&[(1, Delivery, 0), (1, Return, 5), (1, Delivery, 6), (1, Delivery, 115)]));
        assert!(passes(&[
            (1, Delivery, 0),
            (1, Return, 5),
            (1, Heartbeat, 6),
            (1, Return, 7),
            (1, Delivery, 7)
        ]));
    }
}
