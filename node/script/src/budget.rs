//! Time and memory limits of the running script.
//!
//! A script runs on one thread from start to finish, so its budget is thread-local: the instruction hook and the
//! library functions reach it without a lock. Once a limit is hit, every later charge fails, `pcall` rethrows, and
//! the script's writes are rolled back. Outside [`Budget::start`] and [`Budget::finish`] nothing is limited.
//!
//! Work is counted, so that a script stops at the same point in every simulation. The clock is a backstop for work
//! that takes longer than it is counted for.

use crate::progress::{End, Progress, STEPS_PER_SECOND};
use crate::recording::Recorder;
use crate::services::Services;
use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use weir_env::Clock;

/// Work of one Lua instruction, or of handling one element. The unit of work is one byte processed.
pub(crate) const STEP: usize = 16;
/// Work between two checks of the clock and of SCRIPT KILL.
pub(crate) const CHECK_INTERVAL: usize = 128 * STEP;
/// Heap of one interpreter.
pub(crate) const HEAP_BYTES_MAX: usize = 256 << 20;
/// What one call builds outside the heap: writes, messages, log lines, encoded strings and its reply.
pub(crate) const OUTPUT_BYTES_MAX: usize = 256 << 20;
/// Heap and output of all large scripts that run on a node.
const NODE_BYTES_MAX: usize = HEAP_BYTES_MAX + OUTPUT_BYTES_MAX;
/// Scripts count towards [`NODE_BYTES_MAX`] in multiples of this, so a smaller one never fails because of others.
const SHARE_BYTES: usize = 4 << 20;
/// The clock stops a script after twice the nominal time of its instructions, plus this.
const CLOCK_SLACK: Duration = Duration::from_millis(20);
const NANOS_PER_STEP: u64 = 1_000_000_000 / STEPS_PER_SECOND;

/// Why a script was stopped, with the error text for its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reason(pub(crate) End, pub(crate) &'static str);

impl Reason {
    pub(crate) const KILLED: Reason = Reason(End::Killed, "ERR Script killed by user with SCRIPT KILL...");
    pub(crate) const TIME: Reason =
        Reason(End::TooLong, "ERR Script ran for too long; nothing that it wrote was kept");
    pub(crate) const HEAP: Reason =
        Reason(End::Memory, "ERR Script needed too much memory; nothing that it wrote was kept");
    pub(crate) const OUTPUT: Reason = Reason(
        End::Memory,
        "ERR Script needed too much memory; nothing that it wrote was kept. Its writes, messages and replies are \
         limited to 256 MiB: split the work into several calls",
    );
    pub(crate) const NODE: Reason = Reason(
        End::Memory,
        "ERR Script needed too much memory; nothing that it wrote was kept. The scripts running on a node share \
         512 MiB: run fewer large scripts at a time",
    );
    pub(crate) const NESTING: Reason = Reason(
        End::Memory,
        "ERR Script reached lua stack limit; nothing that it wrote was kept. Use values and patterns with less nesting",
    );

    pub(crate) fn text(self) -> &'static str {
        self.1
    }
}

/// The script must not continue. The budget has recorded the reason.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stopped;

impl From<Stopped> for mlua::Error {
    fn from(_: Stopped) -> Self {
        mlua::Error::runtime("script stopped")
    }
}

/// Shared by the scripts of one node.
#[derive(Default)]
pub(crate) struct Resources {
    pub(crate) clock: OnceLock<Arc<dyn Clock>>,
    pub(crate) services: OnceLock<Weak<dyn Services>>,
    pub(crate) recorder: Arc<Recorder>,
    bytes: AtomicUsize,
}

impl Resources {
    pub(crate) fn services(&self) -> Option<Arc<dyn Services>> {
        self.services.get()?.upgrade()
    }

    fn now(&self) -> Duration {
        self.clock.get().map_or(Duration::ZERO, |clock| clock.mono())
    }
}

/// What a call has used. The scripts of one transaction add to the same value.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    /// Bytes of replies, writes and messages.
    pub output_bytes: usize,
    pub(crate) steps: u64,
}

struct State {
    resources: Arc<Resources>,
    progress: Arc<Progress>,
    started: Duration,
    usage: Usage,
    heap_bytes: usize,
    /// This script's part of [`Resources::bytes`].
    share_bytes: usize,
    reason: Option<Reason>,
}

thread_local! {
    static STATE: RefCell<Option<State>> = const { RefCell::new(None) };
    /// Work since the last check. Stays at [`CHECK_INTERVAL`] once the script is stopped.
    static UNCHECKED: Cell<usize> = const { Cell::new(0) };
}

/// Enforces the limits on this thread until it is finished or dropped.
pub(crate) struct Budget(());

