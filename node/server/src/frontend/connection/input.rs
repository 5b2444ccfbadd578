//! Reading from the socket, and flow control.
//!
//! Normally a connection reads [`READ_AHEAD_BYTES`] ahead and then lets TCP hold the client back. That would deadlock a
//! client that sends a whole pipeline before it reads. So when the client has stopped reading and is still sending, the
//! connection keeps reading. It buffers replies while they are smaller than the commands that caused them, and
//! unexecuted commands otherwise. If the limits are reached too, it discards the rest of the input, sends the replies it
//! has and an error, and closes.

use super::output::Output;
use super::pipeline::Pipeline;
use super::{OUTPUT_PAUSE_BYTES, READ_AHEAD_BYTES};
use crate::client::Kind;
use crate::client::overdraft::Overdraft;
use crate::client::patience::TIMEOUT_MIN;
use crate::client::stalls::UNREAD_BYTES_MAX;
use crate::node::Node;
use crate::session::Session;
use bytes::{Bytes, BytesMut};
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};
use weir_config::settings::Settings;
use weir_env::mark;
use weir_env::thresholds::shrunk;
use weir_env::time::{Instant, Sleep, sleep, sleep_until};
use weir_env::{BoxFuture, BoxStream, in_place};
use weir_resp::{Decoder, Limits, ProtocolError};

/// The size of the stack buffer that [`poll_chunk`] reads into.
const READ_BYTES: usize = 16 * 1024;
/// Input that a connection may queue even when other connections have used up the node's budget.
const QUEUE_BYTES_MIN: usize = 1 << 20;
/// With more input than this behind a blocking command, an exhausted budget closes the connection.
const BLOCKED_BYTES_MAX: usize = 64 << 20;
/// A larger buffer is grown off the runtime's threads, because copying it may take milliseconds.
const GROW_INLINE_BYTES_MAX: usize = 1 << 20;
/// A client that accepts no output for this long has stopped reading.
const STALLED_AFTER: Duration = Duration::from_millis(100);
/// A client that closes within this time of its last input, as `nc` does, has not timed out.
const END_FOLLOWS_WITHIN: Duration = Duration::from_millis(10);
/// Connections read on behind overdue commands only while all client buffers together are smaller than this.
const OVERDUE_BYTES_MAX: usize = 32 << 20;
/// If the buffers are full and the client accepts no output for this long, the rest of its pipeline is rejected.
const REJECT_AFTER: Duration = Duration::from_secs(5);
/// A rejected client that neither reads nor disconnects is closed after this long.
const CLOSE_AFTER: Duration = Duration::from_secs(30);

const PIPELINE_TOO_LONG: &str = "ERR pipeline too long: this command and all later ones were not executed; read \
                                 replies while sending, or raise client-query-buffer-limit (and maxmemory, if set)";

/// The bytes that a connection has received and not yet executed.
pub(super) struct Input {
    decoder: Decoder,
    /// The bytes that the decoder works on.
    buffer: BytesMut,
    flow: Flow,
    /// The decoder applies the stricter limits for unauthenticated clients.
    before_login: bool,
    /// The next bytes will be the first of the connection.
    is_first_read: bool,
    /// The decoder cannot continue until more bytes arrive.
    needs_bytes: bool,
    /// The client has closed its side of the connection.
    has_ended: bool,
    /// The bytes that this connection has charged to the node's budget for client buffers.
    charged_bytes: usize,
    /// All bytes that were read from the socket.
    received_bytes: u64,
    /// The last call of [`Input::read`] found the socket empty.
    is_socket_empty: bool,
    /// The client sent this many bytes before it could know of its latest failed write.
    bytes_before_failure: u64,
}

