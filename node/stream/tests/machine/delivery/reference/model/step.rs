//! The commands that the model knows.

use super::{Id, JobStep, Limits, Name, Selection, Submission};

#[derive(Debug, Clone, Default)]
pub(crate) struct Policy {
    pub(crate) ack_wait: u64,
    pub(crate) backoff: Vec<u64>,
    pub(crate) max_deliver: u64,
    pub(crate) dead_letter: bool,
    pub(crate) max_pending: u64,
    pub(crate) consumer_ttl: u64,
    pub(crate) limits: Limits,
    pub(crate) selection: Selection,
}

#[derive(Debug, Clone)]
pub(crate) enum Step {
    Wait(u64),
    /// The clock steps forward.
    Jump(u64),
    Add,
    Delete(Id),
    Trim(u64),
    SetLastId(Id),
    RetainUnacked(bool),
    Retain {
        length: u64,
        seconds: u64,
    },
    Schedule {
        token: Name,
        delay: u64,
        replace: bool,
    },
    /// XSCHEDULE ADD REPLACE with EVERY, or with a CRON rule that matches the multiples of `every`.
    Series {
        token: Name,
        every: u64,
        cron: bool,
        no_overlap: bool,
    },
    Cancel(Name),
    /// XSUBMIT, with the number of the step as its note.
    Submit(Submission),
    CancelJobs(Vec<u64>),
    PromoteJob(u64),
    Create(Name, Id),
    Destroy(Name),
    In(Name, GroupStep),
    /// XADD IDMP to a second stream, whose IDs are far ahead of the clock.
    AddOnce(u64),
    /// DUMP and RESTORE of that stream.
    Restore,
    /// The shard switches to format level 8.
    Upgrade,
    UpgradeToLevel9,
}

#[derive(Debug, Clone)]
pub(crate) enum GroupStep {
    SetPolicy(Option<Policy>),
    /// WIDENONLY, for a group that has a policy.
    WidenOnly(bool),
    Pause {
        key: Option<Name>,
        ms: Option<u64>,
    },
    Resume(Option<Name>),
    /// The most pending entries for keys with failed entries, and for all keys.
    SetQuota(Option<(u64, u64)>),
    SetId(Id),
    RemoveConsumer(Name),
    /// The leader logs the time of an earlier empty poll.
    Seen(Name, u64),
    Read {
        consumer: Name,
        count: u64,
        noack: bool,
    },
    Ack(Vec<Id>),
    /// XACKDEL ACKED.
    AckAndDelete(Id),
    Nack(Id, Name),
    /// XNACK SILENT RETRYCOUNT 0 FORCE.
    Replay(Id),
    /// XCLAIM JUSTID FORCE LASTID.
    Claim {
        consumer: Name,
        id: Id,
        last: Id,
    },
    Job(JobStep),
}
