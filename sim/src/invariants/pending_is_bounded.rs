//! A group never has more pending entries than MAXPENDING. With a limit of 1, it delivers jobs in order.

use super::{
    Evidence, evidence,
    queue::{Action, History, Policy, State},
};

pub(crate) const NAME: &str = "pending_is_bounded";

pub(crate) fn check(policy: &Policy, state: &State) -> Result<(), Evidence> {
    match state.work.pending.len() as u64 {
        count if policy.pending_max > 0 && count > policy.pending_max => {
            Err(evidence!("{count} entries are pending with MAXPENDING {}", policy.pending_max))
        }
        _ => Ok(()),
    }
}

pub(crate) fn check_order(policy: &Policy, history: &History) -> Result<(), Evidence> {
    let deliveries = || history.events.iter().filter(|event| event.action == Action::Delivery);
    for late in deliveries().filter(|_| policy.pending_max == 1) {
        if let Some(early) = deliveries().find(|early| early.id > late.id && early.span.precedes(late.span)) {
            return Err(evidence!("{} was delivered after {} with MAXPENDING 1", late.id, early.id));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{super::queue::examples::*, *};
    use Action::Delivery;

    #[test]
    fn too_many_pending_entries_and_an_overtaken_retry_are_seen() {
        let policy = |pending_max| Policy { pending_max, ..Policy::default() };
        let two = State { work: group(2, &[1, 2]), ..State::default() };
        assert!(check(&policy(0), &two).is_ok() && check(&policy(2), &two).is_ok());
        assert!(check(&policy(1), &two).is_err());
        let ordered = history(&[1, 2], &[(1, Delivery, 1), (1, Delivery, 2), (2, Delivery, 3)]);
        let overtaken = history(&[1, 2], &[(1, Delivery, 1), (2, Delivery, 2), (1, Delivery, 3)]);
        assert!(check_order(&policy(1), &ordered).is_ok() && check_order(&policy(2), &overtaken).is_ok());
        assert!(check_order(&policy(1), &overtaken).is_err());
    }
}
