//! Scenarios, one per file. Each generates a [`Plan`] of clients, settings and faults from a seed.
//!
//! Nothing runs here. `standby`, `raft`, `power` and `wal` have no plan: the runner chooses their faults as it goes.

mod all_features;
mod bad_day;
mod blocking;
mod builder;
mod busy_catch_up;
mod clock_jumps;
mod cold_streams;
mod collections;
mod databases;
mod disk_faults;
mod exactly_once;
mod expiry;
mod failover;
mod groups;
mod join;
mod keys;
mod large_values;
mod late;
mod late_requests;
mod leadership_transfer;
mod leases;
mod mixed;
mod nack;
mod outages;
mod overload;
mod partial_network;
mod partition;
mod plain_port;
pub(crate) mod plan;
mod power_loss;
mod receipts;
mod records;
mod refs;
mod remove;
mod replace;
mod reshard;
mod restore;
mod retries;
mod runs;
mod sick_node;
mod silent_node;
mod slow_cluster;
mod slow_disk;
mod small_disk;
mod smoke;
mod snapshot_catch_up;
mod stale_copy;
mod swarm;
mod transactions;
mod wait;
mod zone_loss;

use clap::ValueEnum;
use rand::{Rng, rngs::StdRng};
use serde::{Deserialize, Serialize};

pub(crate) use self::all_features::few_of_all_features;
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

/// A scenario. The doc comments are the descriptions in `--help` and `weir-sim list`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
pub(crate) enum Scenario {
    /// A leader crashes, then all nodes lose power.
    Smoke,
    /// Leaders and followers crash at arbitrary points.
    Failover,
    /// WAIT with slow, partitioned and crashing followers.
    Wait,
    /// Blocking reads during leader changes and client disconnects.
    Blocking,
    /// Consumers read, acknowledge and claim entries while nodes crash.
    Groups,
    /// Nodes lose power during a write, or all at once.
    PowerLoss,
    /// Full, partial and one-way network partitions, and paused leaders.
    Partition,
    /// Corrupt files, wiped disks, failed syncs and full disks.
    DiskFaults,
    /// Followers crash while installing a snapshot.
    SnapshotCatchUp,
    /// Leadership transfers while nodes crash.
    LeadershipTransfer,
    /// Wall clocks jump forward and back.
    ClockJumps,
    /// Disk and network delays long enough to trigger elections.
    SlowDisk,
    /// Client load far above the configured limits.
    Overload,
    /// Idempotent XADD is retried until it is acknowledged.
    ExactlyOnce,
    /// MULTI, EXEC and WATCH while leaders crash.
    Transactions,
    /// Key expiry while leaders crash and clocks jump.
    Expiry,
    /// Entry deletion with KEEPREF, DELREF and ACKED during leader changes.
    Refs,
    /// Entries released by XNACK are claimed in release order.
    Nack,
    /// Clients without cluster support use the plain port during leader changes.
    PlainPort,
    /// Nodes freeze, are cut off or lose power while workers are blocked on their plain ports.
    SilentNode,
    /// One node half works: one-way links, flapping, freezes, a slow disk or removed files.
    #[value(alias = "sick-node")]
    SickNode,
    /// Requests arrive after their clients have given up, and blocked commands lose their leader.
    #[value(alias = "late-requests")]
    LateRequests,
    /// Lists, sorted sets and hashes while leaders crash.
    Collections,
    /// Locks with a TTL while leaders crash and clocks jump.
    Leases,
    /// Crashes, partitions, disk faults and clock jumps combined.
    Mixed,
    /// Failover and clock steps with slow links, syncs and name look-ups.
    SlowCluster,
    /// Large values over low-bandwidth links.
    LargeValues,
    /// Total writes exceed the volume size while live data stays small.
    SmallDisk,
    /// A follower needs a snapshot over a slow link under steady writes.
    BusyCatchUp,
    /// Links fail permanently while some node still reaches a majority.
    PartialNetwork,
    /// Nodes join and shards gain replicas, with faults at each step.
    Join,
    /// Live and dead nodes are drained and removed, with faults at each step.
    Remove,
    /// Wiped and damaged nodes are replaced, with faults at each step.
    Replace,
    /// A node starts from an old copy of its data directory.
    #[value(alias = "stale-copy")]
    StaleCopy,
    /// One of three zones fails, also during a membership change.
    #[value(alias = "zone-loss")]
    ZoneLoss,
    /// Slots move and shards are added and removed, with faults at each step.
    Reshard,
    /// Backups are restored into a running cluster, with faults at each step.
    Restore,
    /// Numbered databases while leaders change and slots move.
    Databases,
    /// Streams move to block files, with power losses at each step of a checkpoint.
    ColdStreams,
    /// Retries, dead letters and timers while nodes fail, clocks jump and slots move.
    Retries,
    /// Order per key, rates, pauses and recurring timers while nodes fail, clocks step and slots move.
    Keys,
    /// A pipeline with receipts and guards while workers are late, nodes fail and slots move.
    Receipts,
    /// Workers take jobs ahead and in runs of one key, while commits are refused, nodes fail and slots move.
    Runs,
    /// Job records with flows, unique names and cancellations while nodes fail, clocks jump and slots move.
    Records,
    /// A queue's handlers fail for a while, on nodes with little memory and disk.
    #[value(alias = "bad-day")]
    BadDay,
    /// All features at once, while slots move, the membership changes and nodes fail.
    #[value(alias = "all-features")]
    AllFeatures,
    /// Each seed draws its own cluster, workloads, faults, operations and settings.
    Swarm,
    /// Two clusters: switchovers, forced promotions, breaks, rollbacks and resharding, while nodes and the link fail.
    Standby,
    /// Raft alone, with a minimal state machine: crashes, power losses and partitions.
    Raft,
    /// Raft alone, with durability everysec or os, while nodes lose power.
    Power,
    /// The WAL alone: crashes, power losses, failed syncs and bit flips.
    Wal,
}

