//! The tasks that keep the sentinel's state current, and act on it.

use super::state::State;
use crate::handlers::primary::{awaits_leader, choose};
use crate::node::Node;
use std::sync::Arc;
use tokio::sync::watch;
use weir_env::mark;
use weir_env::time::{Duration, Instant, sleep, timeout, timeout_at};
use weir_standby::PlainPort;

/// How long to wait for a message from a replaced master before treating it as failed. A live node sends one
/// promptly, because nodes exchange announcements at each leader change.
const SIGN_OF_LIFE_WAIT: Duration = Duration::from_millis(250);
const SIGN_OF_LIFE_POLL: Duration = Duration::from_millis(5);
/// A node counts as cut off from the cluster after it has found no leader for the duration of this many
/// elections.
const ELECTIONS_AWAITED: u32 = 2;
/// How long a node that is cut off keeps its client connections open. After this time the majority has named
/// another master.
const CUT_OFF_GRACE: Duration = Duration::from_secs(3);

/// Publishes a new state after each change of the topology.
pub(super) async fn follow_topology(node: &Node, state: &watch::Sender<Arc<State>>) {
    let mut changed = node.topology.changed();
    let mut leaderless_since = None;
    loop {
        let current = state.borrow().clone();
        let master = current.live_master();
        let is_leaderless = current.master.is_some() && lacks_leader(node);
        leaderless_since = is_leaderless.then(|| leaderless_since.unwrap_or_else(Instant::now));
        // Clients drop their connections whenever the master changes, so wait for the election to produce the
        // next master before reporting a change.
        let election_end = leaderless_since.map(|since| since + node.router.hold_max() * ELECTIONS_AWAITED);
        if let Some(end) = election_end.filter(|end| Instant::now() < *end) {
            if let Ok(Err(_)) = timeout_at!(end, changed.changed()).await {
                return;
            }
            continue;
        }
        let named = || if is_leaderless { None } else { select_master(node, master) };
        let has_failed = match master {
            Some(old) if named().is_some_and(|new| new != *old) => is_silent(node, old).await,
            _ => false,
        };
        let next = current.next(&node.topology.view(), named(), has_failed);
        if next.live_master() != master {
            log_master(node, next.live_master());
        }
        if next != *current {
            state.send_replace(Arc::new(next));
        }
        if changed.changed().await.is_err() {
            return;
        }
    }
}

/// Closes the connections to the plain and Sentinel ports when this node has lost the master, once per loss.
///
/// Commands on those connections could only fail, and their subscriptions would miss the failover. Most
/// clients ask the sentinels for the master again only when a connection breaks.
pub(super) async fn disconnect_when_cut_off(
    node: &Node,
    mut state: watch::Receiver<Arc<State>>,
    cut_off: &watch::Sender<()>,
) {
    while state.wait_for(|state| state.is_master_down).await.is_ok() {
        let has_recovered = timeout!(CUT_OFF_GRACE, recovery(&mut state)).await.is_ok();
        // A standby that has lost its primary still serves reads.
        if !has_recovered && !node.topology.map().pairing.is_secondary() {
            mark!("Sentinel node is cut off");
            tracing::warn!(
                "cut off from the majority or its leader; closing connections so that Sentinel clients move"
            );
            node.clients.dismiss_plain_port_applications();
            cut_off.send_replace(());
        }
        recovery(&mut state).await;
        node.clients.cancel_dismissals();
    }
}

async fn recovery(state: &mut watch::Receiver<Arc<State>>) {
    _ = state.wait_for(|state| !state.is_master_down).await;
}

fn lacks_leader(node: &Node) -> bool {
    let view = node.topology.view();
    !view.map.pairing.is_secondary() && awaits_leader(&view, node.plain_database())
}

fn select_master(node: &Node, current: Option<&PlainPort>) -> Option<PlainPort> {
    let view = node.topology.view();
    match view.map.pairing.is_secondary() {
        true => node.standby.primary_plain_port(),
        false => choose(&view, node.plain_database(), current),
    }
}

/// Whether the replaced `master` has stopped responding, which distinguishes a failover from a leadership
/// transfer. It waits briefly for a message, because a frozen node is often replaced before it counts as
/// unreachable.
async fn is_silent(node: &Node, master: &PlainPort) -> bool {
    let number = node.topology.map().node_by_id(master.id.as_bytes()).map(|entry| entry.number);
    let Some(peer) = number.filter(|number| *number != node.number()) else { return false };
    let began = Instant::now();
    while node.topology.view().reachable(peer) && began.elapsed() < SIGN_OF_LIFE_WAIT {
        if node.topology.heard_at(peer).is_some_and(|at| at >= began) {
            return false;
        }
        sleep(SIGN_OF_LIFE_POLL).await;
    }
    true
}

fn log_master(node: &Node, master: Option<&PlainPort>) {
    match master {
        Some(_) if node.topology.map().pairing.is_secondary() => {
            tracing::info!("directing Sentinel clients to the primary cluster")
        }
        Some(PlainPort { host, port, .. }) => {
            tracing::info!(?host, port, "directing Sentinel clients to a plain port")
        }
        None => tracing::warn!("no usable plain port for Sentinel clients"),
    }
}
