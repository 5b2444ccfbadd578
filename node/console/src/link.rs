//! Sends commands over an in-process connection.

use crate::error::ApiError;
use bytes::{Buf, Bytes, BytesMut};
use std::time::Duration;
use tokio::io::DuplexStream;
use weir_resp::{Connection, ErrorKind, Value};
use weir_stream::EntryId;

/// Decoding starts over each time, so a longer reply is only tried when it has doubled or has paused for [`PAUSE`].
const SHORT_REPLY_BYTES: usize = 256 * 1024;
const PAUSE: Duration = Duration::from_millis(5);
/// A pipeline must fit into the link's buffer, because no reply is read while it is sent.
const PIPELINE_BYTES: usize = 64 * 1024;
/// An upper bound on the bytes that RESP adds to an argument.
const FRAMING_BYTES: usize = 16;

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

pub(crate) struct Link(Connection<DuplexStream>);

impl Link {
    pub(crate) fn new(pipe: DuplexStream) -> Self {
        Self(Connection::new(pipe).read_bytes(16 * 1024))
    }

    /// Returns the RESP2 reply. An error reply becomes an `Err`.
    pub(crate) async fn call(&mut self, command: &[Bytes]) -> Result<Value, ApiError> {
        self.send(command).await?;
        self.receive().await
    }

    /// Sends `commands` in pipelines, and returns the part of each reply that `keep` selects. After an error, the link
    /// is unusable.
    pub(crate) async fn call_all<T>(
        &mut self,
        commands: &[Vec<Bytes>],
        mut keep: impl FnMut(&Value) -> Result<T, ApiError>,
    ) -> Result<Vec<T>, ApiError> {
        let size =
            |command: &Vec<Bytes>| command.iter().map(|word| word.len() + FRAMING_BYTES).sum::<usize>();
        let largest = commands.iter().map(size).max().unwrap_or(1);
        let mut kept = Vec::new();
        for pipeline in commands.chunks(PIPELINE_BYTES.div_ceil(largest)) {
            for command in pipeline {
                self.send(command).await?;
            }
            for _ in pipeline {
                kept.push(keep(&self.receive().await?)?);
            }
        }
        Ok(kept)
    }

    pub(crate) async fn send(&mut self, command: &[Bytes]) -> Result<(), ApiError> {
        self.0.send(command).await.map_err(|_| closed())
    }

    pub(crate) async fn receive(&mut self) -> Result<Value, ApiError> {
        self.receive_within(usize::MAX).await?.ok_or_else(ApiError::unexpected_reply)
    }

    /// If the next reply is an array, discards its first `count` items as they arrive. The rest remains the next reply.
    pub(crate) async fn skip_items(&mut self, count: usize) -> Result<(), ApiError> {
        let end = loop {
            match self.0.input.iter().position(|byte| *byte == b'\n') {
                Some(at) => break at + 1,
                None => self.0.fill().await.map_err(|_| closed())?,
            }
        };
        let header = std::str::from_utf8(&self.0.input[..end]).ok().and_then(|line| line.strip_prefix('*'));
        let Some(length) = header.and_then(|text| text.trim_end().parse::<usize>().ok()) else {
            return Ok(());
        };
        self.0.input.advance(end);
        for _ in 0..count.min(length) {
            self.receive().await?;
        }
        let mut rest = BytesMut::from(format!("*{}\r\n", length.saturating_sub(count)).as_bytes());
        rest.extend_from_slice(&self.0.input);
        self.0.input = rest;
        Ok(())
    }

    /// Returns `None` for a reply that is much longer than `bytes_max`. The link is then unusable.
    pub(crate) async fn receive_within(&mut self, bytes_max: usize) -> Result<Option<Value>, ApiError> {
        loop {
            let tried = self.0.input.len();
            let decoded = match tried < SHORT_REPLY_BYTES {
                true => self.0.try_receive(),
                false => weir_env::in_place(|| self.0.try_receive()),
            };
            match decoded.map_err(|_| ApiError::unexpected_reply())? {
                Some(Value::Error(text)) => return Err(ApiError::from_reply(&text)),
                Some(reply) => return Ok(Some(reply)),
                None if tried > bytes_max => return Ok(None),
                None => self.0.fill().await.map_err(|_| closed())?,
            }
            while tried >= SHORT_REPLY_BYTES && self.0.input.len() < 2 * tried {
                let Ok(read) = weir_env::time::timeout(PAUSE, self.0.fill()).await else { break };
                read.map_err(|_| closed())?;
            }
        }
    }
}

impl weir_admin::dlq::Connection for Link {
    type Error = ApiError;

    fn error_kind(error: &ApiError) -> ErrorKind {
        error.kind.clone()
    }

    async fn call(&mut self, command: weir_admin::dlq::Command) -> Result<Value, ApiError> {
        Link::call(self, &command.into_words()).await
    }
}

fn closed() -> ApiError {
    ApiError::unknown("the node closed the connection before it replied; its log may say why")
}

pub(crate) fn array(value: &Value) -> Result<&[Value], ApiError> {
    value.array().ok_or_else(ApiError::unexpected_reply)
}

/// A value of a map, which is a flat array in RESP2.
pub(crate) fn field<'a>(map: &'a Value, name: &str) -> Option<&'a Value> {
    let pair =
        map.array()?.as_chunks::<2>().0.iter().find(|pair| pair[0].bytes().is_some_and(|it| it == name))?;
    Some(&pair[1])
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
