//! Recovers the WAL at start-up, after a clean shutdown, a crash or a power loss.
//!
//! The log ends at the first invalid batch. That batch is either a write that a crash interrupted, or synced data that
//! has been corrupted. To distinguish them, recovery finds the highest `synced_through` position in any batch header,
//! including those after the invalid batch. Everything before that position was once synced, so an invalid batch there
//! is corruption.
//!
//! The recovered data is synced before the log is used. The log then continues in a new segment, so the discarded bytes
//! can never be read again.

use std::any::Any;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use weir_env::mark;
use weir_env::{Disk, Env, OpenMode};

use crate::budget::{self, FREE_BYTES_MAX};
use crate::error::Error;
use crate::group::{Group, GroupState, Written};
use crate::options::{Owner, WalOptions};
use crate::owner::{self, Found, OwnerFile};
use crate::position::{GroupId, LogPosition};
use crate::queue::Shared;
use crate::record::{
    BATCH_ALIGN, BatchBuffer, BatchHeader, FORMAT_VERSION, FilePosition, HeaderRead, Kind,
    SEGMENT_HEADER_BYTES, SegmentHeader,
};
use crate::replay::{self, Replay};
use crate::segment::{self, SEAL_BYTES, Tail};
use crate::spares::Spares;
use crate::writer::SegmentInfo;

/// Recovery rewrites the unsynced end of the log if it is at most this large. After a failed sync in an earlier
/// process, the kernel may consider pages clean although they never reached the disk.
const REWRITE_BYTES_MAX: u64 = 64 << 20;

/// On a full disk, the first segment after a start may be this small.
const TAIL_BYTES_MIN: u64 = 64 << 10;

const ZEROS: [u8; 4096] = [0; 4096];

/// A summary of the recovery of the WAL.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recovery {
    /// Whether the log was new or had been shut down cleanly. If not, the process or the machine crashed.
    pub clean: bool,
    /// The file and offset at which an interrupted write was discarded.
    pub torn: Option<(PathBuf, u64)>,
    /// Segment files that were read.
    pub segments: u64,
    /// The number of live log entries that were recovered.
    pub entries: u64,
}

pub(crate) struct Opened {
    pub(crate) shared: Arc<Shared>,
    pub(crate) tail: Tail,
    pub(crate) segments: BTreeMap<u64, SegmentInfo>,
    pub(crate) lock: Box<dyn Any + Send>,
    pub(crate) recovery: Recovery,
    pub(crate) owner: OwnerFile,
}

/// A segment file that is part of the log.
struct Link {
    number: u64,
    path: PathBuf,
    len: u64,
    /// `None` if the header is corrupt or was never written.
    header: Option<SegmentHeader>,
}

/// The segment files of the log, oldest first, and the leftover files that are no longer part of it.
struct Chain {
    links: Vec<Link>,
    /// Segments that an earlier recovery discarded but did not get to delete.
    orphans: Vec<PathBuf>,
    highest: u64,
}

/// The result of reading all segments.
struct Contents {
    replay: Replay,
    /// Where the log ends, and in which link.
    end: FilePosition,
    end_link: usize,
    /// Batches in that link.
    end_batches: u64,
    /// Where the link before that one ends.
    previous_end: FilePosition,
    synced_through: FilePosition,
    /// Whether an interrupted write was found at `end`.
    torn: bool,
}

