//! The scripts and transactions that are submitted to run, with the permissions and keys that they may use.

use crate::source::Source;
use bytes::Bytes;
use std::sync::Arc;
use weir_cluster::acl::check::Checked;
use weir_command::cost::weight;
use weir_stream::{Condition, Database, Op, Slot};

/// One call of a script.
#[derive(Debug)]
pub struct Invocation {
    /// The script or function to run.
    pub source: Arc<Source>,
    /// `KEYS`.
    pub keys: Vec<Bytes>,
    /// `ARGV`.
    pub args: Vec<Bytes>,
    /// EVAL_RO: writes are refused.
    pub read_only: bool,
    /// The user whose permissions apply to the script's commands.
    pub user: Arc<Checked>,
    /// Which keys it may touch.
    pub reach: Reach,
    /// Whether `maxmemory` was exceeded when the call started. Commands that add data are then rejected.
    pub out_of_memory: bool,
    /// The database that it starts in. `None` on the client port and below format level 4, where there is only 0.
    pub database: Option<Database>,
}

/// A script or transaction that runs atomically on one copy of the state.
#[derive(Debug, Clone)]
pub enum Runnable {
    /// EVAL, EVALSHA or FCALL.
    Script(Arc<Invocation>),
    /// EXEC of a transaction with scripts in it.
    Exec(Arc<Exec>),
}

/// A transaction with scripts in it.
#[derive(Debug)]
pub struct Exec {
    /// WATCH: nothing is done if a key has another version.
    pub watched: Vec<(Bytes, u64)>,
    /// The commands, in order.
    pub steps: Vec<Step>,
    /// The keys that the whole transaction may touch.
    pub reach: Reach,
}

/// One command of a transaction.
#[derive(Debug, Clone)]
pub enum Step {
    /// An ordinary command.
    Op(Op),
    /// A script.
    Script(Arc<Invocation>),
    /// WATCH outside database 0. It comes first, and has no reply.
    Check(Vec<Condition>),
}

/// Which keys a script may touch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub enum Reach {
    /// The keys of one slot, and of the database whose home slot it is.
    Slot(u16),
    /// All keys of the shard. This applies on the plain port of a cluster with one shard.
    Shard,
    /// The call named no key. The first key that it touches determines where it must run.
    Unknown,
}

impl Reach {
    /// Whether both may touch the same key.
    pub fn meets(self, other: Reach) -> bool {
        matches!((self, other), (Reach::Slot(a), Reach::Slot(b)) if a == b)
            || self == Reach::Shard
            || other == Reach::Shard
    }

    /// Whether it may touch a key in `slots`.
    pub fn meets_any(self, slots: &weir_stream::transfer::SlotSet) -> bool {
        if let Reach::Slot(slot) = self { slots.contains(Slot(slot)) } else { true }
    }
}

impl From<Slot> for Reach {
    fn from(slot: Slot) -> Reach {
        Reach::Slot(slot.0)
    }
}

impl Invocation {
    /// A copy of the call, for running it again.
    pub fn again(&self) -> Invocation {
        Invocation {
            source: self.source.clone(),
            keys: self.keys.clone(),
            args: self.args.clone(),
            user: self.user.clone(),
            ..*self
        }
    }

    /// Its approximate size in bytes.
    pub fn weight(&self) -> usize {
        self.source.text.len() + self.keys.iter().chain(&self.args).map(|arg| arg.len() + 16).sum::<usize>()
    }
}

impl Runnable {
    /// Its scripts, in order.
    #[doc(hidden)]
    pub fn invocations(&self) -> impl Iterator<Item = &Arc<Invocation>> {
        let (alone, steps) = match self {
            Runnable::Script(job) => (Some(job), &[][..]),
            Runnable::Exec(exec) => (None, &exec.steps[..]),
        };
        let queued =
            steps.iter().filter_map(|step| if let Step::Script(job) = step { Some(job) } else { None });
        alone.into_iter().chain(queued)
    }

    /// Which keys it may touch.
    pub fn reach(&self) -> Reach {
        match self {
            Runnable::Script(job) => job.reach,
            Runnable::Exec(exec) => exec.reach,
        }
    }

    /// Its approximate size in bytes.
    pub fn weight(&self) -> usize {
        match self {
            Runnable::Script(job) => job.weight(),
            Runnable::Exec(exec) => exec.steps.iter().map(Step::weight).sum(),
        }
    }
}

impl Step {
    fn weight(&self) -> usize {
        match self {
            Step::Op(Op::Command(command)) => weight(command),
            Step::Op(_) => 64,
            Step::Check(conditions) => 64 * conditions.len(),
            Step::Script(job) => job.weight(),
        }
    }
}
