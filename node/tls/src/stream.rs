//! A secured connection as a [`weir_env::Stream`].

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustls::client::verify_server_name;
use rustls::pki_types::CertificateDer;
use rustls::server::ParsedCertificate;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::{Accept, TlsStream};
use weir_env::time::{Instant, Sleep, sleep_until};
use weir_env::{BoxStream, Certificate, Stream};

use crate::rejections::Rejections;
use crate::{Error, Reason};

/// A handshake that takes longer ends the connection.
pub const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// A connection that is secured, or will be with the first byte that is read from it.
pub(crate) struct Secured {
    stage: Stage,
    peer: io::Result<SocketAddr>,
    local: io::Result<SocketAddr>,
}

enum Stage {
    /// The handshake is in progress. It runs on first use, so that a slow client does not block the accept loop.
    Handshake(Box<Handshake>),
    Open(Box<TlsStream<BoxStream>>),
    Failed(Error),
}

struct Handshake {
    accept: Accept<BoxStream>,
    limit: Pin<Box<Sleep>>,
    rejections: Arc<Rejections>,
}

impl Secured {
    pub(crate) fn open(stream: TlsStream<BoxStream>) -> Secured {
        let (below, _) = stream.get_ref();
        let (peer, local) = (below.peer_addr(), below.local_addr());
        Secured { stage: Stage::Open(Box::new(stream)), peer, local }
    }

    pub(crate) fn accepting(
        peer: io::Result<SocketAddr>,
        local: io::Result<SocketAddr>,
        accept: Accept<BoxStream>,
        rejections: Arc<Rejections>,
    ) -> Secured {
        let limit = Box::pin(sleep_until(Instant::now() + HANDSHAKE_MAX));
        Secured { stage: Stage::Handshake(Box::new(Handshake { accept, limit, rejections })), peer, local }
    }

    /// The connection, once the handshake is done.
    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Pin<&mut TlsStream<BoxStream>>>> {
        if let Stage::Handshake(handshake) = &mut self.stage {
            let Handshake { accept, limit, rejections } = &mut **handshake;
            let done = match Pin::new(accept).poll(cx) {
                Poll::Ready(done) => done.map_err(|e| Error::of_handshake(&e)),
                Poll::Pending => {
                    ready!(limit.as_mut().poll(cx));
                    Err(Error::new(Reason::Broken, "the TLS handshake timed out"))
                }
            };
            self.stage = match done {
                Ok(stream) => Stage::Open(Box::new(stream.into())),
                Err(error) => {
                    rejections.log(self.peer.as_ref().ok(), &error);
                    Stage::Failed(error)
                }
            };
        }
        Poll::Ready(match &mut self.stage {
            Stage::Open(stream) => Ok(Pin::new(&mut **stream)),
            Stage::Failed(error) => Err(error.clone().into()),
            Stage::Handshake(_) => unreachable!("it has just ended"),
        })
    }
}

impl Stream for Secured {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        copied(&self.peer)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        copied(&self.local)
    }

    fn segment_bytes(&self) -> Option<usize> {
        let Stage::Open(stream) = &self.stage else { return None };
        stream.get_ref().0.segment_bytes()
    }

    fn unread_bytes(&self) -> usize {
        let Stage::Open(stream) = &self.stage else { return 0 };
        stream.get_ref().0.unread_bytes()
    }

    fn peer_certificate(&self) -> Option<Box<dyn Certificate>> {
        let Stage::Open(stream) = &self.stage else { return None };
        Some(Box::new(EndEntity(stream.get_ref().1.peer_certificates()?.first()?.clone())))
    }
}

struct EndEntity(CertificateDer<'static>);

impl Certificate for EndEntity {
    fn names(&self, host: &str) -> bool {
        let Ok(name) = crate::names::name(host) else { return false };
        ParsedCertificate::try_from(&self.0).and_then(|parsed| verify_server_name(&parsed, &name)).is_ok()
    }
}

fn copied(addr: &io::Result<SocketAddr>) -> io::Result<SocketAddr> {
    match addr {
        Ok(addr) => Ok(*addr),
        Err(error) => Err(error.kind().into()),
    }
}

impl AsyncRead for Secured {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let stream = ready!(self.poll_open(cx))?;
        match ready!(stream.poll_read(cx, buf)) {
            // Many programs close without sending `close_notify`. That is safe to accept, because the protocol above
            // frames its messages.
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            read => Poll::Ready(read),
        }
    }
}

impl AsyncWrite for Secured {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?.poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stage {
            Stage::Open(stream) => Pin::new(&mut **stream).poll_shutdown(cx),
            _ => Poll::Ready(Ok(())),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}