pub(crate) fn open(env: &Env, dir: &Path, options: WalOptions) -> Result<Opened, Error> {
    let disk = &*env.disk;
    create_dir(disk, dir)?;
    let lock = disk.lock_dir(dir).map_err(|e| Error::io("lock", dir, e))?;
    let names = disk.read_dir(dir).map_err(|e| Error::io("list", dir, e))?;
    let owner = OwnerFile::read(disk, dir, &options.owner)?;
    let mut chain = find_chain(disk, dir, &names)?;
    if owner.is_none() && !chain.links.is_empty() {
        return Err(Error::corrupt(&dir.join(owner::FILE), 0, "the file is missing"));
    }
    let owner = owner.unwrap_or_default();
    if chain.links.is_empty() && options.must_exist {
        return Err(Error::Missing { dir: dir.to_owned() });
    }
    let contents = read_chain(disk, dir, &chain.links)?;
    let (exists, closed) = (!chain.links.is_empty(), contents.replay.clean);
    let mut recovery = Recovery {
        clean: false,
        torn: contents.torn.then(|| (chain.links[contents.end_link].path.clone(), contents.end.offset)),
        segments: chain.links.len() as u64,
        entries: 0,
    };
    make_safe(disk, &chain.links, &contents)?;
    let segment_bytes = budget::segment_bytes(options.segment_bytes, available_bytes(disk, dir, &names));
    let spares = Spares::adopt(disk, dir, &names, &WalOptions { segment_bytes, ..options.clone() })?;
    if spares.count() == 0
        && disk.free_bytes(dir).is_ok_and(|free| free < segment_bytes)
        && let Some(last) = chain.links.last_mut()
    {
        let used = if last.number == contents.end.segment { contents.end.offset } else { 0 };
        free_unused_end(disk, last, used)?;
    }
    let mut end = contents.end;
    let mut kept = if chain.links.is_empty() { 0 } else { contents.end_link + 1 };
    if kept > 0 && contents.end_batches == 0 && (kept > 1 || chain.links[0].header.is_none()) {
        // The last segment has no batches, so the log ends in the one before it.
        kept -= 1;
        end = contents.previous_end;
    }
    let cut = chain.links.split_off(kept);
    chain.orphans.extend(cut.into_iter().map(|link| link.path));

    let groups = contents.replay.finish().map_err(|what| Error::corrupt(dir, 0, what))?;
    let mut live = replay::live_bytes(&groups);
    recovery.entries = groups.values().map(|written| written.locations.len() as u64).sum();

    let found = Found {
        exists,
        closed,
        end: end.segment,
        groups: groups.keys().map(|id| id.0).collect(),
        tail: chain.highest + 1,
    };
    let opened = || owner.opened(disk, dir, &options.owner, options.durability, &found);
    recovery.clean = spares.with_room(disk, dir, opened)?;
    let tail = new_tail(disk, dir, &spares, &options, chain.highest + 1, end)?;
    if let Some(last) = chain.links.last_mut() {
        seal(disk, last, end, tail.number)?;
    }
    for orphan in &chain.orphans {
        disk.remove_file(orphan).map_err(|e| Error::io("remove", orphan, e))?;
    }
    if !chain.orphans.is_empty() {
        disk.sync_dir(dir).map_err(|e| Error::io("sync", dir, e))?;
    }

    let mut segments: BTreeMap<u64, SegmentInfo> = chain
        .links
        .iter()
        .map(|link| {
            (link.number, SegmentInfo { capacity: link.len, live: live.remove(&link.number).unwrap_or(0) })
        })
        .collect();
    segments.insert(tail.number, SegmentInfo { capacity: tail.capacity, live: 0 });
    let groups = groups
        .into_iter()
        .map(|(id, written)| {
            let state = Mutex::new(GroupState::recovered(written));
            (id, Arc::new(Group { id, state }))
        })
        .collect::<BTreeMap<GroupId, Arc<Group>>>();
    let shared = Arc::new(Shared::new(env, dir.to_owned(), options, groups, spares, end));
    Ok(Opened { shared, tail, segments, lock, recovery, owner })
}

/// Replays the log of `owner` without writing anything.
pub(crate) fn inspect(
    disk: &dyn Disk,
    dir: &Path,
    owner: &Owner,
) -> Result<BTreeMap<GroupId, Written>, Error> {
    let absent = || Error::Missing { dir: dir.to_owned() };
    if !disk.exists(dir) {
        return Err(absent());
    }
    let names = disk.read_dir(dir).map_err(|e| Error::io("list", dir, e))?;
    // The segments have their own checksums, so a damaged owner file does not make them useless.
    if let Err(error) = OwnerFile::read(disk, dir, owner)
        && !error.is_damage()
    {
        return Err(error);
    }
    let chain = find_chain(disk, dir, &names)?;
    if chain.links.is_empty() {
        return Err(absent());
    }
    read_chain(disk, dir, &chain.links)?.replay.finish().map_err(|what| Error::corrupt(dir, 0, what))
}

