//! The messages between the clusters, which travel in `WEIR STANDBY CALL`, and between the nodes of one cluster.
//!
//! A message is a version byte, then postcard. The two clusters may run different releases, so the order of fields and
//! variants is permanent. A message grows only by an [`Added`] field at its very end, which earlier releases ignore.

use crate::error::Error;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use weir_cluster::ShardId;
use weir_cluster::level::Level;
use weir_cluster::map::pairing::{Catalog, Position, Remote};
use weir_raft::NodeId;
use weir_stream::SlotRange;
use weir_stream::transfer::{Arrival, Check, InventoryPage, Mark, Provenance, Section};

const VERSION: u8 = 1;

/// A hash of each section that has keys.
pub(crate) type Digests = Vec<(Section, u64)>;
/// The versions of the users and of the functions.
pub(crate) type CatalogVersions = (u64, u64);

/// A field at the end of a message. It is `None` if the sender, or a node that forwarded the message, is of an earlier
/// release.
#[derive(Clone)]
pub(crate) struct Added<T>(pub(crate) Option<T>);

impl<T> Added<T> {
    pub(crate) fn get(&self) -> Option<&T> {
        self.0.as_ref()
    }
}

impl<T: Serialize> Serialize for Added<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Added<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Added(Option::deserialize(deserializer).unwrap_or(None)))
    }
}

/// A call from the other cluster.
#[derive(Serialize, Deserialize)]
pub(crate) struct Call {
    /// The ID of the cluster that it is meant for. Empty in the first call of `weir standby start`.
    pub(crate) to: String,
    pub(crate) request: Request,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// Returns the receiver's [`Greeting`], after it has acted on the sender's.
    Hello(Greeting),
    /// Makes the receiver the sender's primary, or only checks that it could. Returns a [`Greeting`].
    Attach { from: Summary, remote: Remote, admin: Vec<u8>, check_only: bool },
    /// Makes a standby log the abort of this attempt, unless it has taken over. Returns a [`Greeting`].
    Abort(Position),
    /// Returns a [`CatalogReply`].
    Catalog { pair: u64 },
    /// Returns [`Opened`].
    Open(Open),
    /// Returns an `Option<Part>`, which is `None` while the part is not ready.
    Next(Next),
    /// Checks that the receiver can log in to the sender on a new connection. Returns a [`Greeting`].
    Probe,
    /// Replaces the receiver's addresses and login for the sender, once they have worked. Returns a [`Greeting`].
    Relink(Remote),
    /// Returns a [`weir_admin::StandbyVerification`].
    Verify { since_ms: Option<u64> },
}

/// A call from another node of the same cluster.
#[derive(Serialize, Deserialize)]
pub(crate) enum MemberRequest {
    /// Returns [`Reports`] on each of these shards that the node holds.
    Report(Vec<ShardId>),
    Open(ShardId, Open),
    Next(Next),
    /// Returns a [`FeedVerification`] for each of the node's feeds.
    Verify {
        since_ms: u64,
    },
}

/// The state of its own cluster that a node reports to the other cluster.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) cluster_id: String,
    pub(crate) map_epoch: u64,
    /// Whether the node reaches a majority, and so is likely to have the latest map.
    pub(crate) is_current: bool,
    pub(crate) position: Position,
    /// Whether all shards have logged the role.
    pub(crate) settled: bool,
    /// The nodes' plaintext addresses, and those for TLS.
    pub(crate) addresses: [Vec<String>; 2],
    /// The slots of each shard.
    pub(crate) shards: Vec<Vec<SlotRange>>,
    pub(crate) catalog_versions: CatalogVersions,
    pub(crate) plain_port: Option<PlainPort>,
    pub(crate) plain_database: u8,
    pub(crate) now_ms: u64,
    /// On a standby, the progress of replication, as in [`weir_admin::StandbyStatus`].
    pub(crate) arrived_ms: Option<u64>,
    pub(crate) slots_copied: u32,
    pub(crate) received_bytes: u64,
    pub(crate) error: Option<String>,
    /// Not encoded here. A [`Greeting`] sends it as an added field.
    #[serde(skip)]
    pub(crate) details: Option<Details>,
}

