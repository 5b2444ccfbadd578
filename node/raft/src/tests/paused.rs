//! An environment for tokio's paused clock: connections in memory, and no other threads. Only syncs take time.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use tokio::io::{AsyncWrite, DuplexStream, WriteHalf};
use tokio::sync::mpsc;
use weir_env::time::{Instant, sleep};
use weir_env::{
    Addressed, BoxFuture, BoxStream, Clock, Env, Job, Listener, Net, Next, Spawn, TaskHandle, Wake,
    WriterLoop,
};

/// The time from waking the WAL's writer until its sync has ended.
pub(super) const SYNC: Duration = Duration::from_millis(1);
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

pub(super) fn env(net: &MemoryNet) -> Env {
    let (clock, spawn) = (Arc::new(TokioClock(Instant::now())), Arc::new(OneThread));
    Env { clock, spawn, net: Arc::new(net.clone()), ..Env::system() }
}

struct TokioClock(Instant);

impl Clock for TokioClock {
    fn wall_ms(&self) -> u64 {
        self.mono().as_millis() as u64
    }

    fn mono(&self) -> Duration {
        self.0.elapsed()
    }
}

struct OneThread;

impl Spawn for OneThread {
    fn spawn(&self, _name: &'static str, future: BoxFuture<'static, ()>) -> TaskHandle {
        TaskHandle::new(tokio::spawn(future))
    }

    fn blocking(&self, _name: &'static str, job: Job) {
        job();
    }

    fn writer(&self, name: &'static str, mut body: Box<dyn WriterLoop>, wake: Arc<Wake>) {
        let steps = async move {
            loop {
                match body.step() {
                    Next::Again => {}
                    Next::Wait(timeout) => {
                        wake.wait(timeout).await;
                        sleep(SYNC).await;
                    }
                    Next::End => return,
                }
            }
        };
        self.spawn(name, Box::pin(steps));
    }
}

type Written = Arc<Mutex<Vec<u8>>>;

/// Records what the dialing side of each connection writes.
#[derive(Clone, Default)]
pub(super) struct MemoryNet {
    /// By port.
    listeners: Arc<Mutex<Vec<mpsc::UnboundedSender<BoxStream>>>>,
    dialed: Arc<Mutex<Vec<(SocketAddr, Written)>>>,
}

impl MemoryNet {
    /// The gRPC messages of each HTTP/2 stream that was opened to `addr`.
    pub(super) fn streams_to(&self, addr: &str) -> Vec<Vec<Bytes>> {
        let dialed = self.dialed.lock();
        let connections = dialed.iter().filter(|(to, _)| to.to_string() == addr);
        connections.flat_map(|(_, written)| bodies(&written.lock())).map(|body| messages(&body)).collect()
    }
}

/// The payloads of the DATA frames, by stream.
fn bodies(written: &[u8]) -> Vec<Vec<u8>> {
    let mut rest = written.strip_prefix(HTTP2_PREFACE).expect("a plaintext HTTP/2 connection");
    let mut bodies = BTreeMap::<u32, Vec<u8>>::new();
    while !rest.is_empty() {
        let (length, kind, _flags, stream) = (rest.get_uint(3), rest.get_u8(), rest.get_u8(), rest.get_u32());
        let payload = rest.copy_to_bytes(length as usize);
        if kind == 0 {
            bodies.entry(stream).or_default().extend(payload);
        }
    }
    bodies.into_values().collect()
}

fn messages(mut body: &[u8]) -> Vec<Bytes> {
    let next = || {
        let (_compressed, length) = (body.try_get_u8().ok()?, body.get_u32());
        Some(body.copy_to_bytes(length as usize))
    };
    std::iter::from_fn(next).collect()
}

#[async_trait::async_trait]
impl Net for MemoryNet {
    async fn bind(&self, addr: SocketAddr) -> io::Result<Box<dyn Listener>> {
        let (sender, incoming) = mpsc::unbounded_channel();
        let mut listeners = self.listeners.lock();
        listeners.push(sender);
        let addr = SocketAddr::new(addr.ip(), listeners.len() as u16);
        Ok(Box::new(MemoryListener { addr, incoming: incoming.into() }))
    }

    async fn connect(&self, addr: &str) -> io::Result<BoxStream> {
        let addr: SocketAddr = addr.parse().map_err(io::Error::other)?;
        let ((near, far), written) = (tokio::io::duplex(1 << 20), Written::default());
        let accepted = Box::new(Addressed { inner: far, peer_addr: addr, local_addr: addr });
        let listeners = self.listeners.lock();
        listeners[usize::from(addr.port()) - 1]
            .send(accepted)
            .map_err(|_| io::ErrorKind::ConnectionRefused)?;
        self.dialed.lock().push((addr, written.clone()));
        let (reader, pipe) = tokio::io::split(near);
        let inner = tokio::io::join(reader, Recorder { pipe, written });
        Ok(Box::new(Addressed { inner, peer_addr: addr, local_addr: addr }))
    }
}

struct MemoryListener {
    addr: SocketAddr,
    incoming: tokio::sync::Mutex<mpsc::UnboundedReceiver<BoxStream>>,
}

#[async_trait::async_trait]
impl Listener for MemoryListener {
    async fn accept(&self) -> io::Result<(BoxStream, SocketAddr)> {
        let stream = self.incoming.lock().await.recv().await.ok_or(io::ErrorKind::NotConnected)?;
        Ok((stream, self.addr))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }
}

/// Keeps a copy of what is written.
struct Recorder {
    pipe: WriteHalf<DuplexStream>,
    written: Written,
}

impl AsyncWrite for Recorder {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let count = ready!(Pin::new(&mut self.pipe).poll_write(cx, data))?;
        self.written.lock().extend_from_slice(&data[..count]);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_shutdown(cx)
    }
}
