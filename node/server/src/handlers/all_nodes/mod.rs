//! Commands on the plain port that cover all nodes, such as INFO, CLIENT LIST and SCRIPT KILL.
//!
//! The client's node sends a [`Request`] to every reachable peer, each node executes its [`part`], and the client's node
//! [`merge`]s the replies. A peer that does not reply in time is left out, because these commands matter most during a
//! failure. Below format level 4, no peer is asked.

mod merge;
mod monitor;
mod part;
mod request;

pub(crate) use part::serve;

use super::cluster::Caller;
use super::statistics::Statistics;
use super::{client, info};
use crate::client::patience;
use crate::node::Node;
use crate::routing::forward::wire;
use crate::session::Session;
use bytes::Bytes;
use futures_util::future::{join, join_all};
use request::{Request, Response};
use std::sync::Arc;
use weir_cluster::level::Feature;
use weir_cluster::rpc::Rpc;
use weir_command::request::client::ClientCall;
use weir_command::request::diagnostics::ObserveCall;
use weir_command::{Control, error};
use weir_env::BoxFuture;
use weir_env::mark;
use weir_env::time::{Duration, Instant, sleep, timeout};
use weir_raft::NodeId;
use weir_stream::Reply;

/// How long a peer may take to reply on a fast network.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long INFO waits for the end of a slot handover, during which no shard counts the moving keys.
const HANDOVER_WAIT: Duration = Duration::from_secs(1);
const HANDOVER_POLL: Duration = Duration::from_millis(20);

/// Whether `call` covers all nodes when it arrives on the plain port.
pub(crate) fn covers(call: &Control) -> bool {
    matches!(call, Control::Info(_) | Control::Observe(ObserveCall::Monitor)) || Request::of(call).is_some()
}

/// Starts a call that [`covers`] all nodes.
pub(crate) fn start(node: &Arc<Node>, session: &mut Session, call: Control) -> BoxFuture<'static, Reply> {
    let node = node.clone();
    match (Request::of(&call), call) {
        (_, Control::Info(sections)) => {
            Box::pin(info(node, sections, Caller { zero: session.zero, ..Caller::default() }))
        }
        (_, Control::Observe(ObserveCall::Monitor)) => Box::pin(monitor::start(node, session.client.clone())),
        (Some(request), Control::Client(call @ (ClientCall::Kill(_) | ClientCall::KillAddress(_)))) => {
            // Only this node knows the caller, which may be among the targets.
            let by_address = matches!(call, ClientCall::KillAddress(_));
            let here = client::execute(&node, session, call);
            Box::pin(kill_clients(node, request, here, by_address))
        }
        (Some(request), _) => Box::pin(async move {
            let replies = everywhere(&node, &request).await.into_iter().filter_map(Response::into_reply);
            merge::replies(&request, replies.collect(), node.settings.slowlog_max_len.size())
        }),
        (None, call) => Box::pin(async move { error(format!("ERR {call:?} cannot be sent to all nodes")) }),
    }
}

/// Copies the scripts with these SHA-1 digests from the caches of the peers, where EVAL may have left them.
pub(crate) async fn fetch_scripts(node: &Node, digests: Vec<Bytes>) {
    let flushed = node.topology.map().scripts.flushed();
    let replies = ask_peers(node, &Request::FindScripts { digests, flushed }).await;
    let map = node.topology.map();
    if map.scripts.flushed() != flushed {
        return;
    }
    for text in replies.into_iter().filter_map(|(_, response)| response.into_reply()).flat_map(merge::items) {
        if let Reply::Bulk(text) = text {
            // A script that is not accepted stays unknown, and the client gets NOSCRIPT.
            let _ = node.scripts.remember(&text, &map.scripts);
        }
    }
}

/// WEIR PLAINPORTS, which covers all nodes on every port.
pub(super) async fn plain_ports(node: &Arc<Node>) -> Reply {
    let replies = everywhere(node, &Request::PlainPort).await.into_iter().filter_map(Response::into_reply);
    merge::replies(&Request::PlainPort, replies.collect(), 0)
}

async fn info(node: Arc<Node>, sections: Vec<Bytes>, caller: Caller) -> Reply {
    let mut total = Statistics::default();
    if info::needs_statistics(&sections) {
        let (counts_keys, until) =
            (info::is_wanted(&sections, "Keyspace", true), Instant::now() + HANDOVER_WAIT);
        total = sum_statistics(&node).await;
        while counts_keys && total.overlaps_handover(&node.topology.map()) && Instant::now() < until {
            mark!("key count waits for a handover");
            sleep(HANDOVER_POLL).await;
            total = sum_statistics(&node).await;
        }
    }
    Reply::text(info::render(&node, &sections, true, caller, total))
}

async fn sum_statistics(node: &Arc<Node>) -> Statistics {
    let has_slots = node.topology.map().level().has(Feature::Level9);
    let request = if has_slots { Request::StatisticsWithSlots } else { Request::Statistics };
    let mut total = Statistics::default();
    for response in everywhere(node, &request).await {
        match response {
            Response::Statistics(statistics) => total.add(*statistics),
            Response::StatisticsWithSlots(statistics, slots) => total.add(statistics.with_slots(slots)),
            Response::Reply(_) => {}
        }
    }
    total
}

async fn kill_clients(node: Arc<Node>, request: Request, here: Reply, by_address: bool) -> Reply {
    if !by_address && matches!(here, Reply::Error(_)) {
        return here;
    }
    let replies =
        ask_peers(&node, &request).await.into_iter().filter_map(|(_, response)| response.into_reply());
    match (here, replies.map(|reply| merge::int(&reply)).sum::<i64>()) {
        (Reply::Int(here), elsewhere) => Reply::Int(here + elsewhere),
        (here, 0) => here,
        _ => Reply::Ok,
    }
}

/// The responses of this node and its peers, in the order of their numbers.
async fn everywhere(node: &Arc<Node>, request: &Request) -> Vec<Response> {
    let me = node.number();
    let (own, mut all) = join(part::execute(node, me, request.clone()), ask_peers(node, request)).await;
    all.push((me, own));
    all.sort_by_key(|(number, _)| *number);
    all.into_iter().map(|(_, response)| response).collect()
}

/// The responses of the peers that reply in time.
async fn ask_peers(node: &Node, request: &Request) -> Vec<(NodeId, Response)> {
    if !node.is_one_server() {
        return Vec::new();
    }
    let (view, payload) = (node.topology.view(), wire::encode(request));
    let limit = request.duration_max() + REPLY_TIMEOUT + node.peers.extra_latency() * 2;
    let began = Instant::now();
    let ask = async |to: NodeId| {
        let call = node.peers.call_work(to, Rpc::Broadcast.number(), payload.clone(), limit);
        let error = match timeout!(limit, call).await {
            Ok(Ok(reply)) => match wire::decode(&reply) {
                Ok(response) => return Some((to, response)),
                Err(error) => error.to_string(),
            },
            Ok(Err(error)) => error.to_string(),
            Err(elapsed) => elapsed.to_string(),
        };
        tracing::debug!(to, error, "a peer is left out of a command for all nodes");
        patience::note_wait(began);
        None
    };
    let peers = view.map.nodes.iter().map(|peer| peer.number);
    let asked: Vec<_> = peers.filter(|to| *to != view.me && view.reachable(*to)).map(&ask).collect();
    join_all(asked).await.into_iter().flatten().collect()
}
