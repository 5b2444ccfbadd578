//! One client connection, served by one task that `listener.rs` starts.
//!
//! The task loops over four steps: collect replies, write, read, start commands. A command passes through:
//!
//! ```text
//! input -> dispatch -> prepare -> routing (to a shard) -> pipeline (awaits the reply) -> output
//!                              -> transaction (queued until EXEC)
//! ```
//!
//! `Connection` only coordinates these steps: this file has the loop, `dispatch.rs` starts commands, and `routing/mod.rs`
//! submits them to a shard. Each part of the state has one owner:
//!
//! | Type | Owns |
//! |---|---|
//! | `Input` | received bytes, the decoder and flow control |
//! | `Session` | what the client has set up: user, database, transaction, subscriptions |
//! | `Pipeline` | the commands in flight, and the rules for overlapping them |
//! | `Output` | encoded replies that have not been sent |
//! | `MemoryCheck`, `ScriptLookup` | background work that the next command has to wait for |
//! | `MonitorQueue` | commands that MONITOR has not shown yet |
//! | `Takers` | the cancellation of blocking pops when the node stops |
//! | `StallCheck` | after the node was stalled, the search for the end of the input |
//!
//! The other modules consist of functions whose parameters name the parts that they use.
//!
//! Replies are sent in command order. Consecutive writes, or consecutive reads, start without waiting for each other. A
//! read after a write, or the reverse, waits for the commands in flight, so that reads see earlier writes, unless the shard
//! can order them (`pipeline/mixed.rs`). A blocking command runs alone. Input is still read meanwhile, to notice a closed
//! connection.
//!
//! The bounds are `pipeline-commands-max` commands in flight ([`READS_IN_FLIGHT_MAX`] reads), [`OUTPUT_PAUSE_BYTES`] of
//! unsent output, `weir_shard::backlog` for replies not yet encoded, and [`READ_AHEAD_BYTES`] of input. `input.rs` widens
//! them for a client that sends without reading. An idle connection holds no buffer.

mod caching;
mod dispatch;
mod drain;
mod idle;
mod input;
mod libraries;
mod monitored;
mod observed;
mod output;
mod pipeline;
mod prepare;
mod reach;
mod routing;
mod stall_check;
pub(super) mod subscriptions;
mod transaction;
mod transaction_state;

use crate::client::Kind;
use crate::client::drain::Phase;
use crate::node::Node;
use crate::routing::forward::lane::{BATCH_READS_MAX, Lane};
use crate::session::Session;
use drain::Takers;
use idle::IdleTimer;
use input::{Input, Received};
use monitored::MonitorQueue;
use output::Output;
use pipeline::Pipeline;
use pipeline::class::Class;
use pipeline::in_flight::CallInfo;
use pipeline::prepared::Prepared;
use prepare::memory::MemoryCheck;
use prepare::{databases, permissions};
use routing::script_lookup::ScriptLookup;
use stall_check::{Peer, StallCheck};
use std::future::{Future, poll_fn};
use std::io;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::AsyncWrite;
use weir_command::error;
use weir_command::reply::is_long;
use weir_env::mark;
use weir_env::{BoxStream, in_place};
use weir_stream::Reply;

/// The connection starts no more commands while it has this many bytes of unsent replies.
pub const OUTPUT_PAUSE_BYTES: usize = 256 * 1024;
/// How much input is read before it can be executed. Reading ahead reveals a closed connection. A blocked command may
/// wait forever, so behind one the limit is `client-query-buffer-limit` instead, as in Redis.
pub const READ_AHEAD_BYTES: usize = 256 * 1024;
/// The most reads that one connection has in flight. A small request can have a large reply, which waits in memory.
pub const READS_IN_FLIGHT_MAX: usize = 64;
/// After this many rounds of its loop, the connection yields to other tasks.
const ROUNDS_MAX: usize = 32;

const DISCARDED_AFTER_STALL: &str = "TRYAGAIN this command and all later ones were not executed, because a node was \
                                     stalled or has failed, and the client may have given up on them";

/// The state of one client connection.
pub(crate) struct Connection {
    node: Arc<Node>,
    stream: BoxStream,
    session: Session,
    input: Input,
    output: Output,
    pipeline: Pipeline,
    /// The next command, if it has been parsed but cannot start yet.
    held: Option<Prepared>,
    /// A blocking XTAKE whose non-blocking form is the last command in flight. It starts only if that finds nothing.
    blocking_take: Option<Box<Prepared>>,
    memory: MemoryCheck,
    monitor: MonitorQueue,
    /// The queue that forwards commands to the shard leaders. It exists exactly when `session.forwards` is set.
    lane: Option<Lane>,
    script_lookup: ScriptLookup,
    idle: IdleTimer,
    takers: Takers,
    stall_check: StallCheck,
}

