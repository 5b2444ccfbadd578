//! One node's part of a command that covers all nodes.

use super::request::{Request, Response};
use crate::handlers::statistics::Statistics;
use crate::handlers::{client, config, diagnostics, functions, plain_port, scripts};
use crate::node::Node;
use crate::routing::forward::wire;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use weir_command::request::diagnostics::ObserveCall;
use weir_command::request::pubsub::{Question, SubscriptionKind};
use weir_raft::{NodeId, RemoteError};
use weir_shard::Unblock;
use weir_stream::Reply;

/// Serves `Rpc::Broadcast`.
///
/// # Errors
/// The request is malformed or of another version.
pub(crate) async fn serve(node: &Arc<Node>, from: NodeId, payload: &[u8]) -> Result<Bytes, RemoteError> {
    let request = wire::decode(payload).map_err(RemoteError::new)?;
    Ok(wire::encode(&execute(node, from, request).await))
}

/// Executes this node's part of a request. `from` is the node to which the client is connected.
pub(super) async fn execute(node: &Arc<Node>, from: NodeId, request: Request) -> Response {
    let (observe, now, is_own) = (&node.observe, node.env.clock.mono(), from == node.number());
    let reply = match request {
        Request::Statistics => return Response::Statistics(Box::new(Statistics::for_sum(node))),
        Request::StatisticsWithSlots => {
            let statistics = Statistics::for_sum(node);
            let slots = statistics.slots();
            return Response::StatisticsWithSlots(Box::new(statistics), slots);
        }
        Request::ResetStatistics => config::reset_statistics(node),
        Request::Channels(kind, pattern) => Question::Names(kind, pattern).answer(&node.pubsub),
        Request::Subscribers(kind, names) => Question::Listeners(kind, names).answer(&node.pubsub),
        Request::Patterns => Question::Names(SubscriptionKind::Pattern, None).answer(&node.pubsub),
        Request::ListClients(filter) => {
            let lines = client::lines(node, &filter.resolve(is_own), |client| client.global_id).await;
            Reply::Bulk(lines.into())
        }
        Request::KillClients(filter) => Reply::Int(node.clients.kill(&filter.resolve(is_own), 0, now) as i64),
        Request::Unblock { id, error } => {
            let (id, how) =
                (node.clients.local_id(id), if error { Unblock::Error } else { Unblock::Timeout });
            match node.clients.forwarded(id) {
                Some(_) => plain_port::unblock(node, id, how).await,
                None => Reply::Int(i64::from(node.clients.unblock(id, how))),
            }
        }
        Request::Pause { limit, writes_only } => client::pause(node, limit, writes_only),
        Request::Unpause => client::unpause(node),
        Request::KillScripts => scripts::kill(node),
        Request::FindScripts { digests, flushed } => find_scripts(node, digests, flushed),
        Request::FunctionStats => functions::stats(node, &node.topology.map().functions),
        Request::SlowLog(count) => observe.slow.show(count),
        Request::SlowLogLen => Reply::Int(observe.slow.len() as i64),
        Request::SlowLogReset => {
            observe.slow.reset();
            Reply::Ok
        }
        Request::LatencyLatest => observe.latency.latest(),
        Request::LatencyHistory(event) => observe.latency.history(&event),
        Request::LatencyReset(events) => Reply::Int(observe.latency.reset(&events) as i64),
        Request::LatencyHistogram(names) => diagnostics::histograms(node, &names),
        Request::AclLog(count) => node.acl_log.show(count, node.env.clock.wall_ms()),
        Request::AclLogReset => {
            node.acl_log.reset();
            Reply::Ok
        }
        Request::Save => diagnostics::later(node, ObserveCall::Save).await,
        Request::BackgroundSave => diagnostics::save_in_background(node),
        Request::PlainPort => plain_port::url(node).map_or(Reply::NilBulk, |url| Reply::Bulk(url.into())),
        Request::Monitor(client) => match observe.monitors.take_for(from, client) {
            Some(lines) => Reply::Array(lines.into_iter().map(Reply::Bulk).collect()),
            None => Reply::NilBulk,
        },
    };
    Response::Reply(reply.into())
}

fn find_scripts(node: &Node, digests: Vec<Bytes>, flushed: u64) -> Reply {
    let map = node.topology.map();
    if map.scripts.flushed() != flushed {
        return Reply::Array(Vec::new());
    }
    // Each script is returned only once, so that the size of the cache bounds the reply.
    let digests: BTreeSet<Vec<u8>> = digests.iter().map(|digest| digest.to_ascii_lowercase()).collect();
    let found = digests.iter().filter_map(|digest| node.scripts.find(digest, &map.scripts));
    Reply::Array(found.map(|source| Reply::Bulk(source.text.clone())).collect())
}
