//! Every job of a group with a policy is acknowledged or dead-lettered, exactly once and never both.

use super::{
    Evidence, evidence,
    queue::{Action, History, State},
};

pub(crate) const NAME: &str = "jobs_end_once";

/// `last` is the state once the queue has had time to drain.
pub(crate) fn check(history: &History, last: &State) -> Result<(), Evidence> {
    if let Some((id, _)) = history.added.iter().find(|(id, token)| history.entries.get(id) != Some(token)) {
        return Err(evidence!("XADD returned {id}, but the stream never showed that job"));
    }
    for letter in &last.letters {
        if history.entries.get(&letter.source) != Some(&letter.token) {
            return Err(evidence!("{letter:?} matches no job"));
        }
    }
    for id in history.entries.keys() {
        let count = |wanted| history.spans(*id, |action| action == wanted).len();
        let acks = count(Action::Ack);
        let letters = last.letters.iter().filter(|letter| letter.source == *id).count();
        if last.work.holds(*id) {
            return Err(evidence!("{id} is still pending or undelivered long after the faults"));
        }
        if acks + letters > 1 || acks + letters + count(Action::UnknownAck) == 0 {
            return Err(evidence!("{id} ended with {acks} acknowledgements and {letters} dead letters"));
        }
    }
    if last.dead_lettered != last.letters.len() as u64 {
        return Err(evidence!(
            "XINFO POLICY counts {} of {} dead letters",
            last.dead_lettered,
            last.letters.len()
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{super::queue::examples::*, *};

    fn passes(actions: &[Action], letters: usize, pending: &[u64]) -> bool {
        let events: Vec<_> = actions.iter().map(|action| (1, *action, 5)).collect();
        check(&history(&[1], &events), &State { work: group(1, pending), ..dead(letters, 1, "nack") }).is_ok()
    }

    #[test]
    fn a_job_that_ends_twice_or_never_is_seen() {
        assert!(passes(&[Action::Ack], 0, &[]));
        assert!(passes(&[Action::LateAck], 1, &[]));
        assert!(passes(&[Action::UnknownAck], 0, &[]) && passes(&[Action::UnknownAck], 1, &[]));
        assert!(!passes(&[Action::Ack], 1, &[]));
        assert!(!passes(&[Action::Ack, Action::Ack], 0, &[]));
        assert!(!passes(&[], 2, &[]));
        assert!(!passes(&[Action::LateAck], 0, &[]));
        assert!(!passes(&[Action::UnknownAck], 0, &[1]));
    }

    #[test]
    fn a_lost_job_and_an_invented_dead_letter_are_seen() {
        let lost = History { added: [(id(1), 1)].into(), ..History::default() };
        assert!(check(&lost, &State::default()).is_err());
        assert!(check(&History::default(), &dead(1, 1, "nack")).is_err());
    }
}
