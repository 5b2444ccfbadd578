//! Block files: durability, deletion and damage.

use std::path::Path;

use weir_env::{Disk, OpenMode};

use super::fault_disk::{Dice, Fault, FaultDisk};
use crate::{BlockFiles, FileSet};

const FIRST_FILE: &str = "/group/blocks/000000000001.zst";

fn open(disk: &FaultDisk) -> BlockFiles {
    let files = BlockFiles::new(disk.env().disk, Path::new("/group"));
    files.scan().unwrap();
    files
}

#[tokio::test]
async fn sealed_records_survive_a_power_loss() {
    for seed in 0..50 {
        let disk = FaultDisk::default();
        let files = open(&disk);
        let records: Vec<_> = (0..10).map(|n| files.append(&[n; 100], 250).unwrap()).collect();
        files.seal().unwrap();
        let list = FileSet::of(records.iter()).list();
        assert_eq!(list.len(), 4);
        let _unsynced = files.append(&[99; 100], 250).unwrap();
        disk.lose_power(&mut Dice::new(seed));

        let files = open(&disk);
        let _snapshot = files.retain(&list);
        files.sweep();
        for (n, record) in (0..).zip(&records) {
            assert_eq!(files.read(&files.record(record.address()).unwrap()).unwrap(), [n; 100]);
        }
        assert_eq!((files.bytes(), files.damaged_total()), (1000, 0));
    }
}

#[tokio::test]
async fn a_file_is_deleted_once_no_record_and_no_snapshot_refers_to_it() {
    let disk = FaultDisk::default();
    let files = open(&disk);
    let record = files.append(b"record", 100).unwrap();
    files.sweep();
    let snapshot = FileSet::of([&record].into_iter());
    drop(record);
    files.sweep();
    assert!(disk.exists(Path::new(FIRST_FILE)));
    assert_eq!(snapshot.obsolete_bytes(), 6);
    drop(snapshot);
    assert!(files.needs_sweep());
    files.sweep();
    assert!(!disk.exists(Path::new(FIRST_FILE)));
}

#[tokio::test]
async fn a_changed_byte_fails_the_read_and_retires_the_file() {
    let disk = FaultDisk::default();
    let files = open(&disk);
    let [first, second] = [b"first", b"other"].map(|bytes| files.append(bytes, 100).unwrap());
    disk.open(Path::new(FIRST_FILE), OpenMode::ReadWrite).unwrap().write_at(b"X", 2).unwrap();
    assert!(files.read(&first).unwrap_err().to_string().contains("checksum mismatch"));
    assert_eq!(files.read(&second).unwrap(), b"other");
    assert!(second.is_suspect());
    assert_eq!(files.append(b"third", 100).unwrap().address().file, 2);
}

#[tokio::test]
async fn a_missing_file_is_damage() {
    let files = open(&FaultDisk::default());
    let _snapshot = files.retain(&[(7, 100)]);
    assert_eq!(files.damaged_total(), 1);
    assert_eq!(files.append(b"new", 100).unwrap().address().file, 8);
}

#[tokio::test]
async fn a_full_disk_can_be_retried_but_a_failed_sync_cannot() {
    let disk = FaultDisk::default();
    let files = open(&disk);
    let first = files.append(&[1; 100], 1000).unwrap();
    disk.limit(Some(disk.used()));
    assert!(files.append(&[2; 100], 1000).unwrap_err().is_full());
    disk.limit(None);
    let second = files.append(&[3; 100], 1000).unwrap();
    assert_eq!([&first, &second].map(|record| files.read(record).unwrap()), [[1; 100], [3; 100]]);
    disk.fail(1, Fault::Error);
    assert!(files.sync_failure().is_none() && files.seal().is_err() && files.sync_failure().is_some());
    assert!(files.seal().is_err() && files.append(b"more", 1000).is_err());
}
