//! The tag that a forwarded write carries to the leader, so that it is logged with a receipt. See
//! `state/receipts.rs`.

use bytes::Bytes;
use weir_stream::Reply;
use weir_stream::receipt::{ReplySource, RequestId};

/// A script's reply cannot be derived from its writes, so it is logged with them. This is the limit if the script
/// has taken data.
pub(crate) const LOGGED_REPLY_BYTES_MAX: usize = 4 << 20;
/// The limit for other scripts. A larger reply also takes a pipelined command out of the script queue, and pauses
/// the scripts behind a script.
pub(crate) const SCRIPT_REPLY_BYTES_MAX: usize = 64 << 10;

/// Converts a script's reply to and from its logged form.
#[derive(Debug)]
pub struct ReplyCodec {
    /// Encodes a reply.
    pub encode: fn(Reply) -> Bytes,
    /// Returns `None` for malformed bytes.
    pub decode: fn(&[u8]) -> Option<Reply>,
}

/// Identifies a forwarded write, and restricts it to one Raft term.
#[derive(Debug, Clone, Copy)]
pub struct Tag {
    /// Identifies the write.
    pub request: RequestId,
    /// The only Raft term in which the write may be logged.
    pub term: u64,
    /// Encodes and decodes the reply if the write is a script.
    pub codec: &'static ReplyCodec,
}

/// A tag, and how the forwarding node can derive the reply. The batcher turns it into a receipt.
pub(crate) type Mark = (Tag, ReplySource);

/// From the lowest bit up, a request's sequence number holds its position in its call, this flag, and the call's number.
const BLOCKS: u64 = Tag::CALL_COMMANDS_MAX as u64;

/// The number of the call that `request` is part of.
pub(crate) fn call_of(request: RequestId) -> u64 {
    request.sequence / (2 * BLOCKS)
}

/// Whether `request` is a blocking command.
pub(crate) fn is_blocking(request: RequestId) -> bool {
    request.sequence & BLOCKS != 0
}

impl Tag {
    /// The most commands in a tagged call.
    #[doc(hidden)]
    pub const CALL_COMMANDS_MAX: usize = 1 << 12;

    /// The ID of the first command in a call. An origin makes one call at a time, with ascending numbers.
    #[doc(hidden)]
    pub fn first_request(origin: u64, call: u64, blocks: bool) -> RequestId {
        RequestId { origin, sequence: (2 * call + u64::from(blocks)) * BLOCKS }
    }

    pub(crate) fn of_script(self, reply: &Reply, took_data: bool) -> Mark {
        let bytes_max = if took_data { LOGGED_REPLY_BYTES_MAX } else { SCRIPT_REPLY_BYTES_MAX };
        let fits = reply.size().wire_bytes() <= bytes_max;
        (self, ReplySource::Script(fits.then(|| (self.codec.encode)(reply.clone()))))
    }
}
