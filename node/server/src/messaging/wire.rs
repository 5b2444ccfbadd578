//! The encoding of Pub/Sub messages between nodes.
//!
//! A batch is `version u8, start u64, number u64`, followed by each message as
//! `scope u8, channel length u32, payload length u32`, the channel and the payload. Integers are little endian. The
//! reply to a counted batch has one `u32` per message, which is the number of its receivers.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use weir_command::request::pubsub::{Message, Scope};

const VERSION: u8 = 1;
const HEAD_BYTES: usize = 17;
const MESSAGE_HEAD_BYTES: usize = 9;

/// Why a batch cannot be decoded.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error("truncated Pub/Sub batch")]
    Truncated,
    #[error("unknown Pub/Sub batch version {0}; the peer may run a newer version of weir")]
    UnknownVersion(u8),
    #[error("unknown Pub/Sub message kind {0}; the peer may run a newer version of weir")]
    UnknownScope(u8),
}

/// The messages that one call relays to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Batch {
    /// Identifies the start of the sending node, because `number` begins again after a restart.
    pub(super) start: u64,
    /// Increases by one with each batch to the same node.
    pub(super) number: u64,
    pub(super) messages: Vec<Message>,
}

pub(super) fn encode(batch: &Batch) -> Bytes {
    let bytes = |m: &Message| MESSAGE_HEAD_BYTES + m.channel.len() + m.payload.len();
    let mut out = BytesMut::with_capacity(HEAD_BYTES + batch.messages.iter().map(bytes).sum::<usize>());
    out.put_u8(VERSION);
    out.put_u64_le(batch.start);
    out.put_u64_le(batch.number);
    for message in &batch.messages {
        out.put_u8(match message.scope {
            Scope::Cluster => 0,
            Scope::Shard => 1,
            Scope::Keyspace => 2,
        });
        out.put_u32_le(message.channel.len() as u32);
        out.put_u32_le(message.payload.len() as u32);
        out.put_slice(&message.channel);
        out.put_slice(&message.payload);
    }
    out.freeze()
}

pub(super) fn decode(mut bytes: Bytes) -> Result<Batch, DecodeError> {
    if bytes.len() < HEAD_BYTES {
        return Err(DecodeError::Truncated);
    }
    match bytes.get_u8() {
        VERSION => {}
        other => return Err(DecodeError::UnknownVersion(other)),
    }
    let (start, number) = (bytes.get_u64_le(), bytes.get_u64_le());
    let mut messages = Vec::new();
    while bytes.has_remaining() {
        if bytes.len() < MESSAGE_HEAD_BYTES {
            return Err(DecodeError::Truncated);
        }
        let scope = match bytes.get_u8() {
            0 => Scope::Cluster,
            1 => Scope::Shard,
            2 => Scope::Keyspace,
            other => return Err(DecodeError::UnknownScope(other)),
        };
        let (channel, payload) = (bytes.get_u32_le() as usize, bytes.get_u32_le() as usize);
        if bytes.len() < channel + payload {
            return Err(DecodeError::Truncated);
        }
        messages.push(Message { scope, channel: bytes.split_to(channel), payload: bytes.split_to(payload) });
    }
    Ok(Batch { start, number, messages })
}

pub(super) fn encode_counts(counts: &[usize]) -> Bytes {
    counts.iter().flat_map(|count| (*count as u32).to_le_bytes()).collect()
}

pub(super) fn decode_counts(bytes: &[u8]) -> impl Iterator<Item = usize> {
    bytes.as_chunks().0.iter().map(|count| u32::from_le_bytes(*count) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_round_trips_and_a_truncated_message_is_rejected() {
        let message = |scope, payload: &'static [u8]| Message {
            scope,
            channel: Bytes::from_static(b"news"),
            payload: Bytes::from_static(payload),
        };
        let messages = vec![message(Scope::Cluster, b""), message(Scope::Shard, b"\0\r\n")];
        let batch = Batch { start: 3, number: 9, messages };
        let bytes = encode(&batch);
        assert_eq!(decode(bytes.clone()).as_ref(), Ok(&batch));
        let whole: Vec<usize> =
            (0..bytes.len()).filter(|length| decode(bytes.slice(..*length)).is_ok()).collect();
        // A batch that is cut between two messages looks like a complete, shorter batch.
        assert_eq!(whole, [HEAD_BYTES, HEAD_BYTES + MESSAGE_HEAD_BYTES + 4]);
    }
}
