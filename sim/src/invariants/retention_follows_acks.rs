//! `RETAIN-UNACKED` never drops an entry that a group still needs, and eventually drops all others.

use super::{
    Evidence, evidence,
    queue::{History, State},
};

pub(crate) const NAME: &str = "retention_follows_acks";

/// `history` already includes the entries of `state`. Without `retain_unacked`, no entry may be dropped.
pub(crate) fn check_kept(retain_unacked: bool, history: &History, state: &State) -> Result<(), Evidence> {
    if history.entries.len() as u64 != state.entries_added {
        let (added, seen) = (state.entries_added, history.entries.len());
        return Err(evidence!("{added} entries were added, but a group that holds each one saw {seen}"));
    }
    let needed = |id| !retain_unacked || state.work.holds(id) || state.audit.holds(id);
    match history.entries.keys().find(|id| needed(**id) && !state.entries.contains_key(id)) {
        Some(id) => Err(evidence!("{id} was dropped although it is still needed")),
        None => Ok(()),
    }
}

pub(crate) fn check_dropped(retain_unacked: bool, state: &State) -> Result<(), Evidence> {
    match state.entries.keys().find(|id| !state.work.holds(**id) && !state.audit.holds(**id)) {
        Some(id) if retain_unacked => Err(evidence!("{id} was kept although no group needs it")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::{super::queue::examples::*, *};

    /// Of four jobs, 1 and 3 are pending in different groups, and 4 is undelivered.
    fn state(kept: &[u64]) -> State {
        let (work, audit) = (group(3, &[1]), group(4, &[3]));
        State { entries: history(kept, &[]).entries, entries_added: 4, work, audit, ..State::default() }
    }

    #[test]
    fn a_needed_entry_that_is_dropped_and_an_unneeded_one_that_stays_are_seen() {
        let all = history(&[1, 2, 3, 4], &[]);
        assert!(check_kept(true, &all, &state(&[1, 3, 4])).is_ok());
        assert!(check_kept(false, &all, &state(&[1, 3, 4])).is_err());
        for kept in [[3, 4], [1, 4], [1, 3]] {
            assert!(check_kept(true, &all, &state(&kept)).is_err());
        }
        assert!(check_kept(true, &history(&[1, 3, 4], &[]), &state(&[1, 3, 4])).is_err());
        assert!(check_dropped(true, &state(&[1, 3, 4])).is_ok());
        assert!(check_dropped(true, &state(&[1, 2, 3, 4])).is_err());
    }
}
