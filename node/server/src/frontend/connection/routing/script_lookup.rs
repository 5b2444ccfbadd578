//! EVAL leaves its script in the cache of one node. Before the plain port replies that a script is unknown, it looks in
//! the caches of the other nodes.

use crate::frontend::connection::Connection;
use crate::handlers::all_nodes;
use crate::session::Queued;
use bytes::Bytes;
use tokio::sync::oneshot::{self, error::TryRecvError};
use weir_command::request::scripts::{ScriptCall, Scripting, Text};
use weir_command::{Control, Request};

/// The length of a SHA-1 digest in hex.
const DIGEST_BYTES: usize = 40;

impl Connection {
    /// Whether `request` has to wait for a lookup, which this starts if necessary. The connection is woken when it ends.
    pub(crate) fn awaits_scripts(&mut self, request: &Request) -> bool {
        if self.lane.is_none() {
            return false;
        }
        if let Some(lookup) = &mut self.script_lookup {
            if lookup.try_recv() == Err(TryRecvError::Empty) {
                return true;
            }
            self.script_lookup = None;
            return false;
        }
        let missing = self.missing_scripts(request);
        if missing.is_empty() {
            return false;
        }
        let (done, lookup) = oneshot::channel();
        let (node, client) = (self.node.clone(), self.session.client.clone());
        let fetch = async move {
            all_nodes::fetch_scripts(&node, missing).await;
            let _ = done.send(());
            client.wake();
        };
        self.node.env.spawn.spawn("script lookup", Box::pin(fetch));
        self.script_lookup = Some(lookup);
        true
    }

    fn missing_scripts(&self, request: &Request) -> Vec<Bytes> {
        let is_missing = |digest: &&Bytes| {
            digest.len() == DIGEST_BYTES
                && self.node.scripts.find(digest, &self.node.topology.map().scripts).is_none()
        };
        let missing = |digests: &[Bytes]| digests.iter().filter(is_missing).cloned().collect::<Vec<_>>();
        match request {
            Request::Script(call) => missing(digest_of(call)),
            Request::Control(Control::Scripting(Scripting::Exists(digests))) => missing(digests),
            Request::Control(Control::Exec) => {
                let queued = self.session.transaction.iter().flat_map(|transaction| &transaction.queued);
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
}

fn digest_of(call: &ScriptCall) -> &[Bytes] {
    if let Text::Named(digest) = &call.text { std::slice::from_ref(digest) } else { &[] }
}
