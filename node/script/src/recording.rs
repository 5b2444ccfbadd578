//! Records the commands that a script calls, for MONITOR.
//!
//! A script may run several times before one run commits, so each run replaces what the previous one recorded.

use crate::job::Invocation;
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use weir_stream::Database;

/// Once a run has recorded this much, its later calls are left out.
const RUN_BYTES_MAX: usize = 1 << 20;
/// Longer arguments are cut off. MONITOR shows no more either.
const ARGUMENT_BYTES_MAX: usize = 64 << 10;

/// One `redis.call`. Part of a wire format.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedCall {
    /// The selected database after the call.
    pub database: Database,
    /// The command and its arguments.
    pub args: Vec<Bytes>,
}

impl RecordedCall {
    /// Its approximate size in memory.
    pub fn bytes(&self) -> usize {
        self.args.iter().map(|arg| arg.len() + size_of::<Bytes>()).sum()
    }
}

/// The calls of an invocation's latest run.
#[derive(Default)]
pub(crate) struct Run {
    calls: Vec<RecordedCall>,
    bytes: usize,
}

impl Run {
    pub(crate) fn push(&mut self, database: Database, args: &[Bytes]) {
        if self.bytes < RUN_BYTES_MAX {
            let shorten = |arg: &Bytes| Bytes::copy_from_slice(&arg[..arg.len().min(ARGUMENT_BYTES_MAX)]);
            let call = RecordedCall { database, args: args.iter().map(shorten).collect() };
            self.bytes += call.bytes();
            self.calls.push(call);
        }
    }
}

/// The invocations of one node that are being recorded.
#[doc(hidden)]
#[derive(Default)]
pub struct Recorder {
    /// The length of `runs`, so that other scripts take no lock.
    count: AtomicUsize,
    /// By the address of the invocation, which its [`Recording`] keeps alive.
    runs: Mutex<BTreeMap<usize, Arc<Mutex<Run>>>>,
}

impl Recorder {
    /// Records `job` until the result is dropped.
    pub fn record(self: &Arc<Self>, job: &Arc<Invocation>) -> Recording {
        self.register(job, Arc::default())
    }

    /// Records `copy` in place of `original`, if that is being recorded.
    pub fn follow(self: &Arc<Self>, original: &Arc<Invocation>, copy: &Arc<Invocation>) -> Option<Recording> {
        self.find(original).map(|run| self.register(copy, run))
    }

    /// Stores the `calls` that `job` made on another node, if it is being recorded.
    pub fn report(&self, job: &Arc<Invocation>, calls: Vec<RecordedCall>) {
        if let Some(run) = self.find(job) {
            run.lock().calls = calls;
        }
    }

    /// Returns where a new run of `job` records its calls.
    pub(crate) fn begin_run(&self, job: &Arc<Invocation>) -> Option<Arc<Mutex<Run>>> {
        self.find(job).inspect(|run| *run.lock() = Run::default())
    }

    fn find(&self, job: &Arc<Invocation>) -> Option<Arc<Mutex<Run>>> {
        if self.count.load(Ordering::Relaxed) == 0 {
            return None;
        }
        self.runs.lock().get(&address(job)).cloned()
    }

    fn register(self: &Arc<Self>, job: &Arc<Invocation>, run: Arc<Mutex<Run>>) -> Recording {
        let mut runs = self.runs.lock();
        runs.insert(address(job), run.clone());
        self.count.store(runs.len(), Ordering::Relaxed);
        Recording { recorder: self.clone(), job: job.clone(), run }
    }
}

/// Collects the calls of one invocation.
#[doc(hidden)]
pub struct Recording {
    recorder: Arc<Recorder>,
    job: Arc<Invocation>,
    run: Arc<Mutex<Run>>,
}

impl Recording {
    /// The calls of the latest run.
    pub fn finish(self) -> Vec<RecordedCall> {
        std::mem::take(&mut self.run.lock().calls)
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        let mut runs = self.recorder.runs.lock();
        runs.remove(&address(&self.job));
        self.recorder.count.store(runs.len(), Ordering::Relaxed);
    }
}

fn address(job: &Arc<Invocation>) -> usize {
    Arc::as_ptr(job).addr()
}
