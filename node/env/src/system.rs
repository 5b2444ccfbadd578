//! The implementation of [`Env`] that uses the operating system.

#[cfg_attr(not(unix), path = "system/no_disk.rs")]
mod disk;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use rand::TryRng;
use rand::rngs::SysRng;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::env::Env;
use crate::{
    BoxFuture, BoxStream, Clock, Job, Listener, Net, Next, Rng, Spawn, Stream, TaskHandle, Wake, WriterLoop,
};

/// Connections that the kernel holds for us before they are accepted.
const LISTEN_BACKLOG: u32 = 1024;
/// Silence after which the kernel asks whether the other end is still there.
const KEEPALIVE: Duration = Duration::from_secs(300);
/// The longest keepalive time that Linux accepts.
const KEEPALIVE_MAX: Duration = Duration::from_secs(32_767);
/// Unanswered keepalive probes after which a connection is closed.
const KEEPALIVE_PROBES: u32 = 3;

impl Env {
    /// The system's clock, sockets, file system and random source, with tasks on the current tokio runtime. The
    /// monotonic clock starts at zero.
    pub fn system() -> Self {
        Env {
            clock: Arc::new(SystemClock { start: Instant::now() }),
            net: Arc::new(SystemNet),
            disk: Arc::new(disk::SystemDisk),
            rng: Arc::new(SystemRng),
            spawn: Arc::new(SystemSpawn),
        }
    }
}

struct SystemClock {
    start: Instant,
}

impl Clock for SystemClock {
    fn wall_ms(&self) -> u64 {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
    }

    fn mono(&self) -> Duration {
        self.start.elapsed()
    }
}

struct SystemRng;

impl Rng for SystemRng {
    fn fill(&self, out: &mut [u8]) {
        SysRng.try_fill_bytes(out).expect("the system's random source works");
    }
}

struct SystemNet;

#[async_trait]
impl Net for SystemNet {
    async fn bind(&self, addr: SocketAddr) -> io::Result<Box<dyn Listener>> {
        let socket = if addr.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        socket.set_reuseaddr(true)?;
        if addr.is_ipv6() && addr.ip().is_unspecified() {
            // `::` includes IPv4, whatever the system's default is.
            SockRef::from(&socket).set_only_v6(false)?;
        }
        socket.bind(addr)?;
        Ok(Box::new(SystemListener(socket.listen(LISTEN_BACKLOG)?)))
    }

    async fn connect(&self, addr: &str) -> io::Result<BoxStream> {
        let stream = TcpStream::connect(&*crate::resolver::resolve(addr).await?).await?;
        tune(&stream)?;
        Ok(Box::new(stream))
    }

    async fn resolve(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        Ok(tokio::net::lookup_host((host, 0)).await?.map(|addr| addr.ip()).collect())
    }
}

fn tune(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    SockRef::from(stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))
}

struct SystemListener(TcpListener);

#[async_trait]
impl Listener for SystemListener {
    async fn accept(&self) -> io::Result<(BoxStream, SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        tune(&stream)?;
        Ok((Box::new(stream), peer))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

impl Stream for TcpStream {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        TcpStream::peer_addr(self)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        TcpStream::local_addr(self)
    }

    fn set_keepalive(&self, idle: Duration) -> io::Result<()> {
        let socket = SockRef::from(self);
        if idle.is_zero() {
            return socket.set_keepalive(false);
        }
        let idle = idle.min(KEEPALIVE_MAX);
        let interval = (idle / KEEPALIVE_PROBES).max(Duration::from_secs(1));
        let probes = TcpKeepalive::new().with_time(idle).with_interval(interval);
        socket.set_tcp_keepalive(&probes.with_retries(KEEPALIVE_PROBES))
    }

    #[cfg(unix)]
    fn segment_bytes(&self) -> Option<usize> {
        SockRef::from(self).tcp_mss().ok().map(|bytes| bytes as usize)
    }

    #[cfg(unix)]
    fn unread_bytes(&self) -> usize {
        rustix::io::ioctl_fionread(self).map_or(0, |bytes| bytes as usize)
    }
}

struct SystemSpawn;

impl Spawn for SystemSpawn {
    fn spawn(&self, name: &'static str, future: BoxFuture<'static, ()>) -> TaskHandle {
        TaskHandle::new(tokio::spawn(async move {
            let _guard = PanicGuard(name);
            future.await;
        }))
    }

