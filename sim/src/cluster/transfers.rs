//! Watches slot migrations and loads after every tick: reports their steps and checks who owns each slot.

use std::collections::BTreeMap;

use weir_cluster::{ShardId, map::ClusterMap};
use weir_shard::ShardHandle;
use weir_stream::{
    Machine,
    transfer::{Offered, SlotSet},
};

use super::{
    Cluster,
    steps::{Event, Step},
};
use crate::invariants::{Evidence, one_owner_per_slot};

/// What a shard's most advanced replica has shown.
#[derive(Default)]
struct Seen {
    applied: u64,
    owned: SlotSet,
    offered: Option<Offered>,
    staging: bool,
    /// The number of staged keys of each load.
    loads: BTreeMap<u64, u64>,
}

#[derive(Default)]
pub(super) struct Transfers {
    shards: BTreeMap<ShardId, Seen>,
    /// Two shards show the same slot, so it matters which of them serve.
    overlap: bool,
}

impl Transfers {
    pub(super) fn check(
        &mut self,
        cluster: &Cluster,
        map: &ClusterMap,
        replicas: &[ShardHandle],
        events: &mut Vec<Event>,
    ) -> Result<(), Evidence> {
        for replica in replicas {
            let (id, applied) = (replica.id(), replica.applied());
            let seen = self.shards.entry(id).or_default();
            if applied <= seen.applied {
                continue;
            }
            let now = replica.machine(|machine| Seen::of(machine, applied));
            for step in steps(seen, &now) {
                let of_load = matches!(step, Step::LoadOpened | Step::LoadStaged | Step::LoadMerged);
                let ends = map.migration().filter(|_| !of_load).map(|running| (running.from, running.to));
                let (source, destination) = ends.unwrap_or((id, id));
                events.push(Event { step, group: source.group(), subject: cluster.leader_of(destination.0) });
            }
            if std::mem::replace(seen, now).owned != seen.owned {
                self.overlap = self.check_owners(self.shards.keys().copied()).is_err();
            }
        }
        if !self.overlap {
            return Ok(());
        }
        // A deposed leader may still show an old state, but it cannot reply from it.
        let serving =
            replicas.iter().filter(|one| one.serving() && one.applied() == self.shards[&one.id()].applied);
        self.check_owners(serving.map(ShardHandle::id))
    }

    fn check_owners(&self, shards: impl Iterator<Item = ShardId>) -> Result<(), Evidence> {
        let owned = shards.map(|id| {
            let ranges = self.shards[&id].owned.ranges().iter();
            (id.0, ranges.map(|range| (range.first.0, range.last.0)).collect())
        });
        one_owner_per_slot::check(&owned.collect())
    }
}

impl Seen {
    fn of(machine: &Machine, applied: u64) -> Seen {
        let loads = machine.loads().map(|load| (load.id, load.staged_keys)).collect();
        let (owned, offered, staging) =
            (machine.owned_slots(), machine.offered(), !machine.staging().is_empty());
        Seen { applied, owned, offered, staging, loads }
    }
}

fn steps(before: &Seen, now: &Seen) -> impl Iterator<Item = Step> + use<> {
    let attempt = |seen: &Seen| seen.offered.as_ref().map(|offered| offered.attempt);
    let frozen = |seen: &Seen| seen.offered.as_ref().is_some_and(|offered| offered.frozen);
    let gained = !before.owned.covers(&now.owned);
    let staged = |changed: fn(u64, u64) -> bool| {
        now.loads.iter().any(|(id, keys)| before.loads.get(id).is_some_and(|old| changed(*old, *keys)))
    };
    let happened = [
        (Step::Offered, attempt(now) > attempt(before)),
        (Step::Staging, now.staging && !before.staging),
        (Step::Frozen, frozen(now) && !frozen(before)),
        (Step::Activated, gained && before.staging),
        (Step::Aborted, !gained && before.staging && !now.staging),
        (Step::Closed, before.offered.is_some() && now.offered.is_none()),
        (Step::LoadOpened, now.loads.keys().any(|id| !before.loads.contains_key(id))),
        (Step::LoadStaged, staged(|old, new| new > old)),
        (Step::LoadMerged, staged(|old, new| new < old)),
    ];
    happened.into_iter().filter_map(|(step, happened)| happened.then_some(step))
}

/// Slots on which a migration makes new commands wait.
pub(crate) struct Paused {
    pub(crate) slots: SlotSet,
    pub(crate) is_frozen: bool,
}

impl Paused {
    /// `None` unless the replica's gate is closed.
    pub(super) fn on(replica: &ShardHandle) -> Option<Paused> {
        let mut gated = None;
        replica.is_paused(|slots| {
            gated = Some(slots.clone());
            true
        });
        let slots = gated?;
        let is_frozen = replica.machine(Machine::offered).is_some_and(|offered| offered.frozen);
        Some(Paused { slots, is_frozen })
    }
}

/// The steps that a new cluster map shows.
pub(super) fn map_steps(cluster: &Cluster, old: &ClusterMap, new: &ClusterMap) -> Vec<Event> {
    let added =
        new.shards.iter().filter(|shard| old.epoch > 0 && old.shard(shard.id).is_none()).map(|shard| {
            let subject = shard.replicas.first().and_then(|node| cluster.machine_of(new, *node));
            Event { step: Step::ShardAdded, group: shard.id.group(), subject }
        });
    let ended = old.migration().filter(|old| new.migration().is_none_or(|new| new.id != old.id));
    let ended = ended.map(|migration| Event {
        step: Step::MigrationEnded,
        group: migration.from.group(),
        subject: cluster.leader_of(migration.to.0),
    });
    added.chain(ended).collect()
}
