//! Rewrites consumer groups for a standby at format level 7.
//!
//! Receipts and error texts are left out, because the Rust worker creates them unasked once the primary is finalized.
//! The pending entries are still sent, so no job is lost. Any other state of level 8 stops the feed.

use crate::error::Error;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use weir_stream::Format;
use weir_stream::delivery::JobRow;
use weir_stream::transfer::{Change, Fragment};

/// Rewrites the fragments of one feed.
#[derive(Default)]
pub(super) struct Downgrade {
    has_warned: AtomicBool,
}

impl Downgrade {
    pub(super) fn rewrite(&self, fragment: &mut Fragment) -> Result<(), Error> {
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
        JobRow::Lease(..)
        | JobRow::Error(..)
        | JobRow::LastTake(..)
        | JobRow::Settled(..)
        | JobRow::Expiry(..) => true,
    }
}
