//! Rebuilds the keys at a time, by replaying one shard after another. Stream entries go to a temporary file.

use super::inventory::{Inventory, Reach};
use super::names::{BaseId, Name, SegmentId, Timeline};
use super::spill::Spill;
use super::{Base, Segment};
use crate::backup::Catalog;
use crate::object::Kind;
use crate::settings::{self, Settings};
use crate::{Error, Fault, Store, parts, time};
use futures_util::{StreamExt, stream};
use weir_stream::transfer::{Fragment, Slice, SlotSet};
use weir_stream::{Batch, Command, Machine};

/// The weight of the chunks that a restore point yields.
const CHUNK_WEIGHT: usize = 512 << 10;
/// Segments that are downloaded ahead of the replay.
const SEGMENTS_IN_FLIGHT_MAX: usize = 8;

/// The objects that make up the state at one time.
#[derive(Debug, Clone)]
pub struct RestorePoint {
    /// In Unix milliseconds.
    pub at_ms: u64,
    catalog_ms: Option<u64>,
    pub(super) shards: Vec<(Reach, Vec<SegmentId>)>,
}

impl Inventory {
    /// Selects the objects for a time.
    ///
    /// # Errors
    /// The time is in a gap or outside the archive.
    pub fn restore_point(&self, at_ms: u64) -> Result<RestorePoint, Error> {
        if !self.windows().iter().any(|window| window.contains(at_ms)) {
            return Err(Error::Refused(self.explain_miss(at_ms)));
        }
        let existing = self.shards.values().filter(|shard| shard.exists_at(at_ms));
        let shards = existing.filter_map(|shard| {
            let reach = shard.reach_at(at_ms)?;
            Some((reach, chain(&shard.timelines[&reach.timeline].segments, reach.base.index)))
        });
        Ok(RestorePoint { at_ms, catalog_ms: self.catalog_at(at_ms), shards: shards.collect() })
    }

    fn explain_miss(&self, at_ms: u64) -> String {
        let (at, windows) = (time::format(at_ms), self.windows());
        if let Some(gap) = self.gaps().iter().find(|gap| gap.after_ms < at_ms && at_ms < gap.before_ms) {
            let (after, before) = (time::format(gap.after_ms), time::format(gap.before_ms));
            return format!(
                "{at} is in a gap of the archive: the nearest restorable times are {after} and {before}"
            );
        }
        let (Some(first), Some(last)) = (windows.first(), windows.last()) else {
            return "the archive is incomplete and has no restorable time: `weir backup verify` shows why"
                .to_owned();
        };
        let (from, until) = (time::format(first.from_ms), time::format(last.until_ms));
        let hole = self.holes_after(last.until_ms).into_iter().next().filter(|_| at_ms > last.until_ms);
        let cause = hole.map(|hole| format!(" ({hole})")).unwrap_or_default();
        format!("{at} is outside the archive, which reaches from {from} to {until}{cause}")
    }
}

/// The segments that continue from `index` without a hole.
pub(super) fn chain(segments: &[SegmentId], mut index: u64) -> Vec<SegmentId> {
    let mut chain = Vec::new();
    for segment in segments {
        if segment.after <= index && index < segment.last {
            index = segment.last;
            chain.push(*segment);
        }
    }
    chain
}

impl RestorePoint {
    /// The users and functions.
    pub async fn catalog(&self, store: &Store) -> Result<Catalog, Error> {
        read_catalog(store, self.catalog_ms.ok_or_else(|| Fault::Missing.of("archive/catalog"))?).await
    }

    /// The cluster's settings. Releases up to 0.1.3 archived none.
    pub async fn settings(&self, store: &Store) -> Result<Settings, Error> {
        let at_ms = self.catalog_ms.ok_or_else(|| Fault::Missing.of("archive/catalog"))?;
        settings::read(store, &Name::Catalog(at_ms).to_string(), Kind::Catalog).await
    }

