//! The encoding of log entries and Raft messages. The numbers here must not change.
//!
//! A log entry is one kind byte and a body. Its position is not part of it: the log record and the
//! append request carry that.
//!
//! | kind | body |
//! |---|---|
//! | 0 | empty: a leader's first entry |
//! | 1 | the proposed bytes |
//! | 2 | the membership, postcard |
//!
//! An append request is `version u8`, the leader's vote, two optional positions (previous entry, commit),
//! the entries' first index and count, then each entry as `term u64, length u32, bytes`. All integers are
//! little endian. Entries of one request are consecutive, so one index is enough.

pub(crate) mod mirror;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, AppendError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use weir_env::{LARGE_BYTES, in_place_if_large};
use weir_store::{LogEntry, LogPosition};

use crate::Nonce;
use crate::protocol::types::{
    AppendAnswer, Entry, LogId, Payload, Proposal, TypeConfig, Vote, log_id, position,
};

const KIND_BLANK: u8 = 0;
const KIND_NORMAL: u8 = 1;
const KIND_MEMBERSHIP: u8 = 2;

const APPEND_VERSION: u8 = 1;

const ANSWER_MATCHED: u8 = 0;
const ANSWER_CONFLICT: u8 = 1;
const ANSWER_HIGHER_VOTE: u8 = 2;
const MAY_LAG: u8 = 1;

