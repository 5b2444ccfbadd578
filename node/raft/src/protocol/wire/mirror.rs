//! Weir's own serialized forms of openraft's types, so that an upgrade of openraft cannot change stored or sent bytes.
//!
//! The forms are postcard, and part of format level 1. Use `#[serde(with = "crate::protocol::wire::mirror")]` on a field, and [`encode`]
//! and [`decode`] for a whole message.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use openraft::errors::NodeNotFound;
use openraft::raft::{
    SnapshotResponse, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse, VoteResponse,
};
use openraft::{BasicNode, Membership};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use weir_store::LogPosition;

use crate::protocol::types::{
    LogId, NodeId, SnapshotMeta, StoredMembership, TypeConfig, Vote, VoteRequest, log_id,
};
use crate::protocol::wire::{self, DecodeError};

/// A type of openraft that is serialized as another.
pub(crate) trait Mirror: Sized {
    type Form: Serialize + DeserializeOwned;

    fn to_form(&self) -> Self::Form;

    fn from_form(form: Self::Form) -> Result<Self, FormError>;
}

/// A serialized form was decoded, but is not a valid value of openraft's type.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FormError {
    #[error("the vote names no node")]
    VoteWithoutNode,
    #[error(transparent)]
    VoterWithoutAddress(#[from] NodeNotFound<NodeId>),
}

type Form<T> = <T as Mirror>::Form;

pub(crate) fn encode(value: &impl Mirror) -> Bytes {
    wire::to_bytes(&value.to_form())
}

pub(crate) fn decode<T: Mirror>(what: &'static str, bytes: &[u8]) -> Result<T, DecodeError> {
    T::from_form(wire::from_bytes(what, bytes)?).map_err(|why| DecodeError::Malformed(what, why.to_string()))
}

pub(crate) fn serialize<T: Mirror, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.to_form().serialize(serializer)
}

pub(crate) fn deserialize<'de, T: Mirror, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::from_form(T::Form::deserialize(deserializer)?).map_err(D::Error::custom)
}

impl Mirror for Option<LogId> {
    type Form = Option<(u64, u64)>;

    fn to_form(&self) -> Self::Form {
        self.map(|id| (id.leader_id.term, id.index))
    }

    fn from_form(form: Self::Form) -> Result<Self, FormError> {
        Ok(form.map(|(term, index)| log_id(LogPosition { term, index })))
    }
}

impl Mirror for Vote {
    type Form = (u64, Option<NodeId>, bool);

    fn to_form(&self) -> Self::Form {
        (self.leader_id.term, Some(self.leader_id.voted_for), self.committed)
    }

    fn from_form((term, node, committed): Self::Form) -> Result<Self, FormError> {
        Ok(Vote { committed, ..Vote::new(term, node.ok_or(FormError::VoteWithoutNode)?) })
    }
}

impl Mirror for Membership<NodeId, BasicNode> {
    type Form = (Vec<BTreeSet<NodeId>>, BTreeMap<NodeId, String>);

    fn to_form(&self) -> Self::Form {
        (self.get_joint_config().clone(), self.nodes().map(|(id, node)| (*id, node.addr.clone())).collect())
    }

    fn from_form((voters, addresses): Self::Form) -> Result<Self, FormError> {
        let nodes: BTreeMap<_, _> =
            addresses.into_iter().map(|(id, addr)| (id, BasicNode::new(addr))).collect();
        Ok(Membership::new(voters, nodes)?)
    }
}

impl Mirror for SnapshotMeta {
    /// The string is unused, and written empty.
    type Form = (Form<Option<LogId>>, Form<Option<LogId>>, Form<Membership<NodeId, BasicNode>>, String);

    fn to_form(&self) -> Self::Form {
        let stored = &self.last_membership;
        (self.last_log_id.to_form(), stored.log_id().to_form(), stored.membership().to_form(), String::new())
    }

    fn from_form((last, changed_at, membership, _): Self::Form) -> Result<Self, FormError> {
        let last_membership =
            StoredMembership::new(Mirror::from_form(changed_at)?, Mirror::from_form(membership)?);
        Ok(SnapshotMeta { last_log_id: Mirror::from_form(last)?, last_membership })
    }
}

impl Mirror for SnapshotResponse<TypeConfig> {
    type Form = Form<Vote>;

    fn to_form(&self) -> Self::Form {
        self.vote.to_form()
    }

    fn from_form(vote: Self::Form) -> Result<Self, FormError> {
        Vote::from_form(vote).map(Self::new)
    }
}

impl Mirror for VoteRequest {
    type Form = (Form<Vote>, Form<Option<LogId>>, bool);

    fn to_form(&self) -> Self::Form {
        (self.vote.to_form(), self.last_log_id.to_form(), self.is_transfer)
    }

    fn from_form((vote, last, is_transfer): Self::Form) -> Result<Self, FormError> {
        Ok(Self { vote: Vote::from_form(vote)?, last_log_id: Mirror::from_form(last)?, is_transfer })
    }
}

impl Mirror for VoteResponse<TypeConfig> {
    type Form = (Form<Vote>, bool, Form<Option<LogId>>);

    fn to_form(&self) -> Self::Form {
        (self.vote.to_form(), self.vote_granted, self.last_log_id.to_form())
    }

    fn from_form((vote, granted, last): Self::Form) -> Result<Self, FormError> {
        Ok(Self::new(Vote::from_form(vote)?, Mirror::from_form(last)?, granted))
    }
}

impl Mirror for TransferLeaderRequest<TypeConfig> {
    type Form = (Form<Vote>, NodeId, Form<Option<LogId>>);

    fn to_form(&self) -> Self::Form {
        (self.from_leader().to_form(), *self.to_node_id(), self.last_log_id().copied().to_form())
    }

    fn from_form((from, to, last): Self::Form) -> Result<Self, FormError> {
        Ok(Self::new(Vote::from_form(from)?, to, Mirror::from_form(last)?))
    }
}

/// Why a leadership transfer was rejected, with the expected and the actual value.
#[derive(Serialize, Deserialize)]
pub(crate) enum TransferRejection {
    VoteChanged(Form<Vote>, Form<Vote>),
    LogNotFlushed(Form<Option<LogId>>, Form<Option<LogId>>),
}

impl Mirror for TransferLeaderResponse<TypeConfig> {
    type Form = Result<(), TransferRejection>;

    fn to_form(&self) -> Self::Form {
        self.as_ref().copied().map_err(|error| match error {
            TransferLeaderError::VoteChanged { expected, actual } => {
                TransferRejection::VoteChanged(expected.to_form(), actual.to_form())
            }
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                TransferRejection::LogNotFlushed(expected.to_form(), actual.to_form())
            }
        })
    }

    fn from_form(form: Self::Form) -> Result<Self, FormError> {
        Ok(match form {
            Ok(()) => Ok(()),
            Err(TransferRejection::VoteChanged(expected, actual)) => Err(TransferLeaderError::VoteChanged {
                expected: Vote::from_form(expected)?,
                actual: Vote::from_form(actual)?,
            }),
            Err(TransferRejection::LogNotFlushed(expected, actual)) => {
                Err(TransferLeaderError::LogNotFlushed {
                    expected: Mirror::from_form(expected)?,
                    actual: Mirror::from_form(actual)?,
                })
            }
        })
    }
}