/// Free space plus the log's own files.
fn available_bytes(disk: &dyn Disk, dir: &Path, names: &[String]) -> u64 {
    let len = |name: &String| disk.open(&dir.join(name), OpenMode::Read).and_then(|file| file.len()).ok();
    disk.free_bytes(dir).unwrap_or(u64::MAX).min(FREE_BYTES_MAX) + names.iter().filter_map(len).sum::<u64>()
}

/// Creates a directory and its missing parents, so that they survive a power loss.
pub(crate) fn create_dir(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    disk.create_dir_durable(dir).map_err(|e| Error::io("create", dir, e))
}

/// Sorts the segment files into those that make up the log and those that an earlier recovery cut off.
fn find_chain(disk: &dyn Disk, dir: &Path, names: &[String]) -> Result<Chain, Error> {
    let mut found = Vec::new();
    for name in names {
        if let Some(number) = segment::number(name) {
            found.push((number, dir.join(name)));
        }
    }
    found.sort_unstable_by_key(|(number, _)| *number);
    let highest = found.last().map_or(0, |(number, _)| *number);
    let mut links: Vec<Link> = Vec::new();
    let mut orphans = Vec::new();
    // The number that the link after this one names as its previous one.
    let mut expected: Option<u64> = None;
    for (number, path) in found.into_iter().rev() {
        match expected {
            Some(previous) if number > previous => {
                orphans.push(path);
                continue;
            }
            Some(previous) if number < previous => {
                return Err(missing(dir, previous));
            }
            _ => {}
        }
        let (len, header) = read_header(disk, &path, number)?;
        expected = header.map(|header| header.previous.segment);
        links.push(Link { number, path, len, header });
    }
    links.reverse();
    Ok(Chain { links, orphans, highest })
}

fn missing(dir: &Path, number: u64) -> Error {
    Error::corrupt(&dir.join(segment::name(number)), 0, "the file is missing")
}

fn read_header(disk: &dyn Disk, path: &Path, number: u64) -> Result<(u64, Option<SegmentHeader>), Error> {
    let file = disk.open(path, OpenMode::Read).map_err(|e| Error::io("open", path, e))?;
    let len = file.len().map_err(|e| Error::io("read", path, e))?;
    if len < SEGMENT_HEADER_BYTES {
        // A segment file is allocated before it gets its name, so a crash cannot leave it this short.
        return Err(Error::corrupt(path, len, "the file is truncated"));
    }
    let mut bytes = [0; SEGMENT_HEADER_BYTES as usize];
    file.read_exact_at(&mut bytes, 0).map_err(|e| Error::io("read", path, e))?;
    match SegmentHeader::decode(&bytes, number) {
        HeaderRead::Valid(header) => Ok((len, Some(header))),
        HeaderRead::Damaged => Ok((len, None)),
        HeaderRead::OtherVersion(found) => {
            Err(Error::Version { file: path.to_owned(), found, known: FORMAT_VERSION })
        }
    }
}

/// Replays the log up to its end, and checks that no synced data is missing after that.
fn read_chain(disk: &dyn Disk, dir: &Path, links: &[Link]) -> Result<Contents, Error> {
    let mut contents = Contents {
        replay: Replay::default(),
        end: FilePosition::default(),
        end_link: 0,
        end_batches: 0,
        previous_end: FilePosition::default(),
        synced_through: FilePosition::default(),
        torn: false,
    };
    let mut damage: Option<(usize, u64, String)> = None;
    // One buffer is reused for all segments, because allocating a new one would cost as much as the read.
    let mut bytes = Vec::new();
    for (i, link) in links.iter().enumerate() {
        let next = links.get(i + 1);
        let limit = next.and_then(|next| next.header).map(|header| header.previous.offset);
        read_segment(disk, link, &mut bytes).map_err(|e| Error::io("read", &link.path, e))?;
        let replay = damage.is_none().then_some(&mut contents.replay);
        let walked = walk(&bytes, link, limit, replay)?;
        contents.synced_through = contents.synced_through.max(walked.synced_through);
        if damage.is_some() {
            continue;
        }
        contents.previous_end = contents.end;
        contents.end = FilePosition { segment: link.number, offset: walked.end };
        contents.end_link = i;
        contents.end_batches = walked.batches;
        if let (Some(sealed), None) = (walked.sealed, next) {
            return Err(missing(dir, sealed));
        }
        if next.is_none()
            && walked.sealed.is_none()
            && link.header.is_some_and(|header| link.len < header.capacity)
        {
            // A segment file is allocated in full before anything is written to it, so a crash cannot leave it this
            // short.
            return Err(Error::corrupt(&link.path, link.len, "the file is truncated"));
        }
        damage = walked.bad.map(|what| (i, walked.bad_at, what));
        contents.torn = walked.torn;
    }
    if contents.synced_through > contents.end {
        let (link, offset, what) = damage.unwrap_or_else(|| {
            (
                contents.end_link,
                contents.end.offset,
                "the WAL ends before its last synced position".to_owned(),
            )
        });
        return Err(Error::corrupt(&links[link].path, offset, what));
    }
    Ok(contents)
}

