//! A connection's part in a planned stop: every command that has an effect gets its reply before the socket closes.
//!
//! A blocked *taker* (a pop or a group read) cannot simply be dropped, because its leader may be serving it at that moment.
//! It is unblocked at the leader instead, and its result shows which came first. If it took nothing, it gets no reply: nil
//! would be a false timeout, and some workers exit on an error, whereas all of them reconnect after a closed connection.

use super::pipeline::Pipeline;
use super::pipeline::in_flight::CallInfo;
use crate::client::drain::Phase;
use crate::client::{Client, Kind};
use crate::handlers::plain_port;
use crate::node::Node;
use crate::routing::redirect::NO_LEADER;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use weir_command::table::WRITE;
use weir_env::time::{Duration, sleep, timeout};
use weir_env::{BoxFuture, BoxStream};
use weir_shard::Unblock;
use weir_stream::{Cause, Refusal, Reply};

/// The pause between attempts to unblock a taker, which may not have reached its leader yet, or may block again.
const UNBLOCK_RETRY: Duration = Duration::from_millis(20);
/// A client that sends nothing for this long after its last reply is not waited for.
const LINGER_QUIET: Duration = Duration::from_millis(50);
const DISCARD_BYTES: usize = 4096;

/// Keeps one connection from taking jobs once the node is stopping.
#[derive(Default)]
pub(super) struct Takers {
    /// The connection counts as a worker in [`crate::client::drain::Drain`].
    pub(super) is_worker: bool,
    /// A taker was left without a reply, or the node is about to be removed, so no later command may start.
    pub(super) is_halted: bool,
    /// Unblocks the taker in flight. It never completes.
    cancel: Option<BoxFuture<'static, ()>>,
}

impl Takers {
    /// Returns whether a taker may start. If not, the caller must drop it.
    pub(super) fn admit(&mut self, node: &Node, client: &Client) -> bool {
        if client.kind == Kind::Whole && !self.is_worker {
            self.is_worker = true;
            node.clients.drain.add_worker();
        }
        self.is_halted |= refuses_takers(node, client);
        !self.is_halted
    }

    /// Whether a taker was or is being cancelled. That cannot be undone if the node resumes, so the connection must close.
    pub(super) fn is_interrupted(&self) -> bool {
        self.is_halted || self.cancel.is_some()
    }

    /// Drives the cancellation of the taker in `pipeline`, if there is one and its time has come.
    pub(super) fn poll_cancel(
        &mut self,
        cx: &mut Context<'_>,
        node: &Arc<Node>,
        client: &Client,
        pipeline: &Pipeline,
    ) {
        let cancels = self.cancel.is_some() || refuses_takers(node, client);
        if !cancels || !pipeline.iter().any(|call| is_taker(&call.info)) {
            self.cancel = None;
            return;
        }
        let cancel = self.cancel.get_or_insert_with(|| keep_unblocking(node.clone(), client.id));
        let _ = cancel.as_mut().poll(cx);
    }

    /// Suppresses `reply` if it is the result of the cancellation, or if the stop has ended a blocked command's wait for a leader.
    pub(super) fn silence_cancelled(
        &mut self,
        node: &Node,
        client: &Client,
        info: &mut CallInfo,
        reply: &Reply,
    ) {
        let is_cancelled = match reply {
            Reply::Error(Refusal::Known(Cause::Unblocked)) => self.cancel.is_some(),
            Reply::Error(Refusal::Text(text)) if info.blocks && client.kind == Kind::Whole => {
                node.clients.drain.has_reached(Phase::Stopping) && *text == NO_LEADER.to_string()
            }
            _ => false,
        };
        if is_cancelled {
            info.silent = true;
            self.is_halted = true;
        }
    }
}

/// On a cluster port, takers run until leadership has moved, so that their clients get a redirect.
fn refuses_takers(node: &Node, client: &Client) -> bool {
    node.clients.drain.has_reached(if client.kind == Kind::Whole { Phase::NoJobs } else { Phase::CloseIdle })
}

fn is_taker(info: &CallInfo) -> bool {
    info.blocks && info.row.is_some_and(|row| row.is(WRITE))
}

fn keep_unblocking(node: Arc<Node>, client: u64) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        loop {
            if !node.clients.unblock(client, Unblock::Error) {
                plain_port::unblock(&node, client, Unblock::Error).await;
            }
            sleep(UNBLOCK_RETRY).await;
        }
    })
}

/// Whether the stop no longer waits for `pipeline`, because it only has a command that blocks and changes no data, such as
/// XREAD, WAIT or SHUTDOWN.
pub(super) fn may_abandon(node: &Node, pipeline: &Pipeline) -> bool {
    node.clients.drain.has_reached(Phase::CloseAll)
        && pipeline.iter().all(|call| call.info.blocks && !is_taker(&call.info))
}

/// Closes the sending side, and discards the input of a client that is still sending until it disconnects or is killed.
/// Input for a closed socket would reset the connection, which drops the replies that the kernel has not delivered yet.
pub(super) async fn linger(stream: &mut BoxStream, client: &Client, is_sending: bool) {
    let discard = async {
        stream.shutdown().await?;
        let mut bytes = vec![0; DISCARD_BYTES];
        if is_sending || matches!(timeout!(LINGER_QUIET, stream.read(&mut bytes)).await, Ok(Ok(1..))) {
            while stream.read(&mut bytes).await? > 0 {}
        }
        io::Result::Ok(())
    };
    tokio::select! {
        biased;
        () = poll_fn(|cx| if client.poll_killed(cx) { Poll::Ready(()) } else { Poll::Pending }) => {}
        _ = discard => {}
    }
}
