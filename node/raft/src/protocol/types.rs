//! openraft's type parameters, and aliases for the types that use them.

use std::fmt;

use bytes::Bytes;
use openraft::BasicNode;
use openraft::impls::leader_id_std::LeaderId;
use openraft::raft::responder::Responder;
use weir_store::LogPosition;

use crate::Nonce;
use crate::proposal::Ticket;
use crate::protocol::runtime::Runtime;

/// Number of a node inside the cluster; permanent, small, never reused.
pub type NodeId = u64;

/// A term has at most one leader, so a log ID is a term and an index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TypeConfig;

impl openraft::RaftTypeConfig for TypeConfig {
    type D = Proposal;
    type R = ();
    type NodeId = NodeId;
    type Node = BasicNode;
    type Term = u64;
    type LeaderId = LeaderId<u64, NodeId>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = openraft::Membership<NodeId, BasicNode>;
    type MembershipEdit = openraft::ChangeMembers<NodeId, BasicNode>;
    type Payload = openraft::EntryPayload<Proposal, Self::Membership>;
    type Entry = openraft::Entry<CommittedLeaderId, Self::Payload>;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = Ticket
    where
        T: Send + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = Cause;
}

/// The message of a storage or network error. openraft's default type repeats every error in the chain.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Cause(String);

impl openraft::errors::ErrorSource for Cause {
    fn from_error<E: std::error::Error + 'static>(error: &E) -> Self {
        Self(error.to_string())
    }

    fn from_string(message: impl ToString) -> Self {
        Self(message.to_string())
    }
}

/// The underlying message of an openraft error, without openraft's context.
pub(crate) fn why(error: &(dyn std::error::Error + 'static)) -> String {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(Cause(text)) = error.downcast_ref() {
            return text.clone();
        }
        next = error.source();
    }
    error.to_string()
}

/// A batch of opaque bytes.
///
/// The nonce names the waiting proposal inside the proposing process. It is never encoded, so an entry
/// that arrives from a peer or from disk carries none and cannot be mistaken for a local proposal.
#[derive(Clone)]
pub(crate) struct Proposal {
    pub(crate) payload: Bytes,
    pub(crate) nonce: Option<Nonce>,
    /// For a large payload: the encoded log entry, whose memory it shares.
    pub(crate) encoded: Option<Bytes>,
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.payload.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

pub(crate) type CommittedLeaderId = <LeaderId<u64, NodeId> as openraft::vote::RaftLeaderId>::Committed;
pub(crate) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::alias::VoteOf<TypeConfig>;
pub(crate) type Entry = openraft::alias::EntryOf<TypeConfig>;
pub(crate) type Payload = <TypeConfig as openraft::RaftTypeConfig>::Payload;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
pub(crate) type AppendAnswer = openraft::raft::AppendResult<TypeConfig>;
pub(crate) type RpcError = openraft::errors::RPCError<TypeConfig>;

/// A request for a vote or a pre-vote, as nodes send it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct VoteRequest {
    pub(crate) vote: Vote,
    pub(crate) last_log_id: Option<LogId>,
    /// The leader asked this candidate to take over, so voters do not wait for its lease to expire.
    pub(crate) is_transfer: bool,
}

impl VoteRequest {
    pub(crate) fn new(vote: Vote, last_log_id: Option<LogId>) -> Self {
        Self { vote, last_log_id, is_transfer: false }
    }
}

impl From<openraft::raft::VoteRequest<TypeConfig>> for VoteRequest {
    fn from(request: openraft::raft::VoteRequest<TypeConfig>) -> Self {
        let is_transfer = request.leadership_transfer_from.is_some();
        Self { vote: request.vote, last_log_id: request.last_log_id, is_transfer }
    }
}

pub(crate) fn position(id: &LogId) -> LogPosition {
    LogPosition { term: id.leader_id.term, index: id.index }
}

pub(crate) fn log_id(position: LogPosition) -> LogId {
    LogId::new(CommittedLeaderId::new(position.term), position.index)
}

impl<T: Send + 'static> Responder<TypeConfig, T> for Ticket {
    /// Ignores openraft's result. Dropping the ticket updates the table of pending proposals.
    fn on_complete(self, _result: T) {}
}
