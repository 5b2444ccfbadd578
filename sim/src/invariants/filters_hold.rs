//! A job that the filter rejects never becomes pending, even after the filter is removed. If no group wants it, it stays
//! in the stream despite RETAIN-UNACKED. `keyed_jobs_end` checks that all other jobs are delivered.
//!
//! Under WIDENONLY, a filter keeps its patterns when an older release sets a narrower one.

use std::collections::BTreeSet;

use weir_checker::history::Id;

use super::{
    Evidence, evidence,
    keyed::{History, Kind},
};

pub(crate) const NAME: &str = "filters_hold";

/// `kept` are the entries of the stream at the end.
pub(crate) fn check(history: &History, kept: &BTreeSet<Id>) -> Result<(), Evidence> {
    let pending = history.samples.iter().flat_map(|one| one.pending.iter().map(|row| (one.at_ms, row.id)));
    if let Some((ms, id)) =
        pending.chain(history.letters.iter().copied()).find(|(ms, id)| is_rejected(history, *id, *ms))
    {
        return Err(evidence!(
            "the filter rejects job {id} of the kind {:?}, but it had been delivered by {ms}",
            history.jobs[&id].kind
        ));
    }
    match history.jobs.iter().find(|(id, job)| job.kind == Kind::Unwanted && !kept.contains(id)) {
        Some((id, _)) => Err(evidence!("job {id} was dropped, although no group had finished it")),
        None => Ok(()),
    }
}

/// `patterns` are those of a group that has been given `wide` with WIDENONLY, and fewer since.
pub(crate) fn check_rollback(wide: &[&str], patterns: &[&str]) -> Result<(), Evidence> {
    match wide.iter().find(|pattern| !patterns.contains(pattern)) {
        Some(lost) => {
            Err(evidence!("despite WIDENONLY, the filter has lost {lost}, and is now {patterns:?}"))
        }
        None => Ok(()),
    }
}

/// Whether the job does not match, and the filter was on from its arrival until `at_ms` or until it had been indexed.
fn is_rejected(history: &History, id: Id, at_ms: u64) -> bool {
    if history.passes_filter(id) {
        return false;
    }
    let indexed = history.samples.iter().filter(|sample| sample.at_ms > id.ms && !sample.is_indexing);
    history.has_selection(id.ms, indexed.map(|sample| sample.at_ms).fold(at_ms, u64::min)) == Some(true)
}

#[cfg(test)]
mod tests {
    use super::{
        super::keyed::{Op, examples::*},
        *,
    };

    /// Job 20 is added at 20 ms, is indexed by 30 ms, and is pending at 50 ms.
    fn passes(kind: Kind, ops: &[(u64, Op)]) -> bool {
        let mut history = history(ops, &[(30, &[]), (50, &[20])]);
        history.jobs.entry(id(20)).or_default().kind = kind;
        history.limits.has_filter = true;
        check(&history, &BTreeSet::new()).is_ok()
    }

    #[test]
    fn a_delivery_that_does_not_match_is_seen() {
        let on = (15, Op::SelectionOn);
        assert!(passes(Kind::Mail, &[on]) && passes(Kind::Sms, &[on]));
        assert!(!passes(Kind::Mailbox, &[on]) && !passes(Kind::Missing, &[on]));
        assert!(passes(Kind::Mailbox, &[(20, Op::SelectionOn)]));
        assert!(passes(Kind::Mailbox, &[on, (25, Op::SelectionOff)]));
        assert!(!passes(Kind::Mailbox, &[on, (35, Op::SelectionOff)]));
    }

    #[test]
    fn a_lost_pattern_is_seen() {
        assert!(
            check_rollback(&["a", "b"], &["b", "a"]).is_ok() && check_rollback(&["a", "b"], &["a"]).is_err()
        );
    }

    #[test]
    fn a_dropped_job_that_no_group_wanted_is_seen() {
        let mut history = history(&[], &[]);
        history.jobs.entry(id(20)).or_default().kind = Kind::Unwanted;
        assert!(check(&history, &[id(20)].into()).is_ok() && check(&history, &BTreeSet::new()).is_err());
    }
}
