//! Replies on the plain port that have to wait for other nodes, for a single command or inside a transaction.

use crate::client::Kind;
use crate::handlers::all_nodes;
use crate::session::Session;
use weir_command::Control;
use weir_env::BoxFuture;
use weir_stream::{Reply, ReplyLimit, ReplyMeter};

/// The reply to a command that has started: either the value, or a future that yields it.
pub(crate) enum Started {
    Ready(Reply),
    Deferred(BoxFuture<'static, Reply>),
}

/// Whether `call` runs on all nodes. It does so only on the plain port, which presents the cluster as one server.
pub(crate) fn covers_all_nodes(session: &Session, call: &Control) -> bool {
    session.client.kind == Kind::Whole && all_nodes::covers(call)
}

/// Awaits the deferred replies of a transaction one after the other, and stores each at its index in EXEC's `reply`.
pub(crate) async fn complete(
    mut reply: Reply,
    deferred: Vec<(usize, BoxFuture<'static, Reply>)>,
    limit: ReplyLimit,
) -> Reply {
    let (Reply::Array(elements), meter) = (&mut reply, ReplyMeter::new(limit)) else { return reply };
    for (at, element) in deferred {
        elements[at] = if meter.is_exceeded() { Reply::too_large() } else { element.await };
        meter.add(elements[at].size().memory_bytes());
    }
    reply
}
