//! The index and the heartbeat, compared with a listing of the whole archive.

use super::*;
use crate::archive::{Heartbeat, Overview, update_index};

const STEP_MS: u64 = 1_000_000;

/// Each entry sets a key of its own, and an hour has three or four.
async fn grow(shard: &mut Shard, until_index: u64) {
    while shard.index < until_index {
        let pairs = vec![(format!("{} ", shard.index).into(), "v".into())];
        shard.apply((shard.index + 1) * STEP_MS, Command::SetMany { pairs, only_if_absent: false }).await;
    }
}

async fn indexed(until_index: u64) -> (TempDir, Store, Shard) {
    let (dir, store) = folder().await;
    let mut shard = Shard::owner(&store).await;
    grow(&mut shard, until_index).await;
    // An empty index, because an archive of this size would get none.
    store.write("archive/index/root", Kind::Index, &[0_u8; 3]).await.unwrap();
    update_index(&store, drop).await.unwrap();
    (dir, store, shard)
}

async fn count_keys(store: &Store, point: Result<archive::RestorePoint, Error>) -> Result<usize, Error> {
    let mut keys = 0;
    let count = async |chunk: Vec<Fragment>, _| {
        keys += chunk.len();
        Ok::<_, Error>(())
    };
    point?.read(store, drop, count).await?;
    Ok(keys)
}

async fn assert_agrees(store: &Store) {
    let (overview, all) = (Overview::load(store).await.unwrap(), Inventory::load(store).await.unwrap());
    assert_eq!((overview.windows(), overview.gaps()), (all.windows(), all.gaps()));
    assert_eq!((overview.holes_after(0), overview.size()), (all.holes(), (all.objects.len(), all.bytes())));
    let end_ms = all.windows().last().unwrap().until_ms;
    for at_ms in (0..=7).map(|seventh| end_ms * seventh / 7) {
        let keys = count_keys(store, overview.restore_point(store, at_ms).await).await;
        assert_eq!(keys, count_keys(store, all.restore_point(at_ms)).await, "at {at_ms}");
    }
}

#[tokio::test]
async fn an_old_index_hides_nothing_that_was_added() {
    let (_dir, store, mut shard) = indexed(30).await;
    assert_eq!(store.list("archive/index").await.unwrap().len(), 7);
    assert_agrees(&store).await;
    grow(&mut shard, 40).await;
    shard.writer.put_catalog(35 * STEP_MS, &Catalog::default()).await.unwrap();
    assert_agrees(&store).await;

    // A timeline that the index does not know, and then one that it knows without a base.
    for (term, is_indexed) in [(9, false), (10, true)] {
        shard.index += 5;
        let index = shard.index;
        shard.timeline = Timeline { shard: 0, term, index };
        shard.idle(0, false).await;
        if is_indexed {
            update_index(&store, drop).await.unwrap();
        }
        shard.base(index * STEP_MS).await;
        grow(&mut shard, index + 5).await;
        assert_agrees(&store).await;
    }

    Shard::new(&store, 1, Command::Transfer(Transfer::Found)).await.idle(58 * STEP_MS, true).await;
    assert_agrees(&store).await;
    update_index(&store, drop).await.unwrap();
    shard.writer.put_shards(59 * STEP_MS, &BTreeSet::from([0]), 2).await.unwrap();
    assert_agrees(&store).await;
}

#[tokio::test]
async fn segments_whose_index_gains_a_digit_are_found() {
    let (_dir, store, mut shard) = indexed(1).await;
    for index in 2..=103 {
        shard.set(200 + index, "k").await;
        if index == 97 {
            update_index(&store, drop).await.unwrap();
        }
    }
    assert_eq!(Overview::load(&store).await.unwrap().windows(), [Window { from_ms: 100, until_ms: 303 }]);
}

#[tokio::test]
async fn a_pruned_archive_does_not_offer_deleted_times() {
    let (_dir, store, mut shard) = indexed(20).await;
    shard.base(20 * STEP_MS).await;
    grow(&mut shard, 40).await;
    let plan = Plan::new(&store, Policy { count: Some(1), since_ms: None }, 0).await.unwrap();
    plan.execute(&store, drop).await.unwrap();
    assert_agrees(&store).await;
    update_index(&store, drop).await.unwrap();
    assert_agrees(&store).await;
    assert!(store.get("archive/index/shard-0-1-1-0").await.is_err());
}

#[tokio::test]
async fn a_damaged_index_changes_no_result() {
    let (dir, store, _) = indexed(30).await;
    let page = "archive/index/shard-0-1-1-2";
    let segments: Vec<SegmentId> = store.read(page, Kind::IndexPage).await.unwrap();
    store.write(page, Kind::IndexPage, &&segments[1..]).await.unwrap();
    assert_agrees(&store).await;
    for name in [page, "archive/index/root"] {
        overwrite(&dir.path().join(name), b"WEIR");
        assert_agrees(&store).await;
    }
}

#[tokio::test]
async fn a_heartbeat_extends_only_a_complete_log() {
    let (dir, store, mut shard) = indexed(2).await;
    let last = shard.set(3 * STEP_MS, "k").await;
    let mut heartbeat = Heartbeat::default();
    for until_ms in [9 * STEP_MS, 8 * STEP_MS] {
        heartbeat.advance(shard.timeline, SegmentId { after: 2, last: 3, term: 1, until_ms, vacant: false });
    }
    heartbeat.save(&store).await.unwrap();
    assert_eq!(keys_at(&store, 9 * STEP_MS).await, "1 k");
    assert_agrees(&store).await;

    store.delete(vec![last]).await.unwrap();
    assert_eq!(windows(&store).await, [(100, 2 * STEP_MS)]);
    assert_eq!(faults(&store).await, [Fault::Gap(3, 3).of("archive/shard-0/1-1/log")]);
    assert_agrees(&store).await;
    overwrite(&dir.path().join("archive/heartbeat"), b"WEIR");
    assert_eq!(faults(&store).await, [Fault::Truncated.of("archive/heartbeat")]);
}
