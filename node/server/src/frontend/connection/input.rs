//! Reading from the socket, and flow control.
//!
//! Normally a connection reads [`READ_AHEAD_BYTES`] ahead and then lets TCP hold the client back. That would deadlock a
//! client that sends a whole pipeline before it reads. So when the client has stopped reading and is still sending, the
//! connection keeps reading. It buffers replies while they are smaller than the commands that caused them, and
//! unexecuted commands otherwise. If the limits are reached too, it discards the rest of the input, sends the replies it
//! has and an error, and closes.

use super::{Connection, OUTPUT_PAUSE_BYTES, READ_AHEAD_BYTES};
use crate::client::Kind;
use bytes::Bytes;
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};
use weir_command::error;
use weir_env::time::{Instant, Sleep, sleep_until};
use weir_env::{BoxStream, in_place};

/// Size of a read through the stack.
const READ_BYTES: usize = 16 * 1024;
/// Input that a connection may queue even when other connections have used up the node's budget.
const QUEUE_BYTES_MIN: usize = 1 << 20;
/// With more input than this behind a blocking command, an exhausted budget closes the connection.
const BLOCKED_BYTES_MAX: usize = 64 << 20;
/// Growing a larger buffer may copy for milliseconds.
const GROW_INLINE_BYTES_MAX: usize = 1 << 20;
/// A client that accepts no output for this long has stopped reading.
const STALLED_AFTER: Duration = Duration::from_millis(100);
/// With full buffers, the rest of its pipeline is rejected after this long.
const REJECT_AFTER: Duration = Duration::from_secs(5);
/// A rejected client that neither reads nor disconnects is closed after this long.
const CLOSE_AFTER: Duration = Duration::from_secs(30);

const PIPELINE_TOO_LONG: &str = "ERR pipeline too long: this command and all later ones were not executed; read \
                                 replies while sending, or raise client-query-buffer-limit (and maxmemory, if set)";

/// Flow control state of one connection.
#[derive(Default)]
pub(super) struct Flow {
    /// Input that follows the decoder's buffer. Chunks, so that it never has to be moved as it grows.
    queue: VecDeque<Bytes>,
    queue_bytes: usize,
    /// Input received while the client was not reading; as much output may be buffered.
    credit_bytes: usize,
    /// Since when the connection has been waiting for the client to read.
    stall: Option<(Instant, Pin<Box<Sleep>>)>,
    rejected: bool,
    /// This connection's share of the node's budget.
    pub(super) charged_bytes: usize,
}

impl Flow {
    pub(super) fn on_sent(&mut self, bytes: usize) {
        self.stall = None;
        self.credit_bytes = self.credit_bytes.saturating_sub(bytes);
    }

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
}

impl Connection {
    /// Whether another reply may be encoded.
    pub(super) fn has_output_room(&self) -> bool {
        let unsent = self.output.len();
        unsent < OUTPUT_PAUSE_BYTES
            || self.flow.stall.is_some()
                && unsent < self.flow.credit_bytes.min(self.node.settings.client_output_buffer_limit.size())
                && self.node_has_room()
    }

    fn node_has_room(&self) -> bool {
        self.node.clients.memory.available(&self.node.settings) > 0
    }

    /// Charges unusually large buffers to the node's budget.
    pub(super) fn charge_buffers(&mut self) {
        let bytes = self.flow.queue_bytes + self.output.len().saturating_sub(OUTPUT_PAUSE_BYTES);
        self.node.clients.memory.update(&mut self.flow.charged_bytes, bytes);
    }

    /// Moves queued input to the decoder; false if there is none.
    pub(super) fn refill(&mut self) -> bool {
        let Some(chunk) = self.flow.queue.pop_front() else { return false };
        self.flow.queue_bytes -= chunk.len();
        if self.flow.queue.is_empty() {
            self.flow.queue = VecDeque::new();
        }
        self.reserve_input(chunk.len());
        self.input.extend_from_slice(&chunk);
        true
    }

    fn reserve_input(&mut self, bytes: usize) {
        let len = self.input.len();
        match len > GROW_INLINE_BYTES_MAX && self.input.capacity() - len < bytes {
            true => in_place(|| self.input.reserve(bytes)),
            false => self.input.reserve(bytes),
        }
    }

