//! Plans changes of slots and shards. Pure: the migrations that it queues are run by their sources' leaders.

mod balance;
mod capacity;
#[cfg(test)]
mod tests;

use crate::draft::Draft;
use crate::groups::lasting;
use crate::operations::{check_placement, set_replication};
use crate::placement::Effort;
use crate::survey::Survey;
use crate::usage::Usage;
use balance::Layout;
use std::collections::{BTreeMap, BTreeSet};
use weir_admin::{MoveOptions, NewShard, Operation, Plan, SlotMove, abbreviate_slots};
use weir_cluster::ShardId;
use weir_cluster::admission::Refusal;
use weir_cluster::map::membership::Edit;
use weir_cluster::map::migration::Migration;
use weir_cluster::map::{ClusterMap, ShardEntry};
use weir_config::SHARDS_MAX;
use weir_stream::transfer::SlotSet;
use weir_stream::{Slot, SlotRange};

const CROSS_SLOT: &str = "with more than one shard, a command, transaction or script in database 0 of the plain port \
    fails with CROSSSLOT if its keys are in different slots. Celery, RQ and arq send such commands";
const WAIT_OR_CANCEL: &str = "wait with `weir status --wait`, or run `weir rebalance --cancel`";

/// Whether an operation is one of this module's, which need format level 3.
pub(crate) fn handles(operation: &Operation) -> bool {
    operation.move_options().is_some() || matches!(operation, Operation::CancelMigrations { .. })
}

pub(crate) fn check_consent(operation: &Operation, plan: &Plan) -> Result<(), Refusal> {
    if plan.ends_cross_slot_commands && !operation.move_options().is_some_and(|o| o.accept_crossslot_errors) {
        return Err(Refusal::Invalid(format!("{CROSS_SLOT}: add ACCEPT-CROSSSLOT-ERRORS to continue")));
    }
    Ok(())
}

/// What a plan depends on.
pub(crate) struct Planner<'a> {
    pub(crate) map: &'a ClusterMap,
    pub(crate) survey: &'a Survey,
    pub(crate) usage: &'a Usage,
    pub(crate) now_ms: u64,
    /// Generates a random ID for a task or a shard.
    pub(crate) draw_hex: &'a (dyn Fn() -> String + Sync),
}

