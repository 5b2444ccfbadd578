//! The bytes of the meta log and the map at each released format level. If a test here fails, add a level.

use super::membership::{Edit, Floor, NodeState};
use super::migration::Migration;
use super::*;
use crate::acl::user::User;
use crate::functions::{FunctionLibrary, Libraries};
use crate::key::Key;
use crate::level::Level;
use weir_stream::Slot;

const CLUSTER_ID: &[u8] = b"\x01c";
const NODE: &[u8] = b"\x01\x02n1\x01i\x01h\x01p\x46";
/// One shard with all slots on node 1, then the settings.
const SHARDS: &[u8] = b"\x01\x00\x01s\x01\x00\xff\x7f\x01\x01\x00\x64\x80\x20";
const USERS: &[u8] = b"\x01\x01u\x01\x01\x00\x00\x00\x01\x01k\x01\x00\x00\x01\x01n\x00\x01\x04+get\x00";
const SCRIPT: &[u8] = b"\x03sha\x04text";
const LIBRARIES: &[u8] = b"\x01\x03lib\x04code\x00";

fn node() -> NodeEntry {
    let [name, id, host, peer_host] = ["n1", "i", "h", "p"].map(String::from);
    NodeEntry { number: 1, name, id, host, peer_host, port: 70, details: NodeDetails::default() }
}

/// Checks the bytes of `command`, applies it, and checks the bytes of the map.
#[track_caller]
fn step(machine: &mut MetaMachine, command: MetaCommand, encoded: &[&[u8]], map: &[&[u8]]) {
    assert_eq!(command.encode(), encoded.concat());
    machine.change(MetaCommand::decode(&encoded.concat()).unwrap());
    let mut map = map.concat();
    if map[0] >= 5 {
        map.extend(crc32c::crc32c(&map).to_le_bytes());
    }
    assert_eq!(encode_map(&machine.map), map);
    assert_eq!(decode_map(&map).as_ref(), Ok(&*machine.map));
}

/// Returns the machine, and its map's bytes after the version and the epoch.
fn check_level_1() -> (MetaMachine, Vec<u8>) {
    let mut machine = MetaMachine::new(watch::Sender::default());
    let shards = initial_shards(&[1], 1, vec!["s".into()]);
    let first = ClusterMap { cluster_id: "c".into(), nodes: vec![node()], shards, ..ClusterMap::default() };
    let mut map = [CLUSTER_ID, &[1], NODE, SHARDS].concat();
    step(&mut machine, MetaCommand::Bootstrap(first), &[&[1, 0, 0], &map], &[&[1, 1], &map]);
    let moved = MetaCommand::MoveNode { number: 1, host: "h".into(), peer_host: "p".into(), port: 70 };
    step(&mut machine, moved, &[b"\x01\x01\x01\x01h\x01p\x46"], &[&[1, 2], &map]);

    map.extend([1, 1, 71]);
    let tls = MetaCommand::SetTlsPort { number: 1, tls_port: 71 };
    step(&mut machine, tls, &[&[2, 2, 1, 71]], &[&[2, 3], &map, &[0, 0, 0]]);

    map.extend([&[1], USERS, &[1, 7]].concat());
    let user = User::new().with_rules(&[b"on", b"nopass", b"%R~k", b"&n", b"+get"]).unwrap();
    let users = UserChange { id: 7, base: 0, put: vec![(b"u".to_vec(), user)], remove: Vec::new() };
    step(&mut machine, MetaCommand::ChangeUsers(users), &[&[2, 3, 7, 0], USERS, &[0]], &[&[2, 4], &map]);

    map.extend([&[0, 1], SCRIPT].concat());
    let load = LibraryChange::Load { sha: "sha".into(), text: "text".into() };
    step(&mut machine, MetaCommand::ChangeScripts(load), &[&[3, 4, 0], SCRIPT], &[&[3, 5], &map]);
    assert_eq!(MetaCommand::ChangeScripts(LibraryChange::Flush { flushed: 9 }).encode(), [3, 4, 1, 9]);

    map.extend([&[1, 1, 8], LIBRARIES, &[0]].concat());
    let libraries =
        Libraries::from([("lib".into(), FunctionLibrary { text: "code".into(), functions: vec![] })]);
    let functions =
        MetaCommand::ChangeFunctions(FunctionsChange { id: 8, base: 0, libraries, deleted: None });
    step(&mut machine, functions, &[&[4, 5, 8, 0], LIBRARIES, &[0]], &[&[4, 6], &map]);
    (machine, map)
}

#[test]
fn level_1_is_frozen() {
    assert_eq!(check_level_1().0.map.level(), Level(1));
}

