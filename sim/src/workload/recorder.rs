//! Records the history of a run: requests, outages, and violations detected along the way.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use weir_checker::{
    check::Violation,
    history::{Disturbance, History, LastState, Op, Outage, Pause},
    reply::is_passing,
};
use weir_stream::{key_slot, transfer::SlotSet};

use crate::{
    invariants::{
        collections,
        ends_in_time::Timed,
        linearizable::Call,
        mixed_pipelines_keep_order::{self, Journal},
        no_transient_errors::is_transient,
        one_lease_holder::Lease,
        surface,
    },
    world::{TICK, disk::medium::lock, micros, trace::Trace},
};

/// A node waits 2 s for its workers once its removal is due, and the meta leader may change meanwhile.
pub(crate) const REMOVAL_MAX: Duration = Duration::from_secs(5);

/// The history of a run, shared by all clients and the runner.
#[derive(Clone)]
pub(crate) struct Recorder {
    inner: Arc<Mutex<Inner>>,
    trace: Trace,
}

#[derive(Default)]
struct Inner {
    history: History,
    /// Calls on keys that are repeatedly deleted and created again.
    scratch: Vec<Call>,
    surface: Vec<surface::Call>,
    timed: Vec<Timed>,
    collections: Vec<collections::Call>,
    leases: Vec<Lease>,
    journals: BTreeMap<String, Journal>,
    violations: Vec<Violation>,
    /// When removed nodes exited, in microseconds.
    removals: Vec<u64>,
    events: BTreeMap<String, u64>,
    transient_error: Option<String>,
    tokens: u64,
    calls: u64,
}

impl Recorder {
    pub(crate) fn new(trace: Trace, history: History) -> Self {
        Self { inner: Arc::new(Mutex::new(Inner { history, ..Inner::default() })), trace }
    }

    /// Microseconds since the start.
    pub(crate) fn now(&self) -> u64 {
        micros(self.trace.precise_now())
    }

    /// Returns a new token, which is unique in the run and identifies one entry.
    pub(crate) fn token(&self) -> u64 {
        let mut inner = lock(&self.inner);
        inner.tokens += 1;
        inner.tokens
    }

    pub(crate) fn write(&self, op: Op) {
        let mut inner = lock(&self.inner);
        inner.calls += 1;
        inner.history.ops.push(op);
    }

    pub(crate) fn write_scratch(&self, call: Call) {
        let mut inner = lock(&self.inner);
        inner.calls += 1;
        inner.scratch.push(call);
    }

    pub(crate) fn write_surface(&self, call: surface::Call) {
        let mut inner = lock(&self.inner);
        inner.calls += 1;
        inner.surface.push(call);
    }

    pub(crate) fn write_timed(&self, call: Timed) {
        let mut inner = lock(&self.inner);
        inner.calls += 1;
        inner.timed.push(call);
    }

    pub(crate) fn write_collection(&self, call: collections::Call) {
        let mut inner = lock(&self.inner);
        inner.calls += 1;
        inner.collections.push(call);
    }

    pub(crate) fn write_lease(&self, call: Lease) {
        let mut inner = lock(&self.inner);
        inner.calls += 1;
        inner.leases.push(call);
    }

    pub(crate) fn write_pipelined(&self, journal: &str, call: mixed_pipelines_keep_order::Call) {
        let mut inner = lock(&self.inner);
        inner.calls += 1;
        inner.journals.entry(journal.to_owned()).or_default().calls.push(call);
    }

    pub(crate) fn close_journal(&self, journal: &str, tokens: Vec<u64>) {
        lock(&self.inner).journals.entry(journal.to_owned()).or_default().tokens = Some(tokens);
    }

    /// The history of each key of the mixed pipelines.
    pub(crate) fn journals(&self) -> BTreeMap<String, Journal> {
        std::mem::take(&mut lock(&self.inner).journals)
    }

    /// The calls on collections, and those on leases.
    pub(crate) fn collections(&self) -> (Vec<collections::Call>, Vec<Lease>) {
        let mut inner = lock(&self.inner);
        (std::mem::take(&mut inner.collections), std::mem::take(&mut inner.leases))
    }

    /// The calls of the `surface` workload, and those on keys with a TTL.
    pub(crate) fn surface(&self) -> (Vec<surface::Call>, Vec<Timed>) {
        let mut inner = lock(&self.inner);
        (std::mem::take(&mut inner.surface), std::mem::take(&mut inner.timed))
    }

    /// Counts a call that a workload records by itself.
    pub(crate) fn count_call(&self) {
        lock(&self.inner).calls += 1;
    }

    /// Counts something that a workload is meant to provoke, such as a redelivery.
    pub(crate) fn count_events(&self, name: &str, count: u64) {
        *lock(&self.inner).events.entry(name.to_owned()).or_default() += count;
    }

    pub(crate) fn events(&self) -> BTreeMap<String, u64> {
        lock(&self.inner).events.clone()
    }

    /// Records an error reply of `node` if it is transient.
    pub(crate) fn note_error(&self, node: &str, error: &str) {
        if is_transient(error) {
            lock(&self.inner).transient_error = Some(format!("{node} replied {error}"));
        }
    }

