//! Applies committed batches to the state machine, in log order, on every replica.
//!
//! Raft calls [`Applier`] through [`StateMachine`]. For each command, [`Applier::apply_batch`] changes the
//! state, handles the effects and serves blocked readers. On the replica that proposed the batch, it also
//! replies to the client.

use super::changes::Changes;
use crate::blocking::{AwaitedKey, Waiter, WaiterKind, awaited};
use crate::planted::{self, ApplyBugs};
use crate::request::{Answer, Waiting};
use crate::services::EventSink;
use crate::state::capture::MARKER;
use crate::state::lineage::Predictions;
use crate::state::receipts::Receipts;
use crate::state::{Core, State, planted_replies};
use crate::storage::snapshots;
use crate::storage::tiering::Tiering;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use weir_env::time::{Duration, Instant};
use weir_env::{in_place, in_place_if_large};
use weir_raft::{Committed, Fate, Nonce, Offload, SnapshotSink, SnapshotSource, StateMachine};
use weir_stream::receipt::Receipt;
use weir_stream::{Batch, Cause, Command, Database, Effect, Effects, Machine, Ready, Refusal, Reply};

/// Once apply has run for this long, it continues with [`in_place`], so that the runtime moves this thread's
/// other tasks to another thread.
const APPLY_SLICE: Duration = Duration::from_millis(25);
/// Limits how often, within one batch, a blocked XREAD is run again and finds nothing. Beyond this limit,
/// blocked XREADs are checked only once, after the batch.
const FUTILE_READS_MAX: usize = 8192;

/// The shard's implementation of Raft's state machine.
pub(crate) struct Applier {
    pub(crate) core: Arc<Core>,
}

impl StateMachine for Applier {
    fn apply(&mut self, committed: Vec<Committed>) {
        self.try_apply(committed).expect("the caller passes readable entries");
    }

    fn try_apply(&mut self, committed: Vec<Committed>) -> Result<(), (u64, String)> {
        if self.core.status.is_stopped() {
            return Ok(());
        }
        let Some(last) = committed.last().map(|c| c.position) else { return Ok(()) };
        let started = Instant::now();
        for one in committed {
            if let Some(payload) = one.payload {
                in_place_if_large(payload.len(), || {
                    self.apply_batch(one.position.index, payload, one.nonce, started)
                })
                .map_err(|error| (one.position.index, error.to_string()))?;
            }
        }
        // Raft's own entries have no payload and do not change the state, so the index can move past them
        // without the state lock.
        self.core.applied.capture.advance(last.index);
        self.core.applied.publish(last.index);
        self.core.receipts.reach_term(last.term);
        self.core.proposals.wake_batcher();
        Ok(())
    }

    fn settle(&mut self, nonce: Nonce, fate: Fate) {
        planted_replies::acknowledge_rejected(&self.core, nonce, fate);
        let answer: fn() -> Answer = match fate {
            Fate::NotDone => || Answer::Moved,
            Fate::Unknown => || Answer::Unknown,
        };
        let clients = self.core.proposals.in_flight().fail(nonce, answer);
        if fate == Fate::Unknown {
            self.core.metrics.unknown.add(clients as u64);
        }
        self.core.proposals.wake_batcher();
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        self.core.metrics.snapshots.inc();
        snapshots::source(self.core.lock().machine.clone())
    }

    fn state_bytes(&self) -> Option<u64> {
        let state = self.core.lock();
        // Raft calls this method after every change, so this is where the node's memory totals are updated.
        let stats = self.core.observe_memory(&state.machine);
        Some(stats.memory_bytes + state.machine.superseded_bytes())
    }

    fn offload(&self) -> Option<Arc<dyn Offload>> {
        Some(Arc::new(Tiering(self.core.clone())))
    }

    /// Selects the batches that are synced in every durability mode: those that move data. Another shard acts
    /// on each step of a migration, so losing a step in a power loss could lose whole slots.
    fn always_synced(&self) -> fn(&[u8]) -> bool {
        Batch::moves_data
    }

