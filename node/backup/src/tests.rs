//! Backups and archives in real folders.

mod index;

use crate::archive::{self, BaseId, Inventory, Name, Segment, SegmentId, Timeline, Window};
use crate::backup::{self, Catalog};
use crate::object::Kind;
use crate::prune::{Plan, Policy};
use crate::{Error, Fault, Location, Store};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::path::Path;
use tempfile::TempDir;
use weir_env::Env;
use weir_env::time::{Duration, sleep, timeout};
use weir_stream::transfer::{Attempt, Change, Fragment, Handover, Header, Initial, SlotSet, Transfer};
use weir_stream::{Batch, Command, Machine, Slot, SlotRange, Stamp};

async fn folder() -> (TempDir, Store) {
    let dir = TempDir::new().unwrap();
    let store = Store::open(&Env::system(), &Location::Folder(dir.path().to_owned())).await.unwrap();
    (dir, store)
}

fn string(key: &str, value: Bytes) -> Fragment {
    let create = Change::Create(Header::default(), Initial::String(value));
    Fragment { key: key.to_owned().into(), changes: vec![create] }
}

async fn write_backup(store: &Store, at_ms: u64, chunks: &[Vec<Fragment>]) -> String {
    let mut writer = backup::Writer::start(store, "c1", at_ms, 7).await.unwrap();
    for chunk in chunks {
        writer.push(chunk).await.unwrap();
    }
    writer.finish(Catalog::default()).await.unwrap();
    writer.id().to_owned()
}

async fn read_newest(store: &Store) -> Result<Vec<Vec<Fragment>>, Error> {
    let (backup, mut chunks) = (backup::list(store).await?.pop().unwrap(), Vec::new());
    let manifest = backup.manifest(store).await?;
    backup
        .read(store, &manifest, async |chunk| {
            chunks.push(chunk);
            Ok::<_, Error>(())
        })
        .await?;
    Ok(chunks)
}

fn overwrite(path: &Path, bytes: &[u8]) {
    Env::system().disk.write_atomic(path, bytes).unwrap();
}

#[tokio::test]
async fn each_fault_of_a_backup_is_named() {
    let ((dir, store), disk) = (folder().await, Env::system().disk);
    let chunks = b"abc".map(|byte| vec![string(&byte.to_string(), vec![byte; 5 << 20].into())]);
    let id = write_backup(&store, 1000, &chunks).await;
    assert!(read_newest(&store).await.unwrap() == chunks);
    let file = |name: &str| dir.path().join("backups").join(&id).join(name);
    let fault = async || read_newest(&store).await.map(drop).unwrap_err().to_string();

    for name in ["part-000001", "manifest"] {
        let intact = disk.read(&file(name)).unwrap();
        overwrite(&file(name), &intact[..intact.len() - 1]);
        assert_eq!(fault().await, format!("backups/{id}/{name} is truncated"));
        overwrite(&file(name), &[&intact[..50], &[!intact[50]], &intact[51..]].concat());
        assert_eq!(fault().await, format!("backups/{id}/{name} is damaged: wrong checksum"));
        overwrite(&file(name), &intact);
    }
    overwrite(&file("part-000001"), &disk.read(&file("part-000000")).unwrap());
    assert!(fault().await.contains("is not the part that the manifest lists"));
    disk.remove_file(&file("part-000002")).unwrap();
    assert!(fault().await.ends_with("part-000002 is missing"));
    disk.remove_file(&file("manifest")).unwrap();
    assert!(fault().await.starts_with(&format!("backup {id} is incomplete")));
}

#[tokio::test]
async fn a_destination_belongs_to_one_cluster() {
    let (_dir, store) = folder().await;
    write_backup(&store, 1000, &[]).await;
    let refused = backup::Writer::start(&store, "c2", 2000, 7).await.map(drop).unwrap_err();
    assert!(refused.to_string().contains("holds data of cluster c1"));
    assert!(archive::Writer::new(store, "c2".to_owned()).check().await.is_err());
}

