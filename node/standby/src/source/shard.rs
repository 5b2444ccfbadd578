//! Takes the states that a feed sends from a shard of the primary, and decides how the first one is compared.

use crate::catalog;
use crate::context::{Context, Pinned};
use crate::error::Error;
use crate::planted;
use crate::protocol::{Open, Origin};
use std::sync::Arc;
use weir_cluster::ShardId;
use weir_cluster::level::Feature;
use weir_cluster::map::pairing::Role;
use weir_config::Durability;
use weir_shard::{Answer, ShardHandle};
use weir_stream::transfer::{Arrival, HistoryStep, Mode, Relation, Slice, SlotSet, Transfer};
use weir_stream::{Command, Machine};

/// What the first round of a feed takes as proof that a key is the same on both sides.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Proof {
    Versions,
    Contents,
    /// No key counts as equal. This is for a standby of an earlier release, which cannot compare contents.
    Nothing,
}

/// The slots of a shard that one feed carries.
pub(super) struct SourceShard {
    pub(super) context: Arc<Context>,
    pub(super) shard: ShardHandle,
    pub(super) slots: SlotSet,
    /// All slots of the standby's shard. A standby of an earlier release does not send them.
    standby_slots: Option<SlotSet>,
    /// The pair and its term.
    position: (u64, u64),
}

/// Describes a state of the shard.
#[derive(Clone, Copy)]
pub(super) struct Description {
    pub(super) arrival: Arrival,
    pub(super) origin: Origin,
}

impl SourceShard {
    pub(super) async fn new(context: &Arc<Context>, id: ShardId, open: &Open) -> Result<SourceShard, Error> {
        let source = SourceShard {
            context: context.clone(),
            shard: context.node.shards.get(id).ok_or(Error::NotPrimaryLeader(id))?,
            slots: SlotSet::new(open.ranges.clone()),
            standby_slots: open.terms.get().map(|terms| SlotSet::new(terms.shard_slots.clone())),
            position: (open.pair, open.term),
        };
        source.check_role()?;
        if source.needs_marks() {
            source.begin_epoch().await?;
        }
        Ok(source)
    }

    /// The shard's state, with every write that was acknowledged before the call.
    pub(super) async fn clone_state(&self) -> Result<(Machine, Description), Error> {
        self.check_role()?;
        let (node, moment_ms) = (&self.context.node, self.context.now_ms());
        let (machine, has_latest_map) =
            tokio::join!(biased; self.shard.clone_as_leader(), node.host.catch_up());
        let machine = machine.ok_or_else(|| Error::NotPrimaryLeader(self.shard.id()))?;
        let (mode, owned, mark) = (machine.role().mode, machine.owned_slots(), machine.mark());
        // One log entry can change all slots of the shard, so a feed must carry all that the two shards share.
        let shared = owned.intersection(self.standby_slots.as_ref().unwrap_or(&self.slots));
        if mode == Mode::Following || shared != self.slots || self.needs_marks() && mark.is_none() {
            return Err(Error::Ended);
        }
        let (stamp_ms, version) = (machine.last_stamp_ms(), machine.last_version());
        let arrival = Arrival { as_of_ms: 0, moment_ms, stamp_ms, version, mode };
        let catalog = has_latest_map.then(|| catalog::versions(&node.topology.map()));
        let origin = Origin { mark, time_ms: node.clock.now_ms().max(stamp_ms), catalog };
        Ok((machine, Description { arrival, origin }))
    }

    /// Decides how `machine` is compared with the standby's copy.
    pub(super) fn proof(&self, machine: &Machine, open: &Open) -> Result<Proof, Error> {
        // Unless every write is synced before its reply, a power loss can undo writes, and their versions are
        // then reused.
        let is_durable = self.context.node.topology.map().settings.durability == Durability::Always;
        let Some(terms) = open.terms.get() else {
            return Ok(if open.trusts_versions && is_durable { Proof::Versions } else { Proof::Nothing });
        };
        let relation = terms.marks.iter().map(|mark| machine.relation_to(*mark)).max();
        match planted::relation(relation) {
            Some(Relation::RolledBack) => Err(Error::RolledBack),
            _ if terms.has_digests => Ok(Proof::Contents),
            Some(Relation::Descendant) if terms.marks_cover_all && is_durable => Ok(Proof::Versions),
            _ if planted::trusts_unproven_versions(open.trusts_versions) => Ok(Proof::Versions),
            _ => Err(Error::ContentsNeeded),
        }
    }

    pub(super) fn pin(&self, keys: Slice) -> Pinned {
        Pinned(keys, self.shard.clone())
    }

    /// Whether each state that is sent must belong to an epoch. This becomes true when the cluster's upgrade
    /// to format level 8 is finalized, provided that the standby sends its terms.
    fn needs_marks(&self) -> bool {
        self.standby_slots.is_some() && self.context.node.topology.map().level().has(Feature::Level8)
    }

    fn check_role(&self) -> Result<(), Error> {
        let at = &self.context.pairing().position;
        match (at.pair, at.term) == self.position && matches!(at.role, Role::Primary | Role::Yielding) {
            true => Ok(()),
            false => Err(Error::NotOurPrimary),
        }
    }

    /// Logs the start of this leader's epoch, unless an earlier feed has.
    async fn begin_epoch(&self) -> Result<(), Error> {
        let (id, term) = (self.context.node.env.rng.u64(), self.shard.group().status().borrow().term);
        if self.shard.machine(Machine::epoch_term) == Some(term) {
            return Ok(());
        }
        let begin = Command::Transfer(Transfer::Standby(HistoryStep::BeginEpoch { id, term }.into()));
        match self.shard.write(begin, None, None).await {
            Answer::Reply { .. } => Ok(()),
            Answer::OutOfSpace => Err(Error::PrimaryDiskFull),
            _ => Err(Error::NotPrimaryLeader(self.shard.id())),
        }
    }
}