/// The part of a [`Summary`] that releases before 0.1.3 lack.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Details {
    pub(crate) level: Level,
    /// Why the node cannot log in to the receiver.
    pub(crate) login_error: Option<String>,
    /// As in [`weir_admin::StandbyStatus`], on a standby.
    pub(crate) primary_rolled_back: bool,
    pub(crate) differences: u64,
    pub(crate) verified_ms: Option<u64>,
}

/// A [`Summary`] with its details, at the end of a message.
#[derive(Serialize, Deserialize)]
pub(crate) struct Greeting(Summary, Added<Details>);

impl From<Summary> for Greeting {
    fn from(mut summary: Summary) -> Greeting {
        let details = Added(summary.details.take());
        Greeting(summary, details)
    }
}

impl From<Greeting> for Summary {
    fn from(Greeting(summary, Added(details)): Greeting) -> Summary {
        Summary { details, ..summary }
    }
}

/// The plain port that a cluster's sentinels name.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlainPort {
    /// The ID of its node.
    pub id: String,
    /// Its host.
    pub host: String,
    /// Its port.
    pub port: u16,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CatalogReply {
    /// The primary's position, read from the same cluster map as the catalog.
    pub(crate) position: Position,
    pub(crate) versions: CatalogVersions,
    pub(crate) catalog: Catalog,
}

