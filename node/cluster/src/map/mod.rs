//! The cluster map, and the state machine of the meta group (Raft group 0), which has a replica on every node.
//!
//! The map holds what all nodes must agree on: the nodes, the shards, the placement of replicas, and the cluster-wide
//! settings. It does not say which node leads a shard, because that is soft state (`topology.rs`).

pub mod archive;
#[cfg(test)]
mod frozen;
pub mod membership;
pub mod migration;
pub mod pairing;
pub mod settings;

use crate::acl::directory::{UserChange, Users};
use crate::functions::{Functions, FunctionsChange};
use crate::ids::ShardId;
use crate::level::{Feature, Level, LevelTooLow};
use crate::scripts::{Library, LibraryChange};
use archive::{Archive, ArchiveChange};
use membership::{Change, Edit, Membership, NodeDetails};
use migration::{End, Resharding};
use pairing::{Pairing, PairingChange};
use serde::{Deserialize, Serialize};
use settings::{SettingsChange, SharedSettings};
use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;
use weir_config::{ADMIN_PORT_OFFSET, Durability, PEER_PORT_OFFSET};
use weir_raft::{Committed, Fate, NodeId, Nonce, SnapshotSink, SnapshotSource, StateMachine};
use weir_store::LogPosition;
use weir_stream::{SLOT_COUNT, Slot, SlotRange};

/// The format version, which is the first byte of an encoded command or map. A node rejects a version that it does not
/// know.
///
/// Version 2 appends [`More`] to the map, version 3 adds scripts, and version 4 adds functions. Each also adds the
/// corresponding commands. Data is written in the oldest version that can represent it, so older nodes keep working
/// until a newer feature is used.
const VERSION: u8 = 1;
const VERSION_MORE: u8 = 2;
const VERSION_SCRIPTS: u8 = 3;
const VERSION_FUNCTIONS: u8 = 4;
/// Format level 2. Adds [`Membership`] and [`NodeDetails`], and ends a map with a CRC-32C.
const VERSION_MEMBERSHIP: u8 = 5;
/// Format level 3. Adds [`Resharding`] and [`Archive`].
const VERSION_DATA_MOVEMENT: u8 = 6;
/// Format level 4. Adds [`SharedSettings`].
const VERSION_LEVEL_4: u8 = 7;
/// Format level 7. Adds [`Pairing`], and is written only by a cluster that has been paired.
const VERSION_PAIRING: u8 = 8;
/// Format level 8. Adds [`Pairing::clock_start`] and the users that were overwritten by a primary's users. It
/// is written only if the map needs that level.
const VERSION_PAIR_HISTORY: u8 = 9;
/// Format level 10. Adds [`Membership::no_lead`], and is written only if that has a node.
const VERSION_NO_LEAD: u8 = 10;

/// What every node knows about the cluster. `epoch` rises with every change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMap {
    /// Version of the map; 0 = nothing agreed yet.
    pub epoch: u64,
    /// 40 hex digits.
    pub cluster_id: String,
    /// In the order of their numbers.
    pub nodes: Vec<NodeEntry>,
    /// In the order of their ids.
    pub shards: Vec<ShardEntry>,
    /// The same on every node.
    pub settings: ClusterSettings,
    /// Ports for clients that speak TLS, of nodes that have one.
    #[serde(skip)]
    pub tls_ports: BTreeMap<NodeId, u16>,
    /// The ACL users.
    #[serde(skip)]
    pub users: Arc<Users>,
    /// The scripts that SCRIPT LOAD has stored.
    #[serde(skip)]
    pub scripts: Arc<Library>,
    /// The libraries that FUNCTION LOAD has stored.
    #[serde(skip)]
    pub functions: Arc<Functions>,
    /// The format level, and changes of placement.
    #[serde(skip)]
    pub membership: Membership,
    /// Slot migrations, and the shards that are being added or removed.
    #[serde(skip)]
    pub resharding: Resharding,
    /// The continuous archive, if one is running.
    #[serde(skip)]
    pub archive: Option<Archive>,
    /// What CONFIG SET on a plain port has changed for all nodes.
    #[serde(skip)]
    pub shared_settings: SharedSettings,
    /// The cluster's pairing with a standby or a primary.
    #[serde(skip)]
    pub pairing: Arc<Pairing>,
}

