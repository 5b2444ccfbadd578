//! The client side of a connection. Dialing, TLS and timeouts are left to the caller.

use crate::{Value, ValueError, decode_value, encode_command};
use bytes::BytesMut;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Sends commands and reads replies. It must be dropped after any error.
#[derive(Debug)]
pub struct Connection<S> {
    /// The transport.
    pub stream: S,
    /// Bytes that were read but not yet decoded.
    pub input: BytesMut,
    read_bytes: usize,
    reply_bytes_max: usize,
}

/// A failure to read a reply. An error reply is a [`Value`].
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The transport failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The input ended before a complete reply.
    #[error("connection closed by the server")]
    Closed,
    /// The input is not RESP.
    #[error(transparent)]
    Invalid(#[from] ValueError),
    /// An incomplete reply reached [`Connection::reply_bytes_max`].
    #[error("reply too long")]
    TooLong,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    /// Starts with an empty buffer and no limit on the length of a reply.
    pub fn new(stream: S) -> Self {
        Self { stream, input: BytesMut::new(), read_bytes: 0, reply_bytes_max: usize::MAX }
    }

    /// Grows the buffer by at least this much at a time.
    pub fn read_bytes(self, read_bytes: usize) -> Self {
        Self { read_bytes, ..self }
    }

    /// Gives up on a reply that is still incomplete at this length.
    pub fn reply_bytes_max(self, reply_bytes_max: usize) -> Self {
        Self { reply_bytes_max, ..self }
    }

    /// Sends one command.
    pub async fn send(&mut self, command: &[impl AsRef<[u8]>]) -> io::Result<()> {
        let mut request = Vec::with_capacity(256);
        encode_command(command, &mut request);
        self.write(&request).await
    }

    /// Sends encoded commands.
    pub async fn write(&mut self, request: &[u8]) -> io::Result<()> {
        self.stream.write_all(request).await?;
        self.stream.flush().await
    }

    /// Waits for the next reply. Cancel safe.
    pub async fn receive(&mut self) -> Result<Value, ReadError> {
        loop {
            match self.try_receive()? {
                Some(reply) => return Ok(reply),
                None => self.fill().await?,
            }
        }
    }

    /// Returns the next reply if all of it is in the buffer.
    pub fn try_receive(&mut self) -> Result<Option<Value>, ReadError> {
        match decode_value(&mut self.input)? {
            None if self.input.len() >= self.reply_bytes_max => Err(ReadError::TooLong),
            reply => Ok(reply),
        }
    }

    /// Reads once into the buffer. Cancel safe.
    pub async fn fill(&mut self) -> Result<(), ReadError> {
        if self.input.capacity() - self.input.len() < self.read_bytes / 4 {
            self.input.reserve(self.read_bytes);
        }
        if self.stream.read_buf(&mut self.input).await? == 0 { Err(ReadError::Closed) } else { Ok(()) }
    }
}

impl ReadError {
    /// Maps a closed connection to `UnexpectedEof`, and a bad reply to `InvalidData`.
    pub fn into_io(self) -> io::Error {
        match self {
            ReadError::Io(error) => error,
            ReadError::Closed => io::ErrorKind::UnexpectedEof.into(),
            ReadError::Invalid(error) => io::Error::new(io::ErrorKind::InvalidData, error),
            ReadError::TooLong => io::Error::new(io::ErrorKind::InvalidData, self),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_split_reply_is_delivered_before_the_failure_after_it() {
        for (rest, failure) in [
            ("$5\r\na", "connection closed by the server"),
            ("$99\r\nabcdef", "reply too long"),
            ("HTTP", "unknown type byte 0x48"),
        ] {
            let input = b":4".chain(&b"2\r\n"[..]).chain(rest.as_bytes());
            let mut connection = Connection::new(tokio::io::join(input, Vec::new())).reply_bytes_max(8);
            assert_eq!(connection.receive().await.unwrap(), Value::Int(42));
            assert_eq!(connection.receive().await.unwrap_err().to_string(), failure);
        }
    }
}
