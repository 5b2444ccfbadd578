//! Faults that wait for a step of a membership change instead of a time.

use rand::{SeedableRng, rngs::StdRng};
use serde::{Deserialize, Serialize};
use weir_cluster::ids::META;

use super::{Crash, Cut, Fault, Who, hold::Hold};
use crate::{
    cluster::{
        Cluster,
        membership::{Event, Observer, Step},
    },
    world::Loss,
};

/// A fault that is injected once, in the tick in which its step is observed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Trigger {
    pub(crate) step: Step,
    /// Whether it waits for the meta group or for a shard.
    pub(crate) meta: bool,
    pub(crate) target: Target,
    pub(crate) effect: Effect,
    pub(crate) ms: u64,
}

/// The role of the affected node in the step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Target {
    Leader,
    Follower,
    MetaLeader,
    /// The node that joins or leaves.
    Subject,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Effect {
    Crash(Crash),
    PowerLossOfAll,
    /// Cuts the target off from the other nodes.
    Partition(Loss),
    /// The target's messages still arrive, but it receives none.
    Deaf,
    /// Messages to or from the target are late. The seed draws the details.
    Hold {
        seed: u64,
    },
}

impl Trigger {
    /// Its row in the coverage table.
    pub(crate) fn name(&self) -> &'static str {
        match self.effect {
            Effect::Crash(_) | Effect::PowerLossOfAll => "triggered crash",
            Effect::Partition(_) | Effect::Deaf | Effect::Hold { .. } => "triggered partition",
        }
    }

    /// The fault to inject, if this trigger waits for `event` and its target is running.
    pub(crate) fn fault(&self, event: Event, observer: &Observer, cluster: &Cluster) -> Option<Fault> {
        if event.step != self.step || (event.group == META) != self.meta {
            return None;
        }
        let leader = observer.leader(event.group);
        let target = match self.target {
            Target::Leader => leader,
            Target::MetaLeader => observer.leader(META),
            Target::Subject => event.subject,
            Target::Follower => {
                let voters = observer.map.voters(event.group).into_iter();
                voters
                    .filter_map(|node| cluster.machine_of(&observer.map, node))
                    .find(|index| Some(*index) != leader && cluster.world.is_up(*index))
            }
        };
        let (who, ms) = (Who::Node(target.filter(|index| cluster.world.is_up(*index))?), self.ms);
        Some(match self.effect {
            Effect::Crash(how) => Fault::Crash { who, how, down_ms: ms },
            Effect::PowerLossOfAll => Fault::PowerLossOfAll {
                down_ms: (1..=cluster.nodes() as u64).map(|rank| ms / rank).collect(),
            },
            Effect::Partition(how) => Fault::Cut { cut: Cut::FromNodes(who), how, ms },
            Effect::Deaf => Fault::Cut { cut: Cut::Deaf(who), how: Loss::Lost, ms },
            Effect::Hold { seed } => Fault::Hold(Hold::around(who, ms, &mut StdRng::seed_from_u64(seed))),
        })
    }
}