/// What version 2 added to the map. Fields are written in this order.
#[derive(Default, PartialEq, Eq, Serialize, Deserialize)]
struct More {
    tls_ports: BTreeMap<NodeId, u16>,
    users: Users,
}

/// One node of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeEntry {
    /// Number in Raft, never reused.
    pub number: NodeId,
    /// Name in the configuration.
    pub name: String,
    /// The node's ID: 40 random hex digits, generated at its first start.
    pub id: String,
    /// The host that is advertised to clients.
    pub host: String,
    /// Host that peers reach it at.
    pub peer_host: String,
    /// Client port.
    pub port: u16,
    /// State, zone, peer port and key.
    #[serde(skip)]
    pub details: NodeDetails,
}

impl NodeEntry {
    /// `host:port` of its peer listener.
    pub fn peer_addr(&self) -> String {
        format!("{}:{}", self.peer_host, self.peer_port())
    }
    /// The port of its peer listener.
    pub fn peer_port(&self) -> u16 {
        match self.details.peer_port {
            0 => self.port.saturating_add(PEER_PORT_OFFSET),
            port => port,
        }
    }
    /// Its default admin port; `admin-port` is not in the map.
    pub fn admin_port(&self) -> u16 {
        self.port.saturating_add(ADMIN_PORT_OFFSET)
    }
}

/// One shard of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardEntry {
    /// Its number.
    pub id: ShardId,
    /// 40 hex digits, for clients (CLUSTER MYSHARDID).
    pub hex: String,
    /// Slots it owns, as far as routing knows; the shard's own log is the authority.
    pub slots: Vec<SlotRange>,
    /// Nodes that hold a replica. The first is the preferred leader.
    pub replicas: Vec<NodeId>,
}

/// Settings of the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// How durable a write must be before it is acknowledged.
    pub durability: Durability,
    /// The default `stream-node-max-entries` of new shards.
    pub stream_node_max_entries: u32,
    /// The default `stream-node-max-bytes` of new shards.
    pub stream_node_max_bytes: u32,
}

impl Default for ClusterSettings {
    fn default() -> Self {
        ClusterSettings {
            durability: Durability::Always,
            stream_node_max_entries: 100,
            stream_node_max_bytes: 4096,
        }
    }
}

impl ClusterMap {
    /// The node with this number.
    pub fn node(&self, number: NodeId) -> Option<&NodeEntry> {
        self.nodes.iter().find(|n| n.number == number)
    }
    /// The node with this 40-digit id.
    pub fn node_by_id(&self, id: &[u8]) -> Option<&NodeEntry> {
        self.nodes.iter().find(|n| n.id.as_bytes().eq_ignore_ascii_case(id))
    }
    /// Returns a node's client port for TLS or for plaintext. If the node has only the other kind, returns that.
    pub fn client_port(&self, node: &NodeEntry, tls: bool) -> u16 {
        let tls_port = self.tls_ports.get(&node.number).copied();
        tls_port.filter(|_| tls).unwrap_or(node.port)
    }
    /// The shard with this number.
    pub fn shard(&self, id: ShardId) -> Option<&ShardEntry> {
        self.shards.binary_search_by_key(&id, |s| s.id).ok().map(|at| &self.shards[at])
    }
    /// The shard that owns `slot`. Linear in the shards: `Topology` keeps a table.
    pub fn shard_of(&self, slot: Slot) -> Option<&ShardEntry> {
        self.shards.iter().find(|s| s.slots.iter().any(|r| r.contains(slot)))
    }
}

