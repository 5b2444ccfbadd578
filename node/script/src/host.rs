//! The state that all scripts on a node share: the pool of Lua VMs, the script cache, and the running scripts that
//! SCRIPT KILL can stop.

pub use crate::services::Services;

use crate::budget::{OUTPUT_BYTES_MAX, Reason, Resources, Usage};
use crate::error::LoadError;
use crate::function_index::Index;
use crate::job::{Exec, Invocation, Runnable, Step};
use crate::progress::{End, LONG_STEPS, Progress};
use crate::recording::Recorder;
use crate::source::Source;
use crate::vm::{Ran, Vm};
use parking_lot::Mutex;
use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use weir_cluster::functions::Functions;
use weir_cluster::scripts::Library;
use weir_command::error;
use weir_command::errors::DISK_FULL;
use weir_command::request::pubsub::Message;
use weir_env::in_place;
use weir_stream::{Cause, Op, Query, Refusal, Reply, Trial};

/// The maximum number of idle VMs that are kept for reuse.
const IDLE_MAX: usize = 4;
/// The maximum number and total size of the scripts that EVAL has cached. The oldest are evicted first, and clients
/// then send them again.
const CACHED_MAX: usize = 1000;
const CACHED_BYTES_MAX: usize = 32 << 20;
/// Longer scripts may take a millisecond or more to compile.
const COMPILE_INLINE_BYTES_MAX: usize = 8 << 10;

/// Runs the scripts and functions of a node. It owns the pool of VMs and the script cache.
#[derive(Default)]
pub struct Host {
    #[expect(clippy::vec_box, reason = "a VM is large, and moves twice per script")]
    idle: Mutex<Vec<Box<Vm>>>,
    cached: Mutex<Cached>,
    functions: Mutex<Index>,
    /// The long-running scripts, which SCRIPT KILL can stop.
    long: Mutex<Vec<Weak<Progress>>>,
    resources: Arc<Resources>,
}

#[derive(Default)]
struct Cached {
    by_sha: BTreeMap<String, Arc<Source>>,
    order: VecDeque<String>,
    bytes: usize,
    /// The value of [`Library::flushed`] at the last check.
    flushed: u64,
}

impl Cached {
    /// Empties the cache if the cluster has run SCRIPT FLUSH since the last check.
    fn follow_flush(&mut self, library: &Library) {
        if self.flushed < library.flushed() {
            *self = Cached { flushed: library.flushed(), ..Cached::default() };
        }
    }
}

