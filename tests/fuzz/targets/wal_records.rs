//! Records that no writer would write, with checksums that are right: the log says that it is damaged, or goes on and
//! holds the same after the next start.
#![no_main]

mod wal_log;

use libfuzzer_sys::fuzz_target;
use std::path::Path;
use std::sync::LazyLock;
use wal_log::{DIR, FaultDisk, GROUPS, append, open, run, state};
use weir_env::{Disk, OpenMode};

/// A directory that has had a log, without its files.
static EMPTIED: LazyLock<FaultDisk> = LazyLock::new(|| {
    let disk = FaultDisk::default();
    run(async { open(&disk).await.expect("a new log").close().await.expect("closed") });
    for name in disk.read_dir(Path::new(DIR)).expect("it is there") {
        if name != "owner" {
            disk.remove_file(&Path::new(DIR).join(name)).expect("it is there");
        }
    }
    disk
});

/// The first segment with a batch for each record: kind, flags, group, term, index, and data.
/// The layout is that of `node/store/src/record.rs`.
fn segment(mut input: &[u8]) -> Vec<u8> {
    const GENERATION: [u8; 8] = 1u64.to_le_bytes();
    let mut out = [&b"WEIRWAL\n\x01\0\0\0\0\0\0\0"[..], &GENERATION, &[0; 40]].concat();
    let sum = crc32c::crc32c_append(crc32c::crc32c(&out[8..12]), &out[16..64]);
    out[12..16].copy_from_slice(&sum.to_le_bytes());
    while let Some((&[kind, flags, group, term, index], rest)) = input.split_first_chunk() {
        input = rest;
        // The last ones stand for the end of all numbers.
        let wide =
            if index < 250 { u64::from(index) } else { u64::MAX - u64::from(u8::MAX - index) }.to_le_bytes();
        let len = input.first().map_or(0, |len| *len as usize).min(input.len());
        let (data, rest) = input.split_at(len);
        input = rest;
        // A segment's head may name any number of earlier entries, and recovery allocates their index if it can.
        let last_index = data.get(8..).and_then(<[u8]>::first_chunk).map(|bytes| u64::from_le_bytes(*bytes));
        if kind % 11 == 7 && last_index.is_some_and(|last| (1 << 20..1 << 48).contains(&last)) {
            continue;
        }
        let mut record =
            [&(len as u32).to_le_bytes()[..], &[kind % 11, flags, 0, 0, group % 3, 0, 0, 0]].concat();
        record.extend([&[term, 0, 0, 0, 0, 0, 0, 0][..], &wide, data].concat());
        let sum = crc32c::crc32c_append(crc32c::crc32c(&GENERATION), &record);
        record.splice(0..0, sum.to_le_bytes());

        let mut header = [&GENERATION[..], &(out.len() as u64).to_le_bytes(), &[0; 16]].concat();
        header.extend((record.len() as u32).to_le_bytes());
        header.extend(1u32.to_le_bytes());
        out.extend([&b"WRB1"[..], &crc32c::crc32c(&header).to_le_bytes(), &header, &record].concat());
        out.resize(out.len().next_multiple_of(8), 0);
    }
    out
}

fuzz_target!(|input: &[u8]| {
    let disk = EMPTIED.copy();
    let path = Path::new(DIR).join("wal-0000000000000001");
    let mut file = disk.open(&path, OpenMode::CreateNew).expect("it was removed");
    file.write_at(&segment(input), 0).expect("there is room");
    run(async {
        let Some(wal) = open(&disk).await else { return };
        let mut before = Vec::new();
        for id in GROUPS {
            let log = wal.group(id);
            let next = log.state().last.map_or(0, |last| last.index + 1);
            // Nothing is promised at the end of all numbers but that what is read there ends in no panic.
            if next < u64::MAX / 2 {
                append(&log, 300, next).await;
            }
            before.push(state(&log).await);
        }
        wal.close().await.expect("closed");
        disk.restart_process();
        let wal = open(&disk).await.expect("what went on opens again");
        for (id, before) in GROUPS.iter().zip(before) {
            assert_eq!(state(&wal.group(*id)).await, before, "group {id} after a start");
        }
    });
});
