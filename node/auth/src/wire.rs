//! The preamble and the framing of handshake messages: a big-endian `u16` length, then the message.

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::error::Error;

/// Bounds what an unauthenticated caller can make a node buffer.
pub(crate) const HANDSHAKE_BYTES_MAX: usize = 4096;

/// A byte stream.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// Any byte stream.
pub type BoxIo = Box<dyn Io>;

/// The handshake that a caller asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// With pinned keys.
    Member,
    /// With a credential.
    Admission,
}

impl Mode {
    /// Reads the preamble of an accepted connection.
    ///
    /// # Errors
    /// The caller speaks another protocol, or the connection broke.
    pub async fn read(io: &mut BoxIo) -> Result<Mode, Error> {
        let mut preamble = [0; 5];
        io.read_exact(&mut preamble).await?;
        [Mode::Member, Mode::Admission]
            .into_iter()
            .find(|mode| *mode.preamble() == preamble)
            .ok_or(Error::Invalid)
    }

    pub(crate) fn preamble(self) -> &'static [u8; 5] {
        match self {
            Mode::Member => b"WEIR\x01",
            Mode::Admission => b"WEIR\x02",
        }
    }
}

pub(crate) async fn write_frame(io: &mut dyn Io, preamble: &[u8], message: &[u8]) -> Result<(), Error> {
    let length = u16::try_from(message.len()).map_err(|_| Error::Invalid)?;
    io.write_all(&[preamble, &length.to_be_bytes(), message].concat()).await?;
    Ok(io.flush().await?)
}

pub(crate) async fn read_frame(io: &mut dyn Io) -> Result<Vec<u8>, Error> {
    let mut message = match usize::from(io.read_u16().await?) {
        // The start of the SETTINGS frame with which an HTTP/2 server greets every caller.
        0 => return Err(Error::OldRelease),
        length @ 1..=HANDSHAKE_BYTES_MAX => vec![0; length],
        _ => return Err(Error::Invalid),
    };
    io.read_exact(&mut message).await?;
    Ok(message)
}