#[test]
fn level_2_is_frozen() {
    let (mut machine, map) = check_level_1();
    let details =
        NodeDetails { state: NodeState::Draining, zone: "z".into(), peer_port: 72, key: Some(Key([6; 32])) };
    let details_bytes = [&[2, 1, b'z', 72, 1][..], &[6; 32]].concat();
    let (edits, edit_bytes): (Vec<Edit>, Vec<Vec<u8>>) = [
        (Edit::SetLevel(Level(2)), vec![0, 2]),
        (Edit::put(NodeEntry { details, ..node() }), [&[1], NODE, &details_bytes].concat()),
        (Edit::RemoveNode(4), vec![2, 4]),
        (Edit::SetReplication(3), vec![3, 3]),
        (Edit::Move(1, vec![1]), vec![4, 1, 1, 1]),
        (Edit::Settle(1, Floor { term: 5, index: 6 }), vec![5, 1, 5, 6]),
        (Edit::Move(0, vec![2, 1]), vec![4, 0, 2, 2, 1]),
    ]
    .into_iter()
    .unzip();
    let (head, moves, floors) = ([2, 1, 1, 9, 1, 3, 1, 1], [1, 0, 2, 2, 1, 2, 1, 2, 1], [1, 1, 5, 6]);
    step(
        &mut machine,
        MetaCommand::ChangeMembership(Change { id: 9, base: 0, edits }),
        &[&[5, 7, 9, 0, 7], &edit_bytes.concat()],
        &[&[5, 7], &map, &head, &moves, &floors, &[1], &details_bytes],
    );
    assert_eq!(MetaCommand::Create(vec![9]).encode(), [5, 6, 1, 9]);
    let states = [NodeState::Active, NodeState::Replacing, NodeState::Draining, NodeState::Removing];
    assert_eq!(postcard::to_vec(&states).unwrap(), [0, 1, 2, 3]);
}

#[test]
fn level_3_is_frozen() {
    let (mut machine, map) = check_level_1();
    let shard = ShardEntry { id: ShardId(1), hex: "t".into(), slots: vec![], replicas: vec![1] };
    let (from, to, ranges) = (ShardId(0), ShardId(1), vec![SlotRange { first: Slot(0), last: Slot(5) }]);
    let migration =
        Migration { id: 0, task: "m".into(), from, to, ranges, rate: 7, created_ms: 8, cancelled: false };
    let migration_bytes = b"\x01m\x00\x01\x01\x00\x05\x07\x08";
    let (edits, edit_bytes): (Vec<Edit>, Vec<Vec<u8>>) = [
        (Edit::SetLevel(Level(3)), vec![0, 3]),
        (Edit::AddShard(shard), b"\x06\x01\x01t\x00\x01\x01".to_vec()),
        (Edit::RemoveShard(ShardId(4)), vec![7, 4]),
        (Edit::Retire(ShardId(1), true), vec![8, 1, 1]),
        (Edit::Migrate(migration), [&[9, 0], &migration_bytes[..], &[0]].concat()),
        (Edit::CancelMigration(1, 9), vec![10, 1, 9]),
    ]
    .into_iter()
    .unzip();
    let command = MetaCommand::ChangeMembership(Change { id: 9, base: 0, edits });
    assert_eq!(command.encode(), [&[6, 7, 9, 0, 6], &edit_bytes.concat()[..]].concat());
    machine.change(command);

    let end = End { moved: false, started_ms: 2, ended_ms: 3, retries: 4, pause_ms: 5 };
    let command = MetaCommand::EndMigration(1, end);
    assert_eq!(command.encode(), [6, 8, 1, 0, 2, 3, 4, 5]);
    machine.change(command);

    let released = BTreeMap::from([(ShardId(1), 1)]);
    let archive = Archive { url: "u".into(), started_ms: 2, base_interval_ms: 3, first_added: to, released };
    let archive_bytes = b"\x01u\x02\x03\x01\x01\x01\x01";
    let shards_at = CLUSTER_ID.len() + 1 + NODE.len();
    let (shard_0, added) = (&SHARDS[1..SHARDS.len() - 4], b"\x01\x01t\x00\x01\x01");
    let map = [&map[..shards_at], &[2], shard_0, added, &map[shards_at + SHARDS.len() - 4..]].concat();
    let (membership, details) = ([3, 1, 1, 9, 1, 1, 1, 1, 0, 0], [1, 0, 0, 0, 0]);
    let resharding = [&[1, 2, 0, 1, 1], &migration_bytes[..], &[1, 0, 2, 3, 4, 5], &[1, 1]].concat();
    step(
        &mut machine,
        MetaCommand::ChangeArchive(ArchiveChange::Start(archive)),
        &[&[6, 9, 0], archive_bytes],
        &[&[6, 9], &map, &membership, &details, &resharding, &[1], archive_bytes],
    );
    assert_eq!(MetaCommand::ChangeArchive(ArchiveChange::Stop(2)).encode(), [6, 9, 1, 2]);
    assert_eq!(MetaCommand::ChangeArchive(ArchiveChange::Release(to, 2)).encode(), [6, 9, 2, 1, 2]);
}

#[test]
fn no_lead_has_version_10_only_while_a_node_is_marked() {
    let (mut machine, _) = check_level_1();
    let mut change = |id, edit: Edit| {
        let base = machine.map.membership.version;
        let bytes = MetaCommand::ChangeMembership(Change { id, base, edits: vec![edit] }).encode();
        machine.change(MetaCommand::decode(&bytes).unwrap());
        let map = encode_map(&machine.map);
        assert_eq!(decode_map(&map).as_ref(), Ok(&*machine.map));
        (bytes, map)
    };
    let (_, unmarked) = change(1, Edit::SetLevel(Level(10)));
    let (command, map) = change(2, Edit::SetNoLead("n1".into(), true));
    assert_eq!(command, b"\x0a\x07\x02\x01\x01\x0b\x02n1\x01");
    assert!(map[0] == 10 && map[..map.len() - 4].ends_with(b"\x01\x02n1"), "{map:?}");
    assert_eq!(change(3, Edit::SetNoLead("n1".into(), false)).1[0], unmarked[0]);
}