/// The shards of a new cluster: slots split evenly, replicas on neighbouring nodes, one preferred leader each.
///
/// `nodes` are numbers in order; `hexes` gives each shard its 40 digits.
pub fn initial_shards(nodes: &[NodeId], replicas: u32, hexes: Vec<String>) -> Vec<ShardEntry> {
    let ranges = split_slots(hexes.len() as u32);
    let copies = (replicas as usize).min(nodes.len());
    hexes
        .into_iter()
        .zip(ranges)
        .enumerate()
        .map(|(i, (hex, range))| ShardEntry {
            id: ShardId(i as u32),
            hex,
            slots: vec![range],
            replicas: (0..copies).map(|k| nodes[(i + k) % nodes.len()]).collect(),
        })
        .collect()
}

/// Splits all slots into `shards` ranges whose lengths differ by at most one.
pub fn split_slots(shards: u32) -> Vec<SlotRange> {
    let bound = |i: u32| (u64::from(i) * u64::from(SLOT_COUNT) / u64::from(shards.max(1))) as u16;
    (0..shards).map(|i| SlotRange { first: Slot(bound(i)), last: Slot(bound(i + 1) - 1) }).collect()
}

/// A change of the map. Positions of the variants are permanent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "commands are rare, and `Bootstrap` is released as it is")]
pub enum MetaCommand {
    /// The first map. Does nothing once there is one: several nodes may propose it.
    Bootstrap(ClusterMap),
    /// Changes a node's addresses.
    MoveNode {
        /// The node's number.
        number: NodeId,
        /// New host for clients.
        host: String,
        /// New host for peers.
        peer_host: String,
        /// New client port.
        port: u16,
    },
    /// Sets a node's TLS port for clients. 0 means that it has none.
    SetTlsPort {
        /// The node's number.
        number: NodeId,
        /// The port.
        tls_port: u16,
    },
    /// Changes the ACL users.
    ChangeUsers(UserChange),
    /// Changes the stored scripts.
    ChangeScripts(LibraryChange),
    /// Changes the function libraries.
    ChangeFunctions(FunctionsChange),
    /// [`MetaCommand::Bootstrap`] from level 2 on: holds the result of [`encode_map`].
    Create(Vec<u8>),
    /// Changes nodes, placement or the format level.
    ChangeMembership(Change),
    /// Ends the running migration, if it has this ID.
    EndMigration(u64, End),
    /// Starts, changes or stops the archive.
    ChangeArchive(ArchiveChange),
    /// Changes settings of all nodes.
    ChangeSettings(SettingsChange),
    /// Changes the cluster's role in standby replication.
    ChangePairing(Box<PairingChange>),
}

impl MetaCommand {
    /// Encodes the command for a log entry.
    pub fn encode(&self) -> Vec<u8> {
        let version = match self {
            MetaCommand::Bootstrap(_) | MetaCommand::MoveNode { .. } => VERSION,
            MetaCommand::SetTlsPort { .. } | MetaCommand::ChangeUsers(_) => VERSION_MORE,
            MetaCommand::ChangeScripts(_) => VERSION_SCRIPTS,
            MetaCommand::ChangeFunctions(_) => VERSION_FUNCTIONS,
            MetaCommand::ChangeMembership(change)
                if change.edits.iter().any(|edit| matches!(edit, Edit::SetNoLead(..))) =>
            {
                VERSION_NO_LEAD
            }
            MetaCommand::ChangeMembership(change) if change.edits.iter().any(Edit::reshards) => {
                VERSION_DATA_MOVEMENT
            }
            MetaCommand::Create(_) | MetaCommand::ChangeMembership(_) => VERSION_MEMBERSHIP,
            MetaCommand::EndMigration(..) | MetaCommand::ChangeArchive(_) => VERSION_DATA_MOVEMENT,
            MetaCommand::ChangeSettings(_) => VERSION_LEVEL_4,
            MetaCommand::ChangePairing(change) if change.pairing.has_history() => {
                return encode(VERSION_PAIR_HISTORY, &(self, change.pairing.clock_start));
            }
            MetaCommand::ChangePairing(_) => VERSION_PAIRING,
        };
        encode(version, self)
    }

