//! Membership changes that kills, partitions and held traffic interrupt.
//!
//! Every change ends with all nodes as members and three replicas per shard, so that any other round can follow.

use super::holds;
use super::world::World;
use anyhow::{Context, Result, ensure};
use rand::{Rng, rngs::StdRng, seq::SliceRandom};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_checker::history::Recorder;
use weir_harness::connection::{Connection, show};
use weir_harness::process::{Signal, name};

/// How long a step may take after the last fault.
const STEP_TIMEOUT: Duration = Duration::from_secs(45);

/// The change of one round. Its methods return a description for the table.
pub(super) struct Change<'a> {
    world: &'a mut World,
    recorder: &'a Recorder,
    rng: &'a mut StdRng,
    /// The node that joins, leaves or is replaced.
    subject: usize,
    /// Another node, which receives the operator's commands.
    contact: usize,
    interruptions: Vec<String>,
}

impl<'a> Change<'a> {
    pub(super) fn new(world: &'a mut World, recorder: &'a Recorder, rng: &'a mut StdRng) -> Self {
        let mut nodes = world.others(&[]);
        nodes.shuffle(rng);
        Self { world, recorder, rng, subject: nodes[0], contact: nodes[1], interruptions: Vec::new() }
    }

    pub(super) async fn join(mut self) -> Result<String> {
        self.complete(&self.node_command("remove")).await?;
        self.wait_removed().await?;
        self.spawn_empty("")?;
        self.interrupt().await?;
        self.world.cluster.wait_ready(self.subject).await?;
        self.interrupted("rebalance").await?;
        self.finish().await
    }

    pub(super) async fn remove(mut self) -> Result<String> {
        self.interrupted(&self.node_command("remove")).await?;
        self.wait_removed().await?;
        self.rejoin().await
    }

    pub(super) async fn remove_dead(mut self) -> Result<String> {
        self.world.cluster.wait_healthy(self.contact).await?;
        self.world.cluster.kill(self.subject).await?;
        self.interrupted(&self.node_command("remove")).await?;
        self.rejoin().await
    }

    pub(super) async fn replace(mut self) -> Result<String> {
        self.world.cluster.wait_healthy(self.contact).await?;
        let before = self.subject_id().await?;
        self.world.cluster.kill(self.subject).await?;
        self.spawn_empty("--replace")?;
        // Replicas start to move only when the old node counts as dead. Most interruptions aim at that moment.
        if self.rng.random_bool(0.8) {
            let deadline = Instant::now() + STEP_TIMEOUT;
            while self.subject_id().await? == before {
                self.world.cluster.assert_all_run()?;
                ensure!(Instant::now() < deadline, "the replacement was not admitted");
                sleep(Duration::from_millis(20)).await;
            }
        }
        self.interrupt().await?;
        self.world.cluster.wait_ready(self.subject).await?;
        self.finish().await
    }

    pub(super) async fn drain(mut self) -> Result<String> {
        self.interrupted(&self.node_command("drain")).await?;
        self.complete(&self.node_command("undrain")).await?;
        self.interrupted("rebalance").await?;
        self.finish().await
    }

    pub(super) async fn rebalance(mut self) -> Result<String> {
        let replicas = if self.world.nodes() == 5 && self.rng.random_bool(0.7) { 5 } else { 1 };
        self.interrupted(&format!("rebalance --replicas {replicas}")).await?;
        self.interrupted("rebalance --replicas 3").await?;
        self.verify().await?;
        Ok(format!("to {replicas}: {}", self.interruptions.join(", ")))
    }

    fn node_command(&self, verb: &str) -> String {
        format!("node {verb} {}", name(self.subject))
    }

    /// The subject's node ID in the contact's `CLUSTER NODES`, if it is a member.
    async fn subject_id(&self) -> Result<Option<String>> {
        let cluster = &self.world.cluster;
        let mut connection = Connection::open(&cluster.address(self.contact), STEP_TIMEOUT).await?;
        let nodes = show(&connection.call(&["CLUSTER", "NODES"], STEP_TIMEOUT).await?);
        let address = format!(" {}@", cluster.address(self.subject));
        Ok(nodes.lines().find_map(|line| line.split_once(&address)).map(|(id, _)| id.to_owned()))
    }

    fn spawn_empty(&mut self, flags: &str) -> Result<()> {
        let cluster = &mut self.world.cluster;
        let address = cluster.address(self.subject);
        let (host, _) = address.rsplit_once(':').context("an address without a port")?;
        cluster.wipe(self.subject)?;
        cluster.set_join(self.subject, self.contact);
        cluster.set_arguments(self.subject, &format!("--advertise {host} {flags}"));
        cluster.spawn(self.subject)
    }

