//! Corrupts bytes of a log, and truncates or deletes its files. The log must either refuse to open, or have exactly the
//! expected contents.

use std::path::Path;

use weir_env::{Disk, OpenMode};

use super::crash::{DIR, Model, observe, options};
use super::fault_disk::FaultDisk;
use crate::suite::{append, entries, overwrite, segment_files};
use crate::{Durability, Error, GroupId, LogPosition, Wal};

const GROUPS: [GroupId; 2] = [GroupId(0), GroupId(1)];

/// Returns the disk of a crashed process, and its expected contents. The log has several segments, and its last batch
/// is marked as synced.
async fn a_log() -> (FaultDisk, Model) {
    let disk = FaultDisk::default();
    let wal = Wal::open(&disk.env(), Path::new(DIR), options(Durability::Always)).await.unwrap();
    let (a, b) = (wal.group(GroupId(0)), wal.group(GroupId(1)));
    for round in 0..12 {
        append(&a, entries(GroupId(0), 1, round * 5, round * 5 + 4, 100)).await.unwrap().unwrap();
        append(&b, entries(GroupId(1), 2, round, round, 200)).await.unwrap().unwrap();
    }
    a.purge(LogPosition::new(1, 10)).await.unwrap();
    b.truncate_after(Some(8)).await.unwrap();
    b.save_vote("a vote".into()).await.unwrap();
    tokio::time::sleep(crate::writer::MARKER_DELAY * 5).await;
    let model = observe(&wal, GROUPS.into_iter()).await;
    let disk = disk.copy();
    disk.restart_process();
    (disk, model)
}

/// Opens a damaged log, and returns whether that was refused.
async fn refused(disk: &FaultDisk, model: &Model, what: &str) -> bool {
    match Wal::open(&disk.env(), Path::new(DIR), options(Durability::Always)).await {
        Ok(wal) => {
            let found = observe(&wal, GROUPS.into_iter()).await;
            assert!(found == *model, "{what}: opened with {found:#?}");
            false
        }
        Err(Error::Corrupt { .. }) => true,
        Err(error) => panic!("{what}: {error}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_flipped_bit_is_refused_or_harmless() {
    let (disk, model) = a_log().await;
    assert!(!refused(&disk.copy(), &model, "undamaged").await);
    let (mut bad, mut good) = (0, 0);
    for file in segment_files(&disk.env(), Path::new(DIR)) {
        let len = disk.open(&file, OpenMode::Read).unwrap().len().unwrap();
        for offset in (0..len).step_by(3) {
            let damaged = disk.copy();
            overwrite(&damaged.env(), &file, offset, |byte| byte[0] ^= 1 << (offset % 8), 1);
            if refused(&damaged, &model, &format!("{} byte {offset}", file.display())).await {
                bad += 1;
            } else {
                good += 1;
            }
        }
    }
    assert!(bad > 2000, "{bad} refused, {good} harmless");
}

#[tokio::test(start_paused = true)]
async fn a_truncated_or_missing_file_is_refused_or_harmless() {
    let (disk, model) = a_log().await;
    let files = segment_files(&disk.env(), Path::new(DIR));
    assert!(files.len() > 3);
    for file in &files {
        let damaged = disk.copy();
        damaged.remove_file(file).unwrap();
        assert!(
            refused(&damaged, &model, &format!("{} missing", file.display())).await,
            "{}",
            file.display()
        );
        let len = disk.open(file, OpenMode::Read).unwrap().len().unwrap();
        for cut in (0..len).step_by(41) {
            let damaged = disk.copy();
            damaged.open(file, OpenMode::ReadWrite).unwrap().set_len(cut).unwrap();
            refused(&damaged, &model, &format!("{} cut to {cut}", file.display())).await;
        }
    }
    let last = files.last().unwrap();
    let damaged = disk.copy();
    damaged.open(last, OpenMode::ReadWrite).unwrap().set_len(64).unwrap();
    assert!(refused(&damaged, &model, "the last file is only a header").await);
}

#[tokio::test(start_paused = true)]
async fn truncation_within_a_batchs_padding_is_corruption_and_not_an_io_error() {
    let disk = FaultDisk::default();
    let wal = Wal::open(&disk.env(), Path::new(DIR), options(Durability::Always)).await.unwrap();
    for index in 0..100 {
        append(&wal.group(GroupId(0)), entries(GroupId(0), 1, index, index, 51)).await.unwrap().unwrap();
    }
    let disk = disk.copy();
    disk.restart_process();
    let files = segment_files(&disk.env(), Path::new(DIR));
    // The later files must not show how far the first was synced.
    for later in &files[1..] {
        disk.open(later, OpenMode::ReadWrite).unwrap().set_len(64).unwrap();
    }
    for cut in 64..400 {
        let damaged = disk.copy();
        damaged.open(&files[0], OpenMode::ReadWrite).unwrap().set_len(cut).unwrap();
        let error = Wal::open(&damaged.env(), Path::new(DIR), options(Durability::Always)).await.err();
        assert!(error.as_ref().is_none_or(Error::is_damage), "cut to {cut}: {error:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_missing_tail_segment_from_the_last_start_is_detected() {
    let disk = FaultDisk::default();
    for start in 0..3 {
        let wal = Wal::open(&disk.env(), Path::new(DIR), options(Durability::Always)).await.unwrap();
        append(&wal.group(GroupId(0)), entries(GroupId(0), 1, start, start, 50)).await.unwrap().unwrap();
        wal.close().await.unwrap();
    }
    let last = segment_files(&disk.env(), Path::new(DIR)).pop().unwrap();
    disk.remove_file(&last).unwrap();
    assert!(refused(&disk, &Model::new(), "the last file is missing").await);
}

#[test]
fn an_error_and_its_text_agree_on_damage() {
    let dir = Path::new(DIR);
    for (error, damage) in [
        (Error::corrupt(dir, 0, "bad checksum"), true),
        (Error::Missing { dir: dir.into() }, true),
        (Error::SnapshotMissing { dir: dir.into(), index: 1 }, true),
        (Error::Foreign { dir: dir.into(), found: "a".into(), expected: "b".into() }, false),
        (Error::Version { file: dir.into(), found: 2, known: 1 }, false),
        (Error::Full { dir: dir.into() }, false),
        (Error::io("read", dir, std::io::ErrorKind::Other.into()), false),
    ] {
        assert_eq!([error.is_damage(), Error::describes_damage(&error.to_string())], [damage; 2], "{error}");
    }
}
