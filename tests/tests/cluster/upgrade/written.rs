//! The bytes that the binary under test writes at each format level.
//!
//! The test decodes and encodes them again with its own, separately compiled copy of the codecs, which the unit tests
//! hold to recorded bytes. With `WEIR_BIN`, that finds a release build that differs from its source.

use super::{NEWEST_LEVEL, start_level_1, unpack};
use anyhow::{Context, Error, Result};
use std::collections::BTreeSet;
use std::path::Path;
use weir_cluster::map::{MetaCommand, decode_map, encode_map};
use weir_env::Env;
use weir_harness::process::Cluster;
use weir_harness::testing::{ask, connect, prepare};
use weir_raft::offline::Replica;
use weir_store::{GroupId, Owner, SnapshotStore, WalReader};
use weir_stream::Batch;

/// The newest versions of a batch, a shard snapshot and the cluster map, from level 1.
const VERSIONS: [[u8; 3]; NEWEST_LEVEL as usize] = [
    [7, 6, 4],
    [7, 6, 5],
    [8, 7, 6],
    [10, 8, 7],
    [12, 9, 7],
    [14, 10, 7],
    [16, 11, 7],
    [18, 12, 7],
    [20, 13, 7],
    [20, 14, 7],
];
/// Each command with the version of its batch.
const COMMANDS: [(&str, u8); 7] = [
    ("XADD {written}s * f v", 7),
    ("SETBIT {written}b 1 1", 9),
    ("XCFGSET {written}s RETAIN-BYTES 100000", 11),
    ("XSCHEDULE ADD {written}s t IN 1000000 f v", 13),
    ("XSCHEDULE ADD {written}s t REPLACE IN 2000000 f v", 15),
    ("XINFO POLICY {written}s", 15),
    ("XSCHEDULE ADD {written}s u EVERY 1000000 f v", 15),
];
/// Above the group numbers in the recordings.
const GROUPS: u32 = 64;

async fn write_and_check(cluster: &mut Cluster, level: u32) -> Result<()> {
    let [batch_max, snapshot_max, map_version] = VERSIONS[level as usize - 1];
    let mut connection = connect(cluster, 0).await;
    for then in ["SAVE", "ACL SETUSER written"] {
        for (command, version) in COMMANDS {
            let reply = ask(&mut connection, command).await;
            assert_eq!(reply.starts_with('-'), version > batch_max, "level {level}, {command}: {reply}");
        }
        assert_eq!(ask(&mut connection, then).await, "OK");
    }
    cluster.terminate(0).await?;

    let data = cluster.data(0);
    let map = std::fs::read(data.join("map"))?;
    assert_eq!(map[0], map_version, "the map at level {level}");
    assert!(encode_map(&decode_map(&map).map_err(Error::msg)?) == map);
    let batches = batch_versions(&data)?;
    assert!(batches.last() <= Some(&batch_max), "batches {batches:?} at level {level}");
    assert!(
        COMMANDS.iter().all(|(_, version)| batches.contains(version) == (*version <= batch_max)),
        "{batches:?}"
    );
    assert_eq!(newest_snapshot_version(&data).await?, snapshot_max, "snapshots at level {level}");
    Ok(())
}

/// Also checks that each entry has exactly the bytes that this build gives it.
fn batch_versions(data: &Path) -> Result<BTreeSet<u8>> {
    let identity: serde_json::Value = serde_json::from_slice(&std::fs::read(data.join("node.json"))?)?;
    let text = |path| identity.pointer(path).and_then(|value| value.as_str()).map(String::from).context(path);
    let owner = Owner { name: text("/name")?, node: text("/id")?, cluster: text("/founding/cluster_id")? };
    let wal = WalReader::open(&Env::system(), &data.join("wal"), &owner)?;
    let mut versions = BTreeSet::new();
    for group in (0..GROUPS).map(GroupId) {
        let state = wal.state(group);
        let [first, end] = [state.purged, state.last].map(|position| position.map_or(0, |at| at.index + 1));
        for entry in wal.read(group, first..end, usize::MAX)? {
            let [1, payload @ ..] = &entry.data[..] else { continue };
            if group == GroupId(0) {
                assert!(MetaCommand::decode(payload).map_err(Error::msg)?.encode() == payload);
            } else {
                let batch = Batch::decode(payload)?;
                assert!(batch.encode() == payload, "version {} for {batch:?}", payload[0]);
                versions.insert(payload[0]);
            }
        }
    }
    Ok(versions)
}

async fn newest_snapshot_version(data: &Path) -> Result<u8> {
    let mut newest = 0;
    for group in std::fs::read_dir(data.join("groups"))? {
        let replica = Replica::open(SnapshotStore::inspect(&Env::system(), &group?.path()), None).await?;
        let snapshot = replica.contents().await?.0.unwrap_or_default();
        newest = newest.max(snapshot.strip_prefix(b"WEIRSHRD").map_or(0, |rest| rest[0]));
    }
    Ok(newest)
}

#[tokio::test]
async fn a_node_writes_the_formats_of_its_level() -> Result<()> {
    let (guard, mut cluster, _) = start_level_1(&[]).await?;
    write_and_check(&mut cluster, 1).await?;
    drop(guard);
    for level in 2..=NEWEST_LEVEL {
        let mut cluster = prepare(1, "");
        // A new cluster starts at the newest level.
        if level < NEWEST_LEVEL {
            unpack(level, cluster.dir.path())?;
        }
        cluster.start_node(0).await?;
        write_and_check(&mut cluster, level).await?;
    }
    Ok(())
}
