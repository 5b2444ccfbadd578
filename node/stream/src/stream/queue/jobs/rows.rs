//! Converts a group's job state to and from the rows of snapshots and fragments.

use super::Jobs;
use super::options::Options;
use crate::command::{JobRow, JointRetry, LastTake};
use crate::containers::{Block, Start, Tuple};
use crate::stream::Group;
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use weir_types::EntryId;

/// A snapshot record ends after about this many bytes.
const RECORD_BYTES: usize = 8192;
const ROW_BYTES: usize = 32;

type Rows<'a> = Box<dyn Iterator<Item = JobRow> + 'a>;

/// The position of a row in a snapshot: the index of its table, and its key. The default is that of the first row.
#[derive(Clone, Copy, Default)]
pub(crate) struct RowPosition(usize, Tuple);

fn key_of(row: &JobRow) -> Tuple {
    match row {
        JobRow::Lease(id, _)
        | JobRow::Error(id, _)
        | JobRow::Payload(id, _)
        | JobRow::Suspect(id, _)
        | JobRow::Joint(id, _)
        | JobRow::Attempts(id, _)
        | JobRow::Aside(id, _)
        | JobRow::Follows(id, _) => [id.ms, id.seq, 0],
        JobRow::LastTake(consumer, _) => [u64::from(*consumer), 0, 0],
        JobRow::Settled(row, _) | JobRow::Expiry(row, _) => *row,
        // The other tables are short, and a record repeats them from their start.
        _ => [0; 3],
    }
}

fn fields_of(block: &Block) -> Vec<Bytes> {
    block.iter().flat_map(|entry| entry.strings()).map(Bytes::copy_from_slice).collect()
}

impl Jobs {
    /// The rows of one table from a key on, or `None` after the last table.
    fn table(&self, RowPosition(table, key): RowPosition) -> Option<Rows<'_>> {
        let (id, consumer) = (EntryId::new(key[0], key[1]), key[0] as u32);
        let from = Start::At(&id);
        Some(match table {
            0 => Box::new(core::iter::once(JobRow::Header(Some(self.header)))),
            1 => Box::new(self.leases.iter_from(from).map(|(id, lease)| JobRow::Lease(*id, Some(*lease)))),
            2 => Box::new(
                self.errors.texts.iter_from(from).map(|(id, text)| JobRow::Error(*id, Some(text.clone()))),
            ),
            3 => Box::new(
                self.payloads
                    .0
                    .iter_from(from)
                    .map(|(id, block)| JobRow::Payload(*id, Some(fields_of(block)))),
            ),
            4 => {
                let takes = self.last_takes.iter_from(Start::At(&consumer));
                Box::new(
                    takes.map(|(consumer, take)| JobRow::LastTake(*consumer, Some(LastTake::clone(take)))),
                )
            }
            5 => Box::new(self.settled.by_fence.iter_from(key).map(|row| JobRow::Settled(row, true))),
            6 => Box::new(self.settled.by_expiry.iter_from(key).map(|row| JobRow::Expiry(row, true))),
            7 => Box::new(
                self.runs.predecessors.iter_from(from).map(|(id, other)| JobRow::Follows(*id, Some(*other))),
            ),
            8 => Box::new(self.quota.into_iter().map(|quota| JobRow::Quota(Some(quota)))),
            9 => Box::new((self.losses.count > 0).then_some(JobRow::Losses(self.losses)).into_iter()),
            10 => Box::new(self.suspects.iter_from(from).map(|(id, ())| JobRow::Suspect(*id, true))),
            11 => Box::new(self.options.rows_since(Options::default()).into_iter()),
            12 => Box::new(self.joint.iter_from(from).map(|(id, joint)| JobRow::Joint(*id, Some(*joint)))),
            13 => {
                let successes = (self.joint_successes > 0).then_some(self.joint_successes);
                Box::new(successes.map(JobRow::JointSuccesses).into_iter())
            }
            14 => Box::new(self.tasks.attempts_from(id)),
            15 => Box::new(self.tasks.aside_from(id)),
            _ => return None,
        })
    }

    /// The rows that turn `old` into this state, apart from the header.
    fn changes<'a>(&'a self, old: Option<&'a Jobs>) -> impl Iterator<Item = JobRow> + Send + 'a {
        let leases = self.leases.edits(old.map(|old| &old.leases));
        let errors = self.errors.texts.edits(old.map(|old| &old.errors.texts));
        let payloads = self.payloads.0.edits(old.map(|old| &old.payloads.0));
        let takes = self.last_takes.edits(old.map(|old| &old.last_takes));
        let settled = self.settled.by_fence.differences(old.map(|old| &old.settled.by_fence));
        let expiry = self.settled.by_expiry.differences(old.map(|old| &old.settled.by_expiry));
        let suspects = self.suspects.edits(old.map(|old| &old.suspects));
        let joint = self.joint.edits(old.map(|old| &old.joint));
        let links = self.runs.predecessors.edits(old.map(|old| &old.runs.predecessors));
        (leases.map(|(id, lease)| JobRow::Lease(id, lease.copied())))
            .chain(errors.map(|(id, text)| JobRow::Error(id, text.cloned())))
            .chain(payloads.map(|(id, block)| JobRow::Payload(id, block.map(|block| fields_of(block)))))
            .chain(
                takes.map(|(consumer, take)| {
                    JobRow::LastTake(consumer, take.map(|take| LastTake::clone(take)))
                }),
            )
            .chain(settled.map(|(row, present)| JobRow::Settled(row, present)))
            .chain(expiry.map(|(row, present)| JobRow::Expiry(row, present)))
            .chain(links.map(|(id, predecessor)| JobRow::Follows(id, predecessor.copied())))
            .chain(self.options.rows_since(old.map(|old| old.options).unwrap_or_default()))
            .chain((old.and_then(|old| old.quota) != self.quota).then_some(JobRow::Quota(self.quota)))
            .chain(
                (old.map(|old| old.losses).unwrap_or_default() != self.losses)
                    .then_some(JobRow::Losses(self.losses)),
            )
            .chain(suspects.map(|(id, mark)| JobRow::Suspect(id, mark.is_some())))
            .chain(joint.map(|(id, joint)| JobRow::Joint(id, joint.copied())))
            .chain(
                (old.map_or(0, |old| old.joint_successes) != self.joint_successes)
                    .then_some(JobRow::JointSuccesses(self.joint_successes)),
            )
            .chain(self.tasks.changes(old.map(|old| &old.tasks)))
    }
}

