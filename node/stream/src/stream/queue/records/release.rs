//! Releases held jobs whose fields are in the detail store. Apply cannot read those, so the leader logs them.
//!
//! Such a job keeps its turn: while it is the first that is due, the leader releases those behind it too.

use super::advance::Pass;
use super::part::{Detail, Part};
use super::record::{Ending, JobRecord};
use super::table::{Index, Records};
use crate::command::ReleasedJob;
use crate::stream::Stream;

const FIELDS_MISSING: &[u8] = b"the stream was loaded without the job's fields";

impl JobRecord {
    pub(super) fn has_stored_fields(&self) -> bool {
        matches!(self.detail(Part::Fields), Detail::Stored(_))
    }
}

impl Records {
    /// When the first scheduled job is due, if the leader has to release it.
    pub(crate) fn next_release_ms(&self) -> Option<u64> {
        if self.details.len == 0 {
            return None;
        }
        let [_, due_ms, number] = self.index(Index::Scheduled).first()?;
        self.get(number)?.has_stored_fields().then_some(due_ms)
    }

    /// The scheduled jobs that are due, in their order.
    pub(crate) fn due_jobs(&self, now_ms: u64) -> impl Iterator<Item = (u64, &JobRecord)> {
        let due = self.index(Index::Scheduled).iter().take_while(move |[_, due_ms, _]| *due_ms <= now_ms);
        due.filter_map(|[.., number]| Some((number, self.get(number)?)))
    }
}

impl Stream {
    /// Appends a job that the leader has selected. Returns `false` if it has changed since, or `pass` has no room for it.
    pub(crate) fn release_job(&mut self, job: &ReleasedJob, pass: &mut Pass) -> bool {
        let Some(records) = self.records() else { return false };
        let Some(record) = records.get(job.number).filter(|record| pass.may_release(record)).cloned() else {
            return false;
        };
        match (record.detail(Part::Fields), &job.fields) {
            (Detail::Inline(fields), _) => self.append_held(job.number, fields, pass),
            (Detail::Stored(link), Some(fields)) if link.names_fields(fields) => {
                self.append_held(job.number, fields, pass);
            }
            (Detail::Stored(link), _) if records.stored(&link).is_none() => {
                self.end(job.number, Ending::Dropped, Some(FIELDS_MISSING.into()), pass);
            }
            (Detail::Stored(_), _) => return false,
        }
        true
    }
}
