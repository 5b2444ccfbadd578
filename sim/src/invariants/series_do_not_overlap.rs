//! A series with NOOVERLAP has at most one unfinished entry, and skips no occurrence while it has none.

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "series_do_not_overlap";

/// A stream to which only the series appends, and from which nothing is deleted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reading {
    pub(crate) due_ms: u64,
    pub(crate) length: u64,
    pub(crate) unfinished: u64,
}

/// A full node postpones a series, so with `may_be_full` its time can move without an entry.
pub(crate) fn check(before: Option<Reading>, now: Reading, may_be_full: bool) -> Result<(), Evidence> {
    if now.unfinished > 1 {
        return Err(evidence!("the series has several unfinished entries: {now:?}"));
    }
    match before.filter(|before| before.unfinished == 0 && !may_be_full) {
        Some(before) if before.due_ms != now.due_ms && before.length == now.length => {
            Err(evidence!("the series skipped an occurrence between {before:?} and {now:?}"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overlap_and_a_needless_skip_are_seen() {
        let reading = |(due_ms, length, unfinished)| Reading { due_ms, length, unfinished };
        let passes = |before, now| check(Some(reading(before)), reading(now), false).is_ok();
        assert!(passes((100, 1, 1), (200, 1, 0)) && passes((100, 1, 0), (300, 2, 1)));
        assert!(!passes((100, 1, 1), (200, 2, 2)));
        assert!(!passes((100, 1, 0), (200, 1, 0)));
    }
}