impl Connection {
    pub(crate) fn new(node: Arc<Node>, stream: BoxStream, session: Session) -> Self {
        let input = Input::new(&node, &session);
        node.metrics.connections_open.inc();
        node.clients.drain.add_connection();
        let mut connection = Connection {
            node,
            stream,
            session,
            input,
            output: Output::default(),
            pipeline: Pipeline::default(),
            held: None,
            blocking_take: None,
            memory: MemoryCheck::default(),
            monitor: MonitorQueue::default(),
            lane: None,
            script_lookup: ScriptLookup::default(),
            idle: IdleTimer::default(),
            takers: Takers::default(),
            stall_check: StallCheck::default(),
        };
        if connection.session.client.kind == Kind::Whole {
            connection.start_forwarding();
        }
        connection
    }

    /// Serves the client until either side closes the connection.
    pub(crate) async fn serve(mut self) {
        poll_fn(|cx| self.poll(cx)).await;
        if self.node.clients.drain.has_reached(Phase::CloseIdle) {
            let is_sending = self.input.has_unexecuted();
            Box::pin(drain::linger(&mut self.stream, &self.session.client, is_sending)).await;
        }
    }

    /// Runs the loop until it makes no progress. Returns `Ready` when the connection should close.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.session.client.clone().poll_killed(cx) {
            return Poll::Ready(());
        }
        // Collecting a reply can send its command again.
        if !self.pipeline.is_empty() && ready!(self.poll_after_stall(cx)).is_break() {
            return Poll::Ready(());
        }
        for _ in 0..ROUNDS_MAX {
            let collected = self.collect_replies(cx)
                | subscriptions::send_messages(
                    &self.node,
                    &mut self.session,
                    &self.pipeline,
                    &mut self.output,
                )
                | caching::send_invalidations(&self.node, &mut self.session, &mut self.output);
            if self.session.client.backlog.overflowed() {
                self.warn_of_output(self.session.client.backlog.bytes());
                return Poll::Ready(());
            }
            let Ok(sent) = self.send(cx) else { return Poll::Ready(()) };
            permissions::recheck_blocked(&self.node, &mut self.session, &mut self.pipeline);
            databases::close_if_plain_database_changed(&self.node, &mut self.session, &self.pipeline);
            if !subscriptions::are_still_permitted(&self.node, &mut self.session) {
                return Poll::Ready(());
            }
            if self.node.clients.drain.has_reached(Phase::NoJobs) || self.takers.is_interrupted() {
                self.follow_stop(cx);
            }
            let Ok(read) = self.read(cx) else { return Poll::Ready(()) };
            if ready!(self.poll_after_stall(cx)).is_break() {
                return Poll::Ready(());
            }
            let started = match self.has_large_command() {
                true => in_place(|| self.start_commands()),
                false => self.start_commands(),
            };
            self.input.charge_buffers(&self.node, &self.output);
            if self.is_finished() {
                self.close(cx);
                return Poll::Ready(());
            }
            if !(collected || sent || started || read) {
                self.shrink_buffers();
                return self.idle.poll_expired(cx, &self.node, &self.session, &self.pipeline);
            }
        }
        // Unlike a plain wake-up, this lets the runtime poll sockets and timers before the next round.
        let _ = std::pin::pin!(tokio::task::yield_now()).poll(cx);
        Poll::Pending
    }

    /// Drops all that the client had sent if it has left during a stall or the failure of a leader. After a stall, it first has
    /// to find that out. Returns `Break` if the connection must close at once.
    fn poll_after_stall(&mut self, cx: &mut Context<'_>) -> Poll<ControlFlow<()>> {
        let Self { stall_check, stream, input, node, session, .. } = self;
        if session.closing && self.pipeline.is_empty() {
            return Poll::Ready(ControlFlow::Continue(()));
        }
        if ready!(stall_check.poll(cx, stream, input, node, session)) == Peer::Gone {
            mark!("client has left during a stall");
            if self.pipeline.iter().any(|call| !call.is_ready()) {
                return Poll::Ready(ControlFlow::Break(()));
            }
            self.session.client.set_checked_stalls(self.node.clients.stalls.count());
        } else if !session.client.patience.is_abandoned() {
            return Poll::Ready(ControlFlow::Continue(()));
        }
        self.session.closing = true;
        // A client that has only shut down its sending side still reads.
        if self.input.discard() | self.held.take().is_some() {
            self.close_with(error(DISCARDED_AFTER_STALL));
            cx.waker().wake_by_ref();
        }
        Poll::Ready(ControlFlow::Continue(()))
    }

    /// Applies the current phase of a planned stop.
    fn follow_stop(&mut self, cx: &mut Context<'_>) {
        self.session.client.set_draining(self.node.clients.drain.has_reached(Phase::Stopping));
        self.takers.poll_cancel(cx, &self.node, &self.session.client, &self.pipeline);
        if self.session.client.kind == Kind::Whole && !self.session.is_tool {
            let is_idle = self.input.is_between_commands() && self.session.transaction.is_none();
            let phase = if is_idle && self.pipeline.is_empty() { Phase::CloseIdle } else { Phase::CloseAll };
            self.takers.is_halted |= self.node.clients.drain.has_plain_port_reached(phase);
        }
        let last_phase = if self.takers.is_halted { Phase::CloseIdle } else { Phase::CloseAll };
        let has_resumed = !self.node.clients.drain.has_reached(Phase::NoJobs);
        if self.node.clients.drain.has_reached(last_phase) || (self.takers.is_halted && has_resumed) {
            self.held = None;
            self.session.closing = true;
        }
    }

    /// Encodes replies in command order, until one is not ready or the output is full. Returns whether it encoded any.
    fn collect_replies(&mut self, cx: &mut Context<'_>) -> bool {
        let mut any = false;
        while self.input.has_output_room(&self.node, &self.output)
            && let Some((mut info, reply)) = self.pipeline.pop_finished(cx, &self.node, &mut self.session)
        {
            if info.is_failed_write {
                self.input.note_failed_write();
            }
            let reply = self.session.watch(std::mem::take(&mut info.watched), reply);
            let mut reply = info.or_revoked(reply);
            self.takers.silence_cancelled(&self.node, &self.session.client, &mut info, &reply);
            let blocking_take = self.blocking_take.take_if(|_| self.pipeline.is_empty());
            if let (Some(take), Reply::NilArray) = (blocking_take, &reply) {
                self.held = Some(*take);
            } else if is_long(&reply) {
                in_place(|| {
                    reply.share();
                    self.finish(&info, &reply);
                    drop(reply);
                });
            } else {
                self.finish(&info, &reply);
            }
            if let Some(ticket) = info.tracked {
                caching::end_tracking(&self.node, &mut self.session, &mut self.output, *ticket);
            }
            any = true;
        }
        if self.pipeline.is_empty() {
            self.pipeline.set_idle();
            self.session.client.backlog.drained();
        }
        any
    }

    /// Records a finished command in the statistics, and encodes its reply.
    fn finish(&mut self, info: &CallInfo, reply: &Reply) {
        observed::record(&self.node, &self.session, info, reply);
        if info.awaits_monitor {
            self.monitor.show_finished(&self.node, &self.session, reply, info.is_outcome_unknown);
        }
        if info.blocks {
            self.clear_blocked_state();
        }
        // `Reply::Many` carries Pub/Sub pushes, which CLIENT REPLY does not suppress.
        if !info.silent || matches!(reply, Reply::Many(_)) {
            self.output.push(reply, self.session.proto);
        }
    }

    fn clear_blocked_state(&self) {
        self.node.metrics.clients_blocked.dec();
        self.session.client.update(|state| {
            state.blocked_at = None;
            state.forwarded = None;
        });
    }

    /// Writes as much output as the socket accepts. Returns whether it wrote anything.
    fn send(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        self.output.send(cx, &mut self.stream, |bytes| {
            self.input.on_sent(bytes);
            self.node.metrics.output_bytes.add(bytes as u64);
        })
    }

    fn warn_of_output(&self, bytes: usize) {
        mark!("too much output for a client");
        tracing::warn!(
            client = %self.session.client.addr,
            bytes,
            "closing client connection: unread replies exceed client-output-buffer-limit"
        );
    }

    /// Reads from the socket once. Returns whether anything changed.
    fn read(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let Self { node, stream, session, input, output, pipeline, .. } = self;
        match input.read(cx, stream, node, session, output, pipeline)? {
            Received::Nothing => return Ok(false),
            Received::End | Received::Bytes => {}
            Received::Rejected(message) => {
                self.held = None;
                self.close_with(error(message));
            }
        }
        Ok(true)
    }

    /// Whether the next command is so large that starting it could stall the runtime's thread. Only a command with very
    /// many or very large arguments makes the input buffer outgrow the read-ahead.
    fn has_large_command(&self) -> bool {
        self.input.exceeds_read_ahead()
            && (self.may_start_more() || self.held.is_some() && self.pipeline.is_empty())
    }

    /// Starts the held command and then buffered ones, as far as the limits allow. Returns whether it made progress.
    fn start_commands(&mut self) -> bool {
        let mut any = false;
        if let Some(command) = self.held.take() {
            self.start_or_hold(command);
            any = self.held.is_none();
        }
        while self.may_start_more() {
            match self.input.next_command(&self.node, &self.session) {
                Ok(Some(args)) => self.receive(args),
                // This counts as progress, because with a full read-ahead this round has not polled the socket.
                Ok(None) => return true,
                Err(invalid) => self.close_with(error(format!("ERR {invalid}"))),
            }
            any = true;
        }
        any
    }

    fn may_start_more(&self) -> bool {
        self.held.is_none()
            && !self.session.closing
            && !self.takers.is_halted
            && !self.input.needs_bytes()
            && self.pipeline.class() != Class::Alone
            && self.pipeline.len() < self.in_flight_max()
            && self.input.has_output_room(&self.node, &self.output)
            && self.lane.as_ref().is_none_or(Lane::has_room)
    }

    fn in_flight_max(&self) -> usize {
        let max = self.node.settings.pipeline_commands_max.size();
        let reads_max = if self.lane.is_some() { BATCH_READS_MAX } else { READS_IN_FLIGHT_MAX };
        if self.pipeline.class() == Class::Reads { max.min(reads_max) } else { max }
    }

    /// Forwards all later commands to their leaders instead of redirecting them. It does nothing while commands are in
    /// flight, because forwarded commands could overtake them.
    fn start_forwarding(&mut self) {
        if self.lane.is_none() && self.pipeline.is_empty() {
            self.lane = Some(Lane::open(&self.node.forwarder, self.session.client.clone()));
            self.session.forwards = true;
        }
    }

    /// Queues `reply` as the connection's last reply.
    fn close_with(&mut self, reply: Reply) {
        self.reply("unknown", reply);
        self.session.closing = true;
    }

    /// Whether the connection can close. A blocked command is abandoned if its client has disconnected.
    fn is_finished(&self) -> bool {
        let Self { input, session, .. } = self;
        let is_abandoned = input.has_ended() && self.pipeline.has_blocking();
        let is_answered = self.pipeline.is_empty() || drain::may_abandon(&self.node, &self.pipeline);
        let is_drained = is_answered && self.held.is_none() && self.output.is_flushed();
        let is_between_requests = input.is_between_commands() && session.transaction.is_none();
        let is_stopping = self.node.clients.drain.has_reached(Phase::CloseIdle);
        let is_dismissed = is_between_requests && (is_stopping || session.client.is_dismissed());
        is_abandoned
            || is_drained && (session.closing || is_dismissed || input.has_ended() && input.needs_bytes())
    }

    fn close(&mut self, cx: &mut Context<'_>) {
        if self.session.closing {
            input::discard_unread(&mut self.stream, cx);
        }
        let kind = self.session.client.kind;
        if kind == Kind::Tls || kind == Kind::Whole && self.node.config.plain_port_tls {
            // Tries once to send TLS's close_notify, which some clients expect, and does not wait for the result.
            let _ = Pin::new(&mut self.stream).poll_shutdown(cx);
        }
    }

    /// Frees spare capacity, because the connection may now be idle for a long time.
    fn shrink_buffers(&mut self) {
        self.input.shrink();
        if self.pipeline.is_empty() && self.output.len() == 0 {
            self.output.shrink();
            self.pipeline.shrink();
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        for _ in self.pipeline.iter().filter(|call| call.info.blocks) {
            self.clear_blocked_state();
        }
        self.monitor.show_unfinished(&self.node, &self.session);
        self.input.release_budget(&self.node);
        self.session.unsubscribe_all(&self.node.pubsub);
        if self.session.client.state().monitors {
            self.node.observe.monitors.remove(self.session.client.id);
        }
        self.node.metrics.connections_open.dec();
        self.node.clients.drain.remove_connection(self.takers.is_worker);
        self.node.clients.remove(self.session.client.id);
    }
}