    fn spawn_busy(&self, name: &'static str, future: BoxFuture<'static, ()>) -> TaskHandle {
        let runtime = tokio::runtime::Handle::current();
        TaskHandle::new(tokio::task::spawn_blocking(move || {
            let _guard = PanicGuard(name);
            runtime.block_on(future);
        }))
    }

    fn spawn_isolated(&self, name: &'static str, future: BoxFuture<'static, ()>) {
        let run = move || {
            let _guard = PanicGuard(name);
            match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime.block_on(future),
                Err(error) => tracing::error!(task = name, %error, "cannot start a runtime"),
            }
        };
        std::thread::Builder::new().name(name.to_owned()).spawn(run).expect("the system can start a thread");
    }

    fn blocking(&self, name: &'static str, job: Job) {
        tokio::task::spawn_blocking(move || {
            let _guard = PanicGuard(name);
            job();
        });
    }

    fn writer(&self, name: &'static str, mut body: Box<dyn WriterLoop>, wake: Arc<Wake>) {
        // So that the loop can start jobs.
        let runtime = tokio::runtime::Handle::try_current().ok();
        let run = move || {
            let _guard = PanicGuard(name);
            let _runtime = runtime.as_ref().map(|runtime| runtime.enter());
            loop {
                match body.step() {
                    Next::Again => {}
                    Next::Wait(timeout) => wake.wait_blocking(timeout),
                    Next::End => return,
                }
            }
        };
        std::thread::Builder::new().name(name.to_owned()).spawn(run).expect("the system can start a thread");
    }
}

/// Logs the name of a task that panics, since tokio prints only the thread's name.
struct PanicGuard(&'static str);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!(task = self.0, "a task panicked");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn a_stream_carries_bytes_both_ways_without_delay() {
        let env = Env::system();
        let listener = env.net.bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let (accepted, connected) = tokio::join!(listener.accept(), env.net.connect(&addr));
        let ((mut server, peer), mut client) = (accepted.unwrap(), connected.unwrap());
        assert_eq!(peer, client.local_addr().unwrap());
        client.write_all(b"ping").await.unwrap();
        let mut got = [0; 4];
        server.read_exact(&mut got).await.unwrap();
        server.write_all(&got).await.unwrap();
        client.read_exact(&mut got).await.unwrap();
        assert_eq!(&got, b"ping");
    }

    #[test]
    fn a_writer_loop_steps_when_woken_and_ends_when_it_says_so() {
        struct Body(mpsc::Sender<u32>, u32);
        impl WriterLoop for Body {
            fn step(&mut self) -> Next {
                self.1 += 1;
                self.0.send(self.1).unwrap();
                if self.1 == 3 { Next::End } else { Next::Wait(None) }
            }
        }
        let (tx, rx) = mpsc::channel();
        let wake = Wake::new();
        Env::system().spawn.writer("test", Box::new(Body(tx, 0)), wake.clone());
        assert_eq!(rx.recv(), Ok(1));
        wake.wake();
        assert_eq!(rx.recv(), Ok(2));
        wake.wake();
        assert_eq!(rx.recv(), Ok(3));
        assert!(rx.recv().is_err(), "the loop is dropped after its end");
    }

    #[tokio::test(start_paused = true)]
    async fn a_wake_before_the_wait_is_remembered_once() {
        let wake = Wake::new();
        wake.wake();
        wake.wake();
        wake.wait(None).await;
        let before = tokio::time::Instant::now();
        wake.wait(Some(Duration::from_secs(5))).await;
        assert_eq!(before.elapsed(), Duration::from_secs(5));
    }
}
