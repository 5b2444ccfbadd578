//! MONITOR on the plain port: polls the peers for their lines while the client monitors.

use super::request::Request;
use super::{ask_peers, merge};
use crate::client::Client;
use crate::client::inbox::Delivery;
use crate::node::Node;
use bytes::Bytes;
use std::sync::{Arc, Weak};
use weir_env::time::{Duration, sleep};
use weir_stream::Reply;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Replies once the peers collect lines, so that the client sees every command that follows.
pub(super) async fn start(node: Arc<Node>, client: Arc<Client>) -> Reply {
    if client.monitors() {
        return Reply::Ok;
    }
    ask_peers(&node, &Request::Monitor(client.id)).await;
    node.observe.monitors.add(client.clone());
    client.update(|state| state.monitors = true);
    node.env.spawn.spawn("monitor", Box::pin(follow(Arc::downgrade(&node), client)));
    Reply::Ok
}

async fn follow(node: Weak<Node>, client: Arc<Client>) {
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        let responses = ask_peers(&node, &Request::Monitor(client.id)).await;
        if !node.observe.monitors.has(client.id) {
            return;
        }
        let replies = Vec::from_iter(responses.into_iter().filter_map(|(_, response)| response.into_reply()));
        if replies.contains(&Reply::NilBulk) {
            tracing::warn!(
                client = client.id,
                "disconnecting a monitor that exceeds pubsub-output-buffer-limit on a peer"
            );
            client.kill();
            return;
        }
        let mut lines: Vec<Bytes> =
            replies.into_iter().flat_map(merge::items).map(|line| merge::bytes(&line)).collect();
        // Each line starts with its time, in a fixed number of digits.
        lines.sort_by_key(|line| line.slice(..line.iter().position(|byte| *byte == b' ').unwrap_or(0)));
        for line in lines {
            client.deliver(Delivery::Line(line), node.settings.pubsub_output_buffer_limit.size());
        }
    }
}