impl Budget {
    pub(crate) fn start(resources: &Arc<Resources>, progress: &Arc<Progress>, usage: Usage) -> Budget {
        UNCHECKED.set(0);
        STATE.set(Some(State {
            resources: resources.clone(),
            progress: progress.clone(),
            started: resources.now(),
            usage,
            heap_bytes: 0,
            share_bytes: 0,
            reason: None,
        }));
        Budget(())
    }

    /// Returns what was used, and the reason if the script was stopped.
    pub(crate) fn finish(self) -> (Usage, Option<Reason>) {
        STATE.with_borrow(|state| state.as_ref().map(|state| (state.usage, state.reason))).unwrap_or_default()
    }
}

impl Drop for Budget {
    fn drop(&mut self) {
        if let Some(state) = STATE.take().filter(|state| state.share_bytes > 0) {
            state.resources.bytes.fetch_sub(state.share_bytes, Ordering::Relaxed);
        }
    }
}

/// Charges work that is about to be done. Cheap enough for inner loops.
#[inline]
pub(crate) fn spend(work: usize) -> Result<(), Stopped> {
    let work = UNCHECKED.get().saturating_add(work);
    if work < CHECK_INTERVAL {
        UNCHECKED.set(work);
        return Ok(());
    }
    UNCHECKED.set(0);
    update(|state| state.check_time(work))
}

/// Charges output that stays allocated until the call has replied.
pub(crate) fn retain(bytes: usize) -> Result<(), Stopped> {
    update(|state| {
        state.usage.output_bytes = state.usage.output_bytes.saturating_add(bytes);
        state.check_memory(0)
    })?;
    spend(bytes)
}

/// Checks that a temporary buffer of `len` bytes may grow by `more`, and charges the work of filling it.
pub(crate) fn grow(len: usize, more: usize) -> Result<(), Stopped> {
    let total = len.saturating_add(more);
    if total >= SHARE_BYTES {
        update(|state| state.check_memory(total))?;
    }
    spend(more.saturating_add(STEP))
}

/// Records the size of the interpreter's heap.
pub(crate) fn observe_heap(bytes: usize) -> Result<(), Stopped> {
    if bytes < SHARE_BYTES {
        return Ok(());
    }
    update(|state| {
        state.heap_bytes = bytes;
        state.check_memory(0)
    })
}

/// Stops the script. The first reason wins.
pub(crate) fn stop(reason: Reason) -> Stopped {
    update(|_| Err(reason)).err().unwrap_or(Stopped)
}

pub(crate) fn is_stopped() -> bool {
    update(|_| Ok(())).is_err()
}

/// Nominal running time, derived from the work done.
pub(crate) fn seconds() -> f64 {
    let steps = STATE.with_borrow(|state| state.as_ref().map_or(0, |state| state.usage.steps));
    steps as f64 / STEPS_PER_SECOND as f64
}

fn update(check: impl FnOnce(&mut State) -> Result<(), Reason>) -> Result<(), Stopped> {
    STATE.with_borrow_mut(|state| {
        let Some(state) = state else { return Ok(()) };
        if state.reason.is_none() {
            let Err(reason) = check(state) else { return Ok(()) };
            state.reason = Some(reason);
        }
        UNCHECKED.set(CHECK_INTERVAL);
        Err(Stopped)
    })
}

impl State {
    fn check_time(&mut self, work: usize) -> Result<(), Reason> {
        self.usage.steps = self.usage.steps.saturating_add((work / STEP) as u64);
        let elapsed = self.resources.now().saturating_sub(self.started + CLOCK_SLACK);
        let clock_steps = elapsed.as_nanos() as u64 / NANOS_PER_STEP;
        self.progress.steps.store(self.usage.steps.max(clock_steps), Ordering::Relaxed);
        if self.progress.killed.load(Ordering::Relaxed) {
            return Err(Reason::KILLED);
        }
        if self.usage.steps.max(clock_steps / 2) > self.progress.steps_max {
            Err(Reason::TIME)
        } else {
            Ok(())
        }
    }

    fn check_memory(&mut self, temporary_bytes: usize) -> Result<(), Reason> {
        let output = self.usage.output_bytes.saturating_add(temporary_bytes);
        if output > OUTPUT_BYTES_MAX {
            return Err(Reason::OUTPUT);
        }
        let share = (output + self.heap_bytes) / SHARE_BYTES * SHARE_BYTES;
        if share > self.share_bytes {
            let more = share - std::mem::replace(&mut self.share_bytes, share);
            if self.resources.bytes.fetch_add(more, Ordering::Relaxed) + more > NODE_BYTES_MAX {
                return Err(Reason::NODE);
            }
        }
        Ok(())
    }
}