    fn begin_restore(&mut self) -> Box<dyn SnapshotSink> {
        snapshots::sink(&self.core)
    }

    fn finish_restore(
        &mut self,
        sink: Box<dyn SnapshotSink>,
        at: weir_store::LogPosition,
    ) -> Result<(), String> {
        if self.core.status.is_stopped() {
            return Ok(());
        }
        let machine = snapshots::finish(sink).map_err(|error| error.to_string())?;
        self.core.metrics.installs.inc();
        self.core.receipts.abandon(at.term, at.index);
        let mut state = self.core.lock();
        self.core.status.update_initialized(&machine);
        self.core.note_time(&machine, machine.clock_floor_ms());
        state.lineage.end_epoch();
        self.core.observe_memory(&machine);
        let replaced = std::mem::replace(&mut state.machine, machine);
        self.core.applied.capture.advance(at.index);
        // The snapshot may have changed any key, so invalidate the clients' caches and wake all blocked
        // clients.
        if let Some(services) = self.core.node.services() {
            services.changes.everything_changed();
        }
        let State { machine, waiters, .. } = &mut *state;
        waiters.redirect_unowned(machine);
        let keys = waiters.keys();
        drop(state);
        let _ = self.core.garbage.send(replaced.discard());
        self.core.applied.publish(at.index);
        self.core.wake(&keys);
        Ok(())
    }
}