    /// Reads once if flow control allows it, and returns whether anything changed. An error closes the connection.
    pub(super) fn read(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        if self.flow.rejected && self.flow.is_stalled_for(CLOSE_AFTER, cx) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        if self.input_ended || self.session.closing && self.output.len() == 0 {
            return Ok(false);
        }
        let has_room = self.starved || self.input.len() < READ_AHEAD_BYTES;
        let read = if self.session.closing {
            // The client may not read its last replies before it has finished sending.
            poll_chunk(&mut self.stream, cx, |_| {})
        } else if has_room && self.flow.queue.is_empty() {
            self.poll_read(cx)
        } else if self.may_queue(cx)? {
            let flow = &mut self.flow;
            poll_chunk(&mut self.stream, cx, |chunk| {
                flow.queue_bytes += chunk.len();
                flow.queue.push_back(Bytes::copy_from_slice(chunk));
            })
        } else {
            return Ok(self.flow.rejected);
        };
        let Poll::Ready(bytes) = read? else { return Ok(false) };
        self.on_received(bytes);
        Ok(true)
    }

    fn on_received(&mut self, bytes: usize) {
        if bytes == 0 {
            self.input_ended = true;
            return;
        }
        if std::mem::take(&mut self.fresh) && self.speaks_tls() {
            tracing::warn!(client = %self.session.client.addr, "closing client connection: received a TLS handshake on a plaintext port");
            self.input.clear();
            self.answer("unknown", error("ERR this port does not speak TLS"));
            self.session.closing = true;
            return;
        }
        self.starved = false;
        self.memory.expire();
        if self.flow.stall.is_some() && !self.session.closing {
            self.flow.credit_bytes += bytes;
        }
        self.node.metrics.input_bytes.add(bytes as u64);
        let now = self.node.env.clock.mono();
        self.session.client.update(|state| state.active = now);
    }

    fn speaks_tls(&self) -> bool {
        self.session.client.kind != Kind::Tls && self.input.first() == Some(&weir_tls::FIRST_BYTE)
    }

    /// Whether to read past the read-ahead: for a client that has stopped reading, and behind a blocking command, where
    /// only reading reveals a disconnect.
    fn may_queue(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let bytes = self.input.len() + self.flow.queue_bytes;
        let within_limit = !self.before_login && bytes < self.node.settings.client_query_buffer_limit.size();
        let fits = within_limit && (bytes < QUEUE_BYTES_MIN || self.node_has_room());
        if !self.has_output_room() {
            if fits {
                return Ok(self.flow.is_stalled_for(STALLED_AFTER, cx));
            }
            if self.flow.is_stalled_for(REJECT_AFTER, cx) {
                self.reject_pipeline(bytes);
            }
            return Ok(false);
        }
        let blocked = self.in_flight.iter().any(|call| call.about.waits);
        // A connection that holds much of an exhausted budget could not notice a disconnect, and would never return it.
        if blocked && (!within_limit || !fits && bytes > BLOCKED_BYTES_MAX) {
            tracing::warn!(
                client = %self.session.client.addr,
                bytes,
                "closing client connection: too much input after a blocked command \
                 (client-query-buffer-limit, maxmemory)"
            );
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        Ok(blocked && fits)
    }

    fn reject_pipeline(&mut self, input_bytes: usize) {
        tracing::warn!(
            client = %self.session.client.addr,
            input_bytes,
            output_bytes = self.output.len(),
            "closing client connection: it keeps sending without reading its replies \
             (client-query-buffer-limit)"
        );
        let rejected = Flow { rejected: true, charged_bytes: self.flow.charged_bytes, ..Flow::default() };
        in_place(|| self.flow = rejected);
        self.input.clear();
        self.held = None;
        self.answer("unknown", error(PIPELINE_TOO_LONG));
        self.session.closing = true;
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.input.is_empty() {
            return poll_chunk(&mut self.stream, cx, |chunk| self.input.extend_from_slice(chunk));
        }
        let missing = self.decoder.missing(self.input.len());
        self.reserve_input(missing.clamp(READ_BYTES, READ_AHEAD_BYTES));
        pin!(self.stream.read_buf(&mut self.input)).poll(cx)
    }

    /// Drains input that will not be executed. Closing with unread input resets the connection, and the client could
    /// lose its last reply.
    pub(super) fn discard_input(&mut self, cx: &mut Context<'_>) {
        let mut left = READ_AHEAD_BYTES;
        while self.session.closing && left > 0 {
            match poll_chunk(&mut self.stream, cx, |_| {}) {
                Poll::Ready(Ok(n)) if n > 0 => left = left.saturating_sub(n),
                _ => break,
            }
        }
    }
}

/// Reads through the stack, so that waiting for input takes no memory.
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
