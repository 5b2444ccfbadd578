//! Starts and stops one node. Both `main.rs` and the simulator use this module.
//!
//! At start-up, a node locks its data directory, opens its ports and the WAL, and bootstraps or joins the cluster
//! (`weir_membership::join`). It then starts the meta group, waits for the cluster map, starts its replicas, and
//! accepts clients.
//!
//! At shutdown, it stops handing out jobs, transfers its leadership, answers the commands in flight, closes the client
//! connections, stops the Raft groups, and flushes and closes the WAL.

mod member;
mod peer_rpc;
mod replicas;
mod resources;
mod starter;
mod startup;
mod tasks;
mod watch;
pub(crate) mod wiring;

use crate::client::drain::Phase;
use crate::control::balance::LAG_MAX;
use crate::node::Node;
use resources::{REPLY_GRACE, Resources};
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::Error;
use weir_config::Config;
use weir_env::Env;
use weir_env::mark;
use weir_env::thresholds::shrunk;
use weir_env::time::{Instant, sleep, timeout};
use weir_membership::departure;

/// At shutdown, a shard takes a snapshot if the next start would otherwise have to apply more log than this.
const START_LOG_BYTES: u64 = 16 << 20;
/// The time limit for the snapshots at shutdown.
const SAVE_MAX: Duration = Duration::from_millis(4500);
/// The round trips by which slow links and disks extend each of the four steps after the workers have stopped.
const STEP_ROUND_TRIPS: u32 = 4;
/// The time limit for the leadership transfers at shutdown.
const HANDOVER_MAX: Duration = Duration::from_millis(900);
/// The time limit for answering the commands that have started by then.
const ANSWER_MAX: Duration = Duration::from_millis(1750);
/// The time limit for the writes that other nodes have forwarded to a shard that this node still leads.
const FORWARDED_MAX: Duration = Duration::from_millis(250);
const DRAIN_POLL: Duration = Duration::from_millis(5);
/// The time limit for the rest of the shutdown.
const CLOSE_MAX: Duration = Duration::from_millis(700);
/// A node that has started. Dropping it does not stop it; [`RunningNode::shutdown`] does.
pub struct RunningNode {
    node: Arc<Node>,
    resources: Resources,
}

/// Starts a node, and returns once its replicas run and it accepts clients. The cluster may not serve yet: see
/// [`RunningNode::ready`].
///
/// The nodes of a new cluster wait here for each other. With `replace`, a damaged or fenced directory is rebuilt first.
///
/// # Errors
/// The node could not start. The message is one line with the cause and the remedy. Nothing is left running.
pub async fn start_node(env: Env, config: Config) -> Result<RunningNode, Error> {
    let (node, resources) = startup::start(env, config).await?;
    Ok(RunningNode { node, resources })
}

impl RunningNode {
    /// The node's services, for inspection.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Returns when a client has called SHUTDOWN, or the node was removed. The caller should then stop the node.
    pub async fn asked_to_stop(&self) {
        let mut asked = self.node.asked_to_stop.subscribe();
        // The node holds the sender.
        let _ = asked.wait_for(|asked| *asked).await;
    }

    /// Returns once this node knows that every slot is served.
    pub async fn ready(&self) {
        let mut changed = self.node.topology.changed();
        while !self.node.has_been_ready() && changed.changed().await.is_ok() {}
    }

    /// Returns when the node has stopped: `Ok` after [`RunningNode::shutdown`].
    ///
    /// # Errors
    /// The reason why the node could not continue, such as a failed or damaged WAL. The process must exit with a
    /// non-zero code.
    pub async fn stopped(&self) -> Result<(), String> {
        self.resources.stop.end().await.map_err(|failure| failure.to_string())
    }

    /// Checks that the node has been neither removed nor fenced.
    ///
    /// # Errors
    /// [`Error::Removed`], or [`Error::Damaged`] after a rollback.
    pub fn check_fence(&self) -> Result<(), Error> {
        weir_membership::join::check_fence(&self.resources.dir)
    }

    /// Whether the node has `--replace` and has stopped for a reason that the next [`start_node`] repairs.
    pub fn wants_repair(&self) -> bool {
        let end = self.resources.stop.ended.borrow().clone().unwrap_or(Ok(())).map_err(Error::from);
        self.node.config.replace && self.check_fence().and(end).is_err_and(|error| error.is_damage())
    }

    /// As [`RunningNode::close`], but waits until the node can be started again in this process.
    pub async fn release(&self) {
        let _ = self.try_release().await;
    }

    /// As [`RunningNode::release`].
    ///
    /// # Errors
    /// The node's files did not close in time, so it cannot be started again in this process.
    pub async fn try_release(&self) -> Result<(), Error> {
        self.resources.release(Some(&self.node)).await
    }

