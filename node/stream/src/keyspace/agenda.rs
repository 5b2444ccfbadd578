//! Finds the streams in which the leader has background work to propose.
//!
//! These indexes are derived from the streams, and are not stored. They are separate from the index of key deadlines
//! for two reasons: a key with a passed deadline turns reads into writes, and deadlines affect how older log entries
//! replay.

use super::{Indexed, Keyspace, SlotData};
use crate::containers::CowMap;
use crate::stream::Stream;
use bytes::Bytes;
use weir_types::key_slot;

/// A kind of work. Each has its own index.
#[derive(Clone, Copy)]
pub(crate) enum Agenda {
    /// Deduplication records expire.
    Records,
    /// Timers, timeouts, idle consumers and RETAIN-UNACKED.
    Sweeps,
    /// Groups have a policy. Due at time 0 if exhausted entries wait for their dead-letter stream, and otherwise never.
    /// The review of quotas visits all of these streams.
    Policies,
    /// Entries wait for the leader to read their keys. Always due.
    Admissions,
    /// Held jobs wait for the leader to read their fields.
    Releases,
}

pub(crate) const AGENDAS: usize = 5;

/// The keys of one slot on one agenda, by their due time.
pub(super) type DueKeys = CowMap<(u64, Bytes), ()>;

/// When a stream is due on each agenda.
pub(super) fn times_of(stream: &Stream) -> [Option<u64>; AGENDAS] {
    let has_policies = stream.delivery.as_ref().is_some_and(|delivery| delivery.groups.policies > 0);
    let records = stream.idempotence.as_ref().and_then(|known| known.next_expiry_ms());
    [
        records,
        stream.next_sweep_ms(),
        has_policies.then(|| if stream.has_letters() { 0 } else { u64::MAX }),
        stream.needs_admission().then_some(0),
        stream.records().and_then(|records| records.next_release_ms()),
    ]
}

/// The first entry of each of the [`SlotData::agendas`], as (time, slot).
#[derive(Clone, Default)]
pub(super) struct Agendas([CowMap<(u64, u16), ()>; AGENDAS]);

impl Agendas {
    pub(super) const EMPTY: Agendas = Agendas([CowMap::EMPTY; AGENDAS]);

    /// Moves a key whose times have changed.
    pub(super) fn update(
        &mut self,
        data: &mut SlotData,
        (slot, key): (u16, &[u8]),
        before: &[Option<u64>; AGENDAS],
        after: &[Option<u64>; AGENDAS],
    ) {
        for agenda in (0..AGENDAS).filter(|agenda| before[*agenda] != after[*agenda]) {
            let (slots, keys) = (&mut self.0[agenda], &mut data.agendas.get_or_insert_default()[agenda]);
            let (first, key) = (first_ms(keys), Bytes::copy_from_slice(key));
            before[agenda].map(|at_ms| keys.remove(&(at_ms, key.clone())));
            after[agenda].map(|at_ms| keys.insert((at_ms, key), ()));
            if first != first_ms(keys) {
                first.map(|at_ms| slots.remove(&(at_ms, slot)));
                first_ms(keys).map(|at_ms| slots.insert((at_ms, slot), ()));
            }
        }
    }

    pub(super) fn add_slot(&mut self, slot: u16, data: &SlotData) {
        for (slots, keys) in self.0.iter_mut().zip(data.agendas.as_deref().into_iter().flatten()) {
            first_ms(keys).map(|at_ms| slots.insert((at_ms, slot), ()));
        }
    }

    pub(super) fn remove_slot(&mut self, slot: u16, data: &SlotData) {
        for (slots, keys) in self.0.iter_mut().zip(data.agendas.as_deref().into_iter().flatten()) {
            first_ms(keys).map(|at_ms| slots.remove(&(at_ms, slot)));
        }
    }
}

fn first_ms(keys: &DueKeys) -> Option<u64> {
    keys.first().map(|((at_ms, _), ())| *at_ms)
}

impl Keyspace {
    /// When the first stream is due, in any slot.
    pub(crate) fn next_ms(&self, agenda: Agenda) -> Option<u64> {
        self.agendas.0[agenda as usize].first().map(|((at_ms, _), ())| *at_ms)
    }

    /// The streams that are due, slot by slot, starting with the earliest.
    pub(crate) fn due_on(&self, agenda: Agenda, now_ms: u64) -> impl Iterator<Item = &Bytes> {
        let slots =
            self.agendas.0[agenda as usize].iter().take_while(move |((at_ms, _), ())| *at_ms <= now_ms);
        slots.filter_map(|((_, slot), ())| self.slots.get(*slot)?.agendas.as_deref()).flat_map(
            move |agendas| {
                let keys = agendas[agenda as usize].iter();
                keys.take_while(move |((at_ms, _), ())| *at_ms <= now_ms).map(|((_, key), ())| key)
            },
        )
    }

    /// Frees up to `limit` expired records of the first stream in the index. Returns `None` if no stream has any.
    ///
    /// The key's version stays, so WATCH is unaffected. The stream's version rises, because a script that found one of
    /// these records would not find it when its writes are applied: it has to run again.
    pub(crate) fn expire_records(&mut self, now_ms: u64, limit: usize) -> Option<usize> {
        let key = self.due_on(Agenda::Records, now_ms).next()?.clone();
        let slot = key_slot(&key).0;
        let data = self.slots.get_mut(slot)?;
        let (item, ()) = data.keys.get_pair_mut(&key[..])?;
        let before = Indexed::of(item);
        self.version += 1;
        let version = self.version;
        let (_, freed) = item.change_stream(version, |stream| {
            stream.version = version;
            stream.idempotence_mut().forget_old(now_ms, limit)
        })?;
        let after = Indexed::of(item);
        data.reindex((slot, &key), &before, &after, &mut self.deadlines, &mut self.agendas);
        before.replace_in(&mut self.totals, &after);
        Some(freed)
    }
}
