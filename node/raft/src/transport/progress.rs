//! Progress frames, with which the receiver of a large message shows that its bytes are still arriving.
//!
//! A sender cannot see through socket buffers and proxies, and its pings queue behind the message. Without these frames,
//! it could not distinguish a slow connection from a dead one. A progress frame is an empty HTTP/2 extension frame, which
//! releases up to 0.1.3 ignore (RFC 9113, section 5.5). `h2` has no API for such frames, so both sides wrap its stream.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use weir_auth::BoxIo;
use weir_env::time::Instant;

use crate::transport::latency::Path;
use crate::transport::line::Line;

const HEADER_BYTES: usize = 9;
/// Length 0, type 0xf7, no flags, stream 0. Part of the protocol.
const FRAME: [u8; HEADER_BYTES] = [0, 0, 0, 0xf7, 0, 0, 0, 0, 0];
/// One frame is sent in each period of this length in which [`PERIOD_BYTES_MIN`] arrive.
const PERIOD: Duration = Duration::from_millis(250);
/// More than pings amount to, and less than the slowest supported link carries.
const PERIOD_BYTES_MIN: usize = 1 << 10;

/// The stream below HTTP/2, which sends progress frames on an inbound connection and observes them on an outbound one.
pub(crate) struct ProgressIo {
    io: BoxIo,
    side: Side,
    /// Whether the next flush sends a frame.
    is_due: bool,
    /// The rest of the frame that is being written.
    unsent: &'static [u8],
}

enum Side {
    Inbound(Meter),
    Outbound(Scanner),
}

impl ProgressIo {
    /// The first frame directly follows the server's SETTINGS, and announces that this node sends such frames.
    pub(crate) fn inbound(io: BoxIo) -> Self {
        let meter = Meter { period_end: Instant::now(), bytes: 0 };
        Self { io, side: Side::Inbound(meter), is_due: true, unsent: &[] }
    }

    pub(crate) fn outbound(io: BoxIo, path: Arc<Path>, line: Line) -> Self {
        let scanner =
            Scanner { path, line, has_reported: false, frames: 0, header: Vec::new(), payload_left: 0 };
        Self { io, side: Side::Outbound(scanner), is_due: false, unsent: &[] }
    }

