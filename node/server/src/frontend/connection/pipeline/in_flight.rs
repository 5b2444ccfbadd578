//! One command that has started and has no reply yet.

use super::deferred::{Started, complete};
use super::finish::{Finish, ReplySource, merge_replies};
use super::outcome::{Done, Unsettled, settle, settle_forwarded};
use super::request::{ShardRequest, redirect_to_leader, resume, send};
use crate::client::patience::CLIENT;
use crate::node::Node;
use crate::routing::forward::lane::Ended;
use crate::routing::router::Access;
use crate::session::{Origin, Session};
use crate::telemetry::metrics::CommandMetrics;
use crate::tracking::cache::Ticket;
use bytes::Bytes;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::sync::oneshot;
use weir_cluster::ShardId;
use weir_command::table::Row;
use weir_env::BoxFuture;
use weir_env::time::Instant;
use weir_shard::memory::reply_limit;
use weir_shard::{Park, Pending};
use weir_stream::{Cause, Refusal, Reply, Slot};

/// One command in the pipeline.
pub(crate) struct InFlight {
    pub(crate) stage: Stage,
    pub(crate) info: CallInfo,
}

/// What the connection needs to know about a command when its reply arrives.
pub(crate) struct CallInfo {
    /// The counters and the latency histogram for the command's name.
    pub(crate) metrics: Arc<CommandMetrics>,
    /// When the command was started.
    pub(crate) started: Instant,
    /// The reply is not sent, because of CLIENT REPLY OFF or SKIP.
    pub(crate) silent: bool,
    /// The command may block, like XREAD BLOCK or WAIT. It is cancelled if the client disconnects.
    pub(crate) blocks: bool,
    /// How to convert the shard's reply into the client's. `None` sends it unchanged.
    pub(crate) finish: Option<Finish>,
    /// For WATCH, the keys whose versions the reply contains.
    pub(crate) watched: Vec<Bytes>,
    /// The command's keys, if CLIENT TRACKING is on.
    pub(crate) tracked: Option<Box<Ticket>>,
    /// The arguments of a blocking command, whose permissions are checked again if users change.
    pub(crate) origin: Option<Box<Origin>>,
    /// The command's row in the command table. If it is `None`, SLOWLOG and LATENCY ignore the command.
    pub(crate) row: Option<&'static Row>,
    /// The command's arguments, for SLOWLOG.
    pub(crate) args: Vec<Bytes>,
    /// The command was refused before it was parsed, so the statistics count it as rejected instead of failed.
    pub(crate) rejected: bool,
    /// MONITOR shows the command only once it has finished.
    pub(crate) awaits_monitor: bool,
    /// The shard could not report whether it has applied the command. A handler's own UNKNOWN reply does not set this.
    pub(crate) is_outcome_unknown: bool,
    /// See [`Done::is_failed_write`].
    pub(crate) is_failed_write: bool,
    /// The NOPERM error to reply with, if the user lost its permission while the command was blocked.
    pub(crate) revoked: Option<Box<Reply>>,
}

impl CallInfo {
    /// Describes a command that starts now. If it `blocks`, the client counts as blocked until the command finishes.
    pub(crate) fn start(node: &Node, session: &mut Session, name: &'static str, blocks: bool) -> CallInfo {
        let metrics = session.metrics(&node.metrics, name);
        let silent = session.takes_silence();
        if blocks {
            node.metrics.clients_blocked.inc();
        }
        CallInfo {
            metrics,
            started: Instant::now(),
            silent,
            blocks,
            finish: None,
            watched: Vec::new(),
            tracked: None,
            origin: None,
            revoked: None,
            args: Vec::new(),
            row: None,
            rejected: false,
            awaits_monitor: false,
            is_outcome_unknown: false,
            is_failed_write: false,
        }
    }

    /// Returns `reply`, or the NOPERM error if the command was unblocked because its user lost permission.
    pub(crate) fn or_revoked(&mut self, reply: Reply) -> Reply {
        match (&reply, self.revoked.take()) {
            (Reply::Error(Refusal::Known(Cause::Unblocked)), Some(revoked)) => *revoked,
            _ => reply,
        }
    }
}

/// What a command is waiting for.
pub(crate) enum Stage {
    /// The reply is known, and waits for the replies before it.
    Ready(Reply),
    /// The command was submitted to a replica on this node.
    Shard {
        pending: Pending,
        shard: ShardId,
        slot: Slot,
        access: Access,
        /// A copy of the request, to retry it if the shard rejects it and no later command has started.
        retry: Option<Box<ShardRequest>>,
        /// The deadline and the client ID of a blocking command.
        park: Option<Park>,
        /// The reply will reflect the shard's log at least up to this index.
        reflected: u64,
    },
    /// The command is in the connection's forwarding queue. `writes` is true if it is a write.
    Lane { ended: oneshot::Receiver<Ended>, slot: Slot, writes: bool },
    /// A future produces the reply. It may wait for a leader, retry the request, or run an asynchronous handler.
    Future(BoxFuture<'static, Done>),
}

impl InFlight {
    /// Whether the reply is known and only waits to be sent.
    pub(crate) fn is_ready(&self) -> bool {
        matches!(self.stage, Stage::Ready(_))
    }

    /// Whether a future drives the command, so that no shard or forwarding queue keeps its order with later commands.
    pub(crate) fn runs_as_future(&self) -> bool {
        matches!(self.stage, Stage::Future(_))
    }

