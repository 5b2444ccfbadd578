//! A connection with a large input buffer, for bulk transfers in either protocol.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use weir_resp::{Value, decode_value};

/// A server that makes no progress for this long fails the run.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
const INPUT_BYTES: usize = 256 << 10;

pub(crate) struct Wire {
    stream: TcpStream,
    pub(crate) input: BytesMut,
}

impl Wire {
    pub(crate) async fn open(address: &str) -> Result<Wire> {
        let stream = TcpStream::connect(address).await.with_context(|| address.to_owned())?;
        stream.set_nodelay(true)?;
        Ok(Wire { stream, input: BytesMut::new() })
    }

    pub(crate) async fn send(&mut self, bytes: &[u8]) -> Result<()> {
        Ok(timeout(PATIENCE, self.stream.write_all(bytes)).await.context("the server does not read")??)
    }

    pub(crate) async fn receive(&mut self) -> Result<Value> {
        loop {
            if let Some(value) = decode_value(&mut self.input)? {
                return Ok(value);
            }
            self.fill().await?;
        }
    }

    /// Waits for more input.
    pub(crate) async fn fill(&mut self) -> Result<()> {
        self.input.reserve(INPUT_BYTES);
        let read = timeout(PATIENCE, self.stream.read_buf(&mut self.input)).await;
        ensure!(read.context("the server does not reply")?? > 0, "the server closed the connection");
        Ok(())
    }
}

/// Fails on an error reply.
pub(crate) fn expect(reply: Value) -> Result<Value> {
    match reply {
        Value::Error(error) => Err(anyhow!("{}", String::from_utf8_lossy(&error))),
        reply => Ok(reply),
    }
}
