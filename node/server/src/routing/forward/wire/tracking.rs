//! The part of a request that lets the caller recover lost replies. See ADR 0035.

use super::reply::REPLY_CODEC;
use serde::{Deserialize, Serialize};
use weir_shard::{SessionClaim, Tag};
use weir_stream::receipt::RequestId;

/// Asks the leader to log receipts for the writes of one call, whose commands have consecutive IDs.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(in crate::routing::forward) struct Tracking {
    pub(in crate::routing::forward) first: RequestId,
    pub(in crate::routing::forward) term: u64,
    /// Whether the caller has no replica that watches for the receipts. `Request` encodes it.
    #[serde(skip)]
    pub(in crate::routing::forward) lacks_replica: bool,
    /// The session of the client whose writes these are. `Request` encodes it, and versions before 0.1.5 ignore it.
    #[serde(skip)]
    pub(in crate::routing::forward) session: Option<SessionClaim>,
    /// How many of the leader's stalls the caller knows of. `Request` encodes it. Versions before 0.1.5 send none.
    #[serde(skip)]
    pub(in crate::routing::forward) seen_stalls: Option<u64>,
}

impl Tracking {
    /// The tracking for the rest of the call after `count` commands.
    pub(in crate::routing::forward) fn skip(self, count: usize) -> Tracking {
        let sequence = self.first.sequence.wrapping_add(count as u64);
        Tracking { first: RequestId { sequence, ..self.first }, ..self }
    }

    pub(in crate::routing::forward) fn tag(self, position: usize) -> Tag {
        Tag { request: self.skip(position).first, term: self.term, codec: &REPLY_CODEC }
    }
}