    /// Stops the node cleanly. It takes the snapshots that shorten the next start, transfers its leadership, answers the
    /// commands in flight, closes the client connections, and flushes and closes the WAL.
    ///
    /// This takes at most 9.4 s, or 4.9 s if there is little to save. Slow links and disks add up to 16 s.
    pub async fn shutdown(&self) {
        let latency = departure::latency(&self.node.peers);
        // The snapshots come before the transfers. Otherwise leadership could return to this node while it is saving.
        let groups = self.resources.registry.all();
        let saved =
            futures_util::future::join_all(groups.iter().map(|g| g.shorten_start(shrunk(START_LOG_BYTES))));
        if timeout!(SAVE_MAX, saved).await.is_err() {
            tracing::info!("shutdown snapshot timed out; the next start will replay the WAL");
        }
        self.stop_workers(latency).await;
        if timeout!(HANDOVER_MAX + latency * STEP_ROUND_TRIPS, self.hand_over()).await.is_err() {
            tracing::warn!("leadership transfer timed out for some shards");
        }
        self.close_clients(latency).await;
        self.finish_forwarded(latency).await;
        self.close().await;
    }

    /// Answers the commands in flight and closes the client connections, while the node keeps serving its peers. When a
    /// whole cluster stops, drain all nodes before you close the first.
    pub async fn drain(&self) {
        let latency = departure::latency(&self.node.peers);
        self.stop_workers(latency).await;
        self.close_clients(latency).await;
    }

    /// How much longer a shutdown that begins now may take because of slow links and disks.
    #[doc(hidden)]
    pub fn shutdown_allowance(&self) -> Duration {
        let latency = departure::latency(&self.node.peers);
        let for_workers =
            departure::worker_grace(latency).saturating_sub(departure::worker_grace(Duration::ZERO));
        for_workers + latency * STEP_ROUND_TRIPS * 4
    }

    /// As [`RunningNode::shutdown`], but without snapshots, leadership transfers or [`RunningNode::drain`]. Use it when
    /// the whole cluster stops.
    pub async fn close(&self) {
        self.resources.close(Some(&self.node), CLOSE_MAX).await;
    }

    async fn stop_workers(&self, latency: Duration) {
        self.node.clients.advance_drain(Phase::Stopping);
        // A removed node can serve its workers no longer. They had their time before the removal.
        if self.node.clients.drain.has_workers() && self.check_fence().is_ok() {
            sleep(departure::worker_grace(latency)).await;
        }
    }

    async fn close_clients(&self, latency: Duration) {
        let clients = &self.node.clients;
        self.resources.stop.draining.send_replace(true);
        // The ports close first, so that a client that reconnects at once reaches another node.
        sleep(DRAIN_POLL).await;
        for (phase, limit) in [(Phase::CloseIdle, departure::PIPELINE_GRACE), (Phase::CloseAll, ANSWER_MAX)] {
            clients.advance_drain(phase);
            wait_until(limit + latency * STEP_ROUND_TRIPS, || clients.drain.connections() == 0).await;
        }
        let connections = clients.drain.connections();
        if connections > 0 {
            tracing::warn!(
                connections,
                "closing client connections that may have unanswered commands or unread replies"
            );
        }
    }

    /// Answers other nodes for the shards that found no successor, such as those with a single replica.
    async fn finish_forwarded(&self, latency: Duration) {
        self.node.clients.advance_drain(Phase::NoForwarded);
        let led = self.node.shards.led();
        if !led.is_empty() {
            let is_idle = || {
                led.iter().map(|shard| shard.unanswered()).all(|left| left.commands == 0 && left.batches == 0)
            };
            wait_until(FORWARDED_MAX + latency * STEP_ROUND_TRIPS, is_idle).await;
            sleep(REPLY_GRACE).await;
        }
    }

    async fn hand_over(&self) {
        let view = self.node.topology.view();
        let moves = self.resources.registry.all().into_iter().map(|group| {
            let mut others = group.matched();
            others.retain(|(node, _)| view.reachable(*node));
            let goal = view.map.goal(group.id());
            let needed = group.status().borrow().committed.saturating_sub(LAG_MAX);
            let successor = others.into_iter().max_by_key(|(node, matched)| {
                (*matched >= needed, Reverse(view.rank(*node)), goal.contains(node), *matched)
            });
            async move {
                if !group.status().borrow().is_leader {
                    return;
                }
                if let Some((to, _)) = successor
                    && let Err(e) = group.transfer_leader(to).await
                {
                    mark!("leadership transfer at shutdown failed");
                    tracing::info!(group = group.id().0, to, error = %e, "leadership transfer failed");
                }
            }
        });
        futures_util::future::join_all(moves).await;
        self.node.router.redirects_settled().await;
    }
}

/// Returns when `is_done` holds, or after `limit`.
async fn wait_until(limit: Duration, is_done: impl Fn() -> bool) {
    let deadline = Instant::now() + limit;
    while !is_done() && Instant::now() < deadline {
        sleep(DRAIN_POLL).await;
    }
}