/// The result of [`Input::read`].
pub(super) enum Received {
    /// No input is available, or flow control does not allow a read.
    Nothing,
    Bytes,
    /// The client has closed its side of the connection.
    End,
    /// The input was discarded. The connection must reply with this error and close.
    Rejected(&'static str),
}

/// The extra buffering for a client that sends without reading.
#[derive(Default)]
struct Flow {
    /// Input that follows the decoder's buffer. It is kept in chunks, so that growing never copies it.
    queue: VecDeque<Bytes>,
    queue_bytes: usize,
    /// The bytes received while the client was not reading. The connection may buffer the same amount of output.
    credit_bytes: usize,
    /// When the connection began to wait for the client to read, and the timer that limits the wait.
    stall: Option<(Instant, Pin<Box<Sleep>>)>,
    /// The start of the oldest command in flight, and a timer for the wait for its reply.
    overdue: Option<(Instant, Pin<Box<Sleep>>)>,
    /// The rest of the client's pipeline was rejected.
    rejected: bool,
    /// The right to exceed the limits until the queue is empty.
    overdraft: Option<Overdraft>,
}

impl Flow {
    /// Whether nothing was sent for `duration`. If not, the task is woken when that time is up.
    fn is_stalled_for(&mut self, duration: Duration, cx: &mut Context<'_>) -> bool {
        let now = Instant::now();
        let (since, timer) = self.stall.get_or_insert_with(|| (now, Box::pin(sleep_until(now + duration))));
        let deadline = *since + duration;
        now >= deadline || {
            timer.as_mut().reset(deadline);
            timer.as_mut().poll(cx).is_ready()
        }
    }

    /// Whether no reply has arrived for [`TIMEOUT_MIN`]. If not, the task is woken when that time is up.
    fn is_overdue(&mut self, pipeline: &Pipeline, cx: &mut Context<'_>) -> bool {
        let Some(started) = pipeline.iter().next().map(|call| call.info.started) else { return false };
        let (known, timer) = self.overdue.get_or_insert_with(|| (started, Box::pin(sleep(TIMEOUT_MIN))));
        if std::mem::replace(known, started) != started {
            timer.as_mut().reset(Instant::now() + TIMEOUT_MIN);
        }
        timer.as_mut().poll(cx).is_ready()
    }
}

impl Input {
    pub(super) fn new(node: &Node, session: &Session) -> Input {
        let before_login = session.must_log_in(&node.acl);
        let limits = if before_login { Limits::before_login() } else { limits(&node.settings) };
        Input {
            decoder: Decoder::new(limits),
            buffer: BytesMut::new(),
            flow: Flow::default(),
            before_login,
            is_first_read: true,
            needs_bytes: true,
            has_ended: false,
            charged_bytes: 0,
            received_bytes: 0,
            is_socket_empty: false,
            bytes_before_failure: 0,
        }
    }

    /// Decodes the arguments of the next command. Returns `None` if the buffer has no complete command. Unless
    /// [`Input::needs_bytes`] is then true, the buffer was refilled from the queue and the caller can try again.
    pub(super) fn next_command(
        &mut self,
        node: &Node,
        session: &Session,
    ) -> Result<Option<Vec<Bytes>>, ProtocolError> {
        if self.before_login && !session.must_log_in(&node.acl) {
            self.before_login = false;
            self.decoder.set_limits(limits(&node.settings));
        }
        let args = self.decoder.next(&mut self.buffer)?;
        if args.is_none() && !self.refill() {
            self.needs_bytes = true;
        }
        Ok(args)
    }