impl Applier {
    /// Applies one log entry under the state lock.
    ///
    /// `nonce` is set if this replica proposed the entry. `started` is when Raft delivered the current run of
    /// committed entries.
    fn apply_batch(
        &mut self,
        index: u64,
        payload: Bytes,
        nonce: Option<Nonce>,
        started: Instant,
    ) -> Result<(), weir_stream::DecodeError> {
        let began = Instant::now();
        // Take the state lock before removing the proposal. A batcher that sees that the proposal has ended
        // then also sees the clients that it blocked or woke.
        let locked = nonce.map(|_| self.core.lock());
        let proposal = nonce.and_then(|nonce| self.core.proposals.in_flight().take(nonce));
        // Only the replica that proposed the batch publishes keyspace events, so each event is published at
        // most once.
        let events = proposal.as_ref().and_then(|_| self.core.node.event_sink());
        let confirms = proposal.as_ref().map_or(0, |proposal| proposal.confirms);
        let own_nonce = nonce.filter(|_| proposal.is_some());
        let (batch, waiting, mut predictions) = match proposal {
            Some(proposal) => {
                self.core.metrics.commit_time.time(proposal.started.elapsed());
                self.core.proposals.count_replies(proposal.clients);
                (proposal.batch, proposal.waiting, proposal.predictions)
            }
            None => {
                let batch = Batch::decode_shared(&payload)?;
                drop(payload);
                (Arc::new(batch), Vec::new(), Predictions::default())
            }
        };
        let bugs = ApplyBugs { proposed_here: !waiting.is_empty() };
        let stamp = bugs.stamp(&self.core.clock, &batch);
        let mut waiting = waiting.into_iter();
        let mut receipts = Receipts::of(&batch).iter().peekable();
        let mut state = locked.unwrap_or_else(|| self.core.lock());
        state.lineage.enter(own_nonce);
        self.core.note_time(&state.machine, batch.stamp.now_ms);
        // Advance the index before sending any reply, so that `ShardHandle::reflected_index` covers every
        // acknowledged write.
        self.core.applied.capture.advance(index);
        // Only the batcher's entries log the consumers' `seen-time` from empty polls, and confirm leadership so that
        // blocked clients may time out. A checksum marker does not come from the batcher, so it does neither.
        if let Some(nonce) = nonce.filter(|_| *batch != MARKER) {
            state.seen.applied(nonce);
            state.waiters.confirm(confirms);
        }
        let mut wakeups = Wakeups::default();
        let mut changes = Changes::if_wanted(&self.core);
        let reply_limit = self.core.node.reply_limit();
        let has_limit = self.core.payloads.cache.maxmemory().is_some() || self.core.node.space_low();
        let mut overdue = false;
        for place in 0..batch.commands.len() {
            let command = bugs.command(&mut state.machine, stamp, &batch, place);
            let (command, client) = (&*command, waiting.next());
            let is_here = |receipt: &&Receipt| receipt.command as usize == place;
            let has_client = client.as_ref().is_some_and(Waiting::needs_reply);
            let needs_reply = has_client || receipts.peek().is_some_and(is_here);
            overdue |= place % 16 == 0 && started.elapsed() > APPLY_SLICE;
            let tracked =
                changes.as_mut().map(|changes| (changes, state.machine.baseline(stamp.now_ms, command)));
            let prediction =
                predictions.take(place, state.lineage, &state.machine).filter(|_| command.is_script());
            let machine = &mut state.machine;
            let outcome = match prediction.filter(|known| known.has_events() || events.is_none()) {
                Some(prediction) => {
                    debug_assert!(
                        planted::trusts_predictions() || prediction.matches_apply(machine, stamp, command),
                        "the predicted result of a script differs from applying it: {command:?}"
                    );
                    prediction.adopt(machine)
                }
                None => {
                    self.core.metrics.count_script_writes(command);
                    let (long, limit) =
                        (overdue || machine.is_long_write(command), needs_reply.then_some(reply_limit));
                    let mut apply = || machine.apply_within(stamp, command, limit, events.is_some());
                    if long { in_place(apply) } else { apply() }
                }
            };
            // A client's next write is checked against the node's totals, without this lock. They must therefore be
            // updated before its reply, or the write could be refused although the client has freed memory.
            let is_last = place + 1 == batch.commands.len();
            let may_free = !matches!(command.inner(), Command::Xadd(add) if add.trim.is_none());
            if has_limit && (is_last || needs_reply && may_free && self.core.has_freed_memory(&state.machine))
            {
                self.core.observe_memory(&state.machine);
            }
            if let Some((changes, baseline)) = tracked {
                changes.add(place, command, state.machine.touched_since(baseline, &outcome));
            }
            // Count keyspace hits and misses only for a local client. If the reply is built for a receipt,
            // the leader has already counted them.
            if has_client {
                self.core.metrics.count(outcome.lookups);
            }
            // Only the proposer times jobs, so that the cluster counts each once. A restore repeats past jobs.
            let times_jobs = own_nonce.is_some() && !matches!(command.inner(), Command::Transfer(_));
            self.handle_effects(&mut state, outcome.effects, events.as_ref(), times_jobs, &mut wakeups);
            wakeups.serve_readers(&mut state, command, stamp.now_ms);
            if matches!(command, Command::SetOwnedSlots { .. } | Command::Transfer(_)) {
                self.core.status.update_initialized(&state.machine);
                self.core.note_time(&state.machine, state.machine.clock_floor_ms());
            }
            if client.as_ref().is_some_and(|client| client.woken) {
                // The woken client may have left data behind, so check the other clients that are blocked on
                // its keys.
                wakeups.after_batch.extend(awaited(command));
            }
            while let Some(receipt) = receipts.next_if(is_here) {
                self.core.receipts.settle(receipt, &outcome.reply, index);
            }
            if let Some(client) = client {
                self.core.proposals.workers.answered(command, &outcome.reply);
                self.reply_or_block(&mut state, client, command, outcome.reply, index);
            }
        }
        if let Some(changes) = changes {
            changes.report(index);
        }
        // Each command has taken its client, so only the observers of the whole entry are left.
        waiting.for_each(|observer| observer.answer(Answer::Reply { reply: Reply::Ok, index }));
        if !wakeups.after_batch.is_empty() {
            self.core.wake_locked(&mut state, &wakeups.after_batch);
        }
        self.finish_batch(&state.machine, &batch);
        self.core.metrics.apply_time.time(began.elapsed());
        Ok(())
    }

