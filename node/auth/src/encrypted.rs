//! A byte stream over Noise transport messages. Each record is a big-endian `u16` length and one message.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use snow::TransportState;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::wire::BoxIo;

const LENGTH_BYTES: usize = 2;
const TAG_BYTES: usize = 16;
/// Fits a full HTTP/2 data frame and the small frames before it. Larger records would hide progress on a slow link.
const PLAINTEXT_BYTES_MAX: usize = 17 << 10;
const MESSAGE_BYTES_MAX: usize = PLAINTEXT_BYTES_MAX + TAG_BYTES;
const RECORD_BYTES_MAX: usize = LENGTH_BYTES + MESSAGE_BYTES_MAX;
/// Both sides derive a new key after this many records, far below the usage limit of AES-GCM.
pub(crate) const RECORDS_PER_KEY: u64 = 1 << 16;

/// An encrypted connection. A read fails if a record was altered, repeated or reordered. Writes need a flush.
///
/// The end of the stream is not authenticated, so the protocol above must frame its messages.
pub struct Encrypted {
    io: BoxIo,
    noise: Box<TransportState>,
    received: Buffer,
    decrypted: Buffer,
    gathered: Vec<u8>,
    unsent: Buffer,
}

struct Buffer {
    bytes: Box<[u8]>,
    start: usize,
    end: usize,
}

impl Buffer {
    fn new(capacity: usize) -> Self {
        Self { bytes: vec![0; capacity].into(), start: 0, end: 0 }
    }

    fn pending(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    fn reset(&mut self, length: usize) {
        (self.start, self.end) = (0, length);
    }
}

impl Encrypted {
    pub(crate) fn new(io: BoxIo, noise: TransportState) -> Self {
        Self {
            io,
            noise: Box::new(noise),
            received: Buffer::new(4 * RECORD_BYTES_MAX),
            // With room for the tag, snow decrypts without allocating.
            decrypted: Buffer::new(MESSAGE_BYTES_MAX),
            gathered: Vec::new(),
            unsent: Buffer::new(RECORD_BYTES_MAX),
        }
    }

    /// Returns `false` if the next record has not fully arrived.
    fn decrypt_record(&mut self) -> io::Result<bool> {
        let invalid = || io::Error::new(io::ErrorKind::InvalidData, "a peer message failed authentication");
        let Some((length, rest)) = self.received.pending().split_first_chunk() else { return Ok(false) };
        let length = usize::from(u16::from_be_bytes(*length));
        if length > MESSAGE_BYTES_MAX {
            return Err(invalid());
        }
        let Some(message) = rest.get(..length) else { return Ok(false) };
        let decrypted = self.noise.read_message(message, &mut self.decrypted.bytes).map_err(|_| invalid())?;
        self.decrypted.reset(decrypted);
        self.received.start += LENGTH_BYTES + length;
        if self.noise.receiving_nonce().is_multiple_of(RECORDS_PER_KEY) {
            self.noise.rekey_incoming();
        }
        Ok(true)
    }

    fn encrypt_record(&mut self) -> io::Result<()> {
        let (prefix, message) = self.unsent.bytes.split_at_mut(LENGTH_BYTES);
        let length =
            self.noise.write_message(&self.gathered, message).map_err(|e| io::Error::other(e.to_string()))?;
        prefix.copy_from_slice(&(length as u16).to_be_bytes());
        self.unsent.reset(LENGTH_BYTES + length);
        if self.noise.sending_nonce().is_multiple_of(RECORDS_PER_KEY) {
            self.noise.rekey_outgoing();
        }
        Ok(())
    }

    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let received = &mut self.received;
        if received.start > 0 {
            received.bytes.copy_within(received.start..received.end, 0);
            received.reset(received.end - received.start);
        }
        let mut free = ReadBuf::new(&mut received.bytes[received.end..]);
        ready!(Pin::new(&mut self.io).poll_read(cx, &mut free))?;
        received.end += free.filled().len();
        Poll::Ready(Ok(free.filled().len()))
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.pending().is_empty() {
            match ready!(Pin::new(&mut self.io).poll_write(cx, self.unsent.pending()))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.unsent.start += written,
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Encrypted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.decrypted.pending().is_empty() {
            if !self.decrypt_record()? && ready!(self.poll_receive(cx))? == 0 {
                let truncated = !self.received.pending().is_empty();
                return Poll::Ready(if truncated {
                    Err(io::ErrorKind::UnexpectedEof.into())
                } else {
                    Ok(())
                });
            }
        }
        let length = out.remaining().min(self.decrypted.pending().len());
        out.put_slice(&self.decrypted.pending()[..length]);
        self.decrypted.start += length;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Encrypted {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_send(cx))?;
        self.gathered.clear();
        for part in parts {
            let length = part.len().min(PLAINTEXT_BYTES_MAX - self.gathered.len());
            self.gathered.extend_from_slice(&part[..length]);
        }
        self.encrypt_record()?;
        Poll::Ready(Ok(self.gathered.len()))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
