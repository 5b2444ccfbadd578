//! Gives every slot exactly one owner.
//!
//! The chosen copies and the map may each be from a different moment of a slot migration. A slot can then be in two
//! copies or in none, so the copies are replayed, and the map follows what they contain.

use crate::recover::plan::Plan;
use crate::recover::replay::replay;
use crate::recover::report::{Condition, Report};
use crate::recover::time;
use bytes::Bytes;
use std::collections::BTreeMap;
use weir_cluster::level::Feature;
use weir_cluster::map::ClusterMap;
use weir_cluster::{Error, ShardId};
use weir_stream::Machine;
use weir_stream::transfer::{Attempt, SlotSet};

/// Corrects the slots in `plan` and `report`, and ends all migrations. Does nothing if there has never been one.
pub(crate) async fn resolve(plan: &mut Plan, report: &mut Report) -> Result<(), Error> {
    if !plan.map.level().has(Feature::DataMovement) {
        return Ok(());
    }
    let mut states = BTreeMap::new();
    for (shard, replica) in &plan.shards {
        states.insert(*shard, replay(*shard, replica).await?);
    }
    // A shard whose log has not assigned it slots yet takes them from the map when it starts, as a lost shard
    // does.
    states.retain(|_, state| state.is_founded());
    let mapped =
        |shard: ShardId| SlotSet::new(plan.map.shard(shard).map(|s| s.slots.clone()).unwrap_or_default());
    let untouched = |(shard, state): (&ShardId, &Machine)| {
        state.owned_slots() == mapped(*shard)
            && !state.is_migrating()
            && state.last_closed() == 0
            && state.role().epoch == 0
            && state.clock_start().epoch == 0
    };
    if plan.map.resharding.last_id == 0 && states.iter().all(untouched) {
        return Ok(());
    }
    plan.clock_start = time::clock_start(plan.map.pairing.clock_start, &states);
    let (mut held, missing) = holders(&plan.map, &states);
    for (shard, entry) in plan.map.shards.iter_mut().zip(&mut report.shards) {
        let before = SlotSet::new(std::mem::take(&mut shard.slots));
        let lost = before.without(&before.without(&missing));
        let after = held.remove(&shard.id).unwrap_or_default().with(&lost);
        if let Some(state) = states.get_mut(&shard.id) {
            state.reset_transfers(&after);
        }
        if !lost.is_empty() && entry.condition == Condition::Complete {
            entry.condition = Condition::Partial;
            report.warnings.push(format!(
                "slots {lost} were moving between shards and are in no copy, so they start empty"
            ));
        }
        if !before.covers(&after) {
            let gained = after.without(&before);
            report.warnings.push(format!("slots {gained} go to shard {}, whose copy has them", shard.id.0));
        }
        // The operator must also accept the loss of a shard whose slots fall back to an older copy.
        let shown = if entry.condition == Condition::Complete { after.clone() } else { after.with(&before) };
        entry.slots = shown.ranges().iter().map(|range| (range.first.0, range.last.0)).collect();
        shard.slots = after.ranges().to_vec();
    }
    let resharding = &mut plan.map.resharding;
    if !std::mem::take(&mut resharding.queue).is_empty() {
        report.warnings.push("unfinished slot migrations are cancelled".to_owned());
    }
    resharding.retiring.clear();
    plan.states = states;
    Ok(())
}

/// Returns the slots that each shard keeps, and the slots that no copy has. If several copies have a slot,
/// the one with the latest timestamp wins, and in a tie the one that the map names. A copy that has frozen a
/// slot for a handover ranks last if another copy has moved past that migration attempt.
fn holders(map: &ClusterMap, states: &BTreeMap<ShardId, Machine>) -> (BTreeMap<ShardId, SlotSet>, SlotSet) {
    let mut claims = Vec::new();
    for (shard, state) in map.shards.iter().filter_map(|shard| Some((shard, states.get(&shard.id)?))) {
        let (served, stamp) = (state.owned_slots(), state.last_stamp_ms());
        let unmapped = served.without(&SlotSet::new(shard.slots.clone()));
        claims.push(((true, stamp, true), shard.id, served.without(&unmapped)));
        claims.push(((true, stamp, false), shard.id, unmapped));
        if let Some(((slots, _), offered)) = state.frozen().zip(state.offered()) {
            let attempt = Attempt { source: shard.id.0, number: offered.attempt };
            let current = !states.values().any(|other| other.supersedes(attempt));
            claims.push(((current, stamp, false), shard.id, slots));
        }
    }
    claims.sort_by_key(|(rank, ..)| std::cmp::Reverse(*rank));
    let (mut held, mut missing) = (BTreeMap::<_, SlotSet>::new(), SlotSet::all());
    for (_, shard, slots) in claims {
        let rest = missing.without(&slots);
        let own = held.entry(shard).or_default();
        (*own, missing) = (own.with(&missing.without(&rest)), rest);
    }
    (held, missing)
}

/// The snapshot of a state, in chunks. It refers to the block files of the replica that the state was read from.
pub(crate) fn encode(state: &Machine) -> impl Iterator<Item = Bytes> + Send + use<> {
    const CHUNK_BYTES: usize = 256 << 10;
    let (mut snapshot, mut more) = (state.snapshot().linked(), true);
    std::iter::from_fn(move || {
        let mut chunk = more.then(Vec::new)?;
        more = snapshot.next_chunk(CHUNK_BYTES, &mut chunk);
        Some(chunk.into())
    })
}
