//! The context of one command or transaction while it is applied.

use super::{Effect, Effects, Event, EventClass, GroupHash, JobPhase, JobTiming, Lookups, Machine};
use crate::command::Key;
use crate::keyspace::Garbage;
use crate::reply::{Reply, ReplyLimit, ReplyMeter};
use crate::stream::{Idempotence, Stream};
use crate::values::Item;
use alloc::{sync::Arc, vec::Vec};
use smallvec::SmallVec;
use weir_types::{Database, EntryId};

/// The inputs and the collected effects of one command or transaction.
pub(crate) struct Unit {
    /// Replicated time of the unit, Unix milliseconds.
    pub(crate) now_ms: u64,
    /// Whether to build a reply. It has no effect on the state.
    pub(crate) want_reply: bool,
    /// Limits the values that the current command copies into its reply, since a short command can ask for the same
    /// value many times. Values that it consumes (pops and first deliveries) are not counted, because dropping those
    /// from the reply would lose data.
    pub(crate) meter: ReplyMeter,
    /// Whether to emit keyspace notifications.
    pub(crate) want_events: bool,
    /// Whether to report the times of jobs. Unlike `want_reply`, it stays set for the writes of a script.
    want_timings: bool,
    /// Whether this is a transaction, in which a command may remove the entries that an earlier one added.
    pub(crate) in_exec: bool,
    /// The selected database.
    pub(crate) database: Database,
    /// See [`crate::StreamSettings::idmp`].
    pub(crate) idmp: Option<(u32, u32)>,
    /// The keys that were read for the client.
    pub(crate) lookups: Lookups,
    /// Keys whose blocked clients must be woken.
    wakes: SmallVec<(Database, Key), 1>,
    /// Keys that got entries, with the first new ID. Their readers are woken if such an entry is left at the end.
    added: Vec<(Database, Key, EntryId)>,
    pub(crate) effects: Effects,
}

impl Unit {
    pub(crate) fn new(now_ms: u64, reply: Option<ReplyLimit>, in_exec: bool) -> Unit {
        Unit {
            now_ms,
            want_reply: reply.is_some(),
            meter: ReplyMeter::new(reply.unwrap_or(const { ReplyLimit::strict(0) })),
            want_events: false,
            want_timings: reply.is_some(),
            in_exec,
            database: Database::ZERO,
            idmp: None,
            lookups: Lookups::default(),
            wakes: SmallVec::new(),
            added: Vec::new(),
            effects: Effects::new(),
        }
    }

    /// Wakes the clients that are blocked on `key`, once the unit is done.
    pub(crate) fn wake(&mut self, key: &Key) {
        // Scripts and transactions tend to repeat a few keys.
        let mut recent = self.wakes.iter().rev().take(4);
        if !recent.any(|(database, known)| *database == self.database && known == key) {
            self.wakes.push((self.database, key.clone()));
        }
    }

    /// Records an append. `may_be_gone` means that the same command may have trimmed the entry.
    pub(crate) fn entry_added(&mut self, key: &Key, id: EntryId, may_be_gone: bool) {
        if may_be_gone || self.in_exec {
            match self.added.last_mut() {
                Some((database, last, first)) if *database == self.database && last == key => {
                    *first = id.min(*first)
                }
                _ => self.added.push((self.database, key.clone(), id)),
            }
        } else {
            self.wake(key);
        }
    }

    pub(crate) fn effect(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    /// Emits a keyspace notification, if they are enabled.
    pub(crate) fn event(&mut self, class: EventClass, name: &'static str, key: &Key) {
        if self.want_events {
            self.effects.push(Effect::Event(Event {
                class,
                name,
                key: key.clone(),
                database: self.database,
            }));
        }
    }

    /// Reports that jobs of a group have left a phase, which they entered at `starts_ms`.
    pub(crate) fn time_jobs(
        &mut self,
        key: &[u8],
        group: &[u8],
        phase: JobPhase,
        starts_ms: impl Iterator<Item = u64>,
    ) {
        if self.want_timings {
            let durations_ms = starts_ms.map(|ms| self.now_ms.saturating_sub(ms));
            let timing = JobTiming::new(GroupHash::new(self.database, key, group), phase, durations_ms);
            if !timing.durations.is_empty() {
                self.effects.push(Effect::Timing(timing));
            }
        }
    }

    pub(crate) fn discard(&mut self, garbage: Option<Garbage>) {
        self.effects.extend(garbage.map(Effect::Garbage));
    }

    /// Handles a value that was removed or overwritten.
    pub(crate) fn removed(&mut self, key: &Key, item: Item) {
        if item.stream().is_some() {
            self.wake(key);
        }
        self.discard(Garbage::of_item(item));
    }

    /// Returns the effects, wake-ups first.
    pub(crate) fn finish(mut self, machine: &Machine) -> Effects {
        if self.wakes.is_empty() && self.added.is_empty() {
            return self.effects;
        }
        for (database, key, id) in core::mem::take(&mut self.added) {
            let stream =
                machine.keyspace.database(database).and_then(|keys| keys.stream(&key).ok().flatten());
            if stream.and_then(|stream| stream.entries.last_live()).is_some_and(|last| last >= id) {
                self.wakes.push((database, key));
            }
        }
        if self.wakes.len() > 1 {
            self.wakes.sort_unstable();
            self.wakes.dedup();
        }
        let wake = |(database, key)| Effect::wake(database, key);
        let mut effects: Effects = self.wakes.into_iter().map(wake).collect();
        effects.append(&mut self.effects);
        effects
    }

    /// Calls `build` if a reply is wanted, and otherwise returns `Reply::None`.
    pub(crate) fn reply(&self, build: impl FnOnce() -> Reply) -> Reply {
        if self.want_reply { build() } else { Reply::None }
    }

    /// An empty stream, for a command that creates one.
    pub(crate) fn new_stream(&self) -> Arc<Stream> {
        let idempotence =
            self.idmp.map(|(duration_s, maxsize)| Arc::new(Idempotence::new(duration_s, maxsize)));
        Arc::new(Stream { idempotence, ..Stream::default() })
    }
}