impl Planner<'_> {
    pub(crate) fn reshard(
        &self,
        wanted: u32,
        replicas: Option<u32>,
        options: &MoveOptions,
    ) -> Result<Draft, Refusal> {
        if !(1..=SHARDS_MAX).contains(&wanted) {
            return Err(Refusal::Invalid(format!(
                "{wanted} shards are not supported: choose 1 to {SHARDS_MAX}"
            )));
        }
        let (map, wanted, present) = (self.map, wanted as usize, lasting(self.map).count());
        let mut draft = Draft::new(
            map,
            match wanted == map.shards.len() {
                true => format!("rebalance {}", shard_count(wanted)),
                false => format!("go from {} to {}", map.shards.len(), shard_count(wanted)),
            },
        );
        set_replication(&mut draft, replicas)?;
        if map.migration().is_some() || !map.resharding.retiring.is_empty() {
            self.check_same_goal(present, wanted)?;
            self.warn_if_rate_differs(&mut draft, options);
        } else {
            map.shards.iter().try_for_each(|shard| self.check_leader(shard.id))?;
            let retiring =
                Layout::new(&map.shards, &self.usage.slots).smallest(present.saturating_sub(wanted));
            retiring.iter().for_each(|shard| draft.edit(Edit::Retire(*shard, true)));
            (present..wanted).for_each(|_| _ = self.add_shard(&mut draft));
            let moves = Layout::new(&draft.map.shards, &self.usage.slots).balance(&retiring);
            self.enqueue(&mut draft, moves, options);
        }
        draft.place(&self.survey.live(), self.usage, Effort::Balance);
        check_placement(&mut draft, self.survey)?;
        self.check_capacity(draft)
    }

    /// Moves slots to the shard `to`, or to a new one. Skips slots that the shard already owns or that are
    /// moving to it.
    pub(crate) fn move_slots(
        &self,
        slots: &[(u16, u16)],
        to: Option<u32>,
        options: &MoveOptions,
    ) -> Result<Draft, Refusal> {
        let map = self.map;
        let slots = SlotSet::new(
            slots.iter().map(|&(first, last)| SlotRange { first: Slot(first), last: Slot(last) }).collect(),
        );
        let mut draft = Draft::new(map, String::new());
        let to = match to.map(ShardId).or_else(|| self.dedicated_shard(&slots)) {
            Some(shard) => self.check_destination(shard)?,
            None if map.shards.len() >= SHARDS_MAX as usize => {
                return Err(Refusal::Invalid(format!(
                    "a cluster has at most {SHARDS_MAX} shards: choose an existing one"
                )));
            }
            None => self.add_shard(&mut draft),
        };
        draft.summary = format!("move slots {} to shard {}", abbreviate_slots(&pairs(slots.ranges())), to.0);
        let mut rest = slots.clone();
        for migration in &map.resharding.queue {
            let moving = SlotSet::new(migration.ranges.clone());
            if moving.overlaps(&slots) && (migration.to != to || migration.cancelled) {
                return Err(Refusal::Invalid(format!(
                    "slots {} are already moving to shard {}: {WAIT_OR_CANCEL}",
                    abbreviate_slots(&pairs(common(&moving, &slots).ranges())),
                    migration.to.0
                )));
            }
            rest = rest.without(&moving);
        }
        let mut moves = BTreeMap::new();
        for source in map.shards.iter().filter(|shard| shard.id != to) {
            let owned = SlotSet::new(source.slots.clone());
            if owned.overlaps(&rest) {
                self.check_leader(source.id)?;
                if rest.covers(&owned) {
                    draft.warnings.push(format!("shard {} will have no slots", source.id.0));
                }
                moves.insert((source.id, to), common(&owned, &rest));
            }
        }
        match moves.is_empty() {
            true => self.warn_if_rate_differs(&mut draft, options),
            false if map.shard(to).is_some() => self.check_leader(to)?,
            false => {}
        }
        self.enqueue(&mut draft, moves, options);
        if map.shard(to).is_none() {
            draft.place_added(&self.survey.live(), self.usage);
            check_placement(&mut draft, self.survey)?;
        }
        self.check_capacity(draft)
    }

    /// Cancels the migrations of one task, or all. Slots that have moved stay where they are.
    pub(crate) fn cancel(&self, task: Option<&str>) -> Draft {
        let (map, mut draft) = (self.map, Draft::new(self.map, String::new()));
        let chosen =
            |migration: &&Migration| !migration.cancelled && task.is_none_or(|task| task == migration.task);
        let chosen: Vec<_> = map.resharding.queue.iter().filter(chosen).collect();
        draft.summary = match chosen.len() {
            0 => "no migration to cancel".to_owned(),
            1 => "cancel 1 migration".to_owned(),
            count => format!("cancel {count} migrations"),
        };
        chosen.iter().for_each(|migration| draft.edit(Edit::CancelMigration(migration.id, self.now_ms)));
        for shard in chosen.iter().map(|migration| migration.to).collect::<BTreeSet<_>>() {
            let expects_slots =
                draft.map.resharding.queue.iter().any(|other| other.to == shard && !other.cancelled);
            // If the running migration turns out to be committed, its destination stays after all.
            if !expects_slots && map.shard(shard).is_some_and(|shard| shard.slots.is_empty()) {
                draft.edit(Edit::Retire(shard, true));
            }
        }
        for shard in chosen.iter().map(|migration| migration.from).collect::<BTreeSet<_>>() {
            if map.resharding.retiring.contains(&shard) {
                draft.edit(Edit::Retire(shard, false));
            }
        }
        draft
    }

    /// Adds the changes of slots and shards to the plan of `draft`.
    pub(crate) fn describe(&self, draft: &Draft, plan: &mut Plan) {
        let map = &draft.map;
        let bytes = |migration: &Migration| {
            self.usage.shards.contains(&migration.from.0).then(|| self.usage.bytes(&migration.ranges))
        };
        let running = map.resharding.queue.iter().filter(|migration| !migration.cancelled);
        plan.migrations = running.map(|migration| slot_move(migration, bytes(migration))).collect();
        plan.removed_shards = map.resharding.retiring.iter().map(|shard| shard.0).collect();
        let mut cancelled = BTreeSet::new();
        for edit in &draft.edits {
            match edit {
                Edit::AddShard(shard) => {
                    let nodes = shard.replicas.iter().map(|node| map.name_of(*node)).collect();
                    plan.added_shards.push(NewShard { shard: shard.id.0, nodes });
                }
                Edit::CancelMigration(id, _) => {
                    cancelled.extend(
                        self.map.resharding.queue.iter().find(|m| m.id == *id).map(|m| m.task.clone()),
                    );
                }
                _ => {}
            }
        }
        plan.cancelled_tasks = cancelled.into_iter().collect();
        plan.ends_cross_slot_commands = self.map.shards.len() == 1 && map.shards.len() > 1;
        if plan.ends_cross_slot_commands {
            plan.warnings.insert(0, CROSS_SLOT.to_owned());
        }
    }

    /// Adds an empty shard. It gets its nodes once its slots, and so its size, are known.
    fn add_shard(&self, draft: &mut Draft) -> ShardId {
        let id = draft.map.next_shard();
        draft.edit(Edit::AddShard(ShardEntry {
            id,
            hex: (self.draw_hex)(),
            slots: Vec::new(),
            replicas: Vec::new(),
        }));
        id
    }

    fn enqueue(
        &self,
        draft: &mut Draft,
        moves: BTreeMap<(ShardId, ShardId), SlotSet>,
        options: &MoveOptions,
    ) {
        let task = options.task.clone().unwrap_or_else(self.draw_hex);
        for ((from, to), slots) in moves {
            draft.edit(Edit::Migrate(Migration {
                id: 0,
                task: task.clone(),
                from,
                to,
                ranges: slots.ranges().to_vec(),
                rate: options.rate,
                created_ms: self.now_ms,
                cancelled: false,
            }));
        }
    }

    /// The shard that has exactly these slots once the queue has run. It makes a move to a new shard idempotent.
    fn dedicated_shard(&self, slots: &SlotSet) -> Option<ShardId> {
        let is_dedicated = |shard: &&ShardEntry| {
            let arriving = self.map.resharding.queue.iter().filter(|m| m.to == shard.id && !m.cancelled);
            let ranges = arriving.flat_map(|migration| &migration.ranges).chain(&shard.slots);
            SlotSet::new(ranges.copied().collect()).ranges() == slots.ranges()
        };
        lasting(self.map).find(is_dedicated).map(|shard| shard.id)
    }

    fn check_destination(&self, shard: ShardId) -> Result<ShardId, Refusal> {
        let problem = match self.map.shard(shard) {
            None => "does not exist",
            Some(_) if self.map.resharding.retiring.contains(&shard) => "is being removed",
            Some(_) => return Ok(shard),
        };
        Err(Refusal::Invalid(format!(
            "shard {} {problem}: choose another from `weir status`, or a new one",
            shard.0
        )))
    }

    fn check_same_goal(&self, present: usize, wanted: usize) -> Result<(), Refusal> {
        let queue = &self.map.resharding.queue;
        if queue.iter().any(|migration| migration.cancelled) || queue.is_empty() && present != wanted {
            return Err(Refusal::Unavailable("an earlier resharding is about to end: try again".to_owned()));
        }
        if present != wanted {
            return Err(Refusal::Invalid(format!(
                "slots are still moving, towards {}: {WAIT_OR_CANCEL}",
                shard_count(present)
            )));
        }
        Ok(())
    }

    fn check_leader(&self, shard: ShardId) -> Result<(), Refusal> {
        if self.survey.has_leader(shard.group()) && self.usage.shards.contains(&shard.0) {
            return Ok(());
        }
        Err(Refusal::Unavailable(format!(
            "shard {} has no leader: check `weir status` and try again",
            shard.0
        )))
    }

    fn check_capacity(&self, draft: Draft) -> Result<Draft, Refusal> {
        if !draft.edits.is_empty() {
            capacity::check(self.map, &draft, self.usage)?;
        }
        Ok(draft)
    }

    fn warn_if_rate_differs(&self, draft: &mut Draft, options: &MoveOptions) {
        if options.rate > 0 && self.map.migration().is_some_and(|running| running.rate != options.rate) {
            let warning =
                "running migrations keep their rate: to change it, first run `weir rebalance --cancel`";
            draft.warnings.push(warning.to_owned());
        }
    }
}

/// A migration as operators see it.
pub(crate) fn slot_move(migration: &Migration, bytes: Option<u64>) -> SlotMove {
    let Migration { task, from, to, ranges, .. } = migration;
    SlotMove { task: task.clone(), source: from.0, destination: to.0, slots: pairs(ranges), bytes }
}

fn pairs(ranges: &[SlotRange]) -> Vec<(u16, u16)> {
    ranges.iter().map(|range| (range.first.0, range.last.0)).collect()
}

fn common(a: &SlotSet, b: &SlotSet) -> SlotSet {
    a.without(&a.without(b))
}

fn shard_count(count: usize) -> String {
    format!("{count} {}", if count == 1 { "shard" } else { "shards" })
}
