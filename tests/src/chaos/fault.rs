//! What goes wrong in a round, and how it is done.

pub use super::world::rng_of;

use super::holds;
use super::membership::Change;
use super::network::Link;
use super::proxy::Weather;
use super::world::World;
use crate::faults;
use anyhow::Result;
use clap::ValueEnum;
use rand::{Rng, rngs::StdRng, seq::SliceRandom};
use std::fmt;
use std::time::Duration;
use tokio::time::sleep;
use weir_checker::history::Recorder;
use weir_harness::process::Signal;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Fault {
    /// No fault.
    Calm,
    /// Kill a leader.
    KillLeader,
    /// Kill a leader, and again while it restarts.
    KillTwice,
    /// Kill all nodes but one.
    KillMajority,
    /// Kill all nodes at once.
    KillAll,
    /// Kill all nodes and discard their unsynced writes.
    PowerLoss,
    /// Kill all nodes repeatedly while they restart.
    PowerFlickers,
    /// Pause a leader for longer than its lease.
    PauseLeader,
    /// Pause a random node briefly.
    PauseNode,
    /// Pause all nodes but one for longer than a lease.
    PauseMajority,
    /// Stop each node with SIGTERM and restart it, one at a time.
    RollingRestart,
    /// Partition a leader from its peers, but not from clients.
    IsolateLeader,
    /// Partition a leader from its peers and from clients.
    IsolateLeaderFromAll,
    /// Partition the cluster into a minority and a majority.
    Split,
    /// Drop all packets from a leader to its peers.
    LeaderMute,
    /// Drop all packets to a leader from its peers.
    LeaderDeaf,
    /// Partition the cluster into two sides that share one node.
    Bridge,
    /// Cut random links in one direction.
    RandomLinks,
    /// Cut and restore links repeatedly.
    Flapping,
    /// Isolate a leader, then kill another node.
    IsolateAndKill,
    /// Isolate a leader, and keep it isolated through a power loss of all nodes.
    PowerLossWhileSplit,
    /// Pause a leader, isolate it, then resume it.
    PauseAndIsolate,
    /// Delay traffic between nodes.
    SlowLinks,
    /// Stall and break connections between nodes.
    LossyLinks,
    /// Fill a leader's disk.
    DiskFull,
    /// Fill the disks of a majority.
    DisksFull,
    /// Fill a leader's disk completely, then kill and restart it.
    FullAndKilled,
    /// Step a node's wall clock forward.
    ClockAhead,
    /// Step a node's wall clock back.
    ClockBack,
    /// Step all wall clocks by different amounts and kill a leader.
    ClocksApart,
    /// Add a node and rebalance, with interruptions.
    Join,
    /// Remove a running node, with an interruption.
    Remove,
    /// Kill a node and remove it, with an interruption.
    RemoveDead,
    /// Wipe a node's disk and replace the node, with an interruption.
    Replace,
    /// Drain a node and return its replicas, with interruptions.
    Drain,
    /// Change the number of replicas and change it back, with interruptions.
    Rebalance,
    /// Hold single directions of connections between nodes, pause leaders, and release the bytes in parts.
    HoldLinks,
    /// Pause a leader of an idle shard until it is deposed, then give it reads and only its old replies.
    LateReplies,
}

/// What a fault needs that not every machine or program has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// Nothing.
    Nothing,
    /// A network and disks of our own.
    Sandbox,
    /// Test hooks in the program.
    Hooks,
}

impl Fault {
    /// Whether it changes the cluster's membership.
    pub fn changes_membership(self) -> bool {
        self.needs_spare_node() || matches!(self, Fault::Replace | Fault::Rebalance)
    }

    /// Whether it needs more nodes than a shard has replicas.
    pub fn needs_spare_node(self) -> bool {
        matches!(self, Fault::Join | Fault::Remove | Fault::RemoveDead | Fault::Drain)
    }

    /// Whether the clients of the round start only after it.
    pub fn needs_idle_cluster(self) -> bool {
        self == Fault::LateReplies
    }

