//! Rewrites consumer groups for a standby at an older format level.
//!
//! Below level 9, quotas, counters and marks of suspects are left out, as is the last entry of a series that no longer has NOOVERLAP.
//! For level 7, so are receipts and error texts, because the Rust worker creates them unasked. The pending entries are still
//! sent, so no job is lost. Any other state of a higher level stops the feed.

use crate::error::Error;
use crate::protocol::Open;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use weir_stream::Format;
use weir_stream::delivery::JobRow;
use weir_stream::transfer::{Change, Fragment};

/// Rewrites the fragments of one feed.
pub(super) struct Downgrade {
    /// The newest format that the standby can store.
    format: Format,
    has_warned: AtomicBool,
}

impl Downgrade {
    /// `None` if the standby can store everything.
    pub(super) fn for_standby(open: &Open) -> Option<Downgrade> {
        let format = if open.has_level10.0 == Some(true) {
            return None;
        } else if open.has_level9.0 == Some(true) {
            Format::Level9
        } else if open.terms.get().is_some_and(|terms| terms.has_scheduler) {
            Format::Level8
        } else {
            Format::Corrections
        };
        Some(Downgrade::to(format))
    }

    fn to(format: Format) -> Downgrade {
        Downgrade { format, has_warned: false.into() }
    }

    pub(super) fn rewrite(&self, fragment: &mut Fragment) -> Result<(), Error> {
        if self.format < Format::Level9 {
            fragment.changes.retain_mut(Change::drop_advisory_rows);
        } else if self.format < Format::Level10 {
            fragment.changes.retain_mut(Change::drop_advisory_rows_of_level_10);
        }
        match fragment.format() {
            Format::Level10 => Err(Error::StandbyLacksLevel10),
            Format::Level9 if self.format < Format::Level9 => Err(Error::StandbyLacksLevel9),
            _ if self.format < Format::Level8 => self.rewrite_for_level7(fragment),
            _ => Ok(()),
        }
    }

    fn rewrite_for_level7(&self, fragment: &mut Fragment) -> Result<(), Error> {
        let before = fragment.changes.len();
        fragment
            .changes
            .retain(|change| !matches!(change, Change::Jobs { rows, .. } if rows.iter().all(is_dispensable)));
        for change in &mut fragment.changes {
            if let Change::Flow { record, .. } = change {
                record.downgrade();
            }
        }
        if fragment.format() == Format::Level8 {
            return Err(Error::StandbyLacksScheduler);
        }
        if fragment.changes.len() < before && !self.has_warned.swap(true, Relaxed) {
            tracing::warn!(
                "the standby is below format level 8, and gets no receipts or error texts: upgrade it, and run \
                 `weir upgrade finalize` there"
            );
        }
        Ok(())
    }
}

fn is_dispensable(row: &JobRow) -> bool {
    match row {
        JobRow::Header(header) => header.is_none_or(|header| header.jitter_percent == 0),
        JobRow::Payload(_, fields) => fields.is_none(),
        other => other.format() == Format::Level8,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_stream::delivery::{Cadence, DeferredRecord, FlowRecord, RecordRow, Repeat, TrackedSeries};
    use weir_stream::transfer::encode;

    #[test]
    fn job_records_stop_the_feed() {
        for format in [Format::Corrections, Format::Level8] {
            let downgrade = Downgrade::to(format);
            let changes = vec![Change::Records(vec![RecordRow { number: 1, value: Some("job".into()) }])];
            assert_eq!(
                downgrade.rewrite(&mut Fragment { key: "s".into(), changes }),
                Err(Error::StandbyLacksLevel9)
            );
        }
    }

    #[test]
    fn level_9_gets_all_of_its_state() {
        let changes = vec![
            Change::Jobs { group: "g".into(), rows: vec![JobRow::Quota(None)] },
            Change::Records(vec![RecordRow { number: 1, value: Some("job".into()) }]),
        ];
        let mut fragment = Fragment { key: "s".into(), changes: changes.clone() };
        assert_eq!(Downgrade::to(Format::Level9).rewrite(&mut fragment), Ok(()));
        assert_eq!(fragment.changes, changes);
    }

    #[test]
    fn level_8_gets_a_series_unless_it_has_nooverlap() {
        let downgrade = Downgrade::to(Format::Level8);
        let every = Repeat::Every(1000);
        let series =
            TrackedSeries { cadence: Cadence::Every(1000), skips: false, previous: None, skipped: 3 };
        let turned_off = Repeat::Tracked(Box::new(series));
        for (rule, result) in
            [(every.without_overlap(), Err(Error::StandbyLacksLevel9)), (every, Ok(())), (turned_off, Ok(()))]
        {
            let changes = vec![Change::Series(vec![("t".into(), Some(rule))])];
            assert_eq!(downgrade.rewrite(&mut Fragment { key: "s".into(), changes }), result);
        }
    }

    #[test]
    fn level_8_goes_without_a_quota_but_not_without_deferred_entries() {
        let downgrade = Downgrade::to(Format::Level8);
        let fragment = |change| Fragment { key: "s".into(), changes: vec![change] };
        let rows = vec![JobRow::Header(None), JobRow::Quota(None)];
        let mut jobs = [fragment(Change::Jobs { group: "g".into(), rows })];
        assert_eq!(encode(&jobs)[0], 7);
        assert_eq!(downgrade.rewrite(&mut jobs[0]), Ok(()));
        assert_eq!(encode(&jobs)[0], 6);

        let record = FlowRecord::Deferred(DeferredRecord::UnplacedFrom(None));
        let mut flow = fragment(Change::Flow { group: "g".into(), record });
        assert_eq!(downgrade.rewrite(&mut flow), Err(Error::StandbyLacksLevel9));
    }
}
