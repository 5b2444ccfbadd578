//! Sends commands over an in-process connection.

use crate::error::ApiError;
use bytes::{Bytes, BytesMut};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use weir_resp::{Value, decode_value, encode_command};
use weir_stream::EntryId;

/// Decoding starts over each time, so a longer reply is only tried when it has doubled or has paused for [`PAUSE`].
const SHORT_REPLY_BYTES: usize = 256 * 1024;
const PAUSE: Duration = Duration::from_millis(5);

/// A command's arguments, from anything that implements [`Argument`].
macro_rules! command {
    ($($argument:expr),*) => { Vec::from([$($crate::link::Argument::to_bytes(&$argument)),*]) };
}
pub(crate) use command;

pub(crate) trait Argument {
    fn to_bytes(&self) -> Bytes;
}

impl Argument for weir_admin::Name {
    fn to_bytes(&self) -> Bytes {
        Bytes::copy_from_slice(&self.0)
    }
}

impl<T: Argument + ?Sized> Argument for &T {
    fn to_bytes(&self) -> Bytes {
        (**self).to_bytes()
    }
}

macro_rules! displayed_arguments {
    ($($kind:ty),*) => {
        $(impl Argument for $kind {
            fn to_bytes(&self) -> Bytes {
                self.to_string().into()
            }
        })*
    };
}
displayed_arguments!(str, String, u8, u64, usize, EntryId);

pub(crate) struct Link {
    pipe: DuplexStream,
    input: BytesMut,
}

impl Link {
    pub(crate) fn new(pipe: DuplexStream) -> Self {
        Self { pipe, input: BytesMut::new() }
    }

    /// Returns the RESP2 reply. An error reply becomes an `Err`.
    pub(crate) async fn call(&mut self, command: &[Bytes]) -> Result<Value, ApiError> {
        self.send(command).await?;
        self.receive().await
    }

    pub(crate) async fn send(&mut self, command: &[Bytes]) -> Result<(), ApiError> {
        let mut request = Vec::new();
        encode_command(command, &mut request);
        self.pipe.write_all(&request).await.map_err(|_| closed())
    }

    pub(crate) async fn receive(&mut self) -> Result<Value, ApiError> {
        self.receive_within(usize::MAX).await?.ok_or_else(ApiError::unexpected_reply)
    }

    /// Returns `None` for a reply that is much longer than `bytes_max`. The link is then unusable.
    pub(crate) async fn receive_within(&mut self, bytes_max: usize) -> Result<Option<Value>, ApiError> {
        loop {
            let tried = self.input.len();
            let decoded = match tried < SHORT_REPLY_BYTES {
                true => decode_value(&mut self.input),
                false => weir_env::in_place(|| decode_value(&mut self.input)),
            };
            match decoded.map_err(|_| ApiError::unexpected_reply())? {
                Some(Value::Error(text)) => return Err(ApiError::from_reply(&text)),
                Some(reply) => return Ok(Some(reply)),
                None if tried > bytes_max => return Ok(None),
                None => self.read().await?,
            }
            while tried >= SHORT_REPLY_BYTES && self.input.len() < 2 * tried {
                let Ok(read) = weir_env::time::timeout(PAUSE, self.read()).await else { break };
                read?;
            }
        }
    }

    async fn read(&mut self) -> Result<(), ApiError> {
        self.input.reserve(16 * 1024);
        match self.pipe.read_buf(&mut self.input).await {
            Ok(1..) => Ok(()),
            _ => Err(closed()),
        }
    }
}

impl weir_dlq::Connection for Link {
    type Error = ApiError;

    async fn call(&mut self, command: weir_dlq::Command) -> Result<Value, ApiError> {
        Link::call(self, &command.into_words()).await
    }
}

fn closed() -> ApiError {
    ApiError::unknown("the node closed the connection before it replied; its log may say why")
}

pub(crate) fn array(value: &Value) -> Result<&[Value], ApiError> {
    match value {
        Value::Array(items) => Ok(items),
        _ => Err(ApiError::unexpected_reply()),
    }
}

pub(crate) fn string(value: &Value) -> Result<&Bytes, ApiError> {
    value.bytes().ok_or_else(ApiError::unexpected_reply)
}

pub(crate) fn number(value: &Value) -> Result<u64, ApiError> {
    match value {
        Value::Int(number) => Ok(u64::try_from(*number).unwrap_or(0)),
        _ => Err(ApiError::unexpected_reply()),
    }
}

pub(crate) fn id(value: &Value) -> Result<EntryId, ApiError> {
    EntryId::parse(string(value)?, 0).map_err(|_| ApiError::unexpected_reply())
}