    /// What it needs.
    pub fn needs(self) -> Need {
        match self {
            Fault::Calm
            | Fault::KillLeader
            | Fault::KillTwice
            | Fault::KillMajority
            | Fault::KillAll
            | Fault::PauseLeader
            | Fault::PauseNode
            | Fault::PauseMajority
            | Fault::RollingRestart => Need::Nothing,
            Fault::PowerLoss
            | Fault::PowerFlickers
            | Fault::ClockAhead
            | Fault::ClockBack
            | Fault::ClocksApart => Need::Hooks,
            _ if self.changes_membership() => Need::Nothing,
            _ => Need::Sandbox,
        }
    }

    /// First words of errors that clients may get beside those of outages.
    pub fn errors(self) -> &'static [&'static str] {
        match self {
            Fault::DiskFull | Fault::DisksFull | Fault::FullAndKilled => &["OOM"],
            _ => &[],
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().as_ref().map_or("", |value| value.get_name()))
    }
}

/// The fault of a round: every kind once before any comes again, in an order of the seed. A round's fault does not
/// depend on how many came before it.
pub fn of_round(seed: u64, round: u64, kinds: &[Fault]) -> Fault {
    let mut kinds = kinds.to_vec();
    let count = kinds.len() as u64;
    kinds.shuffle(&mut rng_of(seed, u64::MAX - round / count));
    kinds[usize::try_from(round % count).expect("few kinds")]
}

