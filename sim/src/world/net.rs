//! The network of a simulated node, on turmoil's.
//!
//! What turmoil leaves out is added here: a connect that fails takes time, a host that was killed
//! refuses while one without power stays silent, and a node whose disk stopped mid-operation sends
//! and receives nothing until the world restarts it.

use std::{
    collections::BTreeMap,
    io::{Error, ErrorKind, Result},
    net::{Ipv4Addr, SocketAddr},
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
};

use async_trait::async_trait;
use rand::{RngExt, rngs::StdRng};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::{TcpListener, TcpStream};
use weir_env::{
    BoxStream, Listener, Net, Stream,
    time::{Duration, sleep},
};

use crate::world::{
    TICK,
    bandwidth::{Bandwidth, Throttle},
    disk::{SimDisk, medium::lock},
    firewall::{Filter, Firewall, Socket},
    handshake::Handshakes,
    holds::{Direction, Holds},
    trace::Trace,
    traffic::{Meter, Traffic},
    windows::Windows,
};

/// How long a refused connect takes on a link without a time of its own.
const REFUSAL_DELAY: Duration = Duration::from_millis(20);
/// How often a connect is repeated while it is dropped.
const SYN_INTERVAL: Duration = Duration::from_secs(1);

/// How a host is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Power {
    On,
    /// The process is gone but its machine runs, so connections are refused.
    Killed,
    /// The machine has no power, so nothing replies.
    Off,
}

/// Which hosts are up and how fast their links are, shared by all nodes of a world.
#[derive(Clone, Default)]
pub(crate) struct Grid {
    power: Arc<Mutex<BTreeMap<String, Power>>>,
    /// Added to every connect that a node makes.
    connect_delay: Arc<Mutex<Duration>>,
    handshakes: Handshakes,
    pub(crate) bandwidth: Bandwidth,
    pub(super) holds: Holds,
    pub(super) firewall: Firewall,
    pub(crate) windows: Windows,
}

impl Grid {
    pub(crate) fn set(&self, host: &str, power: Power) {
        lock(&self.power).insert(host.to_owned(), power);
    }

    pub(crate) fn set_connect_delay(&self, delay: Duration) {
        *lock(&self.connect_delay) = delay;
    }

    /// Makes connects on this link take its round trip.
    pub(super) fn set_link_time(&self, link: &LinkTime) {
        // Timers have whole milliseconds, and would always round up.
        let ms = (link.ms + link.jitter_ms / 2.0).round();
        self.handshakes.set_one_way(&link.a, &link.b, Duration::from_millis(ms as u64));
    }

    /// Wraps the main task of `host`.
    pub(super) fn on_host<F: Future>(&self, host: &str, main: F) -> impl Future<Output = F::Output> + use<F> {
        let (handshakes, host) = (self.handshakes.clone(), host.to_owned());
        let main = Box::pin(main);
        async move {
            handshakes.enter(&host);
            main.await
        }
    }

    pub(crate) fn power(&self, host: &str) -> Power {
        lock(&self.power).get(host).copied().unwrap_or(Power::On)
    }
}

/// How long messages take on one link, in both directions, in milliseconds.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct LinkTime {
    pub(crate) a: String,
    pub(crate) b: String,
    pub(crate) ms: f64,
    /// Up to this much more.
    pub(crate) jitter_ms: f64,
}

impl LinkTime {
    /// Draws whole ticks whose mean is the wanted time. What is sent and due in the same tick takes half a tick on
    /// average, since hosts run one after the other in a random order.
    pub(crate) fn draw(&self, rng: &mut StdRng) -> u64 {
        let ms = self.ms + self.jitter_ms * rng.random::<f64>();
        if ms >= 1.0 {
            return ms.floor() as u64 + u64::from(rng.random::<f64>() < ms.fract());
        }
        u64::from(rng.random::<f64>() < 2.0 * ms - 1.0)
    }
}

/// Connects to `address` as a host of the simulated network would.
pub(crate) async fn dial(grid: &Grid, address: &str) -> Result<TcpStream> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let one_way = grid.handshakes.one_way_to(host);
    // A refusal always takes time, so that a loop of connects cannot stop the clock.
    let refusal = |ways: u32| sleep(one_way.map_or(REFUSAL_DELAY, |time| (time * ways).max(TICK)));
    loop {
        match grid.power(host) {
            Power::Off => sleep(SYN_INTERVAL).await,
            Power::Killed => {
                refusal(2).await;
                return Err(Error::new(ErrorKind::ConnectionRefused, address.to_owned()));
            }
            Power::On => break,
        }
    }
    match TcpStream::connect(address).await {
        Ok(stream) => {
            if let Some(time) = one_way.filter(|time| !time.is_zero()) {
                sleep(time).await;
            }
            Ok(stream)
        }
        Err(error) => {
            refusal(1).await;
            Err(error)
        }
    }
}

/// One node's network.
#[derive(Clone)]
pub(crate) struct SimNet {
    pub(crate) grid: Grid,
    pub(crate) disk: SimDisk,
    pub(crate) trace: Trace,
    pub(crate) traffic: Traffic,
}

impl SimNet {
    pub(super) fn new(grid: &Grid, disk: &SimDisk, trace: &Trace) -> Self {
        Self { grid: grid.clone(), disk: disk.clone(), trace: trace.clone(), traffic: Traffic::default() }
    }