fn read_segment(disk: &dyn Disk, link: &Link, bytes: &mut Vec<u8>) -> io::Result<()> {
    bytes.resize(usize::try_from(link.len).map_err(io::Error::other)?, 0);
    disk.open(&link.path, OpenMode::Read)?.read_exact_at(bytes, 0)
}

struct Walk {
    /// The offset after the last valid batch.
    end: u64,
    batches: u64,
    /// What is wrong at `bad_at`. `None` if the segment ends normally.
    bad: Option<String>,
    bad_at: u64,
    /// Whether an incomplete write follows the last valid batch.
    torn: bool,
    sealed: Option<u64>,
    synced_through: FilePosition,
}

/// Reads the batches of a segment up to the offset `limit`, or without a limit up to the last valid batch.
fn walk(
    bytes: &[u8],
    link: &Link,
    limit: Option<u64>,
    mut replay: Option<&mut Replay>,
) -> Result<Walk, Error> {
    let mut walk = Walk {
        end: 0,
        batches: 0,
        bad: None,
        bad_at: 0,
        torn: false,
        sealed: None,
        synced_through: FilePosition::default(),
    };
    let number = link.number;
    let known_limit = limit.map(|limit| usize::try_from(limit).unwrap_or(usize::MAX));
    let bytes = &bytes[..known_limit.unwrap_or(usize::MAX).min(bytes.len())];
    let mut at = 0;
    if link.header.is_none() {
        walk.bad = Some("invalid segment header".to_owned());
        walk.torn = bytes.iter().take(SEGMENT_HEADER_BYTES as usize).any(|byte| *byte != 0);
    } else {
        at = SEGMENT_HEADER_BYTES as usize;
        loop {
            walk.end = at as u64;
            walk.bad_at = walk.end;
            if known_limit == Some(at) {
                return Ok(walk);
            }
            let Some(header) = BatchHeader::decode(bytes, number, at) else {
                walk.bad = Some("invalid batch header".to_owned());
                break;
            };
            walk.synced_through = walk.synced_through.max(header.synced_through);
            let records = match header.records(bytes, number, at) {
                Ok(records) => records,
                Err(bad_at) => {
                    walk.bad = Some("record checksum mismatch".to_owned());
                    walk.bad_at = bad_at;
                    walk.torn = true;
                    break;
                }
            };
            if let Some(sealed) = records.iter().find(|record| record.kind == Kind::Sealed) {
                walk.sealed = Some(sealed.position.index);
                return Ok(walk);
            }
            if let Some(replay) = &mut replay {
                for record in &records {
                    replay
                        .apply(number, record)
                        .map_err(|what| Error::corrupt(&link.path, record.offset, what))?;
                }
            }
            walk.batches += 1;
            at = header.end(at);
        }
    }
    // Batch headers after the invalid one may still show how far the log had been synced.
    let mut from = (at + BATCH_ALIGN).min(bytes.len());
    while from < bytes.len() {
        let to = (from + 1).next_multiple_of(ZEROS.len()).min(bytes.len());
        // Most of the remainder was never written, so skip blocks of zeros quickly.
        if bytes[from..to] != ZEROS[..to - from] {
            for at in (from..to).step_by(BATCH_ALIGN) {
                if let Some(header) = BatchHeader::decode(bytes, number, at) {
                    walk.torn = true;
                    walk.synced_through = walk.synced_through.max(header.synced_through);
                }
            }
        }
        from = to;
    }
    if known_limit.is_none() && link.header.is_some() && !walk.torn {
        // The usual end of the log.
        walk.bad = None;
    }
    Ok(walk)
}

