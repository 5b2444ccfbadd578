//! The leader's part in releasing held jobs: it reads the fields that apply cannot read, and logs them. See ADR 0061.

use crate::command::{Command, DeliveryCommand, Key, RecordCommand, ReleasedJob};
use crate::keyspace::Agenda;
use crate::machine::{Machine, Unit};
use crate::read::stored_value;
use crate::reply::{Reply, int};
use crate::stream::{Detail, Part, Records, Work};
use alloc::{boxed::Box, collections::BTreeSet, vec::Vec};
use bytes::Bytes;
use weir_types::Database;

/// The bounds of one log entry. It holds at least one job.
const JOBS_MAX: usize = 1024;
const BYTES_MAX: usize = 512 << 10;

/// The first held jobs of a stream that are due.
#[derive(Debug)]
pub struct DueRelease {
    /// The stream's database.
    pub database: Database,
    /// The stream's key.
    pub key: Key,
    /// The number and the ID of each job.
    jobs: Vec<(u64, Bytes)>,
}

impl DueRelease {
    /// The ID of the job at this position.
    pub fn job_id(&self, position: usize) -> &[u8] {
        self.jobs.get(position).map_or(&[], |(_, id)| id)
    }

    /// The number of the job at this position. It is unique within the stream.
    pub fn job_number(&self, position: usize) -> Option<u64> {
        self.jobs.get(position).map(|(number, _)| *number)
    }

    /// The command that appends the jobs. `fields` has the replies that came with this value, after [`Reply::fill`]. A
    /// job whose reply is missing stays held. Returns `None` if they all do.
    pub fn command(&self, fields: Vec<Option<Reply>>) -> Option<Command> {
        let jobs = self.jobs.iter().zip(fields).filter_map(|((number, _), reply)| {
            let fields = if let Reply::Bulk(fields) = reply? { Some(fields) } else { None };
            Some(ReleasedJob { number: *number, fields })
        });
        let jobs = Some(Vec::from_iter(jobs)).filter(|jobs| !jobs.is_empty())?;
        let command =
            DeliveryCommand::Records { key: self.key.clone(), command: RecordCommand::Release(jobs) };
        Some(Command::Delivery(Box::new(command)).in_database(self.database))
    }
}

impl Machine {
    /// When the leader next has to release a held job, in Unix milliseconds.
    #[doc(hidden)]
    pub fn next_release_ms(&self) -> Option<u64> {
        let times = self.keyspace.in_use().filter_map(|(_, keys)| keys.next_ms(Agenda::Releases));
        times.min().filter(|_| !self.is_read_only())
    }

    /// The streams in which held jobs wait for the leader.
    #[doc(hidden)]
    pub fn streams_to_release(&self, now_ms: u64) -> impl Iterator<Item = (Database, &Key)> {
        let streams = self.streams_due_on(Agenda::Releases, now_ms);
        streams
            .filter(|(database, key, stream)| !self.is_held_by_restore(*database, key, stream))
            .map(|(database, key, _)| (database, key))
    }

    /// The first due jobs of such a stream, and a reply with the fields of each. It passes over the numbers in `skipped`.
    #[doc(hidden)]
    pub fn due_release(
        &self,
        database: Database,
        key: &Key,
        now_ms: u64,
        skipped: &BTreeSet<u64>,
    ) -> Option<(DueRelease, Vec<Reply>)> {
        let records = self.keyspace.database(database)?.get(key)?.stream()?.records()?;
        let (jobs, fields) = first_due(records, now_ms, skipped);
        Some((DueRelease { database, key: key.clone(), jobs }, fields))
    }

    /// Replies with the number of jobs that it has appended or ended.
    pub(super) fn release_jobs(&mut self, unit: &mut Unit, key: &Key, jobs: &[ReleasedJob]) -> Reply {
        // The leader indexes the entries afterwards, as far as memory allows.
        let work = Work::Sweep { limit: jobs.len(), admits: false };
        let released = self.change_records(unit, key, work, |stream, pass| {
            jobs.iter().filter(|job| stream.release_job(job, pass)).count() as u64
        });
        int(released.unwrap_or(0))
    }
}

fn first_due(records: &Records, now_ms: u64, skipped: &BTreeSet<u64>) -> (Vec<(u64, Bytes)>, Vec<Reply>) {
    let (mut jobs, mut replies, mut bytes) = (Vec::new(), Vec::new(), 0);
    for (number, record) in
        records.due_jobs(now_ms).filter(|(number, _)| !skipped.contains(number)).take(JOBS_MAX)
    {
        let fields = record.detail(Part::Fields);
        bytes += fields.bytes();
        if bytes > BYTES_MAX && !jobs.is_empty() {
            break;
        }
        jobs.push((number, Bytes::copy_from_slice(record.part(Part::Id))));
        replies.push(match fields {
            Detail::Inline(_) => Reply::NilBulk,
            Detail::Stored(link) => {
                records.stored(&link).map_or(Reply::NilBulk, |entry| stored_value(&entry))
            }
        });
    }
    (jobs, replies)
}
