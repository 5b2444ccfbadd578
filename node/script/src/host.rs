//! What the scripts of a node share: the Luas, the texts that are known, and what SCRIPT KILL can reach.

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
use weir_command::request::pubsub::Message;
use weir_env::in_place;
use weir_stream::{Cause, Op, Query, Reply, Trial};

/// Luas that are kept for the next script.
const IDLE_MAX: usize = 4;
/// Texts that EVAL left here, and their bytes. The oldest are forgotten first; clients send them again.
const CACHED_MAX: usize = 1000;
const CACHED_BYTES_MAX: usize = 32 << 20;
/// Longer scripts may take a millisecond or more to compile.
const COMPILE_INLINE_BYTES_MAX: usize = 8 << 10;

/// See the module.
#[derive(Default)]
pub struct Host {
    #[expect(clippy::vec_box, reason = "a VM is large, and moves twice per script")]
    idle: Mutex<Vec<Box<Vm>>>,
    cached: Mutex<Cached>,
    functions: Mutex<Index>,
    /// Scripts that are given long to run.
    long: Mutex<Vec<Weak<Progress>>>,
    resources: Arc<Resources>,
}

#[derive(Default)]
struct Cached {
    by_sha: BTreeMap<String, Arc<Source>>,
    order: VecDeque<String>,
    bytes: usize,
    /// [`Library::flushed`], when it was last looked at.
    flushed: u64,
}

impl Cached {
    /// Forgets all if the cluster did since.
    fn heed(&mut self, library: &Library) {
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
    pub fn recorder(&self) -> &Arc<Recorder> {
        &self.resources.recorder
    }

    /// Works with a Lua that nobody else uses now.
    ///
    /// # Errors
    /// There is no memory for one.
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

    /// Does a call on a copy of the state, and answers it with what it published. Takes as long as `progress` lets it. What
    /// had to be ended has left nothing.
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
        match call {
            Runnable::Script(job) => self.script_metered(job, trial, disk_full, progress, usage),
            Runnable::Exec(exec) => self.exec(exec, trial, disk_full, progress, usage),
        }
    }

    /// A transaction of which a script had to be ended does nothing, as the script alone.
    fn exec(
        &self,
        exec: &Exec,
        trial: &mut Trial,
        disk_full: bool,
        progress: &Arc<Progress>,
        usage: &mut Usage,
    ) -> Ran {
        let (before, mut messages) = (trial.mark(), Vec::new());
        let needs_memory =
            |step: &Step| matches!(step, Step::Op(Op::Command(command)) if command.cost().needs_memory);
        if trial.is_out_of_memory() && exec.steps.iter().any(needs_memory) {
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
        self.script_metered(job, trial, disk_full, progress, &mut Usage::default())
    }

    fn script_metered(
        &self,
        job: &Arc<Invocation>,
        trial: &mut Trial,
        disk_full: bool,
        progress: &Arc<Progress>,
        usage: &mut Usage,
    ) -> Ran {
        if trial.is_out_of_memory() && job.source.needs_memory() {
            return (Ok(Cause::OutOfMemory.into()), Vec::new());
        }
        let ran = self.lend_vm(|vm| vm.run_metered(job, trial, disk_full, progress, usage));
        ran.unwrap_or_else(|why| (Err((End::Memory, error(why))), Vec::new()))
    }

    /// The script of this text; it is remembered.
    ///
    /// # Errors
    /// The error line for a first line that makes no sense.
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
        cached.heed(library);
        cached.by_sha.get(sha).cloned()
    }

    fn cache(&self, source: Source, library: &Library) -> Arc<Source> {
        let mut cached = self.cached.lock();
        cached.heed(library);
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

    /// The script of this name, whatever its case, if this node or the cluster knows it.
    pub fn find(&self, sha: &[u8], library: &Library) -> Option<Arc<Source>> {
        let mut sha = Cow::from(std::str::from_utf8(sha).ok()?);
        if sha.bytes().any(|digit| digit.is_ascii_uppercase()) {
            sha.to_mut().make_ascii_lowercase();
        }
        self.lookup(&sha, library).or_else(|| self.remember(library.find(&sha)?, library).ok())
    }

    /// The function of this name, whatever its case.
    pub fn function(&self, name: &[u8], functions: &Functions) -> Option<Arc<Source>> {
        self.functions.lock().find(name, functions)
    }

    /// A function that runs long enough to be seen, and its instructions so far.
    pub fn running(&self) -> Option<(Arc<Invocation>, u64)> {
        let long: Vec<_> = self.long.lock().iter().filter_map(Weak::upgrade).collect();
        long.iter().find_map(|progress| {
            let job = progress.function.lock().clone()?;
            Some((job, progress.steps.load(Ordering::Relaxed)))
        })
    }

    /// Lets SCRIPT KILL reach a script until `progress` is dropped.
    pub fn show(&self, progress: &Arc<Progress>) {
        let mut long = self.long.lock();
        long.retain(|progress| progress.strong_count() > 0);
        long.push(Arc::downgrade(progress));
    }

    /// SCRIPT KILL: false if nothing runs that could be ended.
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