/// Syncs the recovered data, which may so far exist only in the page cache.
fn make_safe(disk: &dyn Disk, links: &[Link], contents: &Contents) -> Result<(), Error> {
    let from = contents.synced_through;
    let kept = links.get(..=contents.end_link).unwrap_or_default();
    let unsynced: Vec<_> =
        kept.iter().filter(|link| link.number >= from.segment && link.header.is_some()).collect();
    let start_of = |link: &Link| if link.number == from.segment { from.offset } else { 0 };
    let end_of =
        |link: &Link| if link.number == contents.end.segment { contents.end.offset } else { link.len };
    let total: u64 = unsynced.iter().map(|link| end_of(link).saturating_sub(start_of(link))).sum();
    for link in unsynced {
        let mut file =
            disk.open(&link.path, OpenMode::ReadWrite).map_err(|e| Error::io("open", &link.path, e))?;
        let (start, end) = (start_of(link), end_of(link));
        if end > link.len {
            // The file ends within the padding of its last batch.
            return Err(Error::corrupt(&link.path, link.len, "the file is truncated"));
        }
        if total <= REWRITE_BYTES_MAX && start < end {
            mark!("recovered tail is rewritten");
            let mut bytes = vec![0; (end - start) as usize];
            file.read_exact_at(&mut bytes, start).map_err(|e| Error::io("read", &link.path, e))?;
            file.write_at(&bytes, start).map_err(|e| Error::io("write", &link.path, e))?;
        }
        file.sync_data().map_err(|e| Error::io("sync", &link.path, e))?;
    }
    Ok(())
}

/// Cuts the last segment after the bytes that the log has `used`. On a full disk without a spare file, there is no other
/// space for its successor.
fn free_unused_end(disk: &dyn Disk, last: &mut Link, used: u64) -> Result<(), Error> {
    let (path, capacity) = (&last.path, used.max(SEGMENT_HEADER_BYTES) + SEAL_BYTES);
    if capacity >= last.len {
        return Ok(());
    }
    let mut file = disk.open(path, OpenMode::ReadWrite).map_err(|e| Error::io("open", path, e))?;
    // The header changes first, so that the file never looks truncated.
    if let Some(header) = last.header {
        file.write_at(&SegmentHeader { capacity, ..header }.encode(), 0)
            .map_err(|e| Error::io("write", path, e))?;
        file.sync_data().map_err(|e| Error::io("sync", path, e))?;
    }
    file.set_len(capacity).map_err(|e| Error::io("cut", path, e))?;
    file.sync_data().map_err(|e| Error::io("sync", path, e))?;
    last.len = capacity;
    Ok(())
}

/// Creates the new tail segment. Its header is synced on return.
fn new_tail(
    disk: &dyn Disk,
    dir: &Path,
    spares: &Spares,
    options: &WalOptions,
    number: u64,
    previous: FilePosition,
) -> Result<Tail, Error> {
    let spare = spares
        .take(disk, dir, spares.segment_bytes(), TAIL_BYTES_MIN.min(spares.segment_bytes() / 16))
        .map_err(|e| Error::io("allocate a segment in", dir, e))?;
    let mut tail = Tail::create(disk, dir, &spare, number, previous, options)?;
    tail.file.sync_data().map_err(|e| Error::io("sync", &tail.path, e))?;
    Ok(tail)
}

/// Seals the previous tail at the end of the recovered log, and frees the rest of the file.
fn seal(disk: &dyn Disk, last: &mut Link, end: FilePosition, next: u64) -> Result<(), Error> {
    let mut buffer = BatchBuffer::default();
    buffer.begin(end);
    buffer.push(Kind::Sealed, 0, GroupId(0), LogPosition::new(0, next), &[]);
    let seal = buffer.finish(end);
    let path = &last.path;
    let mut file = disk.open(path, OpenMode::ReadWrite).map_err(|e| Error::io("open", path, e))?;
    file.write_at(seal, end.offset).map_err(|e| Error::io("write", path, e))?;
    file.set_len(end.offset + SEAL_BYTES).map_err(|e| Error::io("cut", path, e))?;
    file.sync_data().map_err(|e| Error::io("sync", path, e))?;
    last.len = end.offset + SEAL_BYTES;
    Ok(())
}