#[tokio::test]
async fn pruning_keeps_foreign_files_and_does_not_count_a_broken_backup() {
    let ((dir, store), disk) = (folder().await, Env::system().disk);
    let mut ids = Vec::new();
    for at_ms in [1000, 2000, 3000, 4000] {
        ids.push(write_backup(&store, at_ms, &[vec![string("k", "v".into())]]).await);
    }
    let file = |backup: usize, name: &str| dir.path().join("backups").join(&ids[backup]).join(name);
    overwrite(&file(0, "notes.txt"), b"mine");
    overwrite(&file(2, "part-000000"), b"WEIR");
    disk.remove_file(&file(3, "manifest")).unwrap();
    let doomed = async |count, since_ms, now_ms| {
        let plan = Plan::new(&store, Policy { count, since_ms }, now_ms).await.unwrap();
        plan.backups
            .iter()
            .map(|(id, _)| ids.iter().position(|known| known == id).unwrap())
            .collect::<Vec<_>>()
    };
    assert_eq!(doomed(Some(1), None, 0).await, [0]);
    assert_eq!(doomed(Some(1), Some(1000), 0).await, [0; 0]);
    assert_eq!(doomed(None, Some(u64::MAX), u64::MAX).await, [0, 3]);

    let plan = Plan::new(&store, Policy { count: Some(1), since_ms: None }, u64::MAX).await.unwrap();
    plan.execute(&store, drop).await.unwrap();
    assert_eq!(disk.read_dir(&file(0, "")).unwrap(), ["notes.txt"]);
    assert!(disk.exists(&file(1, "manifest")) && !disk.exists(&file(3, "")));
}

/// A shard that archives each command as its own segment.
struct Shard {
    writer: archive::Writer,
    timeline: Timeline,
    machine: Machine,
    index: u64,
}

impl Shard {
    async fn new(store: &Store, shard: u32, first: Command) -> Shard {
        let writer = archive::Writer::new(store.clone(), "c1".to_owned());
        writer.put_catalog(100, &Catalog::default()).await.unwrap();
        writer.put_shards(100, &BTreeSet::from([shard]), 0).await.unwrap();
        let mut machine = Machine::new();
        machine.apply(Stamp { now_ms: 1 }, &first, false);
        let shard = Shard { writer, timeline: Timeline { shard, term: 1, index: 1 }, machine, index: 1 };
        shard.base(100).await;
        shard
    }

    async fn owner(store: &Store) -> Shard {
        Shard::new(store, 0, Command::SetOwnedSlots { ranges: SlotSet::all().ranges().to_vec() }).await
    }

    async fn base(&self, at_ms: u64) {
        self.writer
            .put_base(self.timeline, BaseId { index: self.index, at_ms }, self.machine.snapshot())
            .await
            .unwrap();
    }

    async fn apply(&mut self, now_ms: u64, command: Command) -> String {
        self.machine.apply(Stamp { now_ms }, &command, false);
        self.index += 1;
        let batch = Batch { stamp: Stamp { now_ms }, commands: vec![command] }.encode();
        self.segment(self.index - 1, now_ms, false, vec![(self.index, batch.into())]).await
    }

    async fn set(&mut self, now_ms: u64, key: &'static str) -> String {
        self.apply(now_ms, Command::SetMany { pairs: vec![(key.into(), "v".into())], only_if_absent: false })
            .await
    }

    async fn idle(&self, until_ms: u64, vacant: bool) {
        self.segment(self.index, until_ms, vacant, Vec::new()).await;
    }

    async fn segment(&self, after: u64, until_ms: u64, vacant: bool, batches: Vec<(u64, Bytes)>) -> String {
        let id = SegmentId { after, last: self.index, term: 1, until_ms, vacant };
        self.writer.put_segment(Segment { id: (self.timeline, id), batches }).await.unwrap();
        Name::Segment(self.timeline, id).to_string()
    }
}

