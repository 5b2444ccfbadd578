//! Turns a scenario and a seed into a [`Plan`] of clients, settings and faults.
//!
//! Nothing runs here. Each module uses only those below it:
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`generator`] | choosing the parts of a plan |
//! | [`presets`] | the parts that each scenario may use |
//! | [`environments`], [`operations`], [`workloads`], [`faults`], [`settings`] | the parts |
//! | [`part`], [`hazard`] | which parts agree |
//! | [`plan`] | the result, and its file format |

mod environments;
mod faults;
mod generator;
mod hazard;
mod operations;
mod part;
pub(crate) mod plan;
mod presets;
mod scale;
mod settings;
mod workloads;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use self::{plan::Plan, presets::Preset};

/// A scenario. The doc comments are the descriptions in `--help` and `weir-sim list`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
pub(crate) enum Scenario {
    /// Nodes crash, and all lose power at once.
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
    /// A backlog of jobs submits more jobs than the nodes have memory for.
    #[value(alias = "fan-outs")]
    FanOuts,
    /// Nodes that hold different shards run out of memory.
    #[value(alias = "uneven-shards")]
    UnevenShards,
    /// An operator removes a node or rebalances a nearly full cluster, unless the plan warns.
    #[value(alias = "full-moves")]
    FullMoves,
    /// Small streams together exceed the nodes' memory, and get an entry now and then.
    #[value(alias = "many-streams")]
    ManyStreams,
    /// A node dies, and the cluster rebuilds its replicas with no command.
    #[value(alias = "auto-repair")]
    AutoRepair,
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

    /// What a seed draws. `None` for the scenarios without a plan, whose runners choose their faults as they go.
    pub(crate) fn plan(self, seed: u64) -> Option<Plan> {
        let mut plan = Plan::empty(self, seed);
        generator::draw(self.preset()?, &mut plan, &mut Plan::rng(seed));
        Some(plan)
    }

    /// The fewest nodes with which the checks of a seed's plan hold.
    pub(crate) fn nodes_min(self, seed: u64) -> u32 {
        let draw = |preset| generator::draw(preset, &mut Plan::empty(self, seed), &mut Plan::rng(seed));
        self.preset().map_or(1, draw)
    }

    fn preset(self) -> Option<&'static Preset> {
        Some(match self {
            Self::Smoke => &presets::SMOKE,
            Self::Failover => &presets::FAILOVER,
            Self::Wait => &presets::WAIT,
            Self::Blocking => &presets::BLOCKING,
            Self::Groups => &presets::GROUPS,
            Self::PowerLoss => &presets::POWER_LOSS,
            Self::Partition => &presets::PARTITION,
            Self::DiskFaults => &presets::DISK_FAULTS,
            Self::SnapshotCatchUp => &presets::SNAPSHOT_CATCH_UP,
            Self::LeadershipTransfer => &presets::LEADERSHIP_TRANSFER,
            Self::ClockJumps => &presets::CLOCK_JUMPS,
            Self::SlowDisk => &presets::SLOW_DISK,
            Self::Overload => &presets::OVERLOAD,
            Self::ExactlyOnce => &presets::EXACTLY_ONCE,
            Self::Transactions => &presets::TRANSACTIONS,
            Self::Expiry => &presets::EXPIRY,
            Self::Refs => &presets::REFS,
            Self::Nack => &presets::NACK,
            Self::PlainPort => &presets::PLAIN_PORT,
            Self::SilentNode => &presets::SILENT_NODE,
            Self::SickNode => &presets::SICK_NODE,
            Self::LateRequests => &presets::LATE_REQUESTS,
            Self::Collections => &presets::COLLECTIONS,
            Self::Leases => &presets::LEASES,
            Self::Mixed => &presets::MIXED,
            Self::SlowCluster => &presets::SLOW_CLUSTER,
            Self::LargeValues => &presets::LARGE_VALUES,
            Self::SmallDisk => &presets::SMALL_DISK,
            Self::BusyCatchUp => &presets::BUSY_CATCH_UP,
            Self::PartialNetwork => &presets::PARTIAL_NETWORK,
            Self::Join => &presets::JOIN,
            Self::Remove => &presets::REMOVE,
            Self::Replace => &presets::REPLACE,
            Self::StaleCopy => &presets::STALE_COPY,
            Self::ZoneLoss => &presets::ZONE_LOSS,
            Self::Reshard => &presets::RESHARD,
            Self::Restore => &presets::RESTORE,
            Self::Databases => &presets::DATABASES,
            Self::ColdStreams => &presets::COLD_STREAMS,
            Self::Retries => &presets::RETRIES,
            Self::Keys => &presets::KEYS,
            Self::Receipts => &presets::RECEIPTS,
            Self::Runs => &presets::RUNS,
            Self::Records => &presets::RECORDS,
            Self::BadDay => &presets::BAD_DAY,
            Self::UnevenShards => &presets::UNEVEN_SHARDS,
            Self::FullMoves => &presets::FULL_MOVES,
            Self::FanOuts => &presets::FAN_OUTS,
            Self::ManyStreams => &presets::MANY_STREAMS,
            Self::AutoRepair => &presets::AUTO_REPAIR,
            Self::AllFeatures => &presets::ALL_FEATURES,
            Self::Swarm => &presets::SWARM,
            Self::Standby | Self::Raft | Self::Power | Self::Wal => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plans(scenario: Scenario) -> impl Iterator<Item = Plan> {
        (0..300).filter_map(move |seed| scenario.plan(seed))
    }

    #[test]
    fn every_scenario_plans_the_same_for_the_same_seed_and_fits_a_file() {
        for scenario in Scenario::value_variants() {
            for plan in plans(*scenario).take(30) {
                assert_eq!(Some(&plan), scenario.plan(plan.seed).as_ref());
                assert_eq!(Plan::from_json(&plan.to_json()).unwrap(), plan);
            }
        }
    }

    #[test]
    fn every_run_of_a_membership_scenario_has_its_operation() {
        for scenario in
            [Scenario::Join, Scenario::Remove, Scenario::Replace, Scenario::StaleCopy, Scenario::ZoneLoss]
        {
            for plan in plans(scenario) {
                let actions = plan.operator.map_or(0, |script| script.actions.len());
                assert!(actions > 4, "{scenario:?} seed {}", plan.seed);
            }
        }
    }

    #[test]
    fn the_swarm_draws_all_sizes_and_faults_from_milliseconds_to_minutes() {
        let plans: Vec<Plan> = (0..4000).filter_map(|seed| Scenario::Swarm.plan(seed)).collect();
        assert!((1..=9).all(|nodes| plans.iter().any(|plan| plan.nodes == nodes)));
        let lengths = || plans.iter().flat_map(|plan| &plan.faults).map(|planned| planned.fault.lasts_ms());
        assert!(lengths().any(|ms| (10..20).contains(&ms)) && lengths().any(|ms| ms > 100_000));
    }
}
