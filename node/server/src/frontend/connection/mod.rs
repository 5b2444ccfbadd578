//! One client connection, served by one task that `listener.rs` starts.
//!
//! The task loops over four steps: collect replies, write, read, start commands. A command passes through:
//!
//! ```text
//! input -> dispatch -> prepare -> routing (to a shard) -> pipeline (awaits the reply) -> output
//!                              -> transaction (queued until EXEC)
//! ```
//!
//! Replies are sent in command order. Consecutive writes, or consecutive reads, start without waiting for each other. A
//! change of class waits for the commands in flight, so that a read sees earlier writes, unless the shard can order them
//! (`pipeline/mixed.rs`). A blocking command runs alone. Input is still read meanwhile, to notice a closed connection.
//!
//! The bounds are `pipeline-commands-max` commands in flight ([`READS_IN_FLIGHT_MAX`] reads), [`OUTPUT_PAUSE_BYTES`] of
//! unsent output, `weir_shard::backlog` for replies not yet encoded, and [`READ_AHEAD_BYTES`] of input. `input.rs` widens
//! them for a client that sends without reading. An idle connection holds no buffer.

mod caching;
mod dispatch;
mod input;
mod libraries;
mod monitored;
mod observed;
mod output;
mod pipeline;
mod prepare;
mod routing;
pub(super) mod subscriptions;
mod transaction;

use crate::client::Kind;
use crate::node::Node;
use crate::routing::forward::lane::{Lane, READS_TOGETHER_MAX};
use crate::session::Session;
use bytes::BytesMut;
use input::Flow;
use output::Output;
use pipeline::class::Class;
use pipeline::in_flight::InFlight;
use prepare::Prepared;
use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::AsyncWrite;
use weir_command::{error, reply};
use weir_config::settings::Settings;
use weir_env::time::{Instant, Sleep, sleep_until};
use weir_env::{BoxStream, in_place};
use weir_resp::{Decoder, Limits};
use weir_stream::{Refusal, Reply};

/// Unsent answers above this stop the taking of commands.
pub const OUTPUT_PAUSE_BYTES: usize = 256 * 1024;
/// Input is read ahead of what can be taken up to this much, so that a closed connection is noticed. While a
/// call waits, which may take for ever, the bound is `client-query-buffer-limit`, as in Redis.
pub const READ_AHEAD_BYTES: usize = 256 * 1024;
/// Reads of one connection in flight. A small request can have a large answer, and answers wait in memory.
pub const READS_IN_FLIGHT_MAX: usize = 64;
/// Output written in one round of the loop, so that a fast reader of a large reply cannot monopolize the thread.
const SEND_BYTES_MAX: usize = 256 * 1024;
/// An idle connection keeps room for so many calls: the pipeline of most clients that have one.
const IN_FLIGHT_KEEP: usize = 16;
/// Rounds of the loop before other tasks get a turn.
const ROUNDS_MAX: usize = 32;

/// See the module.
pub(crate) struct Connection {
    node: Arc<Node>,
    stream: BoxStream,
    session: Session,
    decoder: Decoder,
    input: BytesMut,
    /// The decoder has the narrow bounds of somebody who has not logged in.
    before_login: bool,
    /// Nothing was read yet.
    fresh: bool,
    /// What was written may still wait inside the stream.
    unflushed: bool,
    /// The decoder needs more bytes to go on.
    starved: bool,
    input_ended: bool,
    output: Output,
    flow: Flow,
    in_flight: VecDeque<InFlight>,
    /// Of what is in flight.
    class: Class,
    sequence: pipeline::mixed::Sequence,
    /// The next command, which may not join what is in flight.
    held: Option<Prepared>,
    memory: prepare::memory::MemoryCheck,
    unshown: monitored::Unshown,
    /// Of a client that knows no cluster.
    lane: Option<Lane>,
    /// Ends when the scripts that the held command needs have been looked for on the other nodes.
    script_lookup: Option<tokio::sync::oneshot::Receiver<()>>,
    /// `timeout`: closes the connection when it was idle that long.
    idle: Option<(Duration, Pin<Box<Sleep>>)>,
}

impl Connection {
    pub(crate) fn new(node: Arc<Node>, stream: BoxStream, session: Session) -> Self {
        let before_login = session.must_log_in(&node.acl);
        let limits = if before_login { Limits::before_login() } else { limits(&node.settings) };
        node.metrics.connections_open.inc();
        let lane = (session.client.kind == Kind::Whole).then(|| Lane::open(&node.forwarder));
        Connection {
            node,
            stream,
            session,
            decoder: Decoder::new(limits),
            before_login,
            fresh: true,
            unflushed: false,
            input: BytesMut::new(),
            starved: true,
            input_ended: false,
            output: Output::default(),
            flow: Flow::default(),
            in_flight: VecDeque::new(),
            class: Class::Idle,
            sequence: Default::default(),
            held: None,
            memory: Default::default(),
            unshown: Default::default(),
            lane,
            script_lookup: None,
            idle: None,
        }
    }

