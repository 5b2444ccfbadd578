use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use async_trait::async_trait;
use tokio::io::{AsyncRead, AsyncWrite};

/// Listening and dialing.
#[async_trait]
pub trait Net: Send + Sync {
    /// Listens at `addr`, at once even if connections of a former listener still linger there.
    ///
    /// # Errors
    /// `AddrInUse` when another process listens there; trying again is the caller's choice.
    async fn bind(&self, addr: SocketAddr) -> io::Result<Box<dyn Listener>>;

    /// Connects to `addr` (`host:port`); a name is resolved. Has no timeout of its own.
    async fn connect(&self, addr: &str) -> io::Result<BoxStream>;

    /// Looks up the addresses of a host name.
    async fn resolve(&self, _host: &str) -> io::Result<Vec<IpAddr>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// A listening socket. Dropping it closes it.
#[async_trait]
pub trait Listener: Send + Sync {
    /// Waits for one connection. A dropped future loses none.
    async fn accept(&self) -> io::Result<(BoxStream, SocketAddr)>;

    /// The bound address, with the port that was chosen when 0 was asked for.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// A connection. Small writes are sent at once (no Nagle delay).
pub trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static {
    /// The other end.
    fn peer_addr(&self) -> io::Result<SocketAddr>;

    /// This end.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Sends TCP keepalive probes after `idle` without traffic. Zero turns them off.
    fn set_keepalive(&self, _idle: Duration) -> io::Result<()> {
        Ok(())
    }

    /// How many bytes fill one TCP segment, if that is known.
    #[doc(hidden)]
    fn segment_bytes(&self) -> Option<usize> {
        None
    }

    /// How many received bytes wait in the socket, or 0 if that is not known.
    #[doc(hidden)]
    fn unread_bytes(&self) -> usize {
        0
    }

    /// The other end's TLS certificate. An accepted connection has it after its first read.
    fn peer_certificate(&self) -> Option<Box<dyn Certificate>> {
        None
    }
}

/// A certificate that a TLS handshake has accepted.
pub trait Certificate: Send + Sync {
    /// Whether it is valid for `host`, a DNS name or an IP address.
    fn names(&self, host: &str) -> bool;
}

/// Any connection.
pub type BoxStream = Box<dyn Stream>;
