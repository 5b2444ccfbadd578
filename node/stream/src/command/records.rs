//! The commands and queries for job records. The order of variants and fields is part of format levels 9 and 10.

use super::{ExpireWhen, Format};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The most inputs of a job, and the most IDs in one XJOB or XCANCEL.
pub const JOB_IDS_MAX: usize = 10_000;
/// The longest job ID, and the longest name of UNIQUE or DEBOUNCE.
pub const JOB_NAME_BYTES_MAX: usize = 1024;
/// The most notes of a job.
pub const NOTES_MAX: usize = 1000;
/// The most bytes in the names and values of a job's notes.
pub const NOTE_BYTES_MAX: usize = 1 << 20;

/// The name and the value of a note.
pub type Note = (Bytes, Bytes);

/// A write to the job records of one stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RecordCommand {
    /// XSUBMIT.
    Submit(Xsubmit),
    /// XCANCEL, with the job IDs.
    Cancel(Vec<Bytes>),
    /// XCFGSET with JOBS-DURATION or JOBS-BYTES.
    Configure(StreamConfig),
    /// Proposed by a leader that lacks memory at format level 9: removes some ended records whose IDs are no longer promised, and
    /// frees about this many bytes of the notes, errors and inputs of others. Replies with the bytes freed.
    Shrink(u64),
    /// Replaces `Shrink` from format level 10 on. Replies with the bytes freed.
    Save(Saving),
    /// Proposed by the leader from format level 10 on: appends the held jobs that wait for it.
    Release(Vec<ReleasedJob>),
    /// XPROMOTE, with the job ID, from format level 10 on.
    Promote(Bytes),
}

/// How a leader that lacks memory or disk space frees some in the records of a stream, from the least loss to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Saving {
    /// Lets all large notes, errors and held fields leave memory.
    Offload,
    /// Drops about this many bytes of the notes, errors and inputs of ended jobs, oldest first.
    DropDetails(u64),
    /// Removes some ended records whose IDs are no longer promised.
    Forget {
        /// Whether that includes those on which a replay depends.
        ends_reruns: bool,
    },
}

/// A held job that is due.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleasedJob {
    /// The number of its record.
    pub number: u64,
    /// Its names and values, each preceded by its length, unless the record has them.
    pub fields: Option<Bytes>,
}

/// The arguments of XSUBMIT.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Xsubmit {
    /// The group that decides the outcome.
    pub group: Bytes,
    /// The client's ID for the job.
    pub id: Bytes,
    /// IN or AT.
    pub when: Option<ExpireWhen>,
    /// EXPIRE, which is above 0.
    pub expire_ms: Option<u64>,
    /// UNIQUE, DEBOUNCE or AFTER.
    pub relation: Option<JobRelation>,
    /// NOTE. The last value of a name counts.
    pub notes: Vec<Note>,
    /// The names and values of the entry.
    pub fields: Vec<Bytes>,
}

/// How a submission relates to other jobs of its stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum JobRelation {
    /// UNIQUE, with the name.
    Unique(Bytes),
    /// DEBOUNCE, with the name and the longest delay in milliseconds.
    Debounce(Bytes, u64),
    /// AFTER, with the IDs of the inputs.
    After(Vec<Bytes>),
}

/// All options of XCFGSET. `None` keeps a setting.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct StreamConfig {
    /// IDMP-DURATION and IDMP-MAXSIZE.
    pub idmp: (Option<u32>, Option<u32>),
    /// RETAIN-MAXLEN.
    pub maxlen: Option<u64>,
    /// RETAIN-DURATION.
    pub retain_s: Option<u32>,
    /// RETAIN-BYTES.
    pub bytes: Option<u64>,
    /// RETAIN-UNACKED.
    pub unacked: Option<bool>,
    /// JOBS-DURATION, which is above 0.
    pub jobs_duration_s: Option<u32>,
    /// JOBS-BYTES, which is above 0.
    pub jobs_bytes: Option<u64>,
}

/// A read of the job records of one stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant's comment describes its fields")]
pub enum RecordQuery {
    /// XJOB.
    Jobs { ids: Vec<Bytes>, notes: bool, inputs: bool, fields: bool },
    /// XINFO JOBS.
    Summary,
    /// XINFO JOBS with a list. Clients see the cursor `from` as two numbers with a hyphen, like an entry ID.
    List { list: JobList, from: Option<(u64, u64)>, count: u64 },
    /// XJOB with UNIQUE or DEBOUNCE, from format level 10.
    Named { names: Vec<Bytes>, is_unique: bool, notes: bool, inputs: bool, fields: bool },
}

/// The jobs that XINFO JOBS can list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobList {
    /// In the order in which they are due.
    Scheduled,
    /// In the order of submission.
    Blocked,
    /// The latest ending first.
    Ended,
}

/// Sets or removes one row of a stream's job records, in a snapshot or a fragment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordRow {
    /// The number of the record, or 0 for the settings and counters.
    pub number: u64,
    /// The encoded row. `None` removes it.
    pub value: Option<Bytes>,
}

impl RecordCommand {
    pub(crate) fn format(&self) -> Format {
        match self {
            Self::Submit(_) | Self::Cancel(_) | Self::Configure(_) | Self::Shrink(_) => Format::Level9,
            Self::Save(_) | Self::Release(_) | Self::Promote(_) => Format::Level10,
        }
    }

    /// The approximate size of its arguments.
    pub(super) fn weight(&self) -> usize {
        let all = |strings: &[Bytes]| strings.iter().map(|string| string.len() + 8).sum::<usize>();
        match self {
            Self::Submit(job) => {
                let relation = match &job.relation {
                    Some(JobRelation::Unique(name) | JobRelation::Debounce(name, _)) => name.len(),
                    Some(JobRelation::After(inputs)) => all(inputs),
                    None => 0,
                };
                job.group.len() + job.id.len() + relation + notes_weight(&job.notes) + all(&job.fields)
            }
            Self::Cancel(ids) => all(ids),
            Self::Promote(id) => id.len(),
            Self::Release(jobs) => {
                jobs.iter().map(|job| 16 + job.fields.as_ref().map_or(0, Bytes::len)).sum()
            }
            Self::Configure(_) | Self::Shrink(_) | Self::Save(_) => 0,
        }
    }
}

/// The approximate size of notes in the log.
pub(super) fn notes_weight(notes: &[Note]) -> usize {
    notes.iter().map(|(name, value)| name.len() + value.len() + 16).sum()
}

impl RecordRow {
    /// The first byte of a record that needs format level 10. No older record starts with it.
    pub(crate) const LEVEL_10: u8 = 127;

    pub(crate) fn format(&self) -> Format {
        let first = self.value.as_ref().and_then(|value| value.first());
        if self.is_job() && first == Some(&RecordRow::LEVEL_10) { Format::Level10 } else { Format::Level9 }
    }

    /// The size of its value.
    pub fn bytes(&self) -> usize {
        self.value.as_ref().map_or(0, Bytes::len)
    }

    /// Whether it sets the record of a job.
    pub fn is_job(&self) -> bool {
        self.number > 0 && self.value.is_some()
    }
}