/// The sorted keys at a time, or the error.
async fn keys_at(store: &Store, at_ms: u64) -> String {
    let mut keys = Vec::new();
    let read = async {
        let point = Inventory::load(store).await?.restore_point(at_ms)?;
        let collect = async |chunk: Vec<Fragment>, _| {
            keys.extend(chunk.into_iter().map(|one| one.key));
            Ok::<_, Error>(())
        };
        point.read(store, drop, collect).await
    };
    if let Err(error) = read.await {
        return error.to_string();
    }
    keys.sort();
    String::from_utf8(keys.concat()).unwrap()
}

async fn windows(store: &Store) -> Vec<(u64, u64)> {
    let windows = Inventory::load(store).await.unwrap().windows();
    windows.into_iter().map(|Window { from_ms, until_ms }| (from_ms, until_ms)).collect()
}

async fn faults(store: &Store) -> Vec<Error> {
    archive::verify(store, &Inventory::load(store).await.unwrap(), drop).await.unwrap()
}

#[tokio::test]
async fn a_replay_stops_at_the_millisecond_and_refuses_a_hole() {
    let (_dir, store) = folder().await;
    let mut shard = Shard::owner(&store).await;
    shard.set(200, "a").await;
    let second = shard.set(300, "b").await;
    shard.set(400, "c").await;
    shard.base(450).await;
    shard.apply(500, Command::Flush).await;
    shard.idle(600, false).await;
    for (at_ms, keys) in [(100, ""), (299, "a"), (300, "ab"), (499, "abc"), (500, ""), (600, "")] {
        assert_eq!(keys_at(&store, at_ms).await, keys, "at {at_ms}");
    }
    assert!(keys_at(&store, 99).await.contains("is outside the archive"));
    assert!(keys_at(&store, 601).await.contains("is outside the archive"));
    assert_eq!(faults(&store).await, []);
    assert_eq!(shard.writer.tail(0).await.unwrap().map(|tail| tail.segment.until_ms), Some(600));

    store.delete(vec![second]).await.unwrap();
    assert_eq!(windows(&store).await, [(100, 200), (450, 600)]);
    assert!(keys_at(&store, 400).await.contains("is in a gap"));
    assert_eq!(keys_at(&store, 450).await, "abc");
    assert_eq!(faults(&store).await, [Fault::Gap(3, 3).of("archive/shard-0/1-1/log")]);
}

#[tokio::test]
async fn overlapping_segments_apply_each_entry_once() {
    let (_dir, store) = folder().await;
    let mut shard = Shard::owner(&store).await;
    // Applying the first two entries again would create {k}b.
    let rename = Command::Rename { from: "{k}a".into(), to: "{k}b".into(), only_if_absent: false };
    let names = [shard.apply(200, rename).await, shard.set(300, "{k}a").await, shard.set(400, "c").await];
    let mut batches = Vec::new();
    for name in &names {
        batches.extend(store.read::<Segment>(name, Kind::Segment).await.unwrap().batches);
    }
    shard.index = 3;
    shard.segment(1, 300, false, batches[..2].to_vec()).await;
    shard.index = 4;
    shard.segment(1, 400, false, batches).await;
    assert_eq!(keys_at(&store, 400).await, "c{k}a");
}