    /// As [`MetaCommand::encode`], for a cluster at `level`.
    ///
    /// # Errors
    /// Some node of that cluster might be unable to read the bytes.
    pub fn encode_at(&self, level: Level) -> Result<Vec<u8>, String> {
        self.encode_for_level(level).map_err(|error| error.to_string())
    }

    fn encode_for_level(&self, level: Level) -> Result<Vec<u8>, EncodeError> {
        let bytes = self.encode();
        match bytes[0] {
            ..=VERSION_FUNCTIONS => {}
            VERSION_MEMBERSHIP => level.ensure(Feature::Membership)?,
            VERSION_DATA_MOVEMENT => level.ensure(Feature::DataMovement)?,
            VERSION_LEVEL_4 => level.ensure(Feature::OneServer)?,
            VERSION_PAIRING => level.ensure(Feature::Standby)?,
            VERSION_PAIR_HISTORY => level.ensure(Feature::Level8)?,
            VERSION_NO_LEAD => level.ensure(Feature::Level10)?,
            other => return Err(EncodeError::VersionWithoutLevel(other)),
        }
        Ok(bytes)
    }

    /// Decodes a command from a log entry.
    ///
    /// # Errors
    /// The version is unknown, or the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Result<MetaCommand, String> {
        Self::from_bytes(bytes).map_err(|error| error.to_string())
    }

    fn from_bytes(bytes: &[u8]) -> Result<MetaCommand, DecodeError> {
        let (version, body) = versioned(bytes)?;
        let (mut command, rest) =
            postcard::take_from_bytes(body).map_err(|error| DecodeError::Malformed(error.into()))?;
        if let (VERSION_PAIR_HISTORY, MetaCommand::ChangePairing(change)) = (version, &mut command) {
            change.pairing.clock_start =
                postcard::from_bytes(rest).map_err(|error| DecodeError::Malformed(error.into()))?;
        }
        Ok(command)
    }
}

/// Encodes a map, for snapshots, peers and the cached copy in the data directory.
pub fn encode_map(map: &ClusterMap) -> Vec<u8> {
    let more = More { tls_ports: map.tls_ports.clone(), users: Users::clone(&map.users) };
    if map.level().has(Feature::Membership) {
        let details: Vec<_> = map.nodes.iter().map(|node| &node.details).collect();
        let parts = (map, more, &*map.scripts, &*map.functions, &map.membership, details);
        let mut bytes = match map.level().has(Feature::DataMovement) {
            true if !map.membership.no_lead.is_empty() => {
                let level_7 = (parts, &map.resharding, &map.archive, &map.shared_settings, &*map.pairing);
                let level_8 = (level_7, map.pairing.clock_start, &map.users.displaced);
                encode(VERSION_NO_LEAD, &(level_8, &map.membership.no_lead))
            }
            true if map.pairing.has_history() || !map.users.displaced.is_empty() => {
                let level_7 = (parts, &map.resharding, &map.archive, &map.shared_settings, &*map.pairing);
                encode(VERSION_PAIR_HISTORY, &(level_7, map.pairing.clock_start, &map.users.displaced))
            }
            true if map.pairing.version > 0 => {
                let level_4 = (parts, &map.resharding, &map.archive, &map.shared_settings);
                encode(VERSION_PAIRING, &(level_4, &*map.pairing))
            }
            true if map.level().has(Feature::OneServer) => {
                encode(VERSION_LEVEL_4, &(parts, &map.resharding, &map.archive, &map.shared_settings))
            }
            true => encode(VERSION_DATA_MOVEMENT, &(parts, &map.resharding, &map.archive)),
            false => encode(VERSION_MEMBERSHIP, &parts),
        };
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        return bytes;
    }
    if *map.functions != Functions::default() {
        return encode(VERSION_FUNCTIONS, &(map, more, &*map.scripts, &*map.functions));
    }
    if *map.scripts != Library::default() {
        return encode(VERSION_SCRIPTS, &(map, more, &*map.scripts));
    }
    match more == More::default() {
        true => encode(VERSION, map),
        false => encode(VERSION_MORE, &(map, more)),
    }
}

