//! One node from its data directory to its listeners, and back. `main.rs` starts nodes here, and the simulator.
//!
//! Up: claim the directory, open the ports and the log, bootstrap or join the cluster (`weir_membership::join`), start the meta
//! group, learn the map, start the replicas, let clients in. Down: hand leadership over, let clients go, stop the
//! groups, flush and close the log.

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

/// A stop takes a snapshot of shards of which the next start would have to apply more log than this.
const START_LOG_BYTES: u64 = 16 << 20;
/// That may take this long of a stop.
const SAVE_MAX: Duration = Duration::from_secs(6);
/// Handing leadership over may take this long of a stop.
const HANDOVER_MAX: Duration = Duration::from_millis(900);
/// All that comes after it may take this long.
const CLOSE_MAX: Duration = Duration::from_millis(700);
/// A node that serves. Dropping it does not stop it; [`RunningNode::shutdown`] does.
pub struct RunningNode {
    node: Arc<Node>,
    resources: Resources,
}

/// Starts a node and returns once its replicas run and clients are let in. That is before the cluster serves: see
/// [`RunningNode::ready`]. A new cluster's nodes wait here for each other. With `replace`, a damaged or fenced
/// directory is rebuilt first.
///
/// # Errors
/// One line that says what, where and what to do. Nothing is left running.
pub async fn start_node(env: Env, config: Config) -> Result<RunningNode, Error> {
    let (node, resources) = startup::start(env, config).await?;
    Ok(RunningNode { node, resources })
}

impl RunningNode {
    /// The node, for those who look into it.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Returns when a client called SHUTDOWN. Whoever runs the node then stops it.
    pub async fn asked_to_stop(&self) {
        let mut asked = self.node.asked_to_stop.subscribe();
        // The node holds the sender.
        let _ = asked.wait_for(|asked| *asked).await;
    }

    /// Returns once every slot is served, as far as this node has heard.
    pub async fn ready(&self) {
        let mut changed = self.node.topology.changed();
        while !self.node.has_been_ready() && changed.changed().await.is_ok() {}
    }

    /// Returns when the node has stopped: `Ok` after [`RunningNode::shutdown`].
    ///
    /// # Errors
    /// Why it could not go on: a failed or damaged log. The process must exit non-zero.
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

    /// Takes the snapshots that make the next start short, hands leadership over, lets clients go, flushes and closes. Takes
    /// at most 7.6 s, and 1.6 s if there is little to save.
    pub async fn shutdown(&self) {
        // First, while all goes on as before: a node that is saving would get its leadership back.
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

    /// [`RunningNode::shutdown`] without handing leadership over: for when the whole cluster stops.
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
