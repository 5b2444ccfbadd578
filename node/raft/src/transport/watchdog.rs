//! Distinguishes a dead peer connection from a slow one by the bytes that arrive on it.
//!
//! HTTP/2 pings make an idle connection carry traffic, but their fixed timeout is not used: on a slow link a ping
//! queues behind megabytes of entries. In that case the receiver sends progress frames (`progress.rs`).

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http_body_util::BodyExt;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::body::Body;
use weir_env::BoxStream;
use weir_env::mark;
use weir_env::time::{Instant, Sleep, sleep};

use crate::transport::latency::{Local, Path, RECHECK, transfer_time, window_time};

/// The size of a full HTTP/2 data frame. Only large messages fill one.
const FRAME_BYTES: usize = 16 << 10;
/// Pings and other control frames are shorter than this.
const PACKET_BYTES: usize = 1 << 10;
/// A message that is still arriving after this long is evidence of a congested link.
pub(crate) const SLOW_MESSAGE: Duration = Duration::from_millis(50);
/// Silence up to this long is the gap between two pings.
const QUIET: Duration = Duration::from_millis(1200);

/// How long a connection has received nothing.
pub(crate) struct Silence {
    pub(crate) since: Instant,
    /// Excludes the time during which this process was stalled and sent no pings.
    pub(crate) length: Duration,
    /// How long the large writes on this connection may still take to arrive.
    pub(crate) draining: Duration,
}

/// What a connection reveals about the path to its peer.
pub(crate) enum Role {
    /// It carries small messages. If it is reset, the peer's other connections are probably dead too.
    Control(Arc<Path>),
    /// It carries large messages, so its writes show that the backlog is moving.
    Data(Arc<Path>),
    Inbound,
}

impl Drop for Role {
    fn drop(&mut self) {
        if let Role::Control(path) = self {
            path.closed.notify_one();
        }
    }
}

/// A connection that fails with `TimedOut` once `is_dead` says so, and passes no more bytes once `is_allowed`
/// returns false. Pings make an idle connection notice that too.
pub(crate) struct Watched<F> {
    stream: BoxStream,
    is_dead: F,
    is_allowed: Box<dyn Fn() -> bool + Send>,
    last_read: Arc<Mutex<Instant>>,
    role: Role,
    /// Checks made since the last read.
    checks: u32,
    drained_at: Instant,
    /// The path's backlog at the first of these checks, when a caller has just pinged. Later writes cannot delay the
    /// reply. If they counted, steady writes would keep a dead connection open.
    ahead_of_ping: Duration,
    timer: Pin<Box<Sleep>>,
}

impl<F: Fn(&Silence) -> bool + Unpin> Watched<F> {
    pub(crate) fn new(
        stream: BoxStream,
        last_read: Arc<Mutex<Instant>>,
        role: Role,
        is_dead: F,
        is_allowed: impl Fn() -> bool + Send + 'static,
    ) -> Self {
        let now = Instant::now();
        *last_read.lock() = now;
        Self {
            stream,
            is_dead,
            is_allowed: Box::new(is_allowed),
            last_read,
            role,
            checks: 0,
            drained_at: now,
            ahead_of_ping: Duration::ZERO,
            timer: Box::pin(sleep(QUIET)),
        }
    }

    pub(crate) fn get_ref(&self) -> &BoxStream {
        &self.stream
    }

    fn check_allowed(&self) -> io::Result<()> {
        if (self.is_allowed)() {
            return Ok(());
        }
        Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the connection is no longer authorized"))
    }

    fn poll_dead(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        loop {
            ready!(self.timer.as_mut().poll(cx));
            let (now, since) = (Instant::now(), *self.last_read.lock());
            if now < since + QUIET {
                self.timer.as_mut().reset(since + QUIET);
                continue;
            }
            let length = QUIET + RECHECK * self.checks;
            let draining = match &self.role {
                Role::Data(path) => {
                    if self.checks == 0 {
                        self.ahead_of_ping = path.backlog().min(window_time());
                    }
                    self.ahead_of_ping
                }
                Role::Control(_) | Role::Inbound => self.drained_at.saturating_duration_since(since),
            };
            if (self.is_dead)(&Silence { since, length, draining }) {
                let cause = format!("nothing received for {} ms", (now - since).as_millis());
                return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, cause));
            }
            self.checks += 1;
            self.timer.as_mut().reset(now + RECHECK);
        }
    }

    fn wrote(&mut self, cx: &mut Context<'_>, result: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        match result {
            // HTTP/2 stops reading while it cannot write a control frame.
            Poll::Pending => return self.poll_dead(cx).map(Err),
            Poll::Ready(Ok(bytes)) if bytes >= PACKET_BYTES => {
                let now = Instant::now();
                if let Role::Data(path) = &self.role {
                    path.wrote(now);
                }
                self.drained_at = (self.drained_at.max(now) + transfer_time(bytes)).min(now + window_time());
            }
            Poll::Ready(Ok(_)) => {}
            Poll::Ready(Err(_)) => self.failed(),
        }
        result
    }

    fn failed(&self) {
        if let Role::Control(path) = &self.role {
            path.lost();
        }
    }
}

impl<F: Fn(&Silence) -> bool + Unpin> AsyncRead for Watched<F> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_allowed()?;
        let read = Pin::new(&mut self.stream).poll_read(cx, out);
        match read {
            Poll::Pending => return self.poll_dead(cx).map(Err),
            Poll::Ready(Err(_)) => self.failed(),
            Poll::Ready(Ok(())) => {}
        }
        *self.last_read.lock() = Instant::now();
        self.checks = 0;
        read
    }
}

impl<F: Fn(&Silence) -> bool + Unpin> AsyncWrite for Watched<F> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.check_allowed()?;
        let result = Pin::new(&mut self.stream).poll_write(cx, data);
        self.wrote(cx, result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_allowed()?;
        let result = Pin::new(&mut self.stream).poll_write_vectored(cx, data);
        self.wrote(cx, result)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match Pin::new(&mut self.stream).poll_flush(cx) {
            Poll::Pending => self.poll_dead(cx).map(Err),
            flushed => flushed,
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match Pin::new(&mut self.stream).poll_shutdown(cx) {
            Poll::Pending => self.poll_dead(cx).map(Err),
            closed => closed,
        }
    }
}

/// Reports congestion to `local` while a message of `body` is arriving slowly.
pub(crate) fn metered(body: Body, local: Arc<Local>) -> Body {
    let mut message_began = None;
    Body::new(body.map_frame(move |frame| {
        if frame.data_ref().is_some_and(|data| data.len() >= FRAME_BYTES) {
            let now = Instant::now();
            if now - *message_began.get_or_insert(now) >= SLOW_MESSAGE {
                mark!("message is slow");
                local.note_congestion(now);
            }
        } else {
            message_began = None;
        }
        frame
    }))
}