/// The reverse of [`encode_map`].
///
/// # Errors
/// The version is unknown, or the bytes are malformed.
pub fn decode_map(bytes: &[u8]) -> Result<ClusterMap, String> {
    map_from_bytes(bytes).map_err(|error| error.to_string())
}

fn map_from_bytes(bytes: &[u8]) -> Result<ClusterMap, DecodeError> {
    fn take<'a, T: Deserialize<'a>>(rest: &mut &'a [u8]) -> Result<T, DecodeError> {
        let value;
        (value, *rest) =
            postcard::take_from_bytes(rest).map_err(|error| DecodeError::Malformed(error.into()))?;
        Ok(value)
    }
    let (version, mut rest) = versioned(bytes)?;
    let intact =
        || bytes.split_last_chunk().is_some_and(|(map, crc)| crc32c::crc32c(map).to_le_bytes() == *crc);
    if version >= VERSION_MEMBERSHIP && !intact() {
        return Err(DecodeError::ChecksumMismatch);
    }
    let mut map: ClusterMap = take(&mut rest)?;
    if version >= VERSION_MORE {
        let more: More = take(&mut rest)?;
        (map.tls_ports, map.users) = (more.tls_ports, Arc::new(more.users));
    }
    if version >= VERSION_SCRIPTS {
        map.scripts = Arc::new(take(&mut rest)?);
    }
    if version >= VERSION_FUNCTIONS {
        map.functions = Arc::new(take(&mut rest)?);
    }
    if version >= VERSION_MEMBERSHIP {
        map.membership = take(&mut rest)?;
        for (node, details) in map.nodes.iter_mut().zip(take::<Vec<NodeDetails>>(&mut rest)?) {
            node.details = details;
        }
    }
    if version >= VERSION_DATA_MOVEMENT {
        map.resharding = take(&mut rest)?;
        map.archive = take(&mut rest)?;
    }
    if version >= VERSION_LEVEL_4 {
        map.shared_settings = take(&mut rest)?;
    }
    if version >= VERSION_PAIRING {
        map.pairing = Arc::new(take(&mut rest)?);
    }
    if version >= VERSION_PAIR_HISTORY {
        Arc::make_mut(&mut map.pairing).clock_start = take(&mut rest)?;
        Arc::make_mut(&mut map.users).displaced = take(&mut rest)?;
    }
    if version >= VERSION_NO_LEAD {
        map.membership.no_lead = take(&mut rest)?;
    }
    if !rest.is_empty() && version < VERSION_MEMBERSHIP {
        return Err(DecodeError::TrailingBytes);
    }
    Ok(map)
}

fn encode<T: Serialize>(version: u8, value: &T) -> Vec<u8> {
    let mut bytes = vec![version];
    match postcard::to_vec(value) {
        Ok(body) => bytes.extend_from_slice(&body),
        Err(e) => unreachable!("plain data always encodes: {e}"),
    }
    bytes
}

fn versioned(bytes: &[u8]) -> Result<(u8, &[u8]), DecodeError> {
    match bytes.split_first() {
        Some((&version @ VERSION..=VERSION_NO_LEAD, body)) => Ok((version, body)),
        Some((other, _)) => Err(DecodeError::UnknownVersion(*other)),
        None => Err(DecodeError::Empty),
    }
}

/// Why a command cannot be written to the log of a cluster at a given level.
#[derive(Debug, thiserror::Error)]
enum EncodeError {
    #[error(transparent)]
    LevelTooLow(#[from] LevelTooLow),
    #[error("no format level has version {0} of the cluster map")]
    VersionWithoutLevel(u8),
}

/// Why the bytes of a map or a command cannot be decoded.
#[derive(Debug, thiserror::Error)]
enum DecodeError {
    #[error("cluster map is empty")]
    Empty,
    #[error("cluster map has format version {0}, this build reads {VERSION_NO_LEAD}: upgrade this node")]
    UnknownVersion(u8),
    #[error("cluster map is unreadable: checksum mismatch")]
    ChecksumMismatch,
    #[error("cluster map is unreadable: trailing bytes")]
    TrailingBytes,
    #[error("cluster map is unreadable: {0}")]
    Malformed(weir_raft::Malformed),
}

/// Applies the meta log. Publishes every new map.
pub struct MetaMachine {
    map: Arc<ClusterMap>,
    published: watch::Sender<Arc<ClusterMap>>,
}

impl MetaMachine {
    /// An empty map, published through `published`.
    pub fn new(published: watch::Sender<Arc<ClusterMap>>) -> Self {
        MetaMachine { map: Arc::default(), published }
    }

