//! Scenarios, one per file. Each generates a [`Plan`] of clients, settings and faults from a seed.
//!
//! Nothing runs here. `raft`, `power` and `wal` have no plan: the runner chooses their faults as it goes.

mod blocking;
mod busy_catch_up;
mod clock_jumps;
mod collections;
mod disk_faults;
mod exactly_once;
mod expiry;
mod failover;
mod groups;
mod large_values;
mod leadership_transfer;
mod leases;
mod mixed;
mod nack;
mod overload;
mod partial_network;
mod partition;
mod plain_port;
pub(crate) mod plan;
mod power_loss;
mod refs;
mod slow_cluster;
mod slow_disk;
mod small_disk;
mod smoke;
mod snapshot_catch_up;
mod transactions;
mod wait;

use clap::ValueEnum;
use rand::{Rng, rngs::StdRng};
use serde::{Deserialize, Serialize};

use crate::{
    faults::{Crash, Cut, Fault, Planned, Who},
    scenarios::plan::Plan,
    world::Loss,
};

/// A run covers about this much simulated time, ...
const RUN_MS: u64 = 20_000;
/// ... of which the cluster takes some to form, and everything is read back and compared in the end.
const WORK_MS_MIN: u64 = RUN_MS - 3_000;
/// Under lasting conditions, work continues this long after a fault: the failover time, then a period that must be calm.
const OBSERVE_MS: u64 = 20_000;

/// A story to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
pub(crate) enum Scenario {
    /// A leader dies, then all machines lose power.
    Smoke,
    /// Leaders and followers die at any point of their work.
    Failover,
    /// WAIT while followers are slow, cut off and dying.
    Wait,
    /// Parked readers while leaders change and while they themselves go away.
    Blocking,
    /// Many consumers take, acknowledge and claim while nodes die.
    Groups,
    /// Machines lose power, in the middle of a write or all together.
    PowerLoss,
    /// Links are cut in every way; leaders stand still.
    Partition,
    /// Damaged files, a wiped disk, failed syncs, full disks.
    DiskFaults,
    /// Followers that need a snapshot die while they install it.
    SnapshotCatchUp,
    /// Leadership is handed over while nodes die.
    LeadershipTransfer,
    /// Wall clocks jump forward and back.
    ClockJumps,
    /// Disks and networks so slow that leaders look dead.
    SlowDisk,
    /// Far more clients than the bounds allow.
    Overload,
    /// Idempotent adds are repeated until they are answered.
    ExactlyOnce,
    /// Transactions and watched keys while leaders die in the middle of them.
    Transactions,
    /// Values that end, while leaders die and wall clocks jump.
    Expiry,
    /// Entries that go with or without what groups hold of them.
    Refs,
    /// Entries that are given back, and claimed in the order of their release.
    Nack,
    /// Clients that know no cluster, while those who lead behind the nodes they ask change.
    PlainPort,
    /// Queues, scores and counters while leaders die.
    Collections,
    /// Locks with a time limit, while leaders die and wall clocks jump.
    Leases,
    /// Everything at once.
    Mixed,
    /// Failover and clock steps with slow links, syncs and name look-ups.
    SlowCluster,
    /// Large values on links with little bandwidth.
    LargeValues,
    /// More is written than a volume holds, while little stays live.
    SmallDisk,
    /// A follower needs a snapshot over a slow link under steady writes.
    BusyCatchUp,
    /// Links fail for good while some node still reaches a majority.
    PartialNetwork,
    /// Three Raft groups over a toy state under kills, power losses and cuts.
    Raft,
    /// The same where a power loss takes what was confirmed: one machine at a time loses power.
    Power,
    /// One log under kills, power losses and disk faults.
    Wal,
}