/// The rows that turn the job state of `old` into that of `new`.
pub(crate) fn job_changes<'a>(
    old: Option<&'a Group>,
    new: &'a Group,
) -> impl Iterator<Item = JobRow> + Send + 'a {
    let (old, new) = (old.and_then(|old| old.jobs.as_deref()), new.jobs.as_deref());
    let [old_header, header] = [old, new].map(|jobs| jobs.map(|jobs| jobs.header));
    let header = (old_header != header).then_some(JobRow::Header(header));
    header.into_iter().chain(new.into_iter().flat_map(move |new| new.changes(old)))
}

impl Group {
    /// Returns the rows of the snapshot record at `at` and the position of the next one, or `None` after the last.
    pub(crate) fn job_record(&self, mut at: RowPosition) -> Option<(Vec<JobRow>, RowPosition)> {
        let (jobs, mut rows, mut bytes) = (self.jobs.as_ref()?, Vec::new(), 0);
        while let Some(table) = jobs.table(at) {
            for row in table {
                if bytes >= RECORD_BYTES {
                    return Some((rows, RowPosition(at.0, key_of(&row))));
                }
                bytes += ROW_BYTES + row.bytes();
                rows.push(row);
            }
            at = RowPosition(at.0 + 1, [0; 3]);
        }
        (!rows.is_empty()).then_some((rows, at))
    }

    /// Applies rows from a snapshot or a fragment. Returns `None` if one is malformed.
    pub(crate) fn restore_jobs(&mut self, rows: &[JobRow]) -> Option<()> {
        for row in rows {
            let jobs = self.jobs.get_or_insert_default();
            match row {
                JobRow::Header(Some(header)) if header.jitter_percent > 100 => return None,
                JobRow::Payload(_, Some(fields)) if fields.is_empty() || fields.len() % 2 == 1 => {
                    return None;
                }
                JobRow::Follows(id, Some(predecessor)) if id <= predecessor => return None,
                JobRow::Follows(id, predecessor) => _ = jobs.runs.link(*id, *predecessor),
                JobRow::Header(Some(header)) => jobs.header = *header,
                JobRow::Quota(quota) => jobs.quota = *quota,
                JobRow::Losses(losses) => jobs.losses = *losses,
                JobRow::Header(None) => self.jobs = None,
                JobRow::Lease(id, lease) => _ = jobs.leases.set(*id, *lease),
                JobRow::Suspect(id, present) => _ = jobs.suspects.set(*id, present.then_some(())),
                JobRow::Joint(
                    _,
                    Some(
                        JointRetry::Limited(0)
                        | JointRetry::Expired(0)
                        | JointRetry::Postponed(0)
                        | JointRetry::Fixed(0),
                    ),
                ) => return None,
                JobRow::Joint(_, Some(JointRetry::Running { limit, next_limit }))
                    if !(1..=*limit).contains(next_limit) =>
                {
                    return None;
                }
                JobRow::Joint(id, joint) => jobs.set_joint(*id, *joint),
                JobRow::JointSuccesses(count) => jobs.joint_successes = *count,
                JobRow::Attempts(_, Some(0)) => return None,
                JobRow::Attempts(id, attempts) => jobs.tasks.set_attempts(*id, *attempts),
                JobRow::Aside(id, task) => jobs.tasks.set_aside(*id, *task),
                JobRow::Error(id, text) => jobs.errors.set(*id, text.as_deref()),
                JobRow::Payload(id, fields) => jobs.set_payload(*id, fields.as_deref()),
                JobRow::LastTake(consumer, take) => jobs.set_last_take(*consumer, take.clone()),
                JobRow::Settled(row, present) => _ = jobs.settled.by_fence.set(*row, *present),
                JobRow::Expiry(row, present) => _ = jobs.settled.by_expiry.set(*row, *present),
                option => jobs.options.restore(option)?,
            }
        }
        Some(())
    }
}