    fn change(&mut self, command: MetaCommand) {
        let mut map = ClusterMap::clone(&self.map);
        match command {
            MetaCommand::Bootstrap(first) if map.epoch == 0 => {
                map = first;
                map.epoch = 1;
            }
            MetaCommand::Bootstrap(_) => return,
            MetaCommand::Create(bytes) => match decode_map(&bytes) {
                Ok(first) => return self.change(MetaCommand::Bootstrap(first)),
                Err(error) => panic!("meta log: {error}"),
            },
            MetaCommand::ChangeMembership(change) => {
                if !map.change_membership(change) {
                    return;
                }
                map.epoch += 1;
            }
            MetaCommand::EndMigration(id, end) => {
                if !map.end_migration(id, end) {
                    return;
                }
                map.epoch += 1;
            }
            MetaCommand::ChangeArchive(change) => {
                if !map.change_archive(change) {
                    return;
                }
                map.epoch += 1;
            }
            MetaCommand::ChangeSettings(change) => {
                if !map.change_settings(change) {
                    return;
                }
                map.epoch += 1;
            }
            MetaCommand::ChangePairing(change) => {
                if !map.change_pairing(*change) {
                    return;
                }
                map.epoch += 1;
            }
            MetaCommand::MoveNode { number, host, peer_host, port } => {
                let Some(node) = map.nodes.iter_mut().find(|n| n.number == number) else { return };
                (node.host, node.peer_host, node.port) = (host, peer_host, port);
                map.epoch += 1;
            }
            MetaCommand::SetTlsPort { number, tls_port } => {
                match tls_port {
                    0 => map.tls_ports.remove(&number),
                    port => map.tls_ports.insert(number, port),
                };
                map.epoch += 1;
            }
            MetaCommand::ChangeUsers(change) => {
                let mut names = change.put.iter().map(|(name, _)| name).chain(&change.remove);
                if !names.all(|name| map.pairing.may_change_user(name))
                    || !Arc::make_mut(&mut map.users).change(change)
                {
                    return;
                }
                map.epoch += 1;
            }
            MetaCommand::ChangeScripts(change) => {
                if !Arc::make_mut(&mut map.scripts).change(change) {
                    return;
                }
                map.epoch += 1;
            }
            MetaCommand::ChangeFunctions(change) => {
                if map.pairing.is_read_only() || !Arc::make_mut(&mut map.functions).change(change) {
                    return;
                }
                map.epoch += 1;
            }
        }
        self.publish(map);
    }

    fn publish(&mut self, map: ClusterMap) {
        self.map = Arc::new(map);
        let newest = self.map.clone();
        // After a restart the cached map may be ahead of what has been applied again.
        self.published.send_if_modified(|shown| {
            let newer = newest.epoch > shown.epoch || newest.cluster_id != shown.cluster_id;
            if newer {
                *shown = newest;
            }
            newer
        });
    }
}

impl StateMachine for MetaMachine {
    fn apply(&mut self, batch: Vec<Committed>) {
        self.try_apply(batch).expect("the caller passes readable entries");
    }

    fn try_apply(&mut self, batch: Vec<Committed>) -> Result<(), (u64, String)> {
        for committed in batch {
            let Some(payload) = committed.payload else { continue };
            self.change(MetaCommand::decode(&payload).map_err(|why| (committed.position.index, why))?);
        }
        Ok(())
    }

