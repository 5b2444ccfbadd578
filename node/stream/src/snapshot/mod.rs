//! The snapshot of a shard's whole state. `encode` and `payloads` write it, and `restore` reads it.
//!
//! # Format
//!
//! A snapshot consists of the magic `WEIRSHRD`, a version byte, and records. A record is a tag (1 byte), the length
//! of its payload, and the payload. Numbers are varints, and a string is preceded by its length. An optional number,
//! marked `?` below, is the byte 0, or the byte 1 and the number.
//!
//! The order of records is fixed, so equal states have equal bytes, and [`Machine::state_hash`] can hash those bytes.
//! Tags are permanent:
//!
//! | tag | record | payload |
//! |---|---|---|
//! | 1 | shard | last timestamp, block limits in entries and bytes, number of slot ranges, first and last slot of each, last key version |
//! | 2 | string | key, deadline?, value, version |
//! | 3 | stream | key, deadline?, last id, max deleted id, entries added, version of the key, version of the whole stream, the retention limits in entries and seconds if any limit is set, the limit in bytes if it is set; its blocks and groups follow |
//! | 4 | block | 1 if open, first id, last id, count, live, the block's buffer (layout in `containers/block.rs`) |
//! | 5 | group | name, last delivered id, entries read?, next consumer number; its consumers and rows follow |
//! | 6 | consumer | name, number, seen, active? |
//! | 7 | rows | a count, then the id, owner, delivery time and delivery count of each pending entry |
//! | 8 | end | the numbers of keys, entries and pending entries in the section, for verification |
//! | 9 | idempotence | duration in seconds, maximum, ids added, duplicates; before the stream's blocks, if it has any |
//! | 10 | idempotent ids | producer, a count, then the idempotent id, entry id and time of each; oldest first |
//! | 11 | collection | key, deadline?, version, type (1 hash, 2 set, 3 sorted set, 4 list); its runs follow |
//! | 12 | run | bound, number of items, their bytes (layout in `containers/packed/`) |
//! | 13 | transfers | the state of migrations and loads, in postcard (`machine/transfers.rs`); after the shard record |
//! | 14 | section | as the end record, for the keys so far; the keys of the next staged or frozen slice follow |
//! | 15 | database | its number, if not 0; its keys follow, up to the next such record or the end of the section |
//! | 16 | extent | first id, address of the payload, index (layout in `cold/outline.rs`); in place of cold blocks |
//! | 17 | policy | `PolicyState` in postcard; after its group's record |
//! | 18 | unacked | `UnackedScan` in postcard, if RETAIN-UNACKED is on; after the stream's groups |
//! | 19 | timers | a list of `TimerRecord` in postcard, by token; after record 18 |
//! | 20 | finished | a list of first and last IDs in postcard; after the timers, at least once if the stream has a ledger |
//! | 21 | skipped | likewise; last of the stream's records |
//! | 22 | timed out | a list of IDs and consumer numbers in postcard; after its group's rows |
//! | 23 | flow | a `FlowRecord` in postcard; after record 22 |
//! | 24 | series | a list of tokens with their `Repeat` in postcard; after the timers |
//! | 25 | standby | the shard's role and feeds, in postcard (`machine/standby.rs`); before the first key. Its staged keys are the last section |
//! | 26 | history | `History` in postcard (`command/history.rs`), unless it is empty; after record 25 |
//! | 27 | jobs | a list of `JobRow` in postcard; last of its group's records |
//! | 30 | scans | `ScansRecord` in postcard (`stream/queue/scans`), if there is a scan; after record 18 |
//! | 31 | job records | a list of `RecordRow` in postcard, by number; after record 30 |
//! | 32 | details | none; after record 31. The blocks and extents that follow are the detail store of the job records |
//!
//! # Versions
//!
//! All versions can be read.
//!
//! - Version 2 adds records 9 and 10.
//! - Version 3 adds released pending entries. Their owner is 4294967295, and their delivery time holds their position
//!   in the order of release.
//! - Version 4 adds the versions of keys.
//! - Version 5 adds collections and the versions of whole streams.
//! - Version 6 stores places instead of members in large sorted sets.
//! - Version 7 adds records 13 and 14. It is written only for a shard that has moved data (format level 3).
//! - Version 8 adds record 15. It is written only for a shard with keys outside database 0 (format level 4).
//! - Version 9 adds record 16 and retention by size. It is written only if one of them occurs (format level 5).
//! - Version 10 adds records 17 to 19. It is written only if one of them occurs (format level 6).
//! - Version 11 adds records 20 to 25. It is written whenever the shard follows the rules of format level 7.
//! - Version 12 adds records 26 and 27, and stores only the staged keys that have changed (`transfer/staging.rs`). It is
//!   written whenever the shard follows the rules of format level 8.
//! - Version 13 adds records 30 and 31. It is written whenever the shard follows the rules of format level 9.
//! - Version 14 adds record 32. It is written whenever the shard follows the rules of format level 10.

mod encode;
mod payloads;
mod restore;

pub use encode::Snapshot;
pub use restore::{Resolve, Restore, RestoreError};

use crate::machine::Machine;

const MAGIC: &[u8] = b"WEIRSHRD";
const VERSION: u8 = 6;
const VERSION_TRANSFER: u8 = 7;
const VERSION_DATABASES: u8 = 8;
const VERSION_COLD: u8 = 9;
const VERSION_DELIVERY: u8 = 10;
const VERSION_CORRECTIONS: u8 = 11;
const VERSION_LEVEL_8: u8 = 12;
const VERSION_LEVEL_9: u8 = 13;
const VERSION_LEVEL_10: u8 = 14;
const VERSION_MIN: u8 = 1;
/// The maximum number of pending entries, ID ranges or recurring timers in one record.
const ROWS_MAX: usize = 256;
/// A record of idempotent ids, timers or job records ends after this many bytes.
const IIDS_BYTES: usize = 4096;

const SHARD: u8 = 1;
const STRING: u8 = 2;
const STREAM: u8 = 3;
const BLOCK: u8 = 4;
const GROUP: u8 = 5;
const CONSUMER: u8 = 6;
const ROWS: u8 = 7;
const END: u8 = 8;
const IDEMPOTENCE: u8 = 9;
const IIDS: u8 = 10;
const COLLECTION: u8 = 11;
const RUN: u8 = 12;
const TRANSFERS: u8 = 13;
const SECTION: u8 = 14;
const DATABASE: u8 = 15;
const EXTENT: u8 = 16;
const POLICY: u8 = 17;
const UNACKED: u8 = 18;
const TIMERS: u8 = 19;
const FINISHED: u8 = 20;
const SKIPPED: u8 = 21;
const TIMED_OUT: u8 = 22;
const FLOW: u8 = 23;
const SERIES: u8 = 24;
const STANDBY: u8 = 25;
const HISTORY: u8 = 26;
const JOBS: u8 = 27;
const SCANS: u8 = 30;
const JOB_RECORDS: u8 = 31;
const DETAILS: u8 = 32;

impl Machine {
    /// Starts a self-contained snapshot of the current state, in constant time. Encoding it reads the cold blocks
    /// from disk.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot::of(self.clone())
    }

    /// Builds a machine from the chunks of a snapshot.
    pub fn restore() -> Restore {
        Restore::new()
    }

    /// A hash of the replicated state, equal on replicas that have applied the same index. It walks the whole state.
    pub fn state_hash(&self) -> u64 {
        self.snapshot().hash()
    }
}