    /// Carries out the effects of one command. Changed keys on which clients are blocked are added to
    /// `wakeups`.
    fn handle_effects(
        &self,
        state: &mut State,
        effects: Effects,
        events: Option<&Arc<dyn EventSink>>,
        times_jobs: bool,
        wakeups: &mut Wakeups,
    ) {
        let (State { machine, waiters, .. }, changed) = (state, &mut wakeups.changed);
        for effect in effects {
            match effect {
                Effect::Wake(key) => changed.extend(waiters.if_awaited((Database::ZERO, key))),
                Effect::WakeIn(database, key) => changed.extend(waiters.if_awaited((database, key))),
                Effect::WakeAll => changed.extend(waiters.keys()),
                // Sending fails only during shutdown, and the value is then freed here.
                Effect::Garbage(garbage) => _ = self.core.garbage.send(garbage),
                Effect::Event(event) => events.into_iter().for_each(|sink| sink.clone().notify(&event)),
                Effect::Timing(timing) if times_jobs => {
                    self.core.metrics.job_times.record(&timing, machine.last_stamp_ms())
                }
                Effect::Timing(_) => {}
                Effect::SlotMoved(slot) => waiters.redirect_slot(slot),
                Effect::SlotsLeft => waiters.redirect_unowned(machine),
            }
        }
    }

    /// Passes the state after a batch to the leader's background tasks, and to any checksum comparison that waits
    /// for a marker.
    fn finish_batch(&self, machine: &Machine, batch: &Batch) {
        self.core.alarms.check(machine);
        if *batch == MARKER && !self.core.status.is_stopped() {
            self.core.applied.capture.mark(machine);
        }
    }

    /// Replies to the client, or blocks it if its blocking command found nothing.
    fn reply_or_block(
        &self,
        state: &mut State,
        mut client: Waiting,
        command: &Command,
        reply: Reply,
        index: u64,
    ) {
        let park = match (&reply, client.park) {
            (Reply::NilArray | Reply::NilBulk, Some(park)) => park,
            // If a blocked client's key now has another type, the client stays blocked instead of getting
            // WRONGTYPE.
            (Reply::Error(Refusal::Known(Cause::WrongType)), Some(park))
                if client.woken && finds_nothing(&state.machine, command) =>
            {
                park
            }
            _ => return client.answer(Answer::Reply { reply, index }),
        };
        if !self.core.may_propose() {
            return client.answer(Answer::Moved);
        }
        let Some(sender) = client.sender.take() else { return };
        let kind = WaiterKind::Taker(command.clone());
        self.core.park(state, Waiter { ticket: client.ticket, park, sender, kind });
    }
}

/// The keys that a batch has changed and on which clients are blocked.
#[derive(Default)]
struct Wakeups {
    /// The keys that the current command has changed.
    changed: Vec<AwaitedKey>,
    /// The keys whose remaining blocked clients are woken after the last command of the batch.
    after_batch: BTreeSet<AwaitedKey>,
    /// How often a blocked XREAD has found nothing during this batch. See [`FUTILE_READS_MAX`].
    futile_reads: usize,
}

impl Wakeups {
    /// Serves the blocked XREADs directly after `command`, before a later command can remove the entries that
    /// it added. Also fails the blocked XREADGROUPs whose stream or group it deleted.
    fn serve_readers(&mut self, state: &mut State, command: &Command, now_ms: u64) {
        for key in self.changed.drain(..) {
            let State { machine, waiters, .. } = &mut *state;
            if self.futile_reads < FUTILE_READS_MAX {
                self.futile_reads += waiters.serve_readers(machine, now_ms, &key);
            }
            if !matches!(command.bare(), Command::Xadd(_)) {
                waiters.fail_orphans(machine, now_ms, &key);
            }
            self.after_batch.insert(key);
        }
    }
}

/// Whether a blocking command would find no data in any of its keys.
fn finds_nothing(machine: &Machine, command: &Command) -> bool {
    let view = machine.in_database(command.database());
    command.awaits().is_some_and(|awaited| {
        command.awaited_keys().all(|key| view.ready(machine.last_stamp_ms(), key, &awaited) == Ready::Nothing)
    })
}