impl Scenario {
    pub(crate) fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }

    pub(crate) fn about(self) -> &'static str {
        match self {
            Self::Smoke => "a leader dies, then all machines lose power",
            Self::Failover => "leaders and followers die at any point of their work",
            Self::Wait => "WAIT while followers are slow, cut off and dying",
            Self::Blocking => "parked readers while leaders change and while they themselves go away",
            Self::Groups => "many consumers take, acknowledge and claim while nodes die",
            Self::PowerLoss => "machines lose power, in the middle of a write or all together",
            Self::Partition => "links are cut in every way; leaders stand still",
            Self::DiskFaults => "damaged files, a wiped disk, failed syncs, full disks",
            Self::SnapshotCatchUp => "followers that need a snapshot die while they install it",
            Self::LeadershipTransfer => "leadership is handed over while nodes die",
            Self::ClockJumps => "wall clocks jump forward and back",
            Self::SlowDisk => "disks and networks so slow that leaders look dead",
            Self::Overload => "far more clients than the bounds allow",
            Self::ExactlyOnce => "idempotent adds are repeated until they are answered",
            Self::Transactions => "transactions and watched keys while leaders die in the middle of them",
            Self::Expiry => "values that end, while leaders die and wall clocks jump",
            Self::Refs => "entries that go with or without what groups hold of them",
            Self::Nack => "entries that are given back, and claimed in the order of their release",
            Self::PlainPort => "clients that know no cluster ask any node, while leaders change",
            Self::Collections => "queues, scores and counters while leaders die",
            Self::Leases => "locks with a time limit, while leaders die and wall clocks jump",
            Self::Mixed => "everything at once",
            Self::SlowCluster => "failover and clock steps with slow links, syncs and name look-ups",
            Self::LargeValues => "large values on links with little bandwidth",
            Self::SmallDisk => "more is written than a volume holds, while little stays live",
            Self::BusyCatchUp => "a follower needs a snapshot over a slow link under steady writes",
            Self::PartialNetwork => "links fail for good while some node still reaches a majority",
            Self::Raft => "three replicas of a toy state: kills, power losses, isolation",
            Self::Power => "the same in modes everysec and os, where one machine at a time loses power",
            Self::Wal => "one log, many groups: kills, power losses, failed syncs, flipped bits",
        }
    }

    /// What a seed draws; `None` for the stories of a part of the server, which draw as they go. Acts follow each
    /// other, all with the clients of the first, until there is work for most of [`RUN_MS`]; of the last one only what
    /// fits.
    pub(crate) fn plan(self, seed: u64) -> Option<Plan> {
        let mut rng = Plan::rng(seed);
        let mut plan = self.act(seed, &mut rng)?;
        while plan.work_ms < WORK_MS_MIN {
            let act = self.act(seed, &mut rng)?;
            let from_ms = plan.work_ms;
            let fits = |planned: &Planned| from_ms + planned.at_ms + planned.fault.lasts_ms() < WORK_MS_MIN;
            // Faults of a larger cluster strike nobody.
            let (now, later): (Vec<_>, Vec<_>) =
                act.faults.into_iter().filter(|_| act.nodes == plan.nodes).partition(fits);
            for planned in now {
                plan.inject(from_ms + planned.at_ms, planned.fault);
            }
            if !later.is_empty() {
                plan.work_ms = plan.work_ms.max(WORK_MS_MIN);
            }
        }
        Some(plan)
    }

    fn act(self, seed: u64, rng: &mut StdRng) -> Option<Plan> {
        let mut plan = Plan::calm(self, seed, rng);
        let draw = match self {
            Self::Smoke => smoke::draw,
            Self::Failover => failover::draw,
            Self::Wait => wait::draw,
            Self::Blocking => blocking::draw,
            Self::Groups => groups::draw,
            Self::PowerLoss => power_loss::draw,
            Self::Partition => partition::draw,
            Self::DiskFaults => disk_faults::draw,
            Self::SnapshotCatchUp => snapshot_catch_up::draw,
            Self::LeadershipTransfer => leadership_transfer::draw,
            Self::ClockJumps => clock_jumps::draw,
            Self::SlowDisk => slow_disk::draw,
            Self::Overload => overload::draw,
            Self::ExactlyOnce => exactly_once::draw,
            Self::Transactions => transactions::draw,
            Self::Expiry => expiry::draw,
            Self::Refs => refs::draw,
            Self::Nack => nack::draw,
            Self::PlainPort => plain_port::draw,
            Self::Collections => collections::draw,
            Self::Leases => leases::draw,
            Self::Mixed => mixed::draw,
            Self::SlowCluster => slow_cluster::draw,
            Self::LargeValues => large_values::draw,
            Self::SmallDisk => small_disk::draw,
            Self::BusyCatchUp => busy_catch_up::draw,
            Self::PartialNetwork => partial_network::draw,
            Self::Raft | Self::Power | Self::Wal => return None,
        };
        draw(&mut plan, rng);
        Some(plan)
    }

    /// First words of error replies that the story may bring, beside those of outages.
    pub(crate) fn expected_errors(self) -> Vec<String> {
        let words: &[&str] = match self {
            Self::DiskFaults | Self::Mixed => &["OOM"],
            // Too many blocked clients.
            Self::Overload => &["ERR"],
            _ => &[],
        };
        words.iter().map(|&word| word.to_owned()).collect()
    }
}

/// Leaders die and are cut off, one after another, so that somebody else goes on with what they had.
fn change_leaders(plan: &mut Plan, rng: &mut StdRng) {
    let mut at_ms = rng.random_range(400..1200);
    for _ in 0..rng.random_range(3..=5u32) {
        let shard = rng.random_range(0..plan.shards);
        let ms = rng.random_range(100..1200);
        let fault = match rng.random_range(0..6u32) {
            0 => Fault::Transfer { shard },
            1 => Fault::PowerLossOfAll {
                down_ms: (0..plan.nodes).map(|_| rng.random_range(20..800)).collect(),
            },
            2 => Fault::Cut { cut: Cut::draw(rng, Loss::Lost, plan.nodes, plan.shards), how: Loss::Lost, ms },
            _ => Fault::Crash { who: Who::Leader(shard), how: Crash::draw(rng), down_ms: ms },
        };
        plan.inject(at_ms, fault);
        at_ms += ms + rng.random_range(300..1200);
    }
}

/// A number in `0..=max`. Each end of the range has a quarter of the probability.
fn up_to(rng: &mut StdRng, max: u64) -> u64 {
    match rng.random_range(0..4u32) {
        0 => 0,
        1 => max,
        _ => rng.random_range(0..=max),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scenario_plans_the_same_for_the_same_seed_and_fits_a_file() {
        for scenario in Scenario::value_variants() {
            let Some(plan) = scenario.plan(7) else { continue };
            assert_eq!(Some(&plan), scenario.plan(7).as_ref());
            assert!(plan.work_ms >= WORK_MS_MIN && !plan.faults.is_empty());
            // Shorter by an act at least, or the first was long enough.
            let first = scenario.act(7, &mut Plan::rng(7)).unwrap();
            assert!(first.faults == plan.faults[..first.faults.len()]);
            let read: Plan = Plan::from_json(&plan.to_json()).unwrap();
            assert_eq!(read, plan);
        }
    }
}