    fn settle(&mut self, _nonce: Nonce, _fate: Fate) {}

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(MetaSnapshot(Some(encode_map(&self.map))))
    }

    fn begin_restore(&mut self) -> Box<dyn SnapshotSink> {
        Box::new(MetaSink(Vec::new()))
    }

    fn finish_restore(&mut self, sink: Box<dyn SnapshotSink>, _at: LogPosition) -> Result<(), String> {
        let sink: Box<dyn Any> = sink;
        let sink = sink
            .downcast::<MetaSink>()
            .map_err(|_| "snapshot sink does not belong to the meta group".to_owned())?;
        let map = decode_map(&sink.0)?;
        self.publish(map);
        Ok(())
    }
}

struct MetaSnapshot(Option<Vec<u8>>);

impl SnapshotSource for MetaSnapshot {
    fn next_chunk(&mut self, out: &mut Vec<u8>) -> bool {
        if let Some(bytes) = self.0.take() {
            out.extend_from_slice(&bytes);
        }
        false
    }
}

struct MetaSink(Vec<u8>);

impl SnapshotSink for MetaSink {
    fn chunk(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::user::User;
    use crate::functions::{FunctionLibrary, Libraries};

    fn map() -> ClusterMap {
        let node = |number: NodeId| NodeEntry {
            details: NodeDetails::default(),
            number,
            name: format!("n{number}"),
            id: format!("{number:040x}"),
            host: "h".into(),
            peer_host: "h".into(),
            port: 7000 + number as u16,
        };
        ClusterMap {
            epoch: 0,
            cluster_id: "c".repeat(40),
            nodes: vec![node(1), node(2), node(3)],
            shards: initial_shards(&[1, 2, 3], 3, vec!["a".repeat(40), "b".repeat(40), "d".repeat(40)]),
            ..ClusterMap::default()
        }
    }

    fn commit(index: u64, command: &MetaCommand) -> Committed {
        Committed {
            position: LogPosition { term: 1, index },
            payload: Some(command.encode().into()),
            nonce: None,
        }
    }

    #[test]
    fn every_slot_has_one_shard_and_sizes_differ_by_at_most_one() {
        for shards in [1, 2, 3, 5, 7, 16, 1000] {
            let ranges = split_slots(shards);
            let sizes: Vec<u16> = ranges.iter().map(|r| r.last.0 - r.first.0 + 1).collect();
            assert_eq!(sizes.iter().map(|s| u32::from(*s)).sum::<u32>(), u32::from(SLOT_COUNT));
            assert!(ranges.windows(2).all(|w| w[0].last.0 + 1 == w[1].first.0));
            assert!(sizes.iter().max().unwrap() - sizes.iter().min().unwrap() <= 1);
        }
        assert_eq!(split_slots(3)[0], SlotRange { first: Slot(0), last: Slot(5460) });
    }

    #[test]
    fn preferred_leaders_are_spread_over_the_nodes() {
        let hexes = (0..5).map(|i| format!("{i:040x}")).collect();
        let shards = initial_shards(&[1, 2, 3, 4], 3, hexes);
        let first: Vec<NodeId> = shards.iter().map(|s| s.replicas[0]).collect();
        assert_eq!(first, [1, 2, 3, 4, 1]);
        assert_eq!(shards[3].replicas, [4, 1, 2]);
    }

    #[test]
    fn the_first_map_is_applied_once_and_survives_a_snapshot() {
        let (sender, receiver) = watch::channel(Arc::default());
        let mut machine = MetaMachine::new(sender);
        let mut second = map();
        second.cluster_id = "d".repeat(40);
        machine.apply(vec![
            commit(1, &MetaCommand::Bootstrap(map())),
            commit(2, &MetaCommand::Bootstrap(second)),
            commit(
                3,
                &MetaCommand::MoveNode { number: 2, host: "other".into(), peer_host: "h".into(), port: 9 },
            ),
        ]);
        let shown = receiver.borrow().clone();
        assert_eq!((shown.epoch, shown.cluster_id.as_str()), (2, "c".repeat(40).as_str()));
        assert_eq!(shown.node(2).unwrap().host, "other");

        let (mut bytes, mut source) = (Vec::new(), machine.snapshot());
        while source.next_chunk(&mut bytes) {}
        let (sender, receiver) = watch::channel(Arc::default());
        let mut restored = MetaMachine::new(sender);
        let mut sink = restored.begin_restore();
        let (head, tail) = bytes.split_at(7);
        sink.chunk(head).unwrap();
        sink.chunk(tail).unwrap();
        restored.finish_restore(sink, LogPosition { term: 1, index: 3 }).unwrap();
        assert_eq!(*receiver.borrow(), shown);
    }

    #[test]
    fn users_tls_ports_scripts_and_functions_survive_a_snapshot_and_need_newer_versions() {
        let plain = map();
        assert_eq!(encode_map(&plain)[0], VERSION, "older nodes read what has nothing new");
        assert_eq!(decode_map(&encode_map(&plain)), Ok(plain));

        let (sender, receiver) = watch::channel(Arc::default());
        let mut machine = MetaMachine::new(sender);
        let user = User::new().with_rules(&[b"on", b">secret", b"~a*", b"+@read"]).unwrap();
        let put = vec![(b"alice".to_vec(), user)];
        let change = |id, base| UserChange { id, base, put: put.clone(), remove: Vec::new() };
        machine.apply(vec![
            commit(1, &MetaCommand::Bootstrap(map())),
            commit(2, &MetaCommand::SetTlsPort { number: 2, tls_port: 7102 }),
            commit(3, &MetaCommand::ChangeUsers(change(7, 0))),
            commit(4, &MetaCommand::ChangeUsers(change(8, 0))),
        ]);
        let shown = receiver.borrow().clone();
        assert_eq!(
            (shown.epoch, shown.users.version()),
            (3, 1),
            "the second change was made from an old state"
        );
        assert_eq!(shown.client_port(shown.node(2).unwrap(), true), 7102);
        assert_eq!(shown.client_port(shown.node(1).unwrap(), true), 7001);
        let bytes = encode_map(&shown);
        assert_eq!(bytes[0], VERSION_MORE);
        assert_eq!(decode_map(&bytes).as_ref(), Ok(&*shown));
        let load = LibraryChange::Load { sha: "f".repeat(40), text: "return 1".into() };
        machine.apply(vec![commit(5, &MetaCommand::ChangeScripts(load))]);
        let shown = receiver.borrow().clone();
        let bytes = encode_map(&shown);
        assert_eq!((bytes[0], shown.epoch), (VERSION_SCRIPTS, 4));
        assert_eq!(decode_map(&bytes).as_ref(), Ok(&*shown));
        let libraries =
            Libraries::from([("lib".into(), FunctionLibrary { text: "x".into(), functions: vec![] })]);
        let change = FunctionsChange { id: 9, base: 0, libraries, deleted: None };
        machine.apply(vec![commit(6, &MetaCommand::ChangeFunctions(change))]);
        let shown = receiver.borrow().clone();
        let bytes = encode_map(&shown);
        assert_eq!((bytes[0], shown.functions.version()), (VERSION_FUNCTIONS, 1));
        assert_eq!(decode_map(&bytes).as_ref(), Ok(&*shown));
    }

    #[test]
    fn a_newer_format_is_refused_by_name() {
        let mut bytes = MetaCommand::Bootstrap(map()).encode();
        bytes[0] = 11;
        assert!(MetaCommand::decode(&bytes).unwrap_err().contains("format version 11, this build reads 10"));
    }

    #[test]
    fn a_command_is_not_encoded_for_a_level_that_cannot_read_it() {
        let command = MetaCommand::ChangeMembership(membership::Change { id: 1, base: 0, edits: Vec::new() });
        assert!(command.encode_at(Level::FIRST).unwrap_err().contains("needs format level 2"));
        assert_eq!(command.encode_at(Level(2)), Ok(command.encode()));
    }
}