    /// Serves until either side closes.
    pub(crate) async fn serve(mut self) {
        poll_fn(|cx| self.poll(cx)).await;
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.session.client.clone().poll_killed(cx) {
            return Poll::Ready(());
        }
        for _ in 0..ROUNDS_MAX {
            let collected = self.collect_answers(cx) | self.send_messages() | self.send_invalidations();
            if self.session.client.backlog.overflowed() {
                self.warn_of_output(self.session.client.backlog.bytes());
                return Poll::Ready(());
            }
            let sent = match self.send(cx) {
                Ok(sent) => sent,
                Err(_) => return Poll::Ready(()),
            };
            self.recheck_waiting();
            self.follow_plain_database();
            if !self.may_still_listen() {
                return Poll::Ready(());
            }
            let read = match self.read(cx) {
                Ok(read) => read,
                Err(_) => return Poll::Ready(()),
            };
            // More than is read ahead is one command of very many arguments, or of very large ones.
            let taken = match self.input.len() > READ_AHEAD_BYTES
                && (self.may_take() || self.held.is_some() && self.in_flight.is_empty())
            {
                true => in_place(|| self.take_commands()),
                false => self.take_commands(),
            };
            self.charge_buffers();
            if self.is_over() {
                self.discard_input(cx);
                let kind = self.session.client.kind;
                if kind == Kind::Tls || kind == Kind::Whole && self.node.config.plain_port_tls {
                    // TLS' own goodbye, for whom it matters; nobody waits for it.
                    let _ = Pin::new(&mut self.stream).poll_shutdown(cx);
                }
                return Poll::Ready(());
            }
            if !(collected || sent || taken || read) {
                self.rest();
                return self.poll_idle(cx);
            }
        }
        // Unlike a plain wake-up, this lets the runtime poll sockets and timers before the next round.
        let _ = std::pin::pin!(tokio::task::yield_now()).poll(cx);
        Poll::Pending
    }

    /// Encodes finished answers, in order, until one is not ready or enough is unsent.
    fn collect_answers(&mut self, cx: &mut Context<'_>) -> bool {
        let mut any = false;
        while self.has_output_room() {
            let alone = self.in_flight.len() == 1;
            let Some(front) = self.in_flight.front_mut() else { break };
            let Poll::Ready(answer) = front.poll(cx, &self.node, &mut self.session, alone) else {
                if front.is_being_sent_again() {
                    // Nothing may overtake it now.
                    self.class = Class::Alone;
                }
                break;
            };
            if let Some(mut done) = self.in_flight.pop_front() {
                let answer = self.session.watch(std::mem::take(&mut done.about.watched), answer);
                let mut answer = done.about.or_revoked(answer);
                if reply::is_long(&answer) {
                    in_place(|| {
                        answer.share();
                        self.finish(&done, &answer);
                        drop(answer);
                    });
                } else {
                    self.finish(&done, &answer);
                }
                if let Some(ticket) = done.about.tracked {
                    self.end_tracked(*ticket);
                }
            }
            any = true;
        }
        if self.in_flight.is_empty() {
            self.class = Class::Idle;
            self.session.client.backlog.drained();
        }
        any
    }

    fn finish(&mut self, call: &InFlight, answer: &Reply) {
        let about = &call.about;
        let failure = match answer {
            Reply::Error(refusal) => Some(refusal),
            _ => None,
        };
        let took = about.started.elapsed();
        match about.rejected {
            true => about.metrics.rejected.inc(),
            false => about.metrics.record(took, failure.is_some()),
        }
        self.note_slow(about, took);
        if about.is_unshown {
            self.show_finished(answer);
        }
        if let Some(refusal) = failure {
            match refusal {
                Refusal::Text(text) => self.node.metrics.error(text),
                Refusal::Known(cause) => self.node.metrics.error(cause.text()),
                Refusal::NotOwned(_) => self.node.metrics.error("MOVED"),
            }
        }
        if about.waits {
            self.stop_waiting();
        }
        // Messages are no answers.
        if !about.silent || matches!(answer, Reply::Many(_)) {
            self.output.push(answer, self.session.proto);
        }
    }

    fn stop_waiting(&self) {
        self.node.metrics.clients_blocked.dec();
        self.session.client.update(|state| {
            state.blocked_at = None;
            state.forwarded = None;
        });
    }

    /// Sends what the socket takes.
    fn send(&mut self, cx: &mut Context<'_>) -> std::io::Result<bool> {
        let mut sent = 0;
        while self.output.len() > 0 && sent < SEND_BYTES_MAX {
            let front = self.output.front();
            match Pin::new(&mut self.stream).poll_write(cx, &front[..front.len().min(SEND_BYTES_MAX)])? {
                Poll::Ready(0) => return Err(std::io::ErrorKind::WriteZero.into()),
                Poll::Ready(n) => {
                    self.output.advance(n);
                    self.flow.on_sent(n);
                    self.unflushed = true;
                    self.node.metrics.output_bytes.add(n as u64);
                    sent += n;
                }
                Poll::Pending => break,
            }
        }
        if self.unflushed && self.output.len() == 0 {
            self.unflushed = Pin::new(&mut self.stream).poll_flush(cx)?.is_pending();
        }
        Ok(sent > 0)
    }