    fn poll_unsent(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.io).poll_write(cx, self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.unsent = &self.unsent[written..],
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for ProgressIo {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (this, start) = (self.get_mut(), out.filled().len());
        ready!(Pin::new(&mut this.io).poll_read(cx, out))?;
        let received = &out.filled()[start..];
        match &mut this.side {
            Side::Inbound(meter) => this.is_due |= meter.add(received.len()),
            Side::Outbound(scanner) => scanner.scan(received),
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ProgressIo {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_unsent(cx))?;
        Pin::new(&mut self.io).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_unsent(cx))?;
        Pin::new(&mut self.io).poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    /// `h2` flushes only between frames, and does so whenever it has been woken and has read all available input.
    ///
    /// A flush that must wait is therefore reported as done, and continues at the next wake-up. Otherwise, above a layer
    /// that buffers, `h2` would put off a ping for as long as it has data to send, and it reads nothing until then.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.is_due) && self.unsent.is_empty() {
            self.unsent = &FRAME;
        }
        if self.poll_unsent(cx)?.is_ready() {
            let _ = Pin::new(&mut self.io).poll_flush(cx)?;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// Counts the bytes that have arrived in the current period.
struct Meter {
    period_end: Instant,
    bytes: usize,
}

impl Meter {
    /// Returns whether these bytes make a progress frame due.
    fn add(&mut self, bytes: usize) -> bool {
        let now = Instant::now();
        if now >= self.period_end {
            *self = Self { period_end: now + PERIOD, bytes: 0 };
        }
        let was_reported = self.bytes >= PERIOD_BYTES_MIN;
        self.bytes += bytes;
        !was_reported && self.bytes >= PERIOD_BYTES_MIN
    }
}

/// Finds the progress frames among a server's frames, and records them in the path.
struct Scanner {
    path: Arc<Path>,
    line: Line,
    /// Whether a progress frame has followed the one that announces them.
    has_reported: bool,
    frames: u64,
    /// The part of the next frame's header that has arrived.
    header: Vec<u8>,
    payload_left: usize,
}

impl Scanner {
    fn scan(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let skipped = self.payload_left.min(bytes.len());
            self.payload_left -= skipped;
            let end = bytes.len().min(skipped + HEADER_BYTES - self.header.len());
            self.header.extend_from_slice(&bytes[skipped..end]);
            bytes = &bytes[end..];
            if self.header.len() == HEADER_BYTES {
                self.begin_frame();
            }
        }
    }

    fn begin_frame(&mut self) {
        let is_progress = self.header == FRAME;
        self.payload_left = u32::from_be_bytes([0, self.header[0], self.header[1], self.header[2]]) as usize;
        self.header.clear();
        self.frames += 1;
        if self.frames == 2 {
            // Each connection decides again, because the peer may have been rolled back to an older release.
            self.path.set_reports_progress(is_progress);
        } else if is_progress {
            if self.line == Line::Bulk {
                self.path.entries_arrived();
            }
            // Small calls, and the headers on a new connection, also cross a link that loses all full-sized packets.
            if std::mem::replace(&mut self.has_reported, true) && self.line != Line::Urgent {
                self.path.backlog_moved();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use weir_env::time::sleep;

    use super::*;

    /// An ordinary frame whose payload looks like a progress frame.
    fn other_frame() -> Vec<u8> {
        [[0, 0, 9, 0, 0, 0, 0, 0, 1], FRAME].concat()
    }

    /// Sends `bytes` and flushes them, and returns the next `expected` bytes that arrive.
    async fn pass(
        from: &mut (impl AsyncWrite + Unpin),
        to: &mut ProgressIo,
        bytes: &[u8],
        expected: usize,
    ) -> Vec<u8> {
        let mut received = vec![0; expected];
        let send = async {
            from.write_all(bytes).await?;
            // Like `h2`, flush at every wake-up.
            std::future::poll_fn(|cx| {
                let _ = Pin::new(&mut *from).poll_flush(cx)?;
                Poll::Pending
            })
            .await
        };
        let passed = tokio::select! {
            biased;
            failed = send => failed,
            read = to.read_exact(&mut received) => read,
        };
        passed.unwrap();
        received
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_gets_more_time_only_while_entries_arrive() {
        // A small buffer splits every frame.
        let ((near, far), path) = (duplex(4), Path::new("2".into(), Arc::default()));
        let mut client = ProgressIo::outbound(Box::new(near), path.clone(), Line::Bulk);
        let mut server = ProgressIo::inbound(Box::new(far));
        let (_sending, reported) = (path.sending(1 << 20), [other_frame(), FRAME.to_vec()].concat());
        assert_eq!(pass(&mut server, &mut client, &other_frame(), reported.len()).await, reported);
        assert!(path.reports_progress());

        for (bytes, is_progress) in [(1000, false), (1000, false), (5000, true), (17, false)] {
            sleep(Duration::from_secs(2)).await;
            pass(&mut client, &mut server, &vec![0; bytes], bytes).await;
            let expected = if is_progress { reported.clone() } else { other_frame() };
            assert_eq!(pass(&mut server, &mut client, &other_frame(), expected.len()).await, expected);
            assert_eq!(path.moving_backlog() > Duration::ZERO, is_progress);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn small_calls_and_a_new_connection_do_not_show_that_a_backlog_moves() {
        for (line, reports, is_moving) in
            [(Line::Urgent, 3, false), (Line::Work, 1, false), (Line::Work, 2, true)]
        {
            let ((near, mut server), path) = (duplex(4), Path::new("2".into(), Arc::default()));
            let mut client = ProgressIo::outbound(Box::new(near), path.clone(), line);
            let _sending = path.sending(1 << 20);
            sleep(Duration::from_secs(2)).await;
            let frames = [other_frame(), FRAME.repeat(1 + reports)].concat();
            pass(&mut server, &mut client, &frames, frames.len()).await;
            assert_eq!(path.reply_slack() > Duration::ZERO, is_moving, "{line:?}, {reports}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_was_rolled_back_is_not_expected_to_report() {
        let ((near, mut server), path) = (duplex(4), Path::new("2".into(), Arc::default()));
        path.set_reports_progress(true);
        let mut client = ProgressIo::outbound(Box::new(near), path.clone(), Line::Bulk);
        let (_sending, frames) = (path.sending(1 << 20), other_frame().repeat(2));
        pass(&mut server, &mut client, &frames, frames.len()).await;
        sleep(Duration::from_secs(10)).await;
        assert!(!path.reports_progress());
        assert!(path.moving_backlog() > Duration::ZERO);
    }
}