    /// Polls the command for its reply. `is_last` means that no later command has started, so a retry cannot reorder two.
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        node: &Arc<Node>,
        session: &mut Session,
        is_last: bool,
    ) -> Poll<Reply> {
        let Session { client, written, .. } = session;
        let mut reflected_at = None;
        let done = loop {
            match &mut self.stage {
                Stage::Ready(reply) => break Done::reply(std::mem::replace(reply, Reply::None)),
                Stage::Future(task) => match CLIENT.sync_scope(client.clone(), || task.as_mut().poll(cx)) {
                    Poll::Ready(done) => break done,
                    Poll::Pending => return Poll::Pending,
                },
                Stage::Lane { ended, slot, writes } => match Pin::new(ended).poll(cx) {
                    Poll::Pending => return Poll::Pending,
                    Poll::Ready(ended) => {
                        let ended = ended.ok();
                        // A leader that runs an older release reports no index.
                        reflected_at =
                            ended.as_ref().map(|ended| (ended.shard, ended.reflected.unwrap_or(0)));
                        break settle_forwarded(ended, *slot, *writes);
                    }
                },
                Stage::Shard { pending, shard, slot, access, retry, park, reflected } => {
                    let Poll::Ready(answer) = Pin::new(pending).poll(cx) else { return Poll::Pending };
                    let next: BoxFuture<'static, Done> =
                        match settle(answer, *shard, *slot, *access == Access::Write) {
                            Ok(done) => {
                                reflected_at = Some((*shard, *reflected));
                                break done;
                            }
                            Err(Unsettled::Later(task)) => {
                                // The shard postponed the request until all earlier replies were taken, which they now are.
                                let request = ShardRequest::returned(*task, *access);
                                let until = Instant::now() + node.router.hold_max();
                                Box::pin(send(node.clone(), client.clone(), *slot, request, 0, until))
                            }
                            Err(Unsettled::Resume(query)) => {
                                Box::pin(resume(node.clone(), client.clone(), *slot, *query, *park))
                            }
                            Err(Unsettled::Moved(slot)) => {
                                let until = Instant::now() + node.router.hold_max();
                                let (node, client) = (node.clone(), client.clone());
                                match retry.take().filter(|_| is_last) {
                                    Some(request) => Box::pin(send(node, client, slot, *request, 0, until)),
                                    None => Box::pin(redirect_to_leader(node, client, slot, until)),
                                }
                            }
                        };
                    self.stage = Stage::Future(next);
                }
            }
        };
        self.info.is_outcome_unknown = done.is_unknown;
        self.info.is_failed_write = done.is_failed_write;
        // A transaction with deferred replies gets here twice, so keep the indexes of the first time.
        if let Some(ticket) = &mut self.info.tracked {
            let logged_at = done.written.and_then(|(shard, index)| Some((shard, index?)));
            ticket.logged_at = ticket.logged_at.or(logged_at);
            ticket.reflected_at = ticket.reflected_at.or(reflected_at);
        }
        match done.written {
            Some((shard, Some(index))) => written.acknowledge(shard, index),
            Some((shard, None)) => written.note_unknown(shard),
            None => written.append(&done.written_more),
        }
        Poll::Ready(match self.info.finish.take() {
            Some(Finish::Merged(sources)) => match self.finish_exec(node, session, sources, done.reply) {
                Some(reply) => reply,
                None => return self.poll(cx, node, session, is_last),
            },
            Some(Finish::Late(late)) => late.answer(done.reply),
            Some(Finish::Crossed(crossed)) => crossed.reply(done.reply),
            Some(Finish::Adapted(adapt)) => adapt(done.reply),
            None => done.reply,
        })
    }

    /// Builds EXEC's reply from the shard's reply `logged`, and runs the commands that had to wait for it. If some of those
    /// need other nodes, it returns `None` and continues in a future.
    fn finish_exec(
        &mut self,
        node: &Arc<Node>,
        session: &mut Session,
        sources: Vec<ReplySource>,
        logged: Reply,
    ) -> Option<Reply> {
        // These commands may change the subscriptions, so the messages that have already arrived are sent first.
        let runs_commands = sources.iter().any(|source| matches!(source, ReplySource::Then(_)));
        let mut messages = if runs_commands { take_messages(session) } else { Vec::new() };
        let mut deferred = Vec::new();
        let reply = merge_replies(sources, logged, |at, then| match then(node, session) {
            Started::Ready(reply) => reply,
            Started::Deferred(reply) => {
                deferred.push((at, reply));
                Reply::None
            }
        });
        let after_messages = move |reply| match messages.is_empty() {
            true => reply,
            false => {
                messages.push(reply);
                Reply::Many(messages)
            }
        };
        if deferred.is_empty() {
            return Some(after_messages(reply));
        }
        let limit = reply_limit(node.settings.client_output_buffer_limit.size());
        let task = async move { Done::reply(after_messages(complete(reply, deferred, limit).await)) };
        self.stage = Stage::Future(Box::pin(task));
        None
    }
}

/// Removes and returns the messages that have arrived for the client and have not been sent.
pub(crate) fn take_messages(session: &Session) -> Vec<Reply> {
    std::iter::from_fn(|| session.client.inbox.take()).map(|delivery| delivery.reply()).collect()
}
