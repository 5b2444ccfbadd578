//! Removing groups, forced syncs and the synced position, with power losses.

use std::path::Path;

use bytes::Bytes;

use super::crash::{DIR, options};
use super::fault_disk::{Dice, FaultDisk};
use crate::suite::{append, entries};
use crate::{Durability, Error, GroupId, LogPosition, Owner, Wal, WalReader};

const KEPT: GroupId = GroupId(1);
const REMOVED: GroupId = GroupId(2);

async fn open(disk: &FaultDisk) -> Wal {
    Wal::open(&disk.env(), Path::new(DIR), options(Durability::Os)).await.unwrap()
}

fn after_power_loss(disk: &FaultDisk, dice: &mut Dice) -> FaultDisk {
    let disk = disk.copy();
    disk.lose_power(dice);
    disk
}

#[tokio::test(start_paused = true)]
async fn a_removed_group_rejects_late_writes_and_leaves_with_its_segments() {
    let (disk, mut dice) = (FaultDisk::default(), Dice::new(1));
    let wal = open(&disk).await;
    let old = wal.group(REMOVED);
    append(&old, entries(REMOVED, 1, 0, 9, 100)).await.unwrap().unwrap();
    wal.remove_group(REMOVED).await.unwrap();
    wal.remove_group(REMOVED).await.unwrap();
    for late in [old, wal.group(REMOVED)] {
        assert!(matches!(append(&late, entries(REMOVED, 1, 10, 10, 1)).await, Ok(Err(Error::Closed))));
        assert!(matches!(late.save_vote(Bytes::new()).await, Err(Error::Closed)));
        late.save_committed(Bytes::new());
    }
    assert_eq!(wal.groups(), []);

    let mut found = Vec::new();
    for index in 0..30 {
        append(&wal.group(KEPT), entries(KEPT, 1, index, index, 1000)).await.unwrap().unwrap();
        if index % 10 == 9 {
            wal.group(KEPT).purge(LogPosition::new(1, index)).await.unwrap();
        }
        let reopened = open(&after_power_loss(&disk, &mut dice)).await;
        found = reopened.groups();
        assert_eq!(reopened.group(REMOVED).read(0..20, usize::MAX).await.unwrap(), []);
        reopened.remove_group(REMOVED).await.unwrap();
        assert!(!reopened.group(REMOVED).tail_may_be_lost());
    }
    assert_eq!(found, [KEPT]);
}

#[tokio::test(start_paused = true)]
async fn recovery_reaches_every_synced_position_and_synced_append() {
    let (mut disk, mut dice) = (FaultDisk::default(), Dice::new(2));
    let (mut synced, mut durable) = ((0, 0), None);
    for round in 0..100 {
        let wal = open(&disk).await;
        let log = wal.group(KEPT);
        assert!(wal.recovered_position() >= synced && log.state().last >= durable, "round {round}");
        for _ in 0..dice.below(4) {
            let next = log.state().last.map_or(0, |last| last.index + 1);
            let batch = entries(KEPT, 1, next, next, dice.below(5000) as usize);
            match dice.below(3) {
                0 => wal.sync().await.unwrap(),
                1 => append(&log, batch).await.unwrap().unwrap(),
                _ => {
                    let (done, result) = tokio::sync::oneshot::channel();
                    log.append_synced(batch, Box::new(|result| drop(done.send(result)))).await;
                    result.await.unwrap().unwrap();
                    assert!(wal.synced_position() > synced);
                    durable = log.state().last;
                }
            }
        }
        assert!(wal.synced_position() >= wal.recovered_position());
        synced = wal.synced_position();
        disk = after_power_loss(&disk, &mut dice);
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_finds_the_entries_without_writing() {
    let disk = FaultDisk::default();
    let written = entries(KEPT, 1, 0, 9, 100);
    append(&open(&disk).await.group(KEPT), written.clone()).await.unwrap().unwrap();
    let disk = disk.copy();
    let before = (disk.syncs(), disk.used());
    let reader = WalReader::open(&disk.env(), Path::new(DIR), &Owner::default()).unwrap();
    assert_eq!(reader.read(KEPT, 0..20, usize::MAX).unwrap(), written);
    assert_eq!((disk.syncs(), disk.used()), before);
}

#[tokio::test]
async fn entries_stay_readable_after_the_directory_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let options = crate::WalOptions { cache_bytes: 0, spare_segments: 0, ..options(Durability::Os) };
    let wal = Wal::open(&weir_env::Env::system(), dir.path(), options).await.unwrap();
    for index in 0..10 {
        append(&wal.group(KEPT), entries(KEPT, 1, index, index, 1000)).await.unwrap().unwrap();
    }
    std::fs::remove_dir_all(dir.path()).unwrap();
    assert_eq!(wal.group(KEPT).read(0..10, usize::MAX).await.unwrap(), entries(KEPT, 1, 0, 9, 1000));
}
