//! Encoded replies that wait for the socket.
//!
//! Large values are queued by reference, so a value sent to a thousand clients is in memory once.

use super::OUTPUT_PAUSE_BYTES;
use bytes::{Buf, Bytes};
use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::AsyncWrite;
use weir_command::reply;
use weir_env::BoxStream;
use weir_resp::Proto;
use weir_stream::Reply;

/// Capacity that an idle connection keeps for its next reply.
const IDLE_BYTES: usize = 1024;
/// The most output written in one round of the loop, so that a fast reader of a large reply cannot monopolize the thread.
const SEND_BYTES_MAX: usize = 256 * 1024;

/// The output buffer of one connection.
#[derive(Default)]
pub(super) struct Output {
    /// Large values and the encoded bytes between them. They are sent before `tail`, and none is empty.
    chunks: VecDeque<Bytes>,
    chunk_bytes: usize,
    /// The buffer that new replies are encoded into.
    tail: Vec<u8>,
    /// How many bytes of `tail` have been sent.
    tail_sent: usize,
    /// Written bytes may still be buffered inside the stream, for example by TLS.
    unflushed: bool,
}

impl Output {
    /// The number of unsent bytes.
    pub(super) fn len(&self) -> usize {
        self.chunk_bytes + self.tail.len() - self.tail_sent
    }

    /// Whether all output has been written and flushed.
    pub(super) fn is_flushed(&self) -> bool {
        self.len() == 0 && !self.unflushed
    }

    pub(super) fn push(&mut self, reply: &Reply, proto: Proto) {
        let Self { chunks, chunk_bytes, tail, tail_sent, .. } = self;
        reply::encode_chunked(reply, proto, tail, &mut |encoded, value| {
            let encoded = Bytes::from(encoded).slice(std::mem::take(tail_sent)..);
            *chunk_bytes += encoded.len() + value.len();
            chunks.extend([encoded, value].into_iter().filter(|chunk| !chunk.is_empty()));
        });
    }

    /// Writes as much as `stream` accepts, and calls `on_sent` with the size of each write. Returns whether it wrote anything.
    pub(super) fn send(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut BoxStream,
        mut on_sent: impl FnMut(usize),
    ) -> io::Result<bool> {
        let mut sent = 0;
        while self.len() > 0 && sent < SEND_BYTES_MAX {
            let front = self.front();
            match Pin::new(&mut *stream).poll_write(cx, &front[..front.len().min(SEND_BYTES_MAX)])? {
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(bytes) => {
                    self.advance(bytes);
                    self.unflushed = true;
                    on_sent(bytes);
                    sent += bytes;
                }
                Poll::Pending => break,
            }
        }
        if self.unflushed && self.len() == 0 {
            self.unflushed = Pin::new(stream).poll_flush(cx)?.is_pending();
        }
        Ok(sent > 0)
    }

    /// The bytes to send next.
    fn front(&self) -> &[u8] {
        self.chunks.front().map_or_else(|| &self.tail[self.tail_sent..], Buf::chunk)
    }

    /// Removes `sent` bytes of [`Output::front`].
    fn advance(&mut self, sent: usize) {
        if let Some(chunk) = self.chunks.front_mut() {
            chunk.advance(sent);
            self.chunk_bytes -= sent;
            if chunk.is_empty() {
                self.chunks.pop_front();
            }
            return;
        }
        self.tail_sent += sent;
        if self.tail_sent == self.tail.len() {
            self.tail_sent = 0;
            self.tail.clear();
            self.tail.shrink_to(OUTPUT_PAUSE_BYTES);
        }
    }

    /// Frees spare capacity.
    pub(super) fn shrink(&mut self) {
        self.tail.shrink_to(IDLE_BYTES);
        self.chunks.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_stream::{Entries, EntryId};

    #[test]
    fn partial_writes_yield_the_same_bytes_as_one_buffer() {
        let large: Bytes = (0..300_000u32).map(|n| (n % 251) as u8).collect();
        let mut entries = Entries::new();
        entries.push(EntryId::new(1, 1), [&b"f"[..], &large].into_iter());
        let mut entries = Reply::Entries(entries);
        entries.share();
        let numbers = Reply::Array((0..100_000).map(Reply::Int).collect());
        let replies = [Reply::Ok, Reply::Bulk(large), Reply::Int(7), entries, numbers, Reply::Ok];
        for write_bytes in [3, 70_000, usize::MAX] {
            let (mut output, mut sent, mut expected) = (Output::default(), Vec::new(), Vec::new());
            let mut write = |output: &mut Output| {
                let count = output.front().len().min(write_bytes);
                sent.extend_from_slice(&output.front()[..count]);
                output.advance(count);
            };
            for reply in &replies {
                reply::encode(reply, Proto::Resp2, &mut expected);
                output.push(reply, Proto::Resp2);
                write(&mut output);
            }
            while output.len() > 0 {
                write(&mut output);
            }
            assert!(sent == expected, "writes of {write_bytes} bytes");
        }
    }
}
