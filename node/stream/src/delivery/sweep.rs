//! The work that comes due with time: timers, job records, acknowledgement timeouts and idle consumers.

use crate::command::{Cron, Key, Occurrence, Rule};
use crate::keyspace::Agenda;
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Reply, int};
use crate::stream::{Stream, Timers, Work};
use crate::write::QueueChange;
use alloc::vec::Vec;
use bytes::Bytes;
use weir_types::{Database, Slot};

/// A sweep may be applied this much later than it was planned, when more timers are due.
const APPLY_DELAY_MS: u64 = 1000;

/// A stream that needs a [`super::DeliveryCommand::Sweep`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DueSweep {
    /// Its database.
    pub database: Database,
    /// Its key.
    pub key: Key,
    /// Whether the sweep checks for idle consumers, and must therefore list the blocked readers.
    pub checks_consumers: bool,
}

impl Machine {
    /// When the first stream needs a sweep, in Unix milliseconds.
    pub fn next_sweep_ms(&self) -> Option<u64> {
        self.keyspace
            .in_use()
            .filter_map(|(_, keys)| keys.next_ms(Agenda::Sweeps))
            .min()
            .filter(|_| !self.is_read_only())
    }

    /// Returns up to `limit` streams per database that need a sweep. It skips streams that a running restore
    /// has loaded and no client has changed, so that the restore finds them unchanged.
    pub fn due_sweeps(&self, now_ms: u64, limit: usize) -> Vec<DueSweep> {
        self.due_sweeps_in(now_ms, limit, &|_, _| true)
    }

    /// Whether a restore that is still running may have loaded the stream, and no client has changed it since.
    pub(crate) fn awaits_restore(&self, stream: &Stream) -> bool {
        // A load leaves version 0.
        stream.version == 0 && self.is_restoring()
    }

    /// As [`Machine::awaits_restore`], but false for an unchanged stream that only an earlier restore has loaded.
    pub(super) fn is_held_by_restore(&self, database: Database, key: &Key, stream: &Stream) -> bool {
        self.awaits_restore(stream) && self.transfers.restores(database, key)
    }

    /// As [`Machine::due_sweeps`], for the streams that `accepts` selects.
    pub fn due_sweeps_in(
        &self,
        now_ms: u64,
        limit: usize,
        accepts: &dyn Fn(Slot, &Key) -> bool,
    ) -> Vec<DueSweep> {
        let is_served = |slot, key: &Key| self.owns(slot) && accepts(slot, key);
        let due = self.keyspace.in_use().flat_map(|(database, keys)| {
            let served =
                keys.due_on(Agenda::Sweeps, now_ms).filter(move |key| is_served(database.slot_of(key), key));
            let sweeps = served.filter_map(move |key| {
                let stream = keys
                    .get(key)?
                    .stream()
                    .filter(|stream| !self.is_held_by_restore(database, key, stream))?;
                let mut groups = stream.due_groups(now_ms).filter_map(|name| stream.groups.get(name));
                let checks_consumers = groups.any(|group| group.checks_consumers(now_ms));
                Some(DueSweep { database, key: key.clone(), checks_consumers })
            });
            sweeps.take(limit)
        });
        due.collect()
    }

    /// Lowers the `limit` of a sweep, so that the timers which it fires add at most `bytes` to the stream's indexes.
    #[doc(hidden)]
    pub fn sweep_limit_within(&self, sweep: &DueSweep, now_ms: u64, limit: usize, bytes: u64) -> usize {
        let appends = self.appends_within(sweep.database, &sweep.key, bytes);
        let soon_ms = now_ms.saturating_add(APPLY_DELAY_MS);
        let are_more_due = |stream: &Stream| {
            stream.timers().is_some_and(|timers| timers.are_more_due(appends, soon_ms))
                || stream.records().is_some_and(|records| records.are_more_due(appends, soon_ms))
        };
        if appends < limit && self.stream_of(sweep).is_some_and(are_more_due) { appends } else { limit }
    }

    fn stream_of(&self, sweep: &DueSweep) -> Option<&Stream> {
        self.keyspace.database(sweep.database)?.get(&sweep.key)?.stream()
    }

    fn timers_of(&self, sweep: &DueSweep) -> Option<&Timers> {
        self.stream_of(sweep)?.timers()
    }

    /// The CRON timers that a sweep with this `limit` would fire. `next` returns the first time after `now_ms`.
    pub fn due_occurrences(
        &self,
        sweep: &DueSweep,
        now_ms: u64,
        limit: usize,
        next: &mut dyn FnMut(&Cron) -> Option<u64>,
    ) -> Vec<Occurrence> {
        let due = self.timers_of(sweep).into_iter().flat_map(|timers| timers.due_cron(now_ms, limit));
        due.map(|(token, due_ms, cron)| Occurrence {
            token: Bytes::copy_from_slice(token),
            due_ms,
            cron: cron.clone(),
            next_ms: next(cron),
        })
        .collect()
    }

    /// Returns all served streams that have work of the kind `agenda` scheduled, whether or not it is due
    /// yet.
    pub(crate) fn streams_on(&self, agenda: Agenda) -> impl Iterator<Item = (Database, &Key, &Stream)> {
        self.streams_due_on(agenda, u64::MAX)
    }

    /// Returns the served streams whose work of the kind `agenda` is due at `at_ms`.
    pub(super) fn streams_due_on(
        &self,
        agenda: Agenda,
        at_ms: u64,
    ) -> impl Iterator<Item = (Database, &Key, &Stream)> {
        self.keyspace.in_use().flat_map(move |(database, keys)| {
            let served = keys.due_on(agenda, at_ms).filter(move |key| self.owns(database.slot_of(key)));
            served.filter_map(move |key| Some((database, key, keys.get(key)?.stream()?)))
        })
    }

    /// When a reader of `group` can next get a retry, in Unix milliseconds.
    pub fn next_retry_ms(&self, database: Database, key: &Key, group: &[u8]) -> Option<u64> {
        let keys = self.keyspace.database(database).filter(|keys| keys.stats().retries > 0)?;
        keys.get(key)?.stream()?.groups.get(group)?.next_retry_ms()
    }

    pub(super) fn sweep(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        limit: u32,
        blocked: Option<&[(Bytes, Bytes)]>,
        occurrences: Option<&[Occurrence]>,
    ) -> Reply {
        let now_ms = unit.now_ms;
        let limit = limit as usize;
        let settings = self.settings;
        let rules = self.rules;
        let admits = occurrences.is_some() || !rules.has(Rule::FullNodeDefersIndexing);
        let fired = self.change_queue(unit, key, |stream, unit| {
            let fired = stream.fire_timers(now_ms, limit, occurrences, admits, &settings);
            let has_trimmed = fired > 0 && stream.keep_bounds(unit, &settings, rules) > 0;
            stream.forget_tokens(now_ms, limit);
            let removed = stream.sweep_groups(now_ms, limit, blocked, rules);
            for (name, count) in
                [("xadd", fired), ("xtrim", has_trimmed.into()), ("xgroup-delconsumer", removed)]
            {
                for _ in 0..count {
                    unit.event(EventClass::Stream, name, key);
                }
            }
            (fired, QueueChange::GROUPS.with_trim(has_trimmed))
        });
        unit.wake(key);
        if self.records_at(key).is_some() {
            self.change_records(unit, key, Work::Sweep { limit, admits }, |_, _| ());
        }
        int(fired.unwrap_or(0))
    }
}
