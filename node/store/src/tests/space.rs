//! A disk that fills up.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use weir_env::{Disk, Env, OpenMode};

use super::crash::{DIR, options};
use super::fault_disk::{Dice, Fault, FaultDisk, Tasks};
use crate::record::FilePosition;
use crate::segment::{FILL_BYTES, Tail};
use crate::spares::Spares;
use crate::suite::{append, entries};
use crate::{Durability, Error, GroupId, LogPosition, SnapshotStore, Wal};

#[tokio::test(start_paused = true)]
async fn a_full_disk_rejects_appends_but_not_votes_or_truncations_and_recovers_by_purging() {
    for capacity in (40..60).map(|sectors| sectors * 512) {
        let disk = FaultDisk::default();
        disk.limit(Some(capacity));
        let wal = Wal::open(&disk.env(), Path::new(DIR), options(Durability::Always)).await.unwrap();
        let log = wal.group(GroupId(1));
        let mut low = wal.space_low();
        let mut next = 0;
        let refused = loop {
            match append(&log, entries(GroupId(1), 1, next, next, 100)).await.unwrap() {
                Ok(()) => next += 1,
                Err(error) => break error,
            }
            assert!(next < 1000, "the disk fills up");
        };
        assert!(matches!(refused, Error::Full { .. }) && refused.is_full(), "{refused}");
        assert!(*low.borrow_and_update(), "low space is told before or with the refusal");
        assert_eq!(log.state().last, Some(LogPosition::new(1, next - 1)), "a refused append changed nothing");
        for vote in 0..3_u8 {
            log.save_vote(vec![vote].into()).await.unwrap();
        }
        log.truncate_after(Some(next - 3)).await.unwrap();
        assert!(disk.used() <= capacity);

        // A restart has to work too, with what is left.
        wal.close().await.unwrap();
        let wal = Wal::open(&disk.env(), Path::new(DIR), options(Durability::Always)).await.unwrap();
        let log = wal.group(GroupId(1));
        assert_eq!(log.state().vote.as_deref(), Some(&[2][..]));
        assert_eq!(log.read(0..next, usize::MAX).await.unwrap().len() as u64, next - 2);
        let mut low = wal.space_low();
        log.purge(LogPosition::new(1, next - 5)).await.unwrap();
        let mut next = next - 2;
        while append(&log, entries(GroupId(1), 2, next, next, 100)).await.unwrap().is_err() {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
        for _ in 0..50 {
            next += 1;
            append(&log, entries(GroupId(1), 2, next, next, 100)).await.unwrap().unwrap();
            log.purge(LogPosition::new(2, next - 1)).await.unwrap();
        }
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        assert!(!*low.borrow_and_update(), "space is back");
        assert!(wal.failed().borrow().is_none());
        wal.close().await.unwrap();
    }
}

#[test]
fn the_last_spare_file_lends_a_quarter_of_its_space_once() {
    let (disk, dir) = (FaultDisk::default(), Path::new(DIR));
    let options = crate::WalOptions { spare_segments: 1, ..options(Durability::Always) };
    let (files, quarter) = (disk.env().disk, options.segment_bytes / 4);
    files.create_dir_all(dir).unwrap();
    let spares = Spares::adopt(&*files, dir, &[], &options).unwrap();
    spares.make_missing(&*files, dir, &options).unwrap();
    let lent = [quarter + 1, 1, 1].map(|bytes| spares.lend(&*files, dir, bytes).unwrap());
    assert_eq!((lent, spares.bytes(), disk.used()), ([false, true, false], 3 * quarter, 3 * quarter));
}

#[tokio::test(start_paused = true)]
async fn compaction_waits_if_the_measured_free_space_is_gone() {
    let (disk, options) = (FaultDisk::default(), options(Durability::Always));
    let segment_bytes = options.segment_bytes as usize;
    let wal = Wal::open(&disk.env(), Path::new(DIR), options).await.unwrap();
    let (idle, busy) = (wal.group(GroupId(0)), wal.group(GroupId(1)));
    let large = entries(idle.id(), 1, 0, 0, 2 * segment_bytes);
    append(&idle, large.clone()).await.unwrap().unwrap();
    for at in 0..100 {
        append(&busy, entries(busy.id(), 1, at, at, segment_bytes / 4)).await.unwrap().unwrap();
    }
    for (limit, purged, moved) in [(Some(disk.used()), 97, 0), (None, 98, 0), (None, 99, 1)] {
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        disk.limit(limit);
        busy.purge(LogPosition::new(1, purged)).await.unwrap();
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        assert_eq!(wal.stats().entries_moved, moved);
    }
    assert_eq!(idle.read(0..1, 0).await.unwrap(), large);
}

/// The number of appends varies how much room the tail has left.
#[tokio::test(start_paused = true)]
async fn a_purge_frees_a_full_disk_although_an_idle_group_has_an_entry_in_the_oldest_segment() {
    for appends in 100..120 {
        let (disk, options) = (FaultDisk::default(), options(Durability::Always));
        let entry_bytes = options.segment_bytes as usize / 8;
        let wal = Wal::open(&disk.env(), Path::new(DIR), options).await.unwrap();
        let (idle, busy) = (wal.group(GroupId(0)), wal.group(GroupId(1)));
        let first = entries(idle.id(), 1, 0, 0, 10);
        append(&idle, first.clone()).await.unwrap().unwrap();
        for at in 0..appends {
            append(&busy, entries(busy.id(), 1, at, at, entry_bytes)).await.unwrap().unwrap();
        }
        tokio::time::sleep(Duration::from_secs(2)).await;
        let capacity = disk.used();
        disk.limit(Some(capacity));
        // An idle writer does not measure the volume.
        busy.save_vote(vec![1].into()).await.unwrap();
        tokio::time::sleep(Duration::from_secs(2)).await;
        busy.purge(LogPosition::new(1, appends - 1)).await.unwrap();
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert!(disk.used() < capacity / 2, "{} of {capacity} bytes after {appends} appends", disk.used());
        assert_eq!(idle.read(0..1, 0).await.unwrap(), first);
    }
}

fn segment(disk: &dyn Disk, name: &str, bytes: u64) -> PathBuf {
    disk.create_dir_all(Path::new(DIR)).unwrap();
    let path = Path::new(DIR).join(name);
    let mut file = disk.open(&path, OpenMode::CreateNew).unwrap();
    file.allocate(bytes).unwrap();
    file.sync_data().unwrap();
    path
}

#[test]
fn the_disk_full_flag_is_cleared_once_no_spare_file_is_missing() {
    let fault = FaultDisk::default();
    let (disk, dir) = (fault.env().disk, Path::new(DIR));
    let options =
        crate::WalOptions { spare_segments: 2, segment_bytes: FILL_BYTES, ..options(Durability::Always) };
    let old = segment(&*disk, "wal-1", options.segment_bytes);
    segment(&*disk, "spare-1", options.segment_bytes);
    let spares = Spares::adopt(&*disk, dir, &["spare-1".to_owned()], &options).unwrap();
    fault.limit(Some(fault.used()));
    spares.make_missing(&*disk, dir, &options).unwrap();
    assert!(spares.no_space(), "the second file found no room");

    spares.recycle(&*disk, dir, &old, options.segment_bytes, &options).unwrap();
    assert_eq!(spares.count(), 2);
    assert!(spares.claim_job(options.spare_segments).is_none(), "nothing is missing, so nobody asks");
    assert!(!spares.no_space());
}

#[test]
fn zeros_follow_only_a_small_batch_that_reaches_unwritten_space() {
    let fault = FaultDisk::default();
    let (disk, dir, segment_bytes) = (fault.env().disk, Path::new(DIR), 2 * FILL_BYTES);
    let old = segment(&*disk, "wal-1", segment_bytes);
    let with = |durability| crate::WalOptions { segment_bytes, ..options(durability) };
    let always = with(Durability::Always);
    let spares = Spares::adopt(&*disk, dir, &[], &always).unwrap();
    spares.make_missing(&*disk, dir, &always).unwrap();
    spares.recycle(&*disk, dir, &old, segment_bytes, &always).unwrap();
    let zeros = |number, options| {
        let spare = spares.take(&*disk, dir, segment_bytes, segment_bytes).unwrap();
        let previous = FilePosition { segment: 0, offset: 0 };
        let mut tail = Tail::create(&*disk, dir, &spare, number, previous, options).unwrap();
        tail.offset = 0;
        [100, 100, FILL_BYTES, 100, 100].map(|bytes| {
            let zeros = tail.claim_fill(bytes);
            tail.offset += bytes;
            zeros
        })
    };
    let every_second = with(Durability::EverySec);
    assert_eq!(zeros(2, &always), [0; 5], "the recycled segment is used first");
    assert_eq!(zeros(3, &always), [FILL_BYTES, 0, 0, FILL_BYTES - 300, 0]);
    assert_eq!(zeros(4, &every_second), [0; 5]);
}

/// The log fills files ahead of itself, and never beyond their end.
#[tokio::test(start_paused = true)]
async fn a_log_with_filled_segments_has_files_of_the_right_size() {
    let disk = FaultDisk::default();
    let segment_bytes = 8 * FILL_BYTES;
    let options = crate::WalOptions { segment_bytes, ..options(Durability::Always) };
    let wal = Wal::open(&disk.env(), Path::new(DIR), options).await.unwrap();
    let log = wal.group(GroupId(1));
    for at in 0..400 {
        append(&log, entries(GroupId(1), 1, at, at, 15 << 10)).await.unwrap().unwrap();
    }
    wal.close().await.unwrap();
    let files = disk.env().disk;
    let names = files.read_dir(Path::new(DIR)).unwrap();
    let lengths = names
        .iter()
        .map(|name| files.open(&Path::new(DIR).join(name), OpenMode::Read).unwrap().len().unwrap());
    let segments: Vec<_> = lengths.filter(|len| *len >= FILL_BYTES).collect();
    assert!(segments.len() > 3, "{names:?}");
    assert!(segments.iter().all(|len| *len == segment_bytes), "{segments:?}");
}

#[tokio::test(start_paused = true)]
async fn a_waiting_append_resumes_when_space_is_freed() {
    let disk = FaultDisk::default();
    disk.limit(Some(50 * 512));
    let wal = Wal::open(&disk.env(), Path::new(DIR), options(Durability::Always)).await.unwrap();
    let log = wal.group(GroupId(1));
    let mut next = 0;
    while append(&log, entries(GroupId(1), 1, next, next, 100)).await.unwrap().is_ok() {
        next += 1;
    }
    let (tx, mut rx) = tokio::sync::oneshot::channel();
    let waiting = tokio::spawn({
        let log = log.clone();
        let done = Box::new(move |done| drop(tx.send(done)));
        async move { log.append_when_room(entries(GroupId(1), 1, next, next + 2, 100), done).await }
    });
    tokio::time::sleep(std::time::Duration::from_secs(30)).await;
    assert!(rx.try_recv().is_err() && !waiting.is_finished());
    log.save_vote("a vote".into()).await.unwrap();
    disk.limit(None);
    let freed = tokio::time::Instant::now();
    waiting.await.unwrap();
    rx.await.unwrap().unwrap();
    // The append must resume within an election timeout. Otherwise a shard whose majority needs this node would lose
    // its leader.
    assert!(freed.elapsed() <= std::time::Duration::from_millis(400), "{:?}", freed.elapsed());
    assert_eq!(log.synced(), Some(LogPosition::new(1, next + 2)));

    // Closing the log must also end the wait of an append.
    disk.limit(Some(disk.used()));
    let mut next = next + 3;
    while append(&log, entries(GroupId(1), 1, next, next, 100)).await.unwrap().is_ok() {
        next += 1;
    }
    let (tx, rx) = tokio::sync::oneshot::channel();
    let done = Box::new(move |done| drop(tx.send(done)));
    let waiting = {
        let log = log.clone();
        tokio::spawn(async move { log.append_when_room(entries(GroupId(1), 1, next, next, 100), done).await })
    };
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    wal.close().await.unwrap();
    waiting.await.unwrap();
    assert!(matches!(rx.await.unwrap(), Err(Error::Closed)));
}

#[tokio::test(start_paused = true)]
async fn low_free_space_is_reported_before_any_append_is_rejected() {
    let disk = FaultDisk::default();
    disk.limit(Some(1 << 20));
    let options = crate::WalOptions { reserve_bytes: 1 << 19, ..options(Durability::Always) };
    let wal = Wal::open(&disk.env(), Path::new(DIR), options).await.unwrap();
    let log = wal.group(GroupId(1));
    let low = wal.space_low();
    let mut next = 0;
    while !*low.borrow() {
        append(&log, entries(GroupId(1), 1, next, next, 1000)).await.unwrap().unwrap();
        next += 1;
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    assert!(disk.used() < (1 << 19) + 64 * 1024, "{} used", disk.used());
    disk.limit(None);
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    assert!(!*low.borrow(), "and that it is back");
    wal.close().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_does_not_fit_leaves_the_space_to_others() {
    let disk = FaultDisk::default();
    let store = SnapshotStore::open(&disk.env(), Path::new(DIR)).await.unwrap();
    let at = LogPosition::new(1, 5);
    // Too large at the first bytes, in the middle, and at the end.
    for capacity in [10, 1 << 20, (2 << 20) + 60] {
        for receiving in [false, true] {
            disk.limit(Some(capacity));
            let written = async {
                let mut writer = match receiving {
                    true => store.receive(at, Bytes::new()).await?,
                    false => store.take(at, Bytes::new()).await?,
                };
                for _ in 0..20 {
                    writer.push(&[7; 100 << 10]).await?;
                }
                writer.push(&[7; 48 << 10]).await?;
                writer.finish().await
            };
            let refused = written.await.expect_err("it does not fit");
            assert!(refused.is_full(), "{refused}");
            assert_eq!(disk.used(), 0, "of {capacity}, receiving: {receiving}");
        }
    }
    disk.limit(None);
    let mut writer = store.receive(at, Bytes::new()).await.unwrap();
    writer.push(&[7; 1000]).await.unwrap();
    writer.seal().await.unwrap();
    // A sealed snapshot needs no more space, and can be resumed if its writer is dropped.
    disk.limit(Some(disk.used()));
    drop(writer);
    let writer = store.receive(at, Bytes::new()).await.unwrap();
    assert_eq!(writer.bytes(), 1000);
    writer.finish().await.unwrap();
    store.verify(at).await.unwrap();
}

/// In the durability modes that do not sync every batch, each start writes the boot ID to the owner file.
#[tokio::test(start_paused = true)]
async fn a_start_on_a_completely_full_disk_can_write_the_owner_file() {
    for durability in [Durability::Always, Durability::EverySec, Durability::Os] {
        let disk = FaultDisk::default();
        let wal = Wal::open(&disk.env(), Path::new(DIR), options(durability)).await.unwrap();
        append(&wal.group(GroupId(1)), entries(GroupId(1), 1, 0, 0, 100)).await.unwrap().unwrap();
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        wal.close().await.unwrap();
        disk.limit(Some(disk.used()));
        for _ in 0..3 {
            let wal = Wal::open(&disk.env(), Path::new(DIR), options(durability)).await.unwrap();
            assert_eq!(wal.group(GroupId(1)).read(0..1, usize::MAX).await.unwrap().len(), 1);
            wal.close().await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_on_a_full_disk_without_spare_files_succeeds_wherever_the_last_one_was_interrupted() {
    for (durability, crash_at) in (1..25).flat_map(|at| [(Durability::Always, at), (Durability::Os, at)]) {
        let disk = FaultDisk::default();
        let open = async || Wal::open(&disk.env(), Path::new(DIR), options(durability)).await;
        let wal = open().await.unwrap();
        append(&wal.group(GroupId(1)), entries(GroupId(1), 1, 0, 0, 100)).await.unwrap().unwrap();
        wal.close().await.unwrap();
        for name in disk.read_dir(Path::new(DIR)).unwrap().iter().filter(|name| name.starts_with("spare-")) {
            disk.remove_file(&Path::new(DIR).join(name)).unwrap();
        }
        disk.sync_dir(Path::new(DIR)).unwrap();
        disk.limit(Some(disk.used()));

        disk.fail(crash_at, Fault::Crash);
        if let Ok(wal) = open().await {
            let _ = wal.close().await;
        }
        disk.lose_power(&mut Dice::new(crash_at));
        let wal = open().await.unwrap_or_else(|error| panic!("{durability:?} at {crash_at}: {error}"));
        assert_eq!(wal.group(GroupId(1)).read(0..1, usize::MAX).await.unwrap().len(), 1);
        wal.close().await.unwrap();
    }
}

#[tokio::test]
async fn no_snapshot_is_received_while_a_job_of_a_cancelled_transfer_is_pending() {
    let disk = FaultDisk::default();
    let env = Env { disk: disk.env().disk, ..Env::system() };
    let store = SnapshotStore::open(&env, Path::new(DIR)).await.unwrap();
    let begin = |index| {
        let receive = std::pin::pin!(store.receive(LogPosition::new(1, index), Bytes::new()));
        receive.poll(&mut Context::from_waker(Waker::noop()))
    };
    let _hang = disk.hang();
    assert!(begin(1).is_pending());
    assert!(matches!(begin(2), Poll::Ready(Err(Error::Busy { .. }))));
}

#[tokio::test(start_paused = true)]
async fn the_writer_of_a_closed_store_leaves_the_next_store_alone() {
    let env = FaultDisk::default().env();
    let old = SnapshotStore::open(&env, Path::new(DIR)).await.unwrap();
    let late = old.take(LogPosition::new(1, 1), Bytes::new()).await.unwrap();
    old.close();
    let new = SnapshotStore::open(&env, Path::new(DIR)).await.unwrap();
    let writer = new.take(LogPosition::new(1, 2), Bytes::new()).await.unwrap();
    assert!(matches!(late.finish().await, Err(Error::Closed)));
    let info = writer.finish().await.unwrap();
    assert_eq!(new.list().await.unwrap(), [info]);
}

/// A built and a received snapshot are published concurrently, while an older one exists.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn two_snapshots_may_be_finished_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let store = SnapshotStore::open(&weir_env::Env::system(), dir.path()).await.unwrap();
    for round in 0..200 {
        let taken = store.take(LogPosition::new(1, 2 * round), Bytes::new()).await.unwrap();
        let newest = LogPosition::new(1, 2 * round + 1);
        let received = store.receive(newest, Bytes::new()).await.unwrap();
        let (taken, received) = (tokio::spawn(taken.finish()), tokio::spawn(received.finish()));
        taken.await.unwrap().unwrap();
        received.await.unwrap().unwrap();
        assert_eq!(store.list().await.unwrap().iter().map(|info| info.at).collect::<Vec<_>>(), [newest]);
    }
}

#[test]
fn spares_can_be_counted_while_the_allocation_of_a_segment_hangs() {
    let (disk, spares) = (FaultDisk::default(), Spares::default());
    let (counted, count) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        let _hang = disk.hang();
        scope.spawn(|| spares.take(&disk, Path::new(DIR), 4096, 4096).unwrap());
        // Lets the allocation reach the disk. The test passes if it takes longer.
        std::thread::park_timeout(Duration::from_millis(200));
        scope.spawn(|| counted.send(spares.count()));
        assert_eq!(count.recv_timeout(Duration::from_secs(30)), Ok(0));
    });
}

#[tokio::test(start_paused = true)]
async fn appends_wait_if_the_disk_fills_before_the_writer_has_noticed() {
    // Many small appends, some that leave much of a segment unused, and those that need a file of their own.
    for (count, entry_bytes, is_measured) in
        [(200, 100, false), (9, 1500, false), (1, 4000, false), (1, 20_000, false), (1, 20_000, true)]
    {
        let disk = FaultDisk::default();
        let wal = Wal::open(&disk.env(), Path::new(DIR), options(Durability::Always)).await.unwrap();
        let log = wal.group(GroupId(1));
        append(&log, entries(GroupId(1), 1, 0, 0, 100)).await.unwrap().unwrap();
        disk.limit(Some(disk.used()));
        if is_measured {
            tokio::time::sleep(Duration::from_secs(2)).await;
            log.sync().await.unwrap();
        }
        let appends = async {
            for index in 1..=count {
                log.append_when_room(entries(GroupId(1), 1, index, index, entry_bytes), Box::new(drop)).await;
            }
        };
        let free_space = async {
            tokio::time::sleep(Duration::from_secs(5)).await;
            disk.limit(None);
        };
        tokio::join!(biased; appends, free_space);
        log.sync().await.unwrap();
        assert_eq!(log.synced(), Some(LogPosition::new(1, count)));
    }
}

#[tokio::test(start_paused = true)]
async fn appends_behind_a_large_one_do_not_count_on_the_file_that_it_takes() {
    let segment_bytes = options(Durability::Always).segment_bytes as usize;
    for (spare_segments, earlier) in (1..=2).flat_map(|spares| (0..12).map(move |earlier| (spares, earlier)))
    {
        let disk = FaultDisk::default();
        let options = crate::WalOptions { spare_segments, ..options(Durability::Always) };
        let wal = Wal::open(&disk.env(), Path::new(DIR), options).await.unwrap();
        let log = wal.group(GroupId(1));
        append(&log, entries(GroupId(1), 1, 0, 0, 100 + earlier * segment_bytes / 16))
            .await
            .unwrap()
            .unwrap();
        disk.limit(Some(disk.used()));
        let appends = async {
            for (index, eighths) in (1..).zip([6, 3, 6, 3]) {
                let entry = entries(GroupId(1), 1, index, index, eighths * segment_bytes / 8);
                log.append_when_room(entry, Box::new(drop)).await;
            }
        };
        let free_space = async {
            tokio::time::sleep(Duration::from_secs(5)).await;
            disk.limit(None);
        };
        tokio::join!(biased; appends, free_space);
        log.sync().await.unwrap_or_else(|error| panic!("{spare_segments} spares, {earlier}: {error}"));
        assert_eq!(log.synced(), Some(LogPosition::new(1, 4)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_does_not_borrow_the_files_that_a_large_append_and_its_successors_count_on() {
    let (disk, segment_bytes) = (FaultDisk::default(), 128 << 10);
    let options = crate::WalOptions { segment_bytes, ..options(Durability::Always) };
    let wal = Wal::open(&disk.env(), Path::new(DIR), options).await.unwrap();
    let log = wal.group(GroupId(1));
    let entry = |index, eighths| entries(GroupId(1), 1, index, index, eighths * segment_bytes as usize / 8);
    append(&log, entry(0, 3)).await.unwrap().unwrap();
    disk.limit(Some(disk.used()));
    let space = log.register_space();
    tokio::time::sleep(Duration::from_secs(2)).await;

    log.append_when_room(entry(1, 7), Box::new(drop)).await;
    log.append_when_room(entry(2, 2), Box::new(drop)).await;
    // It may be refused. Otherwise it takes whatever it has borrowed.
    let _permit = space.begin_snapshot().await;
    disk.limit(Some(disk.used()));
    log.sync().await.unwrap();
    assert_eq!(log.synced(), Some(LogPosition::new(1, 2)));
}

#[tokio::test(start_paused = true)]
async fn appends_wait_for_the_loan_of_a_cancelled_snapshot() {
    let disk = FaultDisk::default();
    let tasks = Arc::new(Tasks { held_name: Some("wal-lend"), ..Tasks::default() });
    let env = Env { spawn: tasks.clone(), ..disk.env() };
    let options = crate::WalOptions { segment_bytes: 128 << 10, ..options(Durability::Always) };
    let wal = Wal::open(&env, Path::new(DIR), options).await.unwrap();
    let log = wal.group(GroupId(1));
    disk.limit(Some(disk.used()));
    let space = log.register_space();
    let pause = Duration::from_secs(2);
    tokio::time::sleep(pause).await;
    assert!(tokio::time::timeout(pause, space.begin_snapshot()).await.is_err());
    let lend = tasks.held.lock().pop().expect("the snapshot borrows");

    let append = || log.append_when_room(entries(GroupId(1), 1, 0, 0, 100), Box::new(drop));
    assert!(tokio::time::timeout(pause, append()).await.is_err());
    lend();
    assert!(tokio::time::timeout(pause, append()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_large_append_may_take_most_of_the_free_space() {
    let disk = FaultDisk::default();
    let wal = Wal::open(&disk.env(), Path::new(DIR), options(Durability::Always)).await.unwrap();
    let log = wal.group(GroupId(1));
    append(&log, entries(GroupId(1), 1, 0, 0, 100)).await.unwrap().unwrap();
    disk.limit(Some(disk.used() + 350_000));
    let large = log.append_when_room(entries(GroupId(1), 1, 1, 1, 200_000), Box::new(drop));
    tokio::time::timeout(Duration::from_secs(60), large).await.unwrap();
    log.sync().await.unwrap();
    assert_eq!(log.synced(), Some(LogPosition::new(1, 1)));
}