    fn warn_of_output(&self, bytes: usize) {
        tracing::warn!(
            client = %self.session.client.addr,
            bytes,
            "closing client connection: unread replies exceed client-output-buffer-limit"
        );
    }

    /// Starts buffered commands while they may.
    fn take_commands(&mut self) -> bool {
        let mut any = false;
        if let Some(call) = self.held.take() {
            self.start_or_hold(call);
            any = self.held.is_none();
        }
        while self.may_take() {
            if self.before_login && !self.session.must_log_in(&self.node.acl) {
                self.before_login = false;
                self.decoder.set_limits(limits(&self.node.settings));
            }
            match self.decoder.next(&mut self.input) {
                Ok(Some(args)) => self.receive(args),
                Ok(None) if self.refill() => return true,
                Ok(None) => {
                    self.starved = true;
                    // Counts as progress: with a full read-ahead, this round has not polled the socket.
                    return true;
                }
                Err(broken) => {
                    self.answer("unknown", error(format!("ERR {broken}")));
                    self.session.closing = true;
                }
            }
            any = true;
        }
        any
    }

    fn may_take(&self) -> bool {
        self.held.is_none()
            && !self.session.closing
            && !self.starved
            && self.class != Class::Alone
            && self.in_flight.len() < self.in_flight_max()
            && self.has_output_room()
            && self.lane.as_ref().is_none_or(Lane::has_room)
    }

    fn in_flight_max(&self) -> usize {
        let max = self.node.settings.pipeline_commands_max.size();
        let reads_max = if self.lane.is_some() { READS_TOGETHER_MAX } else { READS_IN_FLIGHT_MAX };
        if self.class == Class::Reads { max.min(reads_max) } else { max }
    }

    /// Whether nothing is left to do. A client that went away takes its waiting reader along.
    fn is_over(&self) -> bool {
        let gone = self.input_ended && self.in_flight.iter().any(|call| call.about.waits);
        let quiet =
            self.in_flight.is_empty() && self.held.is_none() && self.output.len() == 0 && !self.unflushed;
        let is_between_requests = self.starved && self.input.is_empty() && self.session.transaction.is_none();
        let is_dismissed = is_between_requests && self.session.client.is_dismissed();
        gone || quiet && (self.session.closing || is_dismissed || self.input_ended && self.starved)
    }

    /// Gives memory back before a wait of unknown length.
    fn rest(&mut self) {
        if self.input.is_empty() && self.input.capacity() > 0 {
            self.input = BytesMut::new();
        }
        if self.in_flight.is_empty() && self.output.len() == 0 {
            self.output.shrink();
            self.in_flight.shrink_to(IN_FLIGHT_KEEP);
        }
    }

    /// `timeout`: a connection without input and without a call in flight.
    fn poll_idle(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let limit = Duration::from_secs(self.node.settings.timeout.size() as u64);
        if limit.is_zero() {
            self.idle = None;
            return Poll::Pending;
        }
        // CONFIG SET may have changed it.
        self.idle.take_if(|(known, _)| *known != limit);
        let first = || (limit, Box::pin(sleep_until(Instant::now() + limit)));
        let (_, idle) = self.idle.get_or_insert_with(first);
        loop {
            ready!(idle.as_mut().poll(cx));
            let quiet = self.node.env.clock.mono().saturating_sub(self.session.client.state().active);
            let listens = self.session.subscriptions.count(None) > 0;
            if self.in_flight.is_empty() && !listens && quiet >= limit {
                return Poll::Ready(());
            }
            let next = limit.saturating_sub(quiet).max(Duration::from_secs(1));
            idle.as_mut().reset(Instant::now() + next);
        }
    }
}

fn limits(settings: &Settings) -> Limits {
    Limits {
        bulk_bytes_max: settings.proto_max_bulk_len.size(),
        args_max: settings.proto_max_args.size(),
        frame_bytes_max: settings.client_query_buffer_limit.size(),
        ..Limits::default()
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        for _ in self.in_flight.iter().filter(|call| call.about.waits) {
            self.stop_waiting();
        }
        self.show_unfinished();
        self.node.clients.memory.update(&mut self.flow.charged_bytes, 0);
        self.session.unsubscribe_all(&self.node.pubsub);
        if self.session.client.state().monitors {
            self.node.observe.monitors.remove(self.session.client.id);
        }
        self.node.metrics.connections_open.dec();
        self.node.clients.remove(self.session.client.id);
    }
}