    /// A node that was restarted after it stored its removal refuses to start. Otherwise it exits cleanly.
    async fn wait_removed(&mut self) -> Result<()> {
        let (status, log) = self.world.cluster.wait_exit(self.subject).await?;
        let last = log.lines().last().unwrap_or_default();
        ensure!(
            status.success() || last.contains("removed"),
            "the removed node exited with {status}: {last}"
        );
        Ok(())
    }

    async fn rejoin(mut self) -> Result<String> {
        self.spawn_empty("")?;
        self.world.cluster.wait_ready(self.subject).await?;
        self.complete("rebalance").await?;
        self.finish().await
    }

    async fn finish(self) -> Result<String> {
        self.verify().await?;
        Ok(format!("{}: {}", name(self.subject), self.interruptions.join(", ")))
    }

    async fn verify(&self) -> Result<()> {
        self.world.cluster.wait_healthy(self.contact).await?;
        self.complete("verify").await
    }

    /// Starts an operator command, injects a fault, and sees the command through.
    async fn interrupted(&mut self, command: &str) -> Result<()> {
        let running = self.world.cluster.spawn_weir(self.contact, &format!("{command} --yes"))?;
        self.interrupt().await?;
        let output = running.finish().await?;
        ensure!(output.code.is_some(), "weir {command}: {output}");
        if output.success() { Ok(()) } else { self.complete(command).await }
    }

    /// Repeats a command until it succeeds: the cluster may refuse it while nodes recover from a fault.
    async fn complete(&self, command: &str) -> Result<()> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        loop {
            match self.world.cluster.operate(self.contact, command).await {
                Ok(_) => return Ok(()),
                Err(error) if Instant::now() >= deadline => return Err(error),
                Err(_) => sleep(Duration::from_millis(200)).await,
            }
            // An attempt that lost its connection may have removed the node, whose name is unknown from then on.
            if command == self.node_command("remove") && matches!(self.subject_id().await, Ok(None)) {
                return Ok(());
            }
        }
    }

    /// After a short delay, kills or partitions some running nodes for a moment, or holds the traffic of one.
    async fn interrupt(&mut self) -> Result<()> {
        sleep(Duration::from_millis(self.rng.random_range(0..300))).await;
        let duration = Duration::from_millis(self.rng.random_range(200..1_200));
        let partition = self.rng.random_bool(0.5) && self.world.network.is_some();
        let mut victims = self.world.others(&[]);
        victims.retain(|&node| self.world.cluster.runs(node));
        victims.shuffle(self.rng);
        if partition && self.rng.random_bool(0.5) {
            return self.hold(victims[0]).await;
        }
        let all = self.rng.random_bool(0.2) && !partition;
        if !all {
            victims.truncate(self.rng.random_range(1..=2));
        }
        let names: Vec<String> = victims.iter().map(|&node| name(node)).collect();
        let names = if all { "all".into() } else { names.join("+") };
        if partition {
            self.interruptions.push(format!("cut {names}"));
            self.world.network()?.split(&victims, &self.world.others(&victims))?;
            sleep(duration).await;
            self.world.network()?.heal()
        } else {
            self.interruptions.push(format!("kill {names}"));
            self.restart(&victims, duration).await
        }
    }

    async fn hold(&mut self, victim: usize) -> Result<()> {
        // The subject may have left the cluster and exited.
        let pauses = victim != self.subject && self.rng.random_bool(0.7);
        self.interruptions.push(format!("hold {}", name(victim)));
        let gates = self.world.gate_links().await?;
        holds::hold_around(victim, pauses, &gates, self.world, self.recorder, self.rng).await?;
        self.world.heal_links()
    }

    /// Does not wait for readiness, which a node that is being removed may never reach.
    async fn restart(&mut self, nodes: &[usize], downtime: Duration) -> Result<()> {
        for &node in nodes {
            if node != self.subject {
                // Fails if the node has crashed.
                self.world.cluster.process(node)?.signal(Signal::Kill)?;
            }
            self.world.cluster.kill(node).await?;
        }
        let from = self.recorder.now();
        sleep(downtime).await;
        for &node in nodes {
            self.recorder.record_outage(node, from, self.recorder.now());
            self.world.cluster.spawn(node)?;
        }
        Ok(())
    }
}