#[tokio::test]
async fn every_moment_of_a_migration_has_each_key_once() {
    let (_dir, store) = folder().await;
    let (mut source, mut target) =
        (Shard::owner(&store).await, Shard::new(&store, 1, Command::Transfer(Transfer::Found)).await);
    let (ranges, attempt) = (SlotSet::all().ranges().to_vec(), Attempt { source: 0, number: 1 });
    let step = Command::Transfer;
    source.set(200, "a").await;
    source.apply(201, step(Transfer::Offer { migration: 1, ranges: ranges.clone() })).await;
    let fragments = source.machine.slice(&SlotSet::all()).chunks(1 << 20).flat_map(Result::unwrap).collect();
    target.apply(202, step(Transfer::Stage { attempt, sequence: 0, fragments })).await;
    source.apply(205, step(Transfer::Freeze { attempt: 1 })).await;
    // The destination's clock is behind, so its own stamp precedes the freeze.
    let handover = Handover { ranges, version: 9, stamp_ms: 205, totals: [1, 0, 0, 0, 0, 0] };
    target.apply(203, step(Transfer::Activate { attempt, sequence: 1, handover })).await;
    assert!(target.machine.owned_slots().is_all());
    source.apply(208, step(Transfer::Close { migration: 1, activated_ms: Some(205) })).await;
    source.idle(209, true).await;
    target.set(210, "b").await;
    target.idle(400, false).await;
    assert_eq!(windows(&store).await, [(100, 209)]);

    target.writer.put_shards(300, &BTreeSet::from([1]), 2).await.unwrap();
    assert_eq!(windows(&store).await, [(100, 400)]);
    for at_ms in (200..220).chain([400]) {
        assert_eq!(keys_at(&store, at_ms).await, if at_ms < 210 { "a" } else { "ab" }, "at {at_ms}");
    }
    assert_eq!(faults(&store).await, []);

    remove(&store, "archive/shard-0").await;
    assert_eq!(faults(&store).await, [Fault::Missing.of("archive/shard-0")]);
}

async fn remove(store: &Store, directory: &str) {
    let objects = store.list(directory).await.unwrap();
    store.delete(objects.into_iter().map(|object| object.name).collect()).await.unwrap();
}

#[tokio::test]
async fn verification_names_a_missing_shard() {
    let half = |first, last| Command::SetOwnedSlots {
        ranges: vec![SlotRange { first: Slot(first), last: Slot(last) }],
    };
    for (lost, slots, place) in
        [(0, "slots 0-99 ", "(archive/shard-0 or "), (2, "slots 100-16383 ", "(one after archive/shard-0)")]
    {
        let (_dir, store) = folder().await;
        // Shard 1 was removed before archiving started.
        Shard::new(&store, 0, half(0, 99)).await.idle(200, false).await;
        Shard::new(&store, 2, half(100, 16383)).await.idle(200, false).await;
        assert_eq!(faults(&store).await, []);

        remove(&store, &format!("archive/shard-{lost}")).await;
        let found: Vec<_> = faults(&store).await.iter().map(Error::to_string).collect();
        assert!(matches!(&found[..], [fault] if fault.contains(slots) && fault.contains(place)), "{found:?}");
        remove(&store, &format!("archive/shard-{}", 2 - lost)).await;
        assert_eq!(faults(&store).await, [Fault::Missing.of("every archive/shard-N")]);
    }
}

#[tokio::test]
async fn a_shard_that_was_just_added_does_not_block_earlier_times() {
    let (_dir, store) = folder().await;
    let mut first = Shard::owner(&store).await;
    first.set(200, "a").await;
    first.idle(400, false).await;
    let timeline = Timeline { shard: 1, term: 1, index: 0 };
    let added = Shard { writer: first.writer.clone(), timeline, machine: Machine::new(), index: 0 };
    added.base(0).await;
    added.idle(0, false).await;
    assert_eq!(windows(&store).await, [(100, 400)]);

    first.writer.put_shards(300, &BTreeSet::from([0, 1]), 2).await.unwrap();
    assert_eq!(windows(&store).await, [(100, 299)]);
    assert_eq!(keys_at(&store, 299).await, "a");
}