    /// Passes all keys to `visit` in chunks, with the time that their deadlines go by. That differs from `at_ms` in the
    /// archive of a standby. Holds the state of one shard at a time. `progress` gets the size of each piece of a base or
    /// log that has been replayed.
    ///
    /// The result is known to be complete only when this returns `Ok`.
    pub async fn read<E: From<Error>>(
        &self,
        store: &Store,
        progress: impl Fn(u64),
        mut visit: impl AsyncFnMut(Vec<Fragment>, u64) -> Result<(), E>,
    ) -> Result<(), E> {
        let (mut unowned, mut frozen) = (SlotSet::all(), Vec::new());
        for shard in &self.shards {
            let machine = self.replay(store, shard, &progress).await?;
            let owned = machine.owned_slots();
            if !unowned.covers(&owned) {
                return Err(self.ambiguous().into());
            }
            unowned = unowned.without(&owned);
            frozen.extend(machine.frozen().map(|(slots, _)| (shard, slots)));
            yield_keys(&machine.slice(&owned), &owned, self.time_of(&machine), &mut visit).await?;
        }
        // Slots that no shard owns were being handed over. Their source still has them.
        let handed_over = unowned.clone();
        for (shard, slots) in frozen.into_iter().filter(|(_, slots)| slots.overlaps(&handed_over)) {
            let slots = slots.without(&slots.without(&handed_over));
            if !unowned.covers(&slots) {
                return Err(self.ambiguous().into());
            }
            unowned = unowned.without(&slots);
            let machine = self.replay(store, shard, &progress).await?;
            if let Some((_, slice)) = machine.frozen() {
                yield_keys(&slice, &slots, self.time_of(&machine), &mut visit).await?;
            }
        }
        if !unowned.is_empty() {
            let at = time::format(self.at_ms);
            return Err(Error::Refused(format!(
                "the archive has a gap at {at}: no shard in it has slots {unowned}"
            ))
            .into());
        }
        Ok(())
    }

    /// The slots that no shard owns or is handing over. Holds the state of one shard at a time.
    pub(super) async fn missing_slots(&self, store: &Store) -> Result<SlotSet, Error> {
        let mut missing = SlotSet::all();
        for shard in &self.shards {
            let machine = self.replay(store, shard, &|_: u64| {}).await?;
            missing = missing.without(&machine.owned_slots());
            if let Some((frozen, _)) = machine.frozen() {
                missing = missing.without(&frozen);
            }
        }
        Ok(missing)
    }

    /// A standby's data is as old as its last round.
    fn time_of(&self, machine: &Machine) -> u64 {
        if machine.has_primary_time() {
            machine.last_stamp_ms()
        } else {
            machine.clock_start().stamp_at(self.at_ms)
        }
    }

    fn ambiguous(&self) -> Error {
        let at = time::format(self.at_ms);
        Error::Refused(format!(
            "two shards have the same slots at {at}, during a migration: choose a slightly earlier time"
        ))
    }

    async fn replay(
        &self,
        store: &Store,
        (reach, segments): &(Reach, Vec<SegmentId>),
        progress: &impl Fn(u64),
    ) -> Result<Machine, Error> {
        let Reach { timeline, base, .. } = *reach;
        let mut spill = Spill::default();
        let (mut machine, mut index) =
            (load_base(store, timeline, base, &mut spill, progress).await?, base.index);
        let fetch = |id: SegmentId| {
            let reader = store.clone();
            store.start(async move { read_segment(&reader, timeline, id).await })
        };
        let mut segments = stream::iter(segments.iter().copied()).map(fetch).buffered(SEGMENTS_IN_FLIGHT_MAX);
        while let Some(segment) = segments.next().await {
            let segment = segment?;
            for (_, payload) in segment.batches.iter().filter(|(at, _)| *at > index) {
                if !apply_until(&mut machine, &segment.decode(payload)?, self.at_ms) {
                    return Ok(machine);
                }
                spill.after(payload.len(), |bytes_max, file| machine.offload(bytes_max, file))?;
            }
            index = segment.id.1.last;
            progress(segment.batches.iter().map(|(_, payload)| payload.len() as u64).sum());
        }
        Ok(machine)
    }
}