/// Starts a feed for slots of one of the primary's shards.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Open {
    pub(crate) pair: u64,
    pub(crate) term: u64,
    pub(crate) ranges: Vec<SlotRange>,
    pub(crate) fingerprints: Digests,
    /// Whether, as far as the standby knows, keys with equal versions have equal contents. This is for a
    /// primary of an earlier release, which ignores `terms`.
    pub(crate) trusts_versions: bool,
    pub(crate) chunk_weight: usize,
    pub(crate) terms: Added<OpenTerms>,
    /// Whether the standby's shard can store the state of format level 9.
    pub(crate) has_level9: Added<bool>,
    /// Likewise for level 10.
    pub(crate) has_level10: Added<bool>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct OpenTerms {
    /// All slots of the standby's shard.
    pub(crate) shard_slots: Vec<SlotRange>,
    /// Identifies the states of the primary from which the standby's served data came.
    pub(crate) marks: Vec<Mark>,
    /// Whether all of the standby's data in the feed's slots comes from the states in `marks`.
    pub(crate) marks_cover_all: bool,
    /// Whether the fingerprints are digests. The feed's first part then has only [`PartDetails::equal`].
    pub(crate) has_digests: bool,
    /// Whether the standby's shard can store consumer groups in the form of format level 8.
    pub(crate) has_scheduler: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Opened {
    pub(crate) feed: FeedId,
    /// The sections that the inventory can leave out.
    pub(crate) equal: Vec<Section>,
    /// The memory that the slots will use after the first round and that counts toward `maxmemory`.
    pub(crate) memory_bytes: u64,
    /// The size of the slots in memory and on disk. It is present if and only if the primary received the
    /// `terms` of the request.
    pub(crate) data_bytes: Added<u64>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct FeedId {
    /// The node of the primary that serves the feed.
    pub(crate) node: NodeId,
    pub(crate) number: u64,
}

/// Asks for a part. `sequence` counts from 0, and the latest part can be requested again.
#[derive(Serialize, Deserialize)]
pub(crate) struct Next {
    pub(crate) feed: FeedId,
    pub(crate) sequence: u64,
    /// The next page of the inventory. It is sent in the feed's first call, and after [`Then::NextPage`].
    pub(crate) page: Option<InventoryPage>,
    /// A request for digests. It is sent only in the first call of a round.
    pub(crate) audit: Added<Option<Audit>>,
}

/// Asks for the digests of some slots in the state at the end of a round. The digests arrive with a later
/// part.
#[derive(Serialize, Deserialize)]
pub(crate) struct Audit {
    pub(crate) ranges: Vec<SlotRange>,
    pub(crate) is_urgent: bool,
}

/// The next changes of a round.
#[derive(Serialize, Deserialize)]
pub(crate) struct Part {
    /// Encoded fragments.
    pub(crate) chunks: Vec<Bytes>,
    /// The state that the round leads to. The standby fills in `as_of_ms`.
    pub(crate) source: Arrival,
    pub(crate) then: Then,
    pub(crate) details: Added<PartDetails>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct PartDetails {
    pub(crate) origin: Origin,
    /// The sections whose digests equal the standby's.
    pub(crate) equal: Vec<Section>,
    /// The result of the last [`Audit`].
    pub(crate) digests: Option<Digests>,
}

/// What the primary knew when it took the state of a round.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// `None` below format level 8.
    pub(crate) mark: Option<Mark>,
    /// Its cluster time.
    pub(crate) time_ms: u64,
    /// The versions of the users and functions, which include every change acknowledged before the round. `None` if the
    /// metadata group could not confirm them.
    pub(crate) catalog: Option<CatalogVersions>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Then {
    More,
    /// The round continues, and the next call must carry the next page of the inventory.
    NextPage,
    /// The round is complete, and the next call starts another.
    NextRound,
}

/// A replica's state of standby replication.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ShardReport {
    pub(crate) shard: ShardId,
    pub(crate) role_epoch: u64,
    pub(crate) keys: u64,
    pub(crate) version: u64,
    pub(crate) arrivals: Vec<(SlotRange, Arrival)>,
    pub(crate) received_bytes: u64,
    pub(crate) error: Option<String>,
    /// Not encoded here. [`Reports`] sends it as an added field.
    #[serde(skip)]
    pub(crate) details: ReportDetails,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct ReportDetails {
    pub(crate) provenance: Vec<(SlotRange, Provenance)>,
    pub(crate) checks: Vec<(SlotRange, Check)>,
    pub(crate) primary_rolled_back: bool,
    /// The differences that the shard's feeds have found, and whether a verification that found some is still running.
    pub(crate) differences: u64,
    pub(crate) differs: bool,
}

/// [`ShardReport`]s with their details.
#[derive(Serialize, Deserialize)]
pub(crate) struct Reports(Vec<ShardReport>, Added<Vec<ReportDetails>>);

impl Reports {
    pub(crate) fn new(mut reports: Vec<ShardReport>) -> Reports {
        let details = reports.iter_mut().map(|report| std::mem::take(&mut report.details)).collect();
        Reports(reports, Added(Some(details)))
    }

    pub(crate) fn into_vec(self) -> Vec<ShardReport> {
        let Reports(mut reports, Added(details)) = self;
        reports
            .iter_mut()
            .zip(details.into_iter().flatten())
            .for_each(|(report, details)| report.details = details);
        reports
    }
}

/// How far a feed has verified its slots.
#[derive(Serialize, Deserialize)]
pub(crate) struct FeedVerification {
    pub(crate) verified: Vec<SlotRange>,
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
    pub(crate) differences: Vec<String>,
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    let mut bytes = vec![VERSION];
    postcard::to_extend(value, &mut bytes).expect("plain data always encodes");
    bytes.into()
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    bytes.strip_prefix(&[VERSION]).and_then(|rest| postcard::from_bytes(rest).ok()).ok_or(Error::Unsupported)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_with_and_without_an_added_field_read_each_other() {
        let (number, Added(added)): (u64, Added<u64>) = decode(&encode(&7u64)).unwrap();
        assert_eq!((number, added), (7, None));
        let newer = encode(&(7u64, Added(Some(8u64))));
        assert_eq!(decode::<u64>(&newer), Ok(7));
        assert_eq!(decode::<(u64, Added<u64>)>(&newer).unwrap().1.0, Some(8));
    }
}
