use bytes::Bytes;
use weir_store::{LogPosition, SnapshotStore};

use super::cluster::{Cluster, GROUP, Settings};
use super::list::Outcome;
use super::net::Cut;
use super::paused::{self, MemoryNet};
use crate::protocol::types::{SnapshotMeta, Vote};
use crate::replication::snapshot_sender;
use crate::snapshot::file::{Label, Origin, SnapshotFile};

fn small_log() -> Settings {
    Settings { snapshot_log_bytes: 64 << 10, ..Settings::default() }
}

async fn fill(cluster: &Cluster, on: u64, count: usize, bytes: usize) {
    let mut last = 0;
    for number in 0..count {
        let payload = format!("{number:0>bytes$}");
        last = cluster.nodes[&on].propose(payload).await.unwrap();
    }
    assert!(matches!(cluster.nodes[&on].list.outcome(last).await, Outcome::Done(_)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_is_purged_by_bytes_and_a_restart_reads_snapshot_and_tail() {
    let mut cluster = Cluster::start_with(small_log()).await;
    let leader = cluster.leader().await.id;
    fill(&cluster, leader, 300, 1000).await;
    cluster.wait_items(300).await;
    for node in cluster.nodes.values() {
        node.wait_status("a snapshot", |status| status.snapshot > 0).await;
        node.wait_purged().await;
    }
    let before = cluster.nodes[&1].list.items();
    let mut lists = Vec::new();
    for id in 1..=3 {
        lists.push((id, cluster.stop(id).await));
    }
    for (id, list) in lists {
        cluster.restart(id, list).await;
    }
    let leader = cluster.leader().await;
    leader.propose("after").await.unwrap();
    cluster.wait_items(301).await;
    assert_eq!(cluster.nodes[&1].list.items()[..300], before);
    for node in cluster.nodes.values() {
        assert_eq!(node.list.read(|state| state.restores), 1, "node {} began with its snapshot", node.id);
    }
}

#[tokio::test]
async fn a_node_that_starts_on_a_full_disk_purges_the_log_behind_its_snapshot() {
    let mut cluster = Cluster::start_with(Settings { nodes: 1, ..Settings::default() }).await;
    fill(&cluster, 1, 100, 1000).await;
    let node = &cluster.nodes[&1];
    node.group.shorten_start(50_000).await;
    let snapshot = node.status().snapshot;
    assert!(node.wal.group(GROUP).state().purged.is_none_or(|purged| purged.index < snapshot));
    let list = cluster.stop(1).await;
    cluster.disks[&1].report_no_space();
    cluster.restart(1, list).await;
    cluster.nodes[&1].wait_purged_through(snapshot).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_replaces_a_long_log_before_shutdown() {
    let mut cluster =
        Cluster::start_with(Settings { snapshot_log_bytes: 1 << 20, ..Settings::default() }).await;
    let leader = cluster.leader().await.id;
    fill(&cluster, leader, 100, 1000).await;
    let node = &cluster.nodes[&leader];
    node.group.shorten_start(1 << 20).await;
    assert_eq!(node.group.status().borrow().snapshot, 0, "the log is short enough");
    node.group.shorten_start(50_000).await;
    let first = node.group.status().borrow().snapshot;
    assert!(first > 0, "all of so short a log is kept for followers that lag");
    fill(&cluster, leader, 300, 1000).await;
    cluster.wait_items(400).await;
    let node = &cluster.nodes[&leader];
    node.group.shorten_start(50_000).await;
    assert!(node.group.status().borrow().snapshot > first);
    node.wait_purged().await;
    let list = cluster.stop(leader).await;
    cluster.restart(leader, list).await;
    cluster.wait_items(400).await;
    let list = &cluster.nodes[&leader].list;
    assert_eq!(list.read(|state| state.restores), 1, "it began with its snapshot");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_lags_too_far_gets_a_snapshot() {
    let mut cluster = Cluster::start_with(small_log()).await;
    let lagging = cluster.follower().await.id;
    let list = cluster.stop(lagging).await;
    let leader = cluster.leader_among(&cluster.nodes.keys().copied().collect::<Vec<_>>()).await.id;
    let missed = cluster.nodes[&leader].status().last_index + 1;
    fill(&cluster, leader, 300, 1000).await;
    cluster.nodes[&leader].wait_purged_through(missed).await;
    cluster.restart(lagging, list).await;
    cluster.wait_items(300).await;
    assert_eq!(cluster.nodes[&lagging].list.read(|state| state.restores), 1);
    // The follower then continues from the log.
    fill(&cluster, leader, 10, 10).await;
    cluster.wait_items(310).await;
}

/// The connection breaks in the middle of a transfer; the follower keeps the chunks it has.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_transfer_resumes_where_it_stopped() {
    let settings = Settings { snapshot_log_bytes: 2 << 20, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await;
    let lagging = cluster.follower().await.id;
    let list = cluster.stop(lagging).await;
    let leader = cluster.leader_among(&cluster.nodes.keys().copied().collect::<Vec<_>>()).await.id;
    let missed = cluster.nodes[&leader].status().last_index + 1;
    fill(&cluster, leader, 600, 10_000).await;
    cluster.nodes[&leader].wait_purged_through(missed).await;
    let whole = cluster.nodes[&leader].list.items().iter().map(|item| item.len() as u64 + 4).sum::<u64>();
    cluster.net.break_after(leader, 4 << 20);
    cluster.restart(lagging, list).await;
    cluster.wait_items(600).await;
    let after = cluster.net.bytes_after_break().expect("the transfer was cut once");
    // Up to 2 MiB of log are sent in addition to the rest of the snapshot.
    assert!(after < whole - (1 << 20), "{after} bytes after the break: {whole} were sent again");
    assert_eq!(cluster.nodes[&lagging].list.read(|state| state.restores), 1);
}

/// The snapshot that the isolated leader receives covers the indexes of its proposals, so it cannot learn their
/// outcomes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proposal_covered_by_an_installed_snapshot_is_never_reported_as_applied() {
    let cluster = Cluster::start_with(small_log()).await;
    let old = cluster.leader().await;
    cluster.net.isolate(old.id, &[1, 2, 3], Cut::Reset);
    let Ok(nonce) = old.propose("lost").await else { panic!("refused at once") };
    let others: Vec<u64> = (1..=3).filter(|id| *id != old.id).collect();
    let leader = cluster.leader_among(&others).await.id;
    fill(&cluster, leader, 300, 1000).await;
    cluster.nodes[&leader].wait_purged().await;
    cluster.net.mend();
    let outcome = old.list.outcome(nonce).await;
    assert!(matches!(outcome, Outcome::Settled(_)), "{outcome:?}");
    cluster.wait_items(300).await;
}

/// A snapshot from an old term is rejected, and must not be published on disk either. After a crash, it would conflict
/// with a log that was never truncated to match it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_snapshot_is_not_published() {
    let cluster = Cluster::start().await;
    let to = cluster.leader().await.id;
    let from = cluster.follower().await;
    let env = cluster.env(from.id);
    let aside = SnapshotStore::open(&env, &cluster.dir(from.id).join("aside")).await.unwrap();
    let last = crate::protocol::types::log_id(LogPosition::new(1, 50));
    let meta = SnapshotMeta { last_log_id: Some(last), ..SnapshotMeta::default() };
    let label = Label { meta, origin: Origin { node: from.id, draw: 7 } };
    let mut writing =
        SnapshotFile::take(&aside, label, Vec::new(), weir_store::FileSet::default()).await.unwrap();
    writing.push(&Bytes::from_static(b"whatever")).await.unwrap();
    let file = writing.finish().await.unwrap();
    let old = Vote::new_committed(0, from.id);
    let throttle = crate::replication::throttle::Throttle::new(to, Default::default());
    let response = snapshot_sender::send(&from.peers, GROUP, to, old, file, None, &throttle).await.unwrap();
    assert!(response.vote > old);
    let store = SnapshotStore::open(&env, &cluster.dir(to).join("snapshots")).await.unwrap();
    assert_eq!(store.latest().await.unwrap(), None);
    cluster.leader().await.propose("goes on").await.unwrap();
    cluster.wait_items(1).await;
}

/// The first snapshot does not fit on the disk. The group continues with its whole log, retries periodically, and takes
/// the snapshot once there is space.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_snapshot_that_does_not_fit_does_not_stop_the_group() {
    let cluster = Cluster::start_with(small_log()).await;
    for disk in cluster.disks.values() {
        disk.refuse_snapshots(true);
    }
    let leader = cluster.leader().await.id;
    fill(&cluster, leader, 300, 1000).await;
    cluster.wait_items(300).await;
    for node in cluster.nodes.values() {
        node.group.trigger_snapshot().await;
        let failed = async {
            while cluster.disks[&node.id].takes() == 0 {
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(super::cluster::PATIENCE, failed).await.expect("an attempt");
        let takes = cluster.disks[&node.id].takes();
        assert!(takes <= 300 * 1100 / (64 << 10) + 1, "node {} tried {takes} times", node.id);
    }
    for disk in cluster.disks.values() {
        disk.refuse_snapshots(false);
    }
    fill(&cluster, leader, 100, 1000).await;
    cluster.wait_items(400).await;
    for node in cluster.nodes.values() {
        let status = node.wait_status("a snapshot", |status| status.snapshot > 0).await;
        assert_eq!(status.stopped, None);
        node.wait_purged().await;
    }
}

#[tokio::test]
async fn a_snapshot_of_entries_that_are_not_synced_yet_is_acknowledged_after_their_sync() {
    use crate::apply::inspect;
    use crate::snapshot::file::SnapshotData;

    let cluster = Cluster::start().await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    leader.propose("synced").await.unwrap();
    cluster.wait_items(1).await;
    let disk = &cluster.disks[&follower.id];
    disk.hold();
    leader.propose("committed by the other two").await.unwrap();
    cluster.wait_items(2).await;

    let raft = follower.group.raft();
    let (vote, last_log_id) =
        inspect(raft, |state| (*state.vote_ref(), state.log_ids.last().copied())).await.unwrap();
    let meta = SnapshotMeta { last_log_id, ..SnapshotMeta::default() };
    let snapshot = openraft::storage::Snapshot { meta, snapshot: SnapshotData::NotTaken };
    let mut install = Box::pin(raft.install_full_snapshot(vote, snapshot));
    let early = tokio::time::timeout(std::time::Duration::from_millis(300), &mut install).await;
    disk.release();
    assert!(early.is_err(), "acknowledged before the sync");
    assert_eq!(install.await.unwrap().vote, vote);
}

#[tokio::test(start_paused = true)]
async fn an_idle_group_retries_a_snapshot_that_did_not_fit() {
    let cluster =
        Cluster::start_with(Settings { env: paused::env(&MemoryNet::default()), ..Settings::default() })
            .await;
    let leader = cluster.leader().await;
    fill(&cluster, leader.id, 3, 1000).await;
    cluster.wait_items(3).await;
    cluster.disks[&leader.id].refuse_snapshots(true);
    assert!(!leader.group.save().await);
    cluster.disks[&leader.id].refuse_snapshots(false);
    tokio::time::sleep(std::time::Duration::from_secs(65)).await;
    let stats = leader.group.snapshot_stats();
    assert_eq!((stats.failed, stats.completed, stats.last_failed), (1, 1, false));
}