    /// The last transient error since the previous call.
    pub(crate) fn take_transient_error(&self) -> Option<String> {
        lock(&self.inner).transient_error.take()
    }

    /// Whether an outage or the plan explains this error reply.
    pub(crate) fn is_expected(&self, error: &str) -> bool {
        let code = error.split(' ').next().unwrap_or_default();
        is_passing(error) || lock(&self.inner).history.expected_errors.iter().any(|expected| expected == code)
    }

    /// Calls so far.
    pub(crate) fn calls(&self) -> u64 {
        lock(&self.inner).calls
    }

    /// Records a violation that a client has detected during the run.
    pub(crate) fn violation(&self, invariant: &'static str, text: impl Into<String>) {
        let (at, text) = (self.now(), text.into());
        self.trace.line("check", format_args!("{invariant}: {text}"));
        lock(&self.inner).violations.push(Violation { invariant, at, text });
    }

    pub(crate) fn disturbed(&self, from: Duration, to: Duration) {
        lock(&self.inner).history.disturbances.push(Disturbance { from: micros(from), to: micros(to) });
    }

    /// Records that a migration has paused `slots` in the tick that ends at `now`.
    pub(crate) fn paused(&self, slots: &SlotSet, is_frozen: bool, now: Duration) {
        let History { keys, pauses, .. } = &mut lock(&self.inner).history;
        let (from, to) = (micros(now.saturating_sub(TICK)), micros(now));
        for (key, _) in (0..).zip(keys).filter(|(_, name)| slots.contains(key_slot(name.as_bytes()))) {
            match pauses.iter_mut().rfind(|pause| pause.key == key) {
                Some(pause) if pause.to >= from => {
                    pause.to = to;
                    pause.is_handover |= is_frozen;
                }
                _ => pauses.push(Pause { key, from, to, is_handover: is_frozen }),
            }
        }
    }

    /// Whether a fault or its aftermath has lasted beyond this time, in microseconds.
    pub(crate) fn is_disturbed_since(&self, since: u64) -> bool {
        self.was_disturbed(since, u64::MAX)
    }

    pub(crate) fn was_disturbed(&self, from: u64, to: u64) -> bool {
        let history = &lock(&self.inner).history;
        history.disturbances.iter().any(|fault| fault.to >= from && fault.from <= to)
            || history.outages.iter().any(|outage| outage.to >= from && outage.from <= to)
    }

    pub(crate) fn note_removal(&self, exited: Duration) {
        lock(&self.inner).removals.push(micros(exited));
    }

    /// Whether the plain port of a removed node may have held commands between these times.
    pub(crate) fn was_held(&self, from: u64, to: u64) -> bool {
        lock(&self.inner).removals.iter().any(|exited| (from..=to + micros(REMOVAL_MAX)).contains(exited))
    }

    pub(crate) fn outage(&self, node: usize, from: Duration, to: Duration) {
        lock(&self.inner).history.outages.push(Outage { node, from: micros(from), to: micros(to) });
    }

    pub(crate) fn last(&self, state: LastState) {
        lock(&self.inner).history.last.push(state);
    }

    /// Counts the calls so far that succeeded, that were rejected, and whose outcome is unknown.
    pub(crate) fn answered(&self) -> (usize, usize, usize) {
        use weir_checker::history::Outcome;
        let inner = lock(&self.inner);
        let mut counts = (0, 0, 0);
        for op in &inner.history.ops {
            match op.outcome {
                Outcome::Refused(_) => counts.1 += 1,
                Outcome::Unknown(_) | Outcome::Cut => counts.2 += 1,
                _ => counts.0 += 1,
            }
        }
        counts
    }

    /// Returns the finished history, the calls on scratch keys, and the violations that were detected during the run.
    pub(crate) fn close(&self) -> (History, Vec<Call>, Vec<Violation>) {
        let mut inner = lock(&self.inner);
        let mut history = std::mem::take(&mut inner.history);
        history.ops.sort_by_key(|op| (op.ended, op.client));
        (history, std::mem::take(&mut inner.scratch), std::mem::take(&mut inner.violations))
    }
}

#[cfg(test)]
mod tests {
    use weir_stream::SlotRange;

    use super::*;

    #[test]
    fn consecutive_ticks_make_one_pause_of_each_moving_stream() {
        let history = History { keys: vec!["stays".into(), "moves".into()], ..History::default() };
        let recorder = Recorder::new(Trace::new(false), history);
        let slot = key_slot(b"moves");
        let slots = SlotSet::new(vec![SlotRange { first: slot, last: slot }]);
        for tick in [1, 2, 3, 5] {
            recorder.paused(&slots, tick == 2, TICK * tick);
        }
        let pause = |from, to, is_handover| Pause {
            key: 1,
            from: micros(TICK * from),
            to: micros(TICK * to),
            is_handover,
        };
        assert_eq!(recorder.close().0.pauses, [pause(0, 3, true), pause(4, 5, false)]);
    }
}