/// Bytes that this version cannot read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error("truncated message")]
    Short,
    #[error("unknown {0} {1}, written by a newer version?")]
    Unknown(&'static str, u8),
    #[error("malformed {0}: {1}")]
    Malformed(&'static str, String),
}

impl From<DecodeError> for std::io::Error {
    fn from(error: DecodeError) -> Self {
        std::io::Error::new(std::io::ErrorKind::InvalidData, error)
    }
}

pub(crate) fn to_bytes<T: Serialize>(value: &T) -> Bytes {
    // Serializing these types into memory cannot fail.
    Bytes::from(postcard::to_vec(value).expect("own types serialize"))
}

pub(crate) fn from_bytes<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, DecodeError> {
    postcard::from_bytes(bytes)
        .map_err(|error| DecodeError::Malformed(what, crate::Malformed::from(error).to_string()))
}

fn put_entry(payload: &Payload, out: &mut BytesMut) {
    match payload {
        EntryPayload::Blank => out.put_u8(KIND_BLANK),
        EntryPayload::Normal(proposal) => {
            out.put_u8(KIND_NORMAL);
            in_place_if_large(proposal.payload.len(), || out.put_slice(&proposal.payload));
        }
        EntryPayload::Membership(membership) => {
            out.put_u8(KIND_MEMBERSHIP);
            out.put_slice(&mirror::encode(membership));
        }
    }
}

fn body_len(payload: &Payload) -> usize {
    match payload {
        EntryPayload::Normal(proposal) => proposal.payload.len() + 1,
        _ => 64,
    }
}

/// Wraps a batch. A large one is encoded for the log here, since the task that appends also sends heartbeats.
pub(crate) fn proposal(payload: Bytes, nonce: Option<Nonce>) -> Proposal {
    if payload.len() < LARGE_BYTES {
        return Proposal { payload, nonce, encoded: None };
    }
    let encoded = Bytes::from(weir_env::in_place(move || [&[KIND_NORMAL], &payload[..]].concat()));
    Proposal { payload: encoded.slice(1..), nonce, encoded: Some(encoded) }
}

/// The form in which an entry goes into the log.
pub(crate) fn encode_entry(entry: &Entry) -> LogEntry {
    if let EntryPayload::Normal(Proposal { encoded: Some(data), .. }) = &entry.payload {
        return LogEntry { position: position(&entry.log_id), data: data.clone() };
    }
    let mut out = BytesMut::with_capacity(body_len(&entry.payload));
    put_entry(&entry.payload, &mut out);
    LogEntry { position: position(&entry.log_id), data: out.freeze() }
}

fn decode_body(at: LogPosition, mut data: Bytes) -> Result<Entry, DecodeError> {
    if data.is_empty() {
        return Err(DecodeError::Short);
    }
    let encoded = (data.len() > LARGE_BYTES).then(|| data.clone());
    let payload = match data.get_u8() {
        KIND_BLANK => EntryPayload::Blank,
        KIND_NORMAL => EntryPayload::Normal(Proposal { payload: data, nonce: None, encoded }),
        KIND_MEMBERSHIP => EntryPayload::Membership(mirror::decode("membership", &data)?),
        other => return Err(DecodeError::Unknown("log entry kind", other)),
    };
    Ok(Entry { log_id: log_id(at), payload })
}

/// Reads an entry back; the payload shares the given bytes.
pub(crate) fn decode_entry(entry: LogEntry) -> Result<Entry, DecodeError> {
    decode_body(entry.position, entry.data)
}

/// Bytes an entry takes in the log, for deciding when to take a snapshot.
pub(crate) fn entry_bytes(entry: &Entry) -> u64 {
    body_len(&entry.payload) as u64
}

fn put_vote(vote: &Vote, out: &mut BytesMut) {
    out.put_u64_le(vote.leader_id.term);
    out.put_u64_le(vote.leader_id.voted_for);
    out.put_u8(u8::from(vote.committed));
}

fn put_position(id: Option<&LogId>, out: &mut BytesMut) {
    match id {
        None => out.put_u8(0),
        Some(id) => {
            out.put_u8(1);
            out.put_u64_le(id.leader_id.term);
            out.put_u64_le(id.index);
        }
    }
}

/// The form in which a vote is saved.
pub(crate) fn encode_vote(vote: &Vote) -> Bytes {
    let mut out = BytesMut::with_capacity(17);
    put_vote(vote, &mut out);
    out.freeze()
}

pub(crate) fn decode_vote(mut bytes: Bytes) -> Result<Vote, DecodeError> {
    take_vote(&mut bytes)
}

/// The form in which the committed position is saved.
pub(crate) fn encode_position(id: &LogId) -> Bytes {
    let mut out = BytesMut::with_capacity(17);
    put_position(Some(id), &mut out);
    out.freeze()
}

pub(crate) fn decode_position(mut bytes: Bytes) -> Result<LogId, DecodeError> {
    take_position(&mut bytes)?.ok_or(DecodeError::Short)
}

fn need(bytes: &Bytes, wanted: usize) -> Result<(), DecodeError> {
    if bytes.remaining() < wanted { Err(DecodeError::Short) } else { Ok(()) }
}

fn take_vote(bytes: &mut Bytes) -> Result<Vote, DecodeError> {
    need(bytes, 17)?;
    let (term, node) = (bytes.get_u64_le(), bytes.get_u64_le());
    let mut vote = Vote::new(term, node);
    vote.committed = bytes.get_u8() != 0;
    Ok(vote)
}

fn take_position(bytes: &mut Bytes) -> Result<Option<LogId>, DecodeError> {
    need(bytes, 1)?;
    if bytes.get_u8() == 0 {
        return Ok(None);
    }
    need(bytes, 16)?;
    let (term, index) = (bytes.get_u64_le(), bytes.get_u64_le());
    Ok(Some(log_id(LogPosition { term, index })))
}

pub(crate) fn encode_append(request: &AppendEntriesRequest<TypeConfig>) -> Bytes {
    let bodies: usize = request.entries.iter().map(|entry| body_len(&entry.payload) + 12).sum();
    let mut out = BytesMut::with_capacity(64 + bodies);
    out.put_u8(APPEND_VERSION);
    put_vote(&request.vote, &mut out);
    put_position(request.prev_log_id.as_ref(), &mut out);
    put_position(request.leader_commit.as_ref(), &mut out);
    out.put_u64_le(request.entries.first().map_or(0, |entry| entry.log_id.index));
    out.put_u32_le(request.entries.len() as u32);
    for entry in &request.entries {
        out.put_u64_le(entry.log_id.leader_id.term);
        let length_at = out.len();
        out.put_u32_le(0);
        put_entry(&entry.payload, &mut out);
        let length = (out.len() - length_at - 4) as u32;
        out[length_at..length_at + 4].copy_from_slice(&length.to_le_bytes());
    }
    out.freeze()
}

pub(crate) fn decode_append(mut bytes: Bytes) -> Result<AppendEntriesRequest<TypeConfig>, DecodeError> {
    need(&bytes, 1)?;
    match bytes.get_u8() {
        APPEND_VERSION => {}
        other => return Err(DecodeError::Unknown("append version", other)),
    }
    let vote = take_vote(&mut bytes)?;
    let prev_log_id = take_position(&mut bytes)?;
    let leader_commit = take_position(&mut bytes)?;
    need(&bytes, 12)?;
    let first = bytes.get_u64_le();
    let count = bytes.get_u32_le();
    let mut entries = Vec::with_capacity((count as usize).min(bytes.remaining() / 12));
    for offset in 0..u64::from(count) {
        need(&bytes, 12)?;
        let term = bytes.get_u64_le();
        let length = bytes.get_u32_le() as usize;
        need(&bytes, length)?;
        entries.push(decode_body(LogPosition { term, index: first + offset }, bytes.split_to(length))?);
    }
    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

pub(crate) fn encode_append_answer(answer: &AppendAnswer) -> Bytes {
    let mut out = BytesMut::with_capacity(20);
    match answer {
        Ok(matched) => {
            out.put_u8(ANSWER_MATCHED);
            put_position(matched.as_ref(), &mut out);
        }
        // The format has no room for openraft's optional hint.
        Err(AppendError::Conflict { log_id: at, .. }) => {
            out.put_u8(ANSWER_CONFLICT);
            put_position(Some(at), &mut out);
        }
        Err(AppendError::HigherVote(vote)) => {
            out.put_u8(ANSWER_HIGHER_VOTE);
            put_vote(vote, &mut out);
        }
    }
    out.freeze()
}

/// The reply to a heartbeat. A follower without readers adds a byte, which older leaders ignore.
pub(crate) fn encode_beat_answer(answer: &AppendAnswer, may_lag: bool) -> Bytes {
    let mut out = BytesMut::from(encode_append_answer(answer));
    if may_lag && answer.is_ok() {
        out.put_u8(MAY_LAG);
    }
    out.freeze()
}

/// Whether a reply of [`encode_beat_answer`] has that byte.
pub(crate) fn may_lag(mut answer: Bytes) -> bool {
    answer.try_get_u8() == Ok(ANSWER_MATCHED)
        && take_position(&mut answer).is_ok()
        && answer.first() == Some(&MAY_LAG)
}

pub(crate) fn decode_append_answer(mut bytes: Bytes) -> Result<AppendAnswer, DecodeError> {
    need(&bytes, 1)?;
    match bytes.get_u8() {
        ANSWER_MATCHED => Ok(Ok(take_position(&mut bytes)?)),
        ANSWER_CONFLICT => {
            let at = take_position(&mut bytes)?.ok_or(DecodeError::Short)?;
            Ok(Err(AppendError::Conflict { log_id: at, hint: None }))
        }
        ANSWER_HIGHER_VOTE => Ok(Err(AppendError::HigherVote(take_vote(&mut bytes)?))),
        other => Err(DecodeError::Unknown("append reply", other)),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use openraft::{BasicNode, Membership};

    use super::*;

    fn id(term: u64, index: u64) -> LogId {
        log_id(LogPosition { term, index })
    }

    fn entries() -> Vec<Entry> {
        let nodes = BTreeMap::from([(1, BasicNode::new("n1:1")), (2, BasicNode::new("n2:2"))]);
        let membership = Membership::new(vec![BTreeSet::from([1, 2])], nodes).unwrap();
        let payload = proposal(Bytes::from_static(b"batch"), None);
        vec![
            Entry { log_id: id(1, 4), payload: EntryPayload::Blank },
            Entry { log_id: id(1, 5), payload: EntryPayload::Normal(payload) },
            Entry { log_id: id(2, 6), payload: EntryPayload::Membership(membership) },
        ]
    }

    #[test]
    fn an_entry_reads_back_from_the_log_without_its_nonce() {
        for mut entry in entries() {
            let expected = format!("{entry:?}");
            if let EntryPayload::Normal(proposal) = &mut entry.payload {
                proposal.nonce = Some(crate::Nonce(9));
            }
            let back = decode_entry(encode_entry(&entry)).unwrap();
            assert_eq!(format!("{back:?}"), expected);
            if let EntryPayload::Normal(proposal) = back.payload {
                assert_eq!(proposal.nonce, None);
                assert_eq!(proposal.payload, "batch");
            }
        }
    }

    #[test]
    fn an_append_request_reads_back() {
        let mut vote = Vote::new(2, 1);
        vote.committed = true;
        let request = AppendEntriesRequest {
            vote,
            prev_log_id: Some(id(1, 3)),
            entries: entries(),
            leader_commit: Some(id(1, 2)),
        };
        let back = decode_append(encode_append(&request)).unwrap();
        assert_eq!(format!("{back:?}"), format!("{request:?}"));
    }

    #[test]
    fn a_truncated_request_is_an_error_at_every_length() {
        let request = AppendEntriesRequest {
            vote: Vote::new(2, 1),
            prev_log_id: None,
            entries: entries(),
            leader_commit: None,
        };
        let whole = encode_append(&request);
        for length in 0..whole.len() {
            assert!(decode_append(whole.slice(..length)).is_err(), "cut at {length}");
        }
    }

    #[test]
    fn openraft_types_keep_the_bytes_of_format_level_1() {
        use crate::protocol::types::{SnapshotMeta, StoredMembership, VoteRequest};
        use openraft::raft::VoteResponse;
        use openraft::raft::{TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse};

        #[track_caller]
        fn frozen<T: mirror::Mirror>(value: T, bytes: &[u8]) {
            assert_eq!(mirror::encode(&value), bytes);
            assert_eq!(mirror::encode(&mirror::decode::<T>("value", bytes).unwrap()), bytes);
        }
        let (vote, last) = (Vote::new(5, 2), Some(id(4, 9)));
        assert_eq!(encode_vote(&vote)[..], [5, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0]);
        frozen(VoteRequest::new(vote, last), &[5, 1, 2, 0, 1, 4, 9, 0]);
        let transfer = openraft::raft::VoteRequest {
            vote,
            last_log_id: last,
            leadership_transfer_from: Some(Vote::new_committed(4, 1)),
        };
        frozen(VoteRequest::from(transfer), &[5, 1, 2, 0, 1, 4, 9, 1]);
        frozen(VoteResponse::<TypeConfig>::new(vote, last, true), &[5, 1, 2, 0, 1, 1, 4, 9]);
        frozen(TransferLeaderRequest::<TypeConfig>::new(vote, 3, last), &[5, 1, 2, 0, 3, 1, 4, 9]);
        let behind = TransferLeaderError::LogNotFlushed { expected: last, actual: None };
        frozen::<TransferLeaderResponse<TypeConfig>>(Err(behind), &[1, 1, 1, 4, 9, 0]);

        let nodes = BTreeMap::from([(1, "a"), (2, "b"), (3, "c")].map(|(n, addr)| (n, BasicNode::new(addr))));
        let joint = Membership::new(vec![BTreeSet::from([1, 2]), BTreeSet::from([2])], nodes).unwrap();
        let joint_bytes = [2, 2, 1, 2, 1, 2, 3, 1, 1, b'a', 2, 1, b'b', 3, 1, b'c'];
        frozen(joint.clone(), &joint_bytes);
        let meta =
            SnapshotMeta { last_log_id: last, last_membership: StoredMembership::new(Some(id(3, 6)), joint) };
        frozen(meta, &[&[1, 4, 9, 1, 3, 6][..], &joint_bytes, &[0]].concat());
        frozen(SnapshotMeta::default(), &[0; 5]);
        frozen(openraft::raft::SnapshotResponse::<TypeConfig>::new(vote), &[5, 1, 2, 0]);
    }

    #[test]
    fn the_error_for_a_newer_version_names_it() {
        let error = decode_append(Bytes::from_static(&[9])).unwrap_err();
        assert_eq!(error, DecodeError::Unknown("append version", 9));
        let entry = LogEntry { position: LogPosition { term: 1, index: 1 }, data: Bytes::from_static(&[7]) };
        assert_eq!(decode_entry(entry).unwrap_err(), DecodeError::Unknown("log entry kind", 7));
    }

    #[test]
    fn replies_round_trip() {
        for answer in [
            Ok(None),
            Ok(Some(id(3, 9))),
            Err(AppendError::Conflict { log_id: id(1, 2), hint: None }),
            Err(AppendError::HigherVote(Vote::new(5, 2))),
        ] {
            assert_eq!(decode_append_answer(encode_append_answer(&answer)).unwrap(), answer);
        }
    }
}