impl Scenario {
    pub(crate) fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }

    pub(crate) fn about(self) -> String {
        self.to_possible_value()
            .and_then(|value| value.get_help().map(ToString::to_string))
            .unwrap_or_default()
    }

    /// What a seed draws; `None` for scenarios that test a part of the server, which draw as they go. Acts follow each
    /// other, all with the clients of the first, until there is work for most of [`RUN_MS`]; of the last one only what
    /// fits. A plan with an operator has one act, which ends with its script.
    pub(crate) fn plan(self, seed: u64) -> Option<Plan> {
        let mut rng = Plan::rng(seed);
        let mut plan = self.act(seed, &mut rng)?;
        while plan.operator.is_none() && plan.work_ms < self.work_ms_min() {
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

    fn work_ms_min(self) -> u64 {
        match self {
            Self::ColdStreams => cold_streams::WORK_MS,
            Self::Swarm => 0,
            _ => WORK_MS_MIN,
        }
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
            Self::SilentNode => silent_node::draw,
            Self::SickNode => sick_node::draw,
            Self::LateRequests => late_requests::draw,
            Self::Collections => collections::draw,
            Self::Leases => leases::draw,
            Self::Mixed => mixed::draw,
            Self::SlowCluster => slow_cluster::draw,
            Self::LargeValues => large_values::draw,
            Self::SmallDisk => small_disk::draw,
            Self::BusyCatchUp => busy_catch_up::draw,
            Self::PartialNetwork => partial_network::draw,
            Self::Join => join::draw,
            Self::Remove => remove::draw,
            Self::Replace => replace::draw,
            Self::StaleCopy => stale_copy::draw,
            Self::ZoneLoss => zone_loss::draw,
            Self::Reshard => reshard::draw,
            Self::Restore => restore::draw,
            Self::Databases => databases::draw,
            Self::ColdStreams => cold_streams::draw,
            Self::Retries => retries::draw,
            Self::Keys => keys::draw,
            Self::Receipts => receipts::draw,
            Self::Runs => runs::draw,
            Self::Records => records::draw,
            Self::BadDay => bad_day::draw,
            Self::AllFeatures => all_features::draw,
            Self::Swarm => swarm::draw,
            Self::Standby | Self::Raft | Self::Power | Self::Wal => return None,
        };
        draw(&mut plan, rng);
        late::add_holds(&mut plan, rng);
        Some(plan)
    }
}

/// Kills and partitions one leader after another, so that other nodes have to take over their work.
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
            assert!(
                plan.operator.is_some() || plan.work_ms >= scenario.work_ms_min() && !plan.faults.is_empty()
            );
            // Shorter by an act at least, or the first was long enough.
            let first = scenario.act(7, &mut Plan::rng(7)).unwrap();
            assert!(first.faults == plan.faults[..first.faults.len()]);
            let read: Plan = Plan::from_json(&plan.to_json()).unwrap();
            assert_eq!(read, plan);
        }
    }
}
