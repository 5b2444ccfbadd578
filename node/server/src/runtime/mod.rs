//! Starts and stops one node. Both `main.rs` and the simulator use this module.
//!
//! At start-up, a node locks its data directory, opens its ports and the WAL, and bootstraps or joins the cluster
//! (`weir_membership::join`). It then starts the meta group, waits for the cluster map, starts its replicas, and
//! accepts clients.
//!
//! At shutdown, it transfers its leadership, closes the client connections, stops the Raft groups, and flushes and
//! closes the WAL.

mod member;
mod peer_rpc;
mod replicas;
mod resources;
mod starter;
mod startup;
mod tasks;
mod watch;
pub(crate) mod wiring;

use crate::node::Node;
use resources::Resources;
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::Error;
use weir_config::Config;
use weir_env::Env;
use weir_env::time::timeout;

/// At shutdown, a shard takes a snapshot if the next start would otherwise have to apply more log than this.
const START_LOG_BYTES: u64 = 16 << 20;
/// The time limit for the snapshots at shutdown.
const SAVE_MAX: Duration = Duration::from_secs(6);
/// The time limit for the leadership transfers at shutdown.
const HANDOVER_MAX: Duration = Duration::from_millis(900);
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
        self.resources.release(Some(&self.node)).await;
    }

    /// Stops the node cleanly. It takes the snapshots that shorten the next start, transfers its leadership, closes the
    /// client connections, and flushes and closes the WAL.
    ///
    /// This takes at most 7.6 s, or 1.6 s if there is little to save.
    pub async fn shutdown(&self) {
        // The snapshots come before the transfers. Otherwise leadership could return to this node while it is saving.
        let groups = self.resources.registry.all();
        let saved = futures_util::future::join_all(groups.iter().map(|g| g.shorten_start(START_LOG_BYTES)));
        if timeout(SAVE_MAX, saved).await.is_err() {
            tracing::info!("shutdown snapshot timed out; the next start will replay the WAL");
        }
        if timeout(HANDOVER_MAX, self.hand_over()).await.is_err() {
            tracing::warn!("leadership transfer timed out for some shards");
        }
        self.close().await;
    }

    /// As [`RunningNode::shutdown`], but without snapshots or leadership transfers. Use it when the whole cluster
    /// stops.
    pub async fn close(&self) {
        self.resources.close(Some(&self.node), CLOSE_MAX).await;
    }

    async fn hand_over(&self) {
        let view = self.node.topology.view();
        let moves = self.resources.registry.all().into_iter().map(|group| {
            let mut others = group.matched();
            others.retain(|(node, _)| view.reachable(*node));
            let goal = view.map.goal(group.id());
            let successor = others
                .into_iter()
                .max_by_key(|(node, matched)| (!view.space_low(*node), goal.contains(node), *matched));
            async move {
                if !group.status().borrow().is_leader {
                    return;
                }
                if let Some((to, _)) = successor
                    && let Err(e) = group.transfer_leader(to).await
                {
                    tracing::info!(group = group.id().0, to, error = %e, "leadership transfer failed");
                }
            }
        });
        futures_util::future::join_all(moves).await;
        self.node.router.redirects_settled().await;
    }
}
