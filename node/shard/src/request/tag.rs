//! The tag that a forwarded write carries to the leader, so that it is logged with a receipt. See
//! `state/receipts.rs`.

use bytes::Bytes;
use weir_stream::Reply;
use weir_stream::receipt::{ReplySource, RequestId};

/// A script's reply cannot be derived from its writes, so it is logged with them, up to this size.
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

impl Tag {
    pub(crate) fn of_script(self, reply: &Reply) -> Mark {
        let fits = reply.size().wire_bytes() <= SCRIPT_REPLY_BYTES_MAX;
        (self, ReplySource::Script(fits.then(|| (self.codec.encode)(reply.clone()))))
    }
}
