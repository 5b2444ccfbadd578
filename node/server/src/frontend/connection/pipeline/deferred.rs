//! Replies on the plain port that need other nodes, alone or as elements of a transaction.

use super::class::Class;
use super::in_flight::{Done, Stage};
use crate::client::Kind;
use crate::frontend::connection::Connection;
use crate::handlers::all_nodes;
use crate::session::Session;
use weir_command::Control;
use weir_env::BoxFuture;
use weir_stream::{Reply, ReplyLimit, ReplyMeter};

/// The reply to a call that has started.
pub(crate) enum Started {
    Ready(Reply),
    Deferred(BoxFuture<'static, Reply>),
}

/// Whether `call` covers all nodes on this connection.
pub(crate) fn covers_all_nodes(session: &Session, call: &Control) -> bool {
    session.client.kind == Kind::Whole && all_nodes::covers(call)
}

impl Connection {
    /// Queues a reply that is not known yet. `class` decides which calls may start meanwhile.
    pub(crate) fn defer(&mut self, name: &'static str, reply: BoxFuture<'static, Reply>, class: Class) {
        self.push(name, Stage::Future(Box::pin(async move { Done::reply(reply.await) })), class, false, None);
    }
}

/// Puts the deferred replies of a transaction in their places, one after the other.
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