    /// `listener` is the address of the accepting side.
    fn wrap(&self, inner: TcpStream, listener: SocketAddr) -> SimStream {
        let meter = self.traffic.open(listener.port());
        let ends = inner.local_addr().ok().zip(inner.peer_addr().ok());
        let throttle = ends.and_then(|(from, to)| self.grid.bandwidth.throttle(from.ip(), to.ip()));
        let (holds, disk, trace) = (self.grid.holds.clone(), self.disk.clone(), self.trace.clone());
        let firewall = self.grid.firewall.clone();
        SimStream {
            inner,
            ends,
            socket: ends.map(|ends| firewall.open(ends, ends.1 == listener)),
            firewall,
            bytes_read: 0,
            bytes_written: 0,
            holds,
            windows: self.grid.windows.clone(),
            throttle,
            meter,
            disk,
            trace,
        }
    }
}

#[async_trait]
impl Net for SimNet {
    async fn bind(&self, addr: SocketAddr) -> Result<Box<dyn Listener>> {
        // A simulated host has one address.
        let inner = TcpListener::bind((Ipv4Addr::UNSPECIFIED, addr.port())).await?;
        Ok(Box::new(SimListener { inner, net: self.clone() }))
    }

    async fn connect(&self, addr: &str) -> Result<BoxStream> {
        let delay = *lock(&self.grid.connect_delay);
        if !delay.is_zero() {
            sleep(delay).await;
        }
        let inner = dial(&self.grid, addr).await?;
        let listener = inner.peer_addr()?;
        let stream = self.wrap(inner, listener);
        let is_filtered = |filter| stream.socket.is_some_and(|socket| self.grid.firewall.has(socket, filter));
        if is_filtered(Filter::Refuse) {
            sleep(REFUSAL_DELAY).await;
            return Err(Error::new(ErrorKind::ConnectionRefused, addr.to_owned()));
        }
        while is_filtered(Filter::Drop) {
            sleep(SYN_INTERVAL).await;
        }
        Ok(Box::new(stream))
    }
}

struct SimListener {
    inner: TcpListener,
    net: SimNet,
}

#[async_trait]
impl Listener for SimListener {
    async fn accept(&self) -> Result<(BoxStream, SocketAddr)> {
        let (inner, peer) = self.inner.accept().await?;
        Ok((Box::new(self.net.wrap(inner, self.inner.local_addr()?)), peer))
    }

    fn local_addr(&self) -> Result<SocketAddr> {
        self.inner.local_addr()
    }
}

struct SimStream {
    inner: TcpStream,
    /// The local address and the peer's.
    ends: Option<Direction>,
    socket: Option<Socket>,
    firewall: Firewall,
    bytes_read: u64,
    bytes_written: u64,
    holds: Holds,
    windows: Windows,
    throttle: Option<Throttle>,
    meter: Meter,
    disk: SimDisk,
    trace: Trace,
}

impl Stream for SimStream {
    fn peer_addr(&self) -> Result<SocketAddr> {
        self.inner.peer_addr()
    }

    fn local_addr(&self) -> Result<SocketAddr> {
        self.inner.local_addr()
    }
}

impl AsyncRead for SimStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<Result<()>> {
        if self.disk.halted() {
            return Poll::Pending;
        }
        let mut readable = match self.ends {
            Some((local, peer)) => ready!(self.holds.poll_readable((peer, local), self.bytes_read, cx)),
            None => u64::MAX,
        };
        if let Some(socket) = self.socket {
            readable = readable.min(ready!(self.firewall.poll_readable(socket, self.bytes_read, cx))?);
        }
        let before = buf.filled().len();
        if readable >= buf.remaining() as u64 {
            ready!(Pin::new(&mut self.inner).poll_read(cx, buf))?;
        } else {
            let mut part = ReadBuf::new(buf.initialize_unfilled_to(readable as usize));
            ready!(Pin::new(&mut self.inner).poll_read(cx, &mut part))?;
            let count = part.filled().len();
            buf.advance(count);
        }
        self.bytes_read += (buf.filled().len() - before) as u64;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<Result<usize>> {
        if self.disk.halted() {
            return Poll::Pending;
        }
        let buf = match self.ends {
            Some((_, to)) => &buf[..buf.len().min(ready!(self.windows.poll_write(to, cx)))],
            None => buf,
        };
        let Self { throttle, trace, .. } = &mut *self;
        let allowed = match throttle {
            Some(throttle) => ready!(throttle.poll_turn(cx, trace.precise_now(), buf.len())),
            None => buf.len(),
        };
        let written = ready!(Pin::new(&mut self.inner).poll_write(cx, &buf[..allowed]))?;
        self.meter.sent(written);
        let offsets = self.bytes_written..self.bytes_written + written as u64;
        self.bytes_written = offsets.end;
        if let Some(socket) = self.socket {
            self.firewall.written(socket, &offsets);
        }
        if let Some((from, to)) = self.ends {
            self.windows.written(to, written);
            self.holds.written((from, to), offsets, self.trace.precise_now());
            self.trace.sent(from.port(), to.port(), &buf[..written]);
        }
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        if let Some((_, to)) = self.ends {
            ready!(self.windows.poll_flush(to, cx));
        }
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        if let Some((_, to)) = self.ends {
            ready!(self.windows.poll_shutdown(to, cx));
        }
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
