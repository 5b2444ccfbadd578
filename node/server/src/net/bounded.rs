//! A listener that bounds its open connections by closing the least active one.
//!
//! Refusing new connections instead would let idle ones (a port scanner, a pool pointed at the wrong port) lock out
//! a restarted peer or a health probe.

use async_trait::async_trait;
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use weir_env::time::{Instant, sleep};
use weir_env::{BoxStream, Listener, Stream};

/// A connection is safe for this long after it was accepted, so that its first request can arrive.
const GRACE: Duration = Duration::from_millis(20);
/// The pause before the next attempt to evict, while the least active connection is within its grace period.
const RECHECK: Duration = Duration::from_millis(1);
/// Each byte received makes a connection count as this much more recently active. An established peer between two
/// pings therefore outranks a newer connection that has sent little or nothing.
const CREDIT_PER_BYTE: Duration = Duration::from_millis(10);
const CREDITED_BYTES_MAX: usize = 1000;
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Keeps at most `max` connections open, plus the one that was accepted last.
pub(super) struct Bounded {
    inner: Box<dyn Listener>,
    role: &'static str,
    max: usize,
    open: Mutex<Vec<Weak<Mutex<Slot>>>>,
    warned: Mutex<Option<Instant>>,
}

struct Slot {
    /// `None` after eviction, which frees the descriptor without waiting for the connection's task.
    stream: Option<BoxStream>,
    /// The task that serves the connection, once it has had to wait.
    waker: Option<Waker>,
    accepted: Instant,
    last_read: Instant,
    credited_bytes: usize,
}

impl Slot {
    fn rank(&self) -> Instant {
        self.last_read + CREDIT_PER_BYTE * self.credited_bytes as u32
    }
}

impl Bounded {
    pub(super) fn wrap(inner: Box<dyn Listener>, role: &'static str, max: usize) -> Box<dyn Listener> {
        Box::new(Bounded { inner, role, max, open: Mutex::default(), warned: Mutex::default() })
    }

    /// Evicts a connection if there are too many. Returns false if that has to wait.
    fn make_room(&self) -> bool {
        let mut open = self.open.lock();
        open.retain(|slot| slot.upgrade().is_some_and(|slot| slot.lock().stream.is_some()));
        if open.len() <= self.max {
            return true;
        }
        let least_active = open.iter().filter_map(Weak::upgrade).min_by_key(|slot| slot.lock().rank());
        let Some(slot) = least_active else { return true };
        let mut slot = slot.lock();
        if slot.accepted.elapsed() < GRACE {
            return false;
        }
        // A connection without a waker has not been polled yet, because the node is busy. It may have unread input.
        let Some(waker) = slot.waker.take() else { return false };
        let from = slot.stream.take().and_then(|stream| stream.peer_addr().ok());
        waker.wake();
        let mut warned = self.warned.lock();
        if warned.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            *warned = Some(Instant::now());
            let from = from.map(tracing::field::display);
            tracing::warn!(
                port = self.role,
                max = self.max,
                from,
                "too many connections; closing the least active"
            );
        }
        true
    }
}

#[async_trait]
impl Listener for Bounded {
    async fn accept(&self) -> io::Result<(BoxStream, SocketAddr)> {
        while !self.make_room() {
            sleep(RECHECK).await;
        }
        let (stream, addr) = self.inner.accept().await?;
        let now = Instant::now();
        let slot =
            Slot { stream: Some(stream), waker: None, accepted: now, last_read: now, credited_bytes: 0 };
        let slot = Arc::new(Mutex::new(slot));
        self.open.lock().push(Arc::downgrade(&slot));
        Ok((Box::new(Evictable(slot)), addr))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }
}

/// A connection that its listener can close. One task must do both the reading and the writing.
struct Evictable(Arc<Mutex<Slot>>);

impl Evictable {
    fn poll<T>(
        &self,
        cx: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut BoxStream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let mut slot = self.0.lock();
        let result = operation(Pin::new(slot.stream.as_mut().ok_or_else(evicted)?), cx);
        if result.is_pending() && !slot.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            slot.waker = Some(cx.waker().clone());
        }
        result
    }
}

fn evicted() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "closed to make room for a new connection")
}

impl Stream for Evictable {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.0.lock().stream.as_ref().ok_or_else(evicted)?.peer_addr()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.lock().stream.as_ref().ok_or_else(evicted)?.local_addr()
    }
}

impl AsyncRead for Evictable {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let result = self.poll(cx, |stream, cx| stream.poll_read(cx, buf));
        let read = buf.filled().len() - before;
        if read > 0 {
            let mut slot = self.0.lock();
            slot.last_read = Instant::now();
            slot.credited_bytes = (slot.credited_bytes + read).min(CREDITED_BYTES_MAX);
        }
        result
    }
}

impl AsyncWrite for Evictable {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll(cx, |stream, cx| stream.poll_write(cx, buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll(cx, |stream, cx| stream.poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        self.0.lock().stream.as_ref().is_some_and(|stream| stream.is_write_vectored())
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(cx, |stream, cx| stream.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(cx, |stream, cx| stream.poll_shutdown(cx))
    }
}