/// Returns `false` at the first command that is later than `at_ms`, without applying it.
fn apply_until(machine: &mut Machine, batch: &Batch, at_ms: u64) -> bool {
    // The batch that starts the clock has a timestamp from after that start.
    let start = batch.commands.iter().find_map(Command::clock_start).unwrap_or_else(|| machine.clock_start());
    if start.log_time_ms(batch.stamp.now_ms) > at_ms {
        return false;
    }
    for command in &batch.commands {
        // A standby's shards hand over the primary's time, which is unrelated to their logs.
        let floor_ms = command.stamp_floor_ms();
        if floor_ms > 0 && !machine.has_primary_time() && start.log_time_ms(floor_ms) > at_ms {
            return false;
        }
        machine.apply(batch.stamp, command, false);
    }
    true
}

async fn yield_keys<E: From<Error>>(
    slice: &Slice,
    slots: &SlotSet,
    time_ms: u64,
    visit: &mut impl AsyncFnMut(Vec<Fragment>, u64) -> Result<(), E>,
) -> Result<(), E> {
    for chunk in slice.chunks(CHUNK_WEIGHT) {
        let mut chunk =
            chunk.map_err(|_| Error::Refused("cannot read the temporary file: check TMPDIR".into()))?;
        chunk.retain(|fragment| slots.contains(fragment.slot()));
        visit(chunk, time_ms).await?;
    }
    Ok(())
}

impl Segment {
    pub(super) fn decode(&self, payload: &[u8]) -> Result<Batch, Error> {
        Batch::decode(payload).map_err(|error| {
            let fault = match error {
                weir_stream::DecodeError::Version(version) => Fault::Newer(version),
                weir_stream::DecodeError::Malformed => Fault::damaged(error),
            };
            fault.of(&Name::Segment(self.id.0, self.id.1).to_string())
        })
    }
}

fn renamed(name: &str) -> Error {
    Fault::damaged("its contents belong to another name").of(name)
}

pub(super) async fn read_segment(store: &Store, timeline: Timeline, id: SegmentId) -> Result<Segment, Error> {
    let name = Name::Segment(timeline, id).to_string();
    let segment: Segment = store.read(&name, Kind::Segment).await?;
    (segment.id == (timeline, id)).then_some(segment).ok_or_else(|| renamed(&name))
}

pub(super) async fn read_catalog(store: &Store, at_ms: u64) -> Result<Catalog, Error> {
    let name = Name::Catalog(at_ms).to_string();
    let (stored_ms, catalog): (u64, Catalog) = store.read(&name, Kind::Catalog).await?;
    (stored_ms == at_ms).then_some(catalog).ok_or_else(|| renamed(&name))
}

pub(crate) async fn read_base(store: &Store, timeline: Timeline, id: BaseId) -> Result<Base, Error> {
    let name = Name::Base(timeline, id).to_string();
    let base: Base = store.read(&name, Kind::Base).await?;
    (base.id == (timeline, id)).then_some(base).ok_or_else(|| renamed(&name))
}

async fn load_base(
    store: &Store,
    timeline: Timeline,
    id: BaseId,
    spill: &mut Spill,
    progress: &impl Fn(u64),
) -> Result<Machine, Error> {
    let base = read_base(store, timeline, id).await?;
    let mut parts = parts::read(store, timeline.parts_directory(id), Kind::Snapshot, base.parts);
    let mut restore = Machine::restore();
    let unreadable = |error, name: &str| match error {
        weir_stream::RestoreError::Version(version) => Fault::Newer(version).of(name),
        error => Fault::damaged(error).of(name),
    };
    while let Some(part) = parts.next().await {
        let (name, contents) = part?;
        restore.push(&contents).map_err(|error| unreadable(error, &name))?;
        spill.after(contents.len(), |bytes_max, file| restore.offload(bytes_max, file))?;
        progress(contents.len() as u64);
    }
    restore.finish().map_err(|error| unreadable(error, &Name::Base(timeline, id).to_string()))
}