impl Host {
    /// Connects the host to its node. Until then, published messages are dropped.
    pub fn attach<S: Services + 'static>(&self, services: &Arc<S>) {
        let _ = self.resources.services.set(Arc::<S>::downgrade(services));
        let _ = self.resources.clock.set(services.clock());
    }

    /// Records the calls of chosen scripts.
    #[doc(hidden)]
    pub fn recorder(&self) -> &Arc<Recorder> {
        &self.resources.recorder
    }

    /// Calls `work` with exclusive use of a VM, which is taken from the pool or newly created.
    ///
    /// # Errors
    /// There is not enough memory for a new VM.
    pub fn with_vm<R>(&self, work: impl FnOnce(&mut Vm) -> R) -> Result<R, String> {
        Ok(self.lend_vm(work)?)
    }

    fn lend_vm<R>(&self, work: impl FnOnce(&mut Vm) -> R) -> Result<R, LoadError> {
        let idle = self.idle.lock().pop();
        let mut vm = match idle {
            Some(vm) => vm,
            None => Box::new(Vm::sharing(self.resources.clone()).map_err(LoadError::NoVm)?),
        };
        let done = work(&mut vm);
        let mut idle = self.idle.lock();
        if idle.len() < IDLE_MAX && vm.is_reusable() {
            idle.push(vm);
        }
        Ok(done)
    }

    /// Runs a script or transaction on a copy of the state, within the limits of `progress`. Returns its reply and
    /// the messages that it published. A call that is stopped, or that fails after a guard, leaves no changes.
    pub fn run(&self, call: &Runnable, trial: &mut Trial, disk_full: bool, progress: &Arc<Progress>) -> Ran {
        self.run_metered(call, trial, disk_full, progress, &mut Usage::default())
    }

    /// As [`Host::run`], and records what the call used.
    pub fn run_metered(
        &self,
        call: &Runnable,
        trial: &mut Trial,
        disk_full: bool,
        progress: &Arc<Progress>,
        usage: &mut Usage,
    ) -> Ran {
        let before = trial.mark();
        let ran = match call {
            Runnable::Script(job) => self.script_metered(job, trial, disk_full, progress, usage),
            Runnable::Exec(exec) => self.exec(exec, trial, disk_full, progress, usage),
        };
        let is_transaction = matches!(call, Runnable::Exec(_));
        match &ran.0 {
            Ok(Reply::Array(replies)) if is_transaction => {
                replies.iter().for_each(|reply| trial.note_reply(reply))
            }
            Ok(reply) => trial.note_reply(reply),
            Err(_) => {}
        }
        match trial.end_guarded(before, is_transaction) {
            Some(Refusal::Known(Cause::OutOfMemory))
                if ran.0.is_ok() && disk_full && !trial.is_out_of_memory() =>
            {
                (Ok(error(DISK_FULL)), Vec::new())
            }
            Some(refusal) if ran.0.is_ok() => (Ok(Reply::Error(refusal)), Vec::new()),
            _ => ran,
        }
    }

    /// Runs a transaction that contains scripts. If one of them is stopped, the whole transaction is rolled back.
    fn exec(
        &self,
        exec: &Exec,
        trial: &mut Trial,
        disk_full: bool,
        progress: &Arc<Progress>,
        usage: &mut Usage,
    ) -> Ran {
        let (before, mut messages) = (trial.mark(), Vec::new());
        let needs_memory = |step: &Step| match step {
            Step::Op(Op::Command(command)) => command.cost().needs_memory && !command.is_commit(),
            _ => false,
        };
        let may_guard = |step: &Step| match step {
            Step::Op(op) => op.is_guard(),
            Step::Script(job) => job.source.may_guard(),
            Step::Check(_) => false,
        };
        let is_full = trial.is_out_of_memory() || disk_full;
        let may_commit = is_full && trial.use_reserve(|| exec.steps.iter().any(may_guard));
        if trial.is_out_of_memory() && !may_commit && exec.steps.iter().any(needs_memory) {
            return (Ok(Cause::OutOfMemory.into()), messages);
        }
        let keys = exec.watched.iter().map(|(key, _)| key.clone()).collect();
        let versions = exec.watched.iter().map(|(_, version)| Reply::Int(*version as i64)).collect();
        if trial.read(&Query::Versions { keys }) != Reply::Array(versions) {
            return (Ok(Reply::NilArray), messages);
        }
        let mut replies = Vec::with_capacity(exec.steps.len());
        for step in &exec.steps {
            let reply = match step {
                Step::Check(conditions) if trial.check(conditions) => continue,
                Step::Check(_) => return (Ok(Reply::NilArray), messages),
                Step::Op(Op::Command(command)) if trial.is_overdrawn_by(command) => {
                    Err((End::Memory, Cause::OutOfMemory.into()))
                }
                Step::Op(Op::Command(command))
                    if let Some(shortage) = trial.exceeded_share(command)
                        && !exec.steps.iter().any(may_guard) =>
                {
                    trial.note_shortage(shortage);
                    Err((End::Memory, shortage.into()))
                }
                Step::Op(op) => within_limit(trial.op(op), usage),
                Step::Script(job) => {
                    // The time limit applies to each script, but a short attempt has to be short as a whole.
                    if progress.steps_max >= LONG_STEPS {
                        usage.steps = 0;
                    }
                    let (reply, published) = self.script_metered(job, trial, disk_full, progress, usage);
                    messages.extend(published);
                    reply
                }
            };
            match reply {
                Ok(reply) => replies.push(reply),
                Err(end) => {
                    trial.undo(before);
                    return (Err(end), Vec::new());
                }
            }
        }
        (Ok(Reply::Array(replies)), messages)
    }

    /// Runs a script, as [`Host::run`] does.
    pub fn script(
        &self,
        job: &Arc<Invocation>,
        trial: &mut Trial,
        disk_full: bool,
        progress: &Arc<Progress>,
    ) -> Ran {
        self.run(&Runnable::Script(job.clone()), trial, disk_full, progress)
    }

    fn script_metered(
        &self,
        job: &Arc<Invocation>,
        trial: &mut Trial,
        disk_full: bool,
        progress: &Arc<Progress>,
        usage: &mut Usage,
    ) -> Ran {
        if trial.is_out_of_memory() && job.source.needs_memory() && !trial.use_reserve(|| false) {
            return (Ok(Cause::OutOfMemory.into()), Vec::new());
        }
        let ran = self.lend_vm(|vm| vm.run_metered(job, trial, disk_full, progress, usage));
        ran.unwrap_or_else(|why| (Err((End::Memory, error(why))), Vec::new()))
    }

    /// Returns the script with this text, and adds it to the cache.
    ///
    /// # Errors
    /// The error reply for a malformed `#!` line.
    pub fn remember(&self, text: &bytes::Bytes, library: &Library) -> Result<Arc<Source>, String> {
        Ok(self.cache(Source::new(text.clone())?, library))
    }

    /// As [`Host::remember`], for a text from a client: a new one is compiled first, and is not cached if that fails.
    ///
    /// # Errors
    /// The error line for a malformed first line or a syntax error.
    pub fn admit(&self, text: &bytes::Bytes, library: &Library) -> Result<Arc<Source>, String> {
        let source = Source::new(text.clone())?;
        if let Some(known) = self.lookup(&source.sha, library) {
            return Ok(known);
        }
        self.check_syntax(&source)?;
        Ok(self.cache(source, library))
    }

    /// Compiles a script without caching it. One that takes very long to compile passes, and fails when it runs.
    ///
    /// # Errors
    /// The error line for a syntax error.
    pub fn check_syntax(&self, source: &Source) -> Result<(), String> {
        let check = || self.lend_vm(|vm| vm.check_syntax(source)).flatten();
        let checked = if source.text.len() <= COMPILE_INLINE_BYTES_MAX { check() } else { in_place(check) };
        Ok(checked?)
    }

    fn lookup(&self, sha: &str, library: &Library) -> Option<Arc<Source>> {
        let mut cached = self.cached.lock();
        cached.follow_flush(library);
        cached.by_sha.get(sha).cloned()
    }

    fn cache(&self, source: Source, library: &Library) -> Arc<Source> {
        let mut cached = self.cached.lock();
        cached.follow_flush(library);
        if let Some(known) = cached.by_sha.get(&source.sha) {
            return known.clone();
        }
        let source = Arc::new(source);
        cached.bytes += source.text.len();
        cached.order.push_back(source.sha.clone());
        cached.by_sha.insert(source.sha.clone(), source.clone());
        while cached.order.len() > CACHED_MAX || cached.bytes > CACHED_BYTES_MAX {
            let Some(oldest) = cached.order.pop_front() else { break };
            cached.bytes -= cached.by_sha.remove(&oldest).map_or(0, |source| source.text.len());
        }
        source
    }

    /// Finds a script by its SHA-1, ignoring case, in this node's cache or in the cluster's library.
    pub fn find(&self, sha: &[u8], library: &Library) -> Option<Arc<Source>> {
        let mut sha = Cow::from(std::str::from_utf8(sha).ok()?);
        if sha.bytes().any(|digit| digit.is_ascii_uppercase()) {
            sha.to_mut().make_ascii_lowercase();
        }
        self.lookup(&sha, library).or_else(|| self.remember(library.find(&sha)?, library).ok())
    }

    /// Finds a function by its name, ignoring case.
    pub fn function(&self, name: &[u8], functions: &Functions) -> Option<Arc<Source>> {
        self.functions.lock().find(name, functions)
    }

    /// Returns a long-running function, if there is one, and the number of instructions that it has executed.
    pub fn running(&self) -> Option<(Arc<Invocation>, u64)> {
        let long: Vec<_> = self.long.lock().iter().filter_map(Weak::upgrade).collect();
        long.iter().find_map(|progress| {
            let job = progress.function.lock().clone()?;
            Some((job, progress.steps.load(Ordering::Relaxed)))
        })
    }

    /// Whether any long script is running on this node.
    #[doc(hidden)]
    pub fn has_long_script(&self) -> bool {
        self.long.lock().iter().any(|progress| progress.strong_count() > 0)
    }

    /// Lets SCRIPT KILL reach a script until `progress` is dropped.
    pub fn show(&self, progress: &Arc<Progress>) {
        let mut long = self.long.lock();
        long.retain(|progress| progress.strong_count() > 0);
        long.push(Arc::downgrade(progress));
    }

    /// Stops all long-running scripts, for SCRIPT KILL. Returns whether there were any.
    pub fn kill(&self) -> bool {
        let running: Vec<Arc<Progress>> = self.long.lock().iter().filter_map(Weak::upgrade).collect();
        running.iter().for_each(|progress| progress.killed.store(true, Ordering::Relaxed));
        !running.is_empty()
    }

    /// Sends what a script published.
    pub fn publish(&self, messages: Vec<Message>) {
        let Some(services) = self.resources.services() else { return };
        for message in messages {
            services.clone().publish_message(&message);
        }
    }
}

/// Adds the reply of an ordinary command to the output of its transaction.
fn within_limit(reply: Reply, usage: &mut Usage) -> Result<Reply, (End, Reply)> {
    usage.output_bytes += reply.size().memory_bytes();
    let Reason(end, text) = Reason::OUTPUT;
    if reply.is_too_large() || usage.output_bytes > OUTPUT_BYTES_MAX {
        Err((end, error(text)))
    } else {
        Ok(reply)
    }
}