/// Does the fault; what it changes on links, disks and clocks is undone by [`World::heal`]. Says what was done to whom.
///
/// # Errors
/// A node does not behave as it must: it ends by itself, or not when it is told to.
pub async fn strike(
    fault: Fault,
    world: &mut World,
    recorder: &Recorder,
    rng: &mut StdRng,
) -> Result<String> {
    let all = world.others(&[]);
    let any = rng.random_range(0..all.len());
    let shard = rng.random_range(0..64);
    let long = Duration::from_millis(rng.random_range(2_000..4_500));
    let moment = Duration::from_millis(rng.random_range(100..1_500));
    let one = |node: usize| format!("n{}", node + 1);
    Ok(match fault {
        Fault::Calm => {
            sleep(long).await;
            String::new()
        }
        Fault::KillLeader => process(faults::Fault::KillLeader, world, recorder, rng).await?,
        Fault::KillTwice => process(faults::Fault::KillTwice, world, recorder, rng).await?,
        Fault::KillMajority => process(faults::Fault::KillMajority, world, recorder, rng).await?,
        Fault::KillAll | Fault::PowerLoss => process(faults::Fault::KillAll, world, recorder, rng).await?,
        Fault::PauseLeader => process(faults::Fault::PauseLeader, world, recorder, rng).await?,
        Fault::PauseNode => process(faults::Fault::PauseNode, world, recorder, rng).await?,
        Fault::PauseMajority => {
            let paused = world.others(&[any]);
            for &node in &paused {
                world.cluster.pause(node)?;
            }
            let stopped = recorder.now();
            sleep(long).await;
            for &node in &paused {
                recorder.record_outage(node, stopped, recorder.now());
                world.cluster.resume(node)?;
                // Not all at once: the first may believe that it still leads.
                sleep(Duration::from_millis(rng.random_range(0..600))).await;
            }
            format!("all but {}", one(any))
        }
        Fault::RollingRestart => process(faults::Fault::RollingRestart, world, recorder, rng).await?,
        Fault::PowerFlickers => {
            for _ in 0..rng.random_range(1..4) {
                for &node in &all {
                    world.cluster.process(node)?.signal(Signal::Kill)?;
                }
                for &node in &all {
                    world.cluster.kill(node).await?;
                    world.cluster.spawn(node)?;
                }
                sleep(Duration::from_millis(rng.random_range(5..900))).await;
            }
            process(faults::Fault::KillAll, world, recorder, rng).await?
        }
        Fault::IsolateLeader => {
            let leader = world.leader(shard).await?;
            world.network()?.split(&[leader], &world.others(&[leader]))?;
            sleep(long).await;
            one(leader)
        }
        Fault::IsolateLeaderFromAll => {
            let leader = world.leader(shard).await?;
            world.network()?.split(&[leader], &world.others(&[leader]))?;
            world.network()?.clients_reach(leader, false)?;
            sleep(long).await;
            one(leader)
        }
        Fault::Split => {
            let mut nodes = all.clone();
            nodes.shuffle(rng);
            let (few, many) = nodes.split_at((nodes.len() - 1) / 2);
            world.network()?.split(few, many)?;
            sleep(long).await;
            few.iter().map(|&node| one(node)).collect::<Vec<_>>().join("+")
        }
        Fault::LeaderMute => {
            let leader = world.leader(shard).await?;
            world.network()?.link(leader, &world.others(&[leader]), Link::Void)?;
            sleep(long).await;
            one(leader)
        }
        Fault::LeaderDeaf => {
            let leader = world.leader(shard).await?;
            for from in world.others(&[leader]) {
                world.network()?.link(from, &[leader], Link::Void)?;
            }
            sleep(long).await;
            one(leader)
        }
        Fault::Bridge => {
            let others = world.others(&[any]);
            let (left, right) = others.split_at(others.len() / 2);
            world.network()?.split(left, right)?;
            sleep(long).await;
            format!("over {}", one(any))
        }
        Fault::RandomLinks => {
            let mut void = 0;
            for &node in &all {
                let cut: Vec<usize> =
                    world.others(&[node]).into_iter().filter(|_| rng.random_bool(0.4)).collect();
                world.network()?.link(node, &cut, Link::Void)?;
                void += cut.len();
            }
            sleep(long).await;
            format!("{void} of {}", all.len() * (all.len() - 1))
        }
        Fault::Flapping => {
            let leader = world.leader(shard).await?;
            for _ in 0..rng.random_range(3..7) {
                world.network()?.split(&[leader], &world.others(&[leader]))?;
                sleep(Duration::from_millis(rng.random_range(50..700))).await;
                world.network()?.heal()?;
                sleep(Duration::from_millis(rng.random_range(20..400))).await;
            }
            one(leader)
        }
        Fault::IsolateAndKill => {
            let leader = world.leader(shard).await?;
            let others = world.others(&[leader]);
            world.network()?.split(&[leader], &others)?;
            sleep(moment).await;
            let victim = others[rng.random_range(0..others.len())];
            faults::kill_for(&[victim], moment, &mut world.cluster, recorder).await?;
            sleep(moment).await;
            format!("{}, killed {}", one(leader), one(victim))
        }
        Fault::PowerLossWhileSplit => {
            let leader = world.leader(shard).await?;
            world.network()?.split(&[leader], &world.others(&[leader]))?;
            sleep(moment).await;
            for &node in &all {
                world.cluster.process(node)?.signal(Signal::Kill)?;
            }
            for &node in &all {
                world.cluster.kill(node).await?;
            }
            let from = recorder.now();
            sleep(Duration::from_millis(100)).await;
            for &node in &all {
                recorder.record_outage(node, from, recorder.now());
                // Who is cut off gets ready only when all is over.
                world.cluster.spawn(node)?;
            }
            sleep(long).await;
            one(leader)
        }
        Fault::PauseAndIsolate => {
            let leader = world.leader(shard).await?;
            world.cluster.pause(leader)?;
            let from = recorder.now();
            sleep(moment).await;
            world.network()?.split(&[leader], &world.others(&[leader]))?;
            sleep(moment).await;
            recorder.record_outage(leader, from, recorder.now());
            world.cluster.resume(leader)?;
            sleep(long / 2).await;
            one(leader)
        }
        Fault::SlowLinks => {
            let most = rng.random_range(10..250);
            world.set_weather(Weather { late_ms: 0..most, stalls: 0.0, stall_ms: 0..1, breaks: 0.0 })?;
            sleep(long).await;
            format!("up to {most} ms each way")
        }
        Fault::LossyLinks => {
            let weather = Weather { late_ms: 0..3, stalls: 0.02, stall_ms: 200..800, breaks: 0.002 };
            world.set_weather(weather)?;
            sleep(long).await;
            String::new()
        }
        Fault::HoldLinks => holds::hold_links(world, recorder, rng).await?,
        Fault::LateReplies => holds::late_replies(world, rng).await?,
        Fault::DiskFull => {
            let leader = world.leader(shard).await?;
            world.fill_disk(leader, rng.random_range(0..2 << 20))?;
            sleep(long).await;
            one(leader)
        }
        Fault::DisksFull => {
            let full = world.others(&[any]);
            for &node in &full {
                world.fill_disk(node, rng.random_range(0..2 << 20))?;
            }
            sleep(long).await;
            format!("all but {}", one(any))
        }
        Fault::FullAndKilled => {
            let leader = world.leader(shard).await?;
            world.fill_disk(leader, 0)?;
            sleep(moment).await;
            world.cluster.process(leader)?.signal(Signal::Kill)?;
            world.cluster.kill(leader).await?;
            let from = recorder.now();
            sleep(Duration::from_millis(100)).await;
            recorder.record_outage(leader, from, recorder.now());
            // It may get ready only when there is room again.
            world.cluster.spawn(leader)?;
            sleep(long).await;
            one(leader)
        }
        Fault::ClockAhead | Fault::ClockBack => {
            let sign = if fault == Fault::ClockAhead { 1 } else { -1 };
            let offset = sign * rng.random_range(200..3_600_000);
            world.set_clock(any, offset)?;
            sleep(long / 2).await;
            // A node with a clock that is off may come to lead more, or to start.
            if rng.random_bool(0.5) {
                let leader = world.leader(shard).await?;
                faults::kill_for(&[leader], moment, &mut world.cluster, recorder).await?;
            }
            sleep(moment).await;
            format!("{} by {} s", one(any), offset / 1000)
        }
        Fault::ClocksApart => {
            for &node in &all {
                world.set_clock(node, rng.random_range(-600_000..600_000))?;
            }
            sleep(moment).await;
            let leader = world.leader(shard).await?;
            faults::kill_for(&[leader], moment, &mut world.cluster, recorder).await?;
            for &node in &all {
                world.set_clock(node, rng.random_range(-600_000..600_000))?;
            }
            sleep(long / 2).await;
            format!("killed {}", one(leader))
        }
        Fault::Join => Change::new(world, recorder, rng).join().await?,
        Fault::Remove => Change::new(world, recorder, rng).remove().await?,
        Fault::RemoveDead => Change::new(world, recorder, rng).remove_dead().await?,
        Fault::Replace => Change::new(world, recorder, rng).replace().await?,
        Fault::Drain => Change::new(world, recorder, rng).drain().await?,
        Fault::Rebalance => Change::new(world, recorder, rng).rebalance().await?,
    })
}

/// One of the faults of the process test.
async fn process(
    fault: faults::Fault,
    world: &mut World,
    recorder: &Recorder,
    rng: &mut StdRng,
) -> Result<String> {
    faults::strike(fault, &mut world.cluster, recorder, rng).await.map(|()| String::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_comes_once_before_any_comes_again_and_a_round_stands_for_itself() {
        let kinds = Fault::value_variants();
        let count = kinds.len() as u64;
        for cycle in 0..3 {
            let mut seen: Vec<Fault> = (0..count).map(|n| of_round(7, cycle * count + n, kinds)).collect();
            seen.sort_unstable();
            assert_eq!(seen, kinds, "in the order of the declaration");
        }
        assert_eq!(of_round(7, 5, kinds), of_round(7, 5, kinds));
        assert!((0..count).any(|n| of_round(7, n, kinds) != of_round(8, n, kinds)));
    }
}