    pub(super) fn needs_bytes(&self) -> bool {
        self.needs_bytes
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Whether the decoder has consumed all input that has arrived.
    pub(super) fn is_between_commands(&self) -> bool {
        self.needs_bytes && self.buffer.is_empty()
    }

    pub(super) fn has_unexecuted(&self) -> bool {
        !self.buffer.is_empty() || !self.flow.queue.is_empty()
    }

    pub(super) fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    /// The position in the received bytes at which the last decoded command ends.
    pub(super) fn decoded_bytes(&self) -> u64 {
        self.received_bytes - self.buffered_bytes() as u64
    }

    fn buffered_bytes(&self) -> usize {
        self.buffer.len() + self.flow.queue_bytes
    }

    /// Records that a write has failed, and that the client has not been sent the error yet.
    pub(super) fn note_failed_write(&mut self) {
        let unread_bytes = if self.is_socket_empty { 0 } else { UNREAD_BYTES_MAX as u64 };
        self.bytes_before_failure = self.received_bytes + unread_bytes;
    }

    /// Whether the client sent the last decoded command before it could know that an earlier write had failed.
    pub(super) fn is_behind_failed_write(&self) -> bool {
        self.decoded_bytes() <= self.bytes_before_failure
    }

    pub(super) fn exceeds_read_ahead(&self) -> bool {
        self.buffer.len() > READ_AHEAD_BYTES
    }

    /// Frees the buffer if it is empty.
    pub(super) fn shrink(&mut self) {
        if self.buffer.is_empty() && self.buffer.capacity() > 0 {
            self.buffer = BytesMut::new();
        }
    }

    /// Records that the client has accepted output, and so is not stalled.
    pub(super) fn on_sent(&mut self, bytes: usize) {
        self.flow.stall = None;
        self.flow.credit_bytes = self.flow.credit_bytes.saturating_sub(bytes);
    }

    /// Whether flow control allows another reply to be encoded.
    pub(super) fn has_output_room(&self, node: &Node, output: &Output) -> bool {
        let unsent = output.len();
        unsent < OUTPUT_PAUSE_BYTES
            || self.flow.stall.is_some()
                && unsent < self.flow.credit_bytes.min(node.settings.client_output_buffer_limit.size())
                && node_has_room(node)
    }

    /// Charges unusually large buffers to the node's budget.
    pub(super) fn charge_buffers(&mut self, node: &Node, output: &Output) {
        let bytes = self.flow.queue_bytes + output.len().saturating_sub(OUTPUT_PAUSE_BYTES);
        node.clients.memory.update(&mut self.charged_bytes, bytes);
    }

    /// Returns the charged bytes to the node's budget when the connection closes.
    pub(super) fn release_budget(&mut self, node: &Node) {
        node.clients.memory.update(&mut self.charged_bytes, 0);
    }

    /// Reads once if flow control allows it. An error means that the connection must close at once.
    pub(super) fn read(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut BoxStream,
        node: &Node,
        session: &Session,
        output: &Output,
        pipeline: &Pipeline,
    ) -> io::Result<Received> {
        if self.flow.rejected && self.flow.is_stalled_for(CLOSE_AFTER, cx) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        if self.is_overdraft_recalled(cx, node) {
            tracing::warn!(
                client = %session.client.addr,
                input_bytes = self.buffered_bytes(),
                "closing client connection: after a stall, its input exceeds the buffer limits and does not run \
                 (client-query-buffer-limit, maxmemory)"
            );
            self.reject_pipeline();
            return Ok(Received::Rejected(PIPELINE_TOO_LONG));
        }
        if self.has_ended || session.closing && output.len() == 0 {
            return Ok(Received::Nothing);
        }
        let was_empty = std::mem::take(&mut self.is_socket_empty);
        let has_room = self.needs_bytes || self.buffer.len() < READ_AHEAD_BYTES;
        let read = if session.closing {
            // Discard the input, because the client may not read its last replies until it has finished sending.
            poll_chunk(stream, cx, |_| {})
        } else if has_room && self.flow.queue.is_empty() {
            self.poll_buffer(stream, cx)
        } else if self.may_queue(cx, node, session, output, pipeline)? {
            self.poll_queue(stream, cx)
        } else if self.flow.rejected {
            return Ok(Received::Rejected(PIPELINE_TOO_LONG));
        } else {
            return Ok(Received::Nothing);
        };
        let Poll::Ready(bytes) = read? else {
            // A read is also pending when the task has to yield.
            if was_empty || tokio::task::coop::has_budget_remaining() {
                self.is_socket_empty = true;
                self.bytes_before_failure = self.bytes_before_failure.min(self.received_bytes);
            }
            return Ok(Received::Nothing);
        };
        if bytes == 0 && was_empty {
            note_timeout(node, session, pipeline);
        }
        self.received_bytes += bytes as u64;
        Ok(self.on_received(node, session, bytes))
    }

    /// Reads once, past the read-ahead. The caller must check [`Input::is_full`] first.
    pub(super) fn read_ahead(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut BoxStream,
        node: &Node,
        session: &Session,
    ) -> io::Result<Received> {
        if self.has_ended {
            return Ok(Received::End);
        }
        self.is_socket_empty = false;
        let read =
            if self.has_unexecuted() { self.poll_queue(stream, cx) } else { self.poll_buffer(stream, cx) };
        let Poll::Ready(bytes) = read? else { return Ok(Received::Nothing) };
        self.received_bytes += bytes as u64;
        Ok(self.on_received(node, session, bytes))
    }

    /// Whether no more input may be read ahead.
    pub(super) fn is_full(&self, node: &Node) -> bool {
        let bytes = self.buffered_bytes();
        let within_limit = !self.before_login && bytes < node.settings.client_query_buffer_limit.size();
        let within_overdraft =
            self.flow.overdraft.as_ref().is_some_and(|overdraft| bytes < overdraft.bytes_max);
        bytes >= shrunk(QUEUE_BYTES_MIN) && !within_overdraft && !(within_limit && node_has_room(node))
    }

    /// Obtains the right to read all input that may wait in the network, whatever the limits. Returns `false` if there is no
    /// room for that. `turn` holds the wait between calls.
    pub(super) fn poll_overdraft(
        &mut self,
        cx: &mut Context<'_>,
        node: &Node,
        socket_bytes: usize,
        turn: &mut Option<BoxFuture<'static, Overdraft>>,
    ) -> Poll<bool> {
        if self.before_login {
            return Poll::Ready(false);
        }
        if let Some(held) = &mut self.flow.overdraft {
            return Poll::Ready(node.clients.overdrafts.extend(held));
        }
        let turn =
            turn.get_or_insert_with(|| node.clients.overdrafts.wait(self.buffered_bytes() + socket_bytes));
        self.flow.overdraft = Some(ready!(turn.as_mut().poll(cx)));
        Poll::Ready(true)
    }

    fn is_overdraft_recalled(&mut self, cx: &mut Context<'_>, node: &Node) -> bool {
        // A large command makes progress as it moves to the decoder's buffer.
        let dequeued_bytes = self.received_bytes - self.flow.queue_bytes as u64;
        self.flow
            .overdraft
            .as_mut()
            .is_some_and(|held| node.clients.overdrafts.recalls(held, dequeued_bytes, cx))
    }

    /// Passes the overdraft on if nothing is queued. Otherwise its holder gets a new period in which to make progress.
    pub(super) fn release_overdraft(&mut self) {
        self.flow.overdraft.take_if(|_| self.flow.queue.is_empty());
        self.flow.overdraft.iter_mut().for_each(Overdraft::restart_period);
    }

    /// Drops the input that has not been executed, and returns whether there was any.
    pub(super) fn discard(&mut self) -> bool {
        let had_input = self.has_unexecuted();
        in_place(|| self.flow = Flow::default());
        self.buffer.clear();
        self.needs_bytes = true;
        had_input
    }

    fn on_received(&mut self, node: &Node, session: &Session, bytes: usize) -> Received {
        if bytes == 0 {
            self.has_ended = true;
            return Received::End;
        }
        if std::mem::take(&mut self.is_first_read) && self.is_unexpected_tls(session) {
            tracing::warn!(client = %session.client.addr, "closing client connection: received a TLS handshake on a plaintext port");
            self.buffer.clear();
            return Received::Rejected("ERR this port does not speak TLS");
        }
        self.needs_bytes = false;
        if self.flow.stall.is_some() && !session.closing {
            self.flow.credit_bytes += bytes;
        }
        node.metrics.input_bytes.add(bytes as u64);
        let now = node.env.clock.mono();
        session.client.update(|state| state.active = now);
        Received::Bytes
    }

    fn is_unexpected_tls(&self, session: &Session) -> bool {
        session.client.kind != Kind::Tls && self.buffer.first() == Some(&weir_tls::FIRST_BYTE)
    }

    /// Whether to read past the read-ahead. That is done for a client that has stopped reading. It is also done behind a
    /// blocking command and behind a forwarded one that is overdue, where only reading reveals a disconnect. Rejects the
    /// pipeline of a stalled client whose buffers are full.
    fn may_queue(
        &mut self,
        cx: &mut Context<'_>,
        node: &Node,
        session: &Session,
        output: &Output,
        pipeline: &Pipeline,
    ) -> io::Result<bool> {
        let bytes = self.buffered_bytes();
        let within_limit = !self.before_login && bytes < node.settings.client_query_buffer_limit.size();
        let fits = within_limit && (bytes < shrunk(QUEUE_BYTES_MIN) || node_has_room(node));
        if !self.has_output_room(node, output) {
            if fits {
                return Ok(self.flow.is_stalled_for(STALLED_AFTER, cx));
            }
            if self.flow.is_stalled_for(REJECT_AFTER, cx) {
                mark!("client sends without reading");
                tracing::warn!(
                    client = %session.client.addr,
                    input_bytes = bytes,
                    output_bytes = output.len(),
                    "closing client connection: it keeps sending without reading its replies \
                     (client-query-buffer-limit)"
                );
                self.reject_pipeline();
            }
            return Ok(false);
        }
        let blocked = pipeline.has_blocking();
        // Once the budget is exhausted the connection stops reading, so it would never notice a disconnect and free its
        // buffers. Close it if they are large.
        if blocked && (!within_limit || !fits && bytes > shrunk(BLOCKED_BYTES_MAX)) {
            mark!("too much input behind a blocked command");
            tracing::warn!(
                client = %session.client.addr,
                bytes,
                "closing client connection: too much input after a blocked command \
                 (client-query-buffer-limit, maxmemory)"
            );
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        let may_watch = session.forwards && node.clients.memory.used() < shrunk(OVERDUE_BYTES_MAX);
        Ok(fits && (blocked || may_watch && self.flow.is_overdue(pipeline, cx)))
    }

    fn reject_pipeline(&mut self) {
        // Freeing a long queue takes time.
        in_place(|| self.flow = Flow { rejected: true, ..Flow::default() });
        self.buffer.clear();
    }

    /// Reads into the decoder's buffer.
    fn poll_buffer(&mut self, stream: &mut BoxStream, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.buffer.is_empty() {
            return poll_chunk(stream, cx, |chunk| self.buffer.extend_from_slice(chunk));
        }
        let missing = self.decoder.missing(self.buffer.len());
        self.reserve(missing.clamp(READ_BYTES, READ_AHEAD_BYTES));
        pin!(stream.read_buf(&mut self.buffer)).poll(cx)
    }

    /// Reads into the queue that follows the decoder's buffer.
    fn poll_queue(&mut self, stream: &mut BoxStream, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let flow = &mut self.flow;
        poll_chunk(stream, cx, |chunk| {
            if !chunk.is_empty() {
                flow.queue_bytes += chunk.len();
                flow.queue.push_back(Bytes::copy_from_slice(chunk));
            }
        })
    }

    /// Moves one chunk of queued input to the decoder's buffer. Returns `false` if the queue is empty.
    fn refill(&mut self) -> bool {
        let Some(chunk) = self.flow.queue.pop_front() else { return false };
        self.flow.queue_bytes -= chunk.len();
        if self.flow.queue.is_empty() {
            self.flow.queue = VecDeque::new();
            self.release_overdraft();
        }
        self.reserve(chunk.len());
        self.buffer.extend_from_slice(&chunk);
        true
    }

    fn reserve(&mut self, bytes: usize) {
        let len = self.buffer.len();
        match len > GROW_INLINE_BYTES_MAX && self.buffer.capacity() - len < bytes {
            true => in_place(|| self.buffer.reserve(bytes)),
            false => self.buffer.reserve(bytes),
        }
    }
}

/// Records whether a client that has just closed its connection did so because it has waited too long for a reply.
fn note_timeout(node: &Node, session: &Session, pipeline: &Pipeline) {
    let idle = node.env.clock.mono().saturating_sub(session.client.state().active);
    if idle >= END_FOLLOWS_WITHIN {
        // Without a command in flight, the last one may be waiting to start.
        let started = pipeline.iter().next().map_or_else(|| Instant::now() - idle, |call| call.info.started);
        session.client.patience.note_close(started);
    }
}

/// Drains input that will not be executed. Closing with unread input resets the connection, and the client could
/// lose its last reply.
pub(super) fn discard_unread(stream: &mut BoxStream, cx: &mut Context<'_>) {
    let mut left = READ_AHEAD_BYTES;
    while left > 0 {
        match poll_chunk(stream, cx, |_| {}) {
            Poll::Ready(Ok(n)) if n > 0 => left = left.saturating_sub(n),
            _ => break,
        }
    }
}

fn node_has_room(node: &Node) -> bool {
    node.clients.memory.available(&node.settings) > 0
}

fn limits(settings: &Settings) -> Limits {
    Limits {
        bulk_bytes_max: settings.proto_max_bulk_len.size(),
        args_max: settings.proto_max_args.size(),
        frame_bytes_max: settings.client_query_buffer_limit.size(),
        ..Limits::default()
    }
}

/// Reads into a buffer on the stack, so that a connection needs no heap buffer while it waits for input.
fn poll_chunk(
    stream: &mut BoxStream,
    cx: &mut Context<'_>,
    consume: impl FnOnce(&[u8]),
) -> Poll<io::Result<usize>> {
    let mut bytes = [const { MaybeUninit::uninit() }; READ_BYTES];
    let mut buf = ReadBuf::uninit(&mut bytes);
    ready!(Pin::new(stream).poll_read(cx, &mut buf))?;
    consume(buf.filled());
    Poll::Ready(Ok(buf.filled().len()))
}
