//! Finds scripts on other nodes.
//!
//! EVAL caches its script on one node only. Before the plain port replies that a script is unknown, it therefore looks in
//! the caches of the other nodes.

use crate::client::patience::CLIENT;
use crate::handlers::all_nodes;
use crate::node::Node;
use crate::session::{Queued, Session};
use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::oneshot::{self, error::TryRecvError};
use weir_command::request::scripts::{ScriptCall, Scripting, Text};
use weir_command::{Control, Request};

/// The length of a SHA-1 digest in hex.
const DIGEST_BYTES: usize = 40;

/// The lookup that the connection's held command waits for, if there is one.
#[derive(Default)]
pub(crate) struct ScriptLookup {
    /// Completes when the other nodes have been asked.
    running: Option<oneshot::Receiver<()>>,
}

impl ScriptLookup {
    /// Whether `request` has to wait for a lookup. Starts one if necessary, which wakes the connection when it finishes.
    pub(crate) fn must_wait(&mut self, node: &Arc<Node>, session: &Session, request: &Request) -> bool {
        if !session.forwards {
            return false;
        }
        if let Some(lookup) = &mut self.running {
            if lookup.try_recv() == Err(TryRecvError::Empty) {
                return true;
            }
            self.running = None;
            return false;
        }
        let missing = missing_scripts(node, session, request);
        if missing.is_empty() {
            return false;
        }
        let (done, lookup) = oneshot::channel();
        let (fetcher, client) = (node.clone(), session.client.clone());
        let fetch = async move {
            CLIENT.scope(client.clone(), all_nodes::fetch_scripts(&fetcher, missing)).await;
            let _ = done.send(());
            client.wake();
        };
        node.env.spawn.spawn("script lookup", Box::pin(fetch));
        self.running = Some(lookup);
        true
    }
}

/// The digests that `request` refers to and that this node has no script for.
fn missing_scripts(node: &Node, session: &Session, request: &Request) -> Vec<Bytes> {
    let is_missing = |digest: &&Bytes| {
        digest.len() == DIGEST_BYTES && node.scripts.find(digest, &node.topology.map().scripts).is_none()
    };
    let missing = |digests: &[Bytes]| digests.iter().filter(is_missing).cloned().collect::<Vec<_>>();
    match request {
        Request::Script(call) => missing(digest_of(call)),
        Request::Control(Control::Scripting(Scripting::Exists(digests))) => missing(digests),
        Request::Control(Control::Exec) => {
            let queued = session.queued();
            let each = queued.flat_map(|(queued, _)| match queued {
                Queued::Script(call) => missing(digest_of(call)),
                Queued::Control(Control::Scripting(Scripting::Exists(digests))) => missing(digests),
                _ => Vec::new(),
            });
            each.collect()
        }
        _ => Vec::new(),
    }
}

fn digest_of(call: &ScriptCall) -> &[Bytes] {
    if let Text::Named(digest) = &call.text { std::slice::from_ref(digest) } else { &[] }
}
