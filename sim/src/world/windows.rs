//! Hosts that stop reading. Turmoil's sockets accept any amount, so a node's writes would otherwise never wait.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
};

use super::disk::medium::lock;

/// The hosts that do not read, by their address.
#[derive(Clone, Default)]
pub(crate) struct Windows(Arc<Mutex<BTreeMap<IpAddr, Window>>>);

struct Window {
    /// What the sockets of one connection hold.
    bytes: usize,
    /// What a writer buffers beyond that, as a TLS stream does. Its flush then waits.
    writer_bytes: usize,
    /// The bytes that were written to each port of the host, and the task that waits for it.
    unread: BTreeMap<u16, (usize, Option<Waker>)>,
}

impl Windows {
    /// From now on, each connection to `host` carries only `bytes` more.
    pub(crate) fn stop_reading(&self, host: IpAddr, bytes: usize, writer_bytes: usize) {
        lock(&self.0).insert(host, Window { bytes, writer_bytes, unread: BTreeMap::new() });
    }

    pub(crate) fn resume_reading(&self, host: IpAddr) {
        let Some(window) = lock(&self.0).remove(&host) else { return };
        window.unread.into_values().filter_map(|(_, writer)| writer).for_each(Waker::wake);
    }

    /// How many bytes may be written to `to`.
    pub(super) fn poll_write(&self, to: SocketAddr, cx: &Context<'_>) -> Poll<usize> {
        self.poll_room(to, |window| window.writer_bytes, cx)
    }

    /// Ready once the writer's own buffer is empty.
    pub(super) fn poll_flush(&self, to: SocketAddr, cx: &Context<'_>) -> Poll<()> {
        self.poll_room(to, |_| 1, cx).map(drop)
    }

    /// Ready once there is room for a closing message.
    pub(super) fn poll_shutdown(&self, to: SocketAddr, cx: &Context<'_>) -> Poll<()> {
        self.poll_room(to, |_| 0, cx).map(drop)
    }

    pub(super) fn written(&self, to: SocketAddr, bytes: usize) {
        if let Some(window) = lock(&self.0).get_mut(&to.ip()) {
            window.unread.entry(to.port()).or_default().0 += bytes;
        }
    }

    fn poll_room(&self, to: SocketAddr, extra_bytes: fn(&Window) -> usize, cx: &Context<'_>) -> Poll<usize> {
        let mut hosts = lock(&self.0);
        let Some(window) = hosts.get_mut(&to.ip()) else { return Poll::Ready(usize::MAX) };
        let bytes_max = window.bytes + extra_bytes(window);
        let (unread, writer) = window.unread.entry(to.port()).or_default();
        match bytes_max.saturating_sub(*unread) {
            0 => {
                *writer = Some(cx.waker().clone());
                Poll::Pending
            }
            room => Poll::Ready(room),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_and_then_a_write_wait_until_the_host_reads_again() {
        let (windows, cx) = (Windows::default(), &Context::from_waker(Waker::noop()));
        let to: SocketAddr = "10.0.0.1:1".parse().unwrap();
        windows.stop_reading(to.ip(), 100, 50);
        windows.written(to, 100);
        assert!(windows.poll_flush(to, cx).is_ready() && windows.poll_shutdown(to, cx).is_pending());
        windows.written(to, 1);
        assert!(windows.poll_flush(to, cx).is_pending());
        assert_eq!(windows.poll_write(to, cx), Poll::Ready(49));
        windows.written(to, 49);
        assert!(windows.poll_write(to, cx).is_pending());
        assert!(windows.poll_write(SocketAddr::new(to.ip(), 2), cx).is_ready(), "another connection");
        windows.resume_reading(to.ip());
        assert!(windows.poll_write(to, cx).is_ready() && windows.poll_shutdown(to, cx).is_ready());
    }
}