#[tokio::test]
async fn a_failed_base_deletes_its_parts() {
    let (dir, store) = folder().await;
    let mut shard = Shard::owner(&store).await;
    let pairs = vec![("k".into(), vec![b'v'; 5 << 20].into())];
    shard.apply(200, Command::SetMany { pairs, only_if_absent: false }).await;
    let id = BaseId { index: shard.index, at_ms: 300 };
    let part = |number| dir.path().join(Name::Part(shard.timeline, id, number).to_string());
    let disk = Env::system().disk;
    // A directory in its place fails the second part.
    disk.create_dir_all(&part(1)).unwrap();
    let error = shard.writer.put_base(shard.timeline, id, shard.machine.snapshot()).await.unwrap_err();
    assert!(error.to_string().contains("part-000001"), "{error}");
    let deleted = async {
        while disk.exists(&part(0)) {
            sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(timeout(Duration::from_secs(60), deleted).await.is_ok());
    assert_eq!(keys_at(&store, 200).await, "k");
}

#[tokio::test]
async fn pruning_deletes_the_parts_of_an_abandoned_base() {
    for restorable in [false, true] {
        let (_dir, store) = folder().await;
        let shard = Shard::owner(&store).await;
        if restorable {
            shard.idle(400, false).await;
        }
        shard.base(300).await;
        let id = BaseId { index: shard.index, at_ms: 300 };
        store.delete(vec![Name::Base(shard.timeline, id).to_string()]).await.unwrap();
        let (policy, now_ms) = (Policy { count: Some(1), since_ms: None }, Env::system().clock.wall_ms());
        assert_eq!(Plan::new(&store, policy, now_ms).await.unwrap().objects(), 0);

        let plan = Plan::new(&store, policy, u64::MAX).await.unwrap();
        assert_eq!(plan.objects(), 1);
        plan.execute(&store, drop).await.unwrap();
        assert_eq!(store.get(&Name::Part(shard.timeline, id, 0).to_string()).await.ok(), None);
    }
}

#[tokio::test]
async fn frozen_slots_are_read_from_their_source() {
    let (_dir, store) = folder().await;
    let mut shard = Shard::owner(&store).await;
    let ranges = SlotSet::all().ranges().to_vec();
    shard.set(200, "a").await;
    shard.apply(201, Command::Transfer(Transfer::Offer { migration: 1, ranges })).await;
    shard.apply(202, Command::Transfer(Transfer::Freeze { attempt: 1 })).await;
    assert!(shard.machine.owned_slots().is_empty());
    assert_eq!(keys_at(&store, 202).await, "a");
    shard.apply(203, Command::Transfer(Transfer::Close { migration: 1, activated_ms: Some(203) })).await;
    assert!(keys_at(&store, 203).await.ends_with("no shard in it has slots 0-16383"));
}

#[tokio::test]
async fn pruning_keeps_every_time_from_the_cutoff_on() {
    for (policy, expected) in [
        (Policy { count: None, since_ms: Some(50) }, &[(100, 400), (700, 900)][..]),
        (Policy { count: None, since_ms: Some(360) }, &[(350, 400), (700, 900)]),
        (Policy { count: None, since_ms: Some(500) }, &[(700, 900)]),
        (Policy { count: None, since_ms: Some(u64::MAX) }, &[(850, 900)]),
        (Policy { count: Some(3), since_ms: None }, &[(350, 400), (700, 900)]),
    ] {
        let (_dir, store) = folder().await;
        let mut shard = Shard::owner(&store).await;
        shard.set(200, "a").await;
        shard.set(300, "b").await;
        shard.base(350).await;
        shard.set(400, "c").await;
        let lost = shard.set(500, "d").await;
        store.delete(vec![lost]).await.unwrap();
        shard.timeline = Timeline { shard: 0, term: 2, index: shard.index };
        shard.base(700).await;
        shard.set(800, "e").await;
        shard.base(850).await;
        shard.set(900, "f").await;

        Plan::new(&store, policy, 1000).await.unwrap().execute(&store, drop).await.unwrap();
        assert_eq!(windows(&store).await, expected, "{policy:?}");
        assert_eq!(faults(&store).await, []);
        for (at_ms, keys) in
            [(200, "a"), (350, "ab"), (400, "abc"), (700, "abcd"), (850, "abcde"), (900, "abcdef")]
        {
            if at_ms >= expected[0].0 {
                assert_eq!(keys_at(&store, at_ms).await, keys, "{policy:?} at {at_ms}");
            }
        }
    }
}
