//! Each occurrence of a recurring timer appends one entry, not before its time. After downtime, one entry stands for all
//! missed occurrences. The series does not drift, and a repeated ADD or REPLACE does not move it.

use super::{
    Evidence, evidence,
    keyed::{Op, Series},
};

pub(crate) const NAME: &str = "series_fire_once";

const MINUTE_MS: u64 = 60_000;

/// Checks the entries and writes between two readings of the series' due time. `None` means that it was not listed.
///
/// A full node postpones a series, so with `may_be_full` the expected times are lower bounds.
pub(crate) fn check(
    series: Series,
    (before, after): (Option<u64>, Option<u64>),
    fired_ms: &[u64],
    ops: &[(u64, Op)],
    may_be_full: bool,
) -> Result<(), Evidence> {
    let added = ops.iter().find(|(_, op)| matches!(op, Op::Schedule { series: one, .. } if *one == series));
    let is_cancelled = ops.iter().any(|(_, op)| *op == Op::Cancel(series));
    let period_ms = if let Series::Every(ms) = series { ms } else { MINUTE_MS };
    let mut due = match (before, added) {
        // A delayed ADD may have started the series again.
        (_, Some(_)) if is_cancelled => return Ok(()),
        // The leader chooses the first time before the command has its own.
        (None, Some(_)) if series == Series::Cron && after.is_some_and(|ms| ms.is_multiple_of(MINUTE_MS)) => {
            return Ok(());
        }
        (None, Some((ms, _))) => Some(ms + period_ms),
        _ => before,
    };
    for &ms in fired_ms {
        let Some(due_ms) = due.filter(|due_ms| *due_ms <= ms) else {
            return Err(evidence!("{series:?} fired at {ms}, but its next time was {due:?}"));
        };
        due = Some(match series {
            Series::Cron if may_be_full => ms.max(due_ms + 1).next_multiple_of(period_ms),
            Series::Every(_) if may_be_full => ms.max(due_ms + period_ms),
            _ => due_ms + (ms - due_ms).max(1).next_multiple_of(period_ms),
        });
    }
    // A late entry may also stand for the occurrence of its own millisecond.
    let is_merged = due == fired_ms.last().copied() && after == due.map(|ms| ms + period_ms);
    let expected = due.filter(|_| !is_cancelled);
    let is_postponed = may_be_full && expected.is_some() && after > expected;
    if after != expected && !is_merged && !is_postponed {
        return Err(evidence!(
            "{series:?} fired at {fired_ms:?}, and is next due at {after:?} instead of {expected:?}"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERIES: Series = Series::Every(100);

    #[test]
    fn a_lost_early_or_repeated_occurrence_and_a_burst_are_seen() {
        let passes =
            |fired_ms: &[u64], due_ms| check(SERIES, (Some(100), Some(due_ms)), fired_ms, &[], false).is_ok();
        assert!(passes(&[], 100) && passes(&[101, 205], 300) && passes(&[350], 400));
        assert!(!passes(&[], 200));
        assert!(!passes(&[99], 200));
        assert!(!passes(&[101, 102], 200));
        assert!(!passes(&[350, 350, 350], 400));
        assert!(!passes(&[105], 205));
    }

    #[test]
    fn a_full_node_may_postpone_a_series_but_not_repeat_or_drop_it() {
        let passes = |fired_ms: &[u64], due| check(SERIES, (Some(100), due), fired_ms, &[], true).is_ok();
        assert!(passes(&[], Some(1105)) && passes(&[1106], Some(1205)));
        assert!(!passes(&[], None) && !passes(&[99], Some(200)) && !passes(&[101, 102], Some(300)));
    }

    #[test]
    fn a_series_that_moves_vanishes_or_survives_its_cancellation_is_seen() {
        let passes = |due, op| check(SERIES, due, &[], &[(50, op)], false).is_ok();
        let (add, cancel) = (Op::Schedule { series: SERIES, replace: true }, Op::Cancel(SERIES));
        assert!(passes((None, Some(150)), add) && !passes((Some(100), Some(150)), add));
        assert!(passes((Some(100), None), cancel) && !passes((Some(100), None), Op::KeysOn));
        assert!(!passes((Some(100), Some(100)), cancel));
        assert!(check(SERIES, (None, None), &[101], &[], false).is_err());
    }
}
