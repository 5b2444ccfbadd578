//! Cold blocks: apply never reads them, and which blocks are cold changes no outcome.

use crate::delivery::{any_workload, with_receipts};
use crate::random::{any_group, any_id, any_key};
use crate::support::*;
use bytes::Bytes;
use proptest::prelude::*;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use weir_stream::cold::{Access, Extent, Payload, Run};
use weir_stream::transfer::{Slice, SlotSet};
use weir_stream::*;

/// Stores payloads by their position, and counts the reads.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    records: Arc<Mutex<Vec<Arc<Record>>>>,
    reads: Arc<AtomicUsize>,
}

struct Record {
    position: usize,
    bytes: Bytes,
    lost: AtomicBool,
    reads: Arc<AtomicUsize>,
}

impl Payload for Record {
    fn read(&self, _: Access) -> Option<Bytes> {
        self.reads.fetch_add(1, Relaxed);
        (!self.lost.load(Relaxed)).then(|| self.bytes.clone())
    }

    fn put_address(&self, out: &mut Vec<u8>) {
        out.extend(self.position.to_le_bytes());
    }
}

fn load(extent: &Arc<Extent>) -> Option<Bytes> {
    extent.read(Access::Load)
}

fn encode(mut snapshot: Snapshot) -> Vec<u8> {
    let mut bytes = Vec::new();
    while snapshot.next_chunk(300, &mut bytes) {}
    snapshot.check().expect("readable payloads");
    bytes
}

impl Disk {
    fn store(&self, bytes: Bytes) -> Arc<dyn Payload> {
        let mut records = self.records.lock().unwrap();
        let (position, reads) = (records.len(), self.reads.clone());
        records.push(Arc::new(Record { position, bytes, lost: false.into(), reads }));
        records[position].clone()
    }

    pub(crate) fn evict(&self, machine: &mut Machine, extent_bytes: u64) {
        machine.offload::<()>(extent_bytes, &mut |bytes| Ok(self.store(bytes))).unwrap();
    }

    /// Packs all sealed blocks, cold or not, without adopting them yet.
    fn pack(&self, machine: &Machine, extent_bytes: u64) -> Vec<(Run, Extent)> {
        let mut packed = Vec::new();
        for mut stretch in machine.resident_stretches().into_iter().chain(machine.cold_stretches(|_| true)) {
            while let Some(run) = machine.next_run(&mut stretch, extent_bytes) {
                let one = run.pack(&mut load).unwrap();
                packed.push((run, one.stored(self.store(one.payload.clone()))));
            }
        }
        packed
    }

    pub(crate) fn restart(&self, machine: &Machine) -> Machine {
        let records = self.records.clone();
        let resolve = move |address: &[u8]| {
            let position = usize::from_le_bytes(address.try_into().ok()?);
            Some(records.lock().unwrap().get(position)?.clone() as Arc<dyn Payload>)
        };
        let mut restore = Machine::restore().linked(Box::new(resolve));
        restore.push(&self.without_reads(|| encode(machine.snapshot().linked()))).unwrap();
        restore.finish().unwrap()
    }

    pub(crate) fn without_reads<R>(&self, work: impl FnOnce() -> R) -> R {
        let before = self.reads.load(Relaxed);
        let result = work();
        assert_eq!(self.reads.load(Relaxed), before, "a payload was read");
        result
    }

    pub(crate) fn lose_everything(&self) {
        self.records.lock().unwrap().iter().for_each(|record| record.lost.store(true, Relaxed));
    }
}

fn filled(mut reply: Reply) -> String {
    reply.fill(&mut load).unwrap();
    assert!(!reply.is_cold());
    show(&reply)
}

#[derive(Debug, Clone)]
enum Step {
    Apply(Command),
    Ask(Query),
    Evict(u64),
    /// Starts an eviction and a compaction, which the next such step completes.
    Rewrite(u64),
    Restart,
    /// Sends the changes since the last such step to another shard.
    Migrate,
}

pub(crate) fn any_query() -> impl Strategy<Value = Query> {
    let count = || prop::option::of(1..9u64);
    prop_oneof![
        4 => (any_key(), any_id(), any_id(), count(), any::<bool>())
            .prop_map(|(key, start, end, count, reverse)| Query::Xrange { key, start, end, count, reverse }),
        1 => (any_key(), prop_oneof![Just(ReadId::LastEntry), any_id().prop_map(ReadId::After)], count())
            .prop_map(|(key, from, count)| Query::Xread { keys: vec![(key, from)], count }),
        2 => (any_key(), count()).prop_map(|(key, full)| Query::XinfoStream { key, full }),
        1 => any_key().prop_map(|key| Query::XinfoGroups { key }),
        1 => any_key().prop_map(|key| Query::Dump { key }),
        1 => (any_key(), any_group(), any_id())
            .prop_map(|(key, group, id)| Query::Delivery(delivery::DeliveryQuery::Entry { key, group, id })),
    ]
}

fn any_step(command: impl Strategy<Value = Command>) -> impl Strategy<Value = Step> {
    let extent_bytes = || prop_oneof![Just(0), 0..600u64, Just(u64::MAX)];
    let retain = (any_key(), 0..900u64).prop_map(|(key, bytes)| Command::RetainBytes {
        key,
        idmp: (None, None),
        maxlen: None,
        retain_s: None,
        bytes,
    });
    prop_oneof![
        100 => command.prop_map(Step::Apply),
        1 => retain.prop_map(Step::Apply),
        20 => any_query().prop_map(Step::Ask),
        12 => extent_bytes().prop_map(Step::Evict),
        6 => extent_bytes().prop_map(Step::Rewrite),
        2 => Just(Step::Restart),
        2 => Just(Step::Migrate),
    ]
}

fn fragments(keys: &Slice) -> String {
    let is_stream = |one: &transfer::Fragment| matches!(&one.key[..], b"s" | b"t" | b"{s}2");
    format!("{:?}", keys.chunks(usize::MAX).flat_map(Result::unwrap).filter(is_stream).collect::<Vec<_>>())
}

/// The state's hash after RETAIN-BYTES has trimmed `s` as a queue.
fn cap_live_bytes(mut machine: Machine) -> u64 {
    let (idmp, maxlen, retain_s, bytes) = ((None, None), None, None, Some(60));
    let retain = |bytes| {
        let retain = delivery::DeliveryCommand::RetainUnacked {
            key: key("s"),
            enabled: true,
            idmp,
            maxlen,
            retain_s,
            bytes,
        };
        Command::Delivery(Box::new(retain))
    };
    for command in [Command::switch_rules(Rules::Level9), retain(None), retain(bytes)] {
        machine.apply(Stamp { now_ms: 1 }, &command, false);
    }
    machine.state_hash()
}

proptest! {
    #[test]
    fn a_replica_with_cold_blocks_agrees_with_one_without(
        steps in any_workload(|command| prop::collection::vec(any_step(command), 1..400)),
    ) {
        let mut resident = Machine::new();
        let small_blocks = Command::Configure(Settings { stream_node_max_entries: 3, stream_node_max_bytes: 0 });
        for command in [all_slots(), small_blocks] {
            resident.apply(Stamp { now_ms: 1 }, &command, true);
        }
        let (disk, mut cold, mut rewriting) = (Disk::default(), resident.clone(), Vec::new());
        let (mut sent, mut copy) = (Slice::default(), Slice::default());
        for (at, step) in steps.into_iter().enumerate() {
            let now_ms = 1 + at as u64 / 3;
            match step {
                Step::Apply(command) => {
                    let command = with_receipts(command, &resident);
                    let expected = resident.apply(Stamp { now_ms }, &command, true);
                    let outcome = disk.without_reads(|| cold.apply(Stamp { now_ms }, &command, true));
                    prop_assert_eq!(format!("{:?}", outcome.effects), format!("{:?}", expected.effects));
                    prop_assert_eq!(filled(outcome.reply), show(&expected.reply));
                }
                Step::Ask(query) => {
                    let answers = (resident.query(now_ms, &query), disk.without_reads(|| cold.query(now_ms, &query)));
                    match answers {
                        (Answer::Reply(expected), Answer::Reply(reply)) => prop_assert_eq!(filled(reply), show(&expected)),
                        (expected, answer) => prop_assert_eq!(answer, expected),
                    }
                }
                Step::Evict(extent_bytes) => disk.evict(&mut cold, extent_bytes),
                Step::Rewrite(extent_bytes) => {
                    for (run, extent) in rewriting.drain(..) {
                        cold.adopt(&run, extent);
                    }
                    rewriting = disk.pack(&cold, extent_bytes);
                }
                Step::Restart => cold = disk.restart(&cold),
                Step::Migrate => {
                    let now = cold.slice(&SlotSet::all());
                    now.changes_since(&sent, 300).for_each(|chunk| copy.apply(&chunk.unwrap()).unwrap());
                    prop_assert_eq!(fragments(&copy), fragments(&resident.slice(&SlotSet::all())));
                    sent = now;
                }
            }
        }
        prop_assert_eq!(encode(cold.snapshot()), encode(resident.snapshot()));
        prop_assert_eq!(encode(cold.snapshot().fingerprint()), encode(resident.snapshot().fingerprint()));
        let restarted = disk.restart(&cold);
        prop_assert_eq!(restarted.state_hash(), resident.state_hash());
        prop_assert_eq!(restarted.stats().cold_bytes, cold.stats().cold_bytes);
        // The running totals of live bytes equal those that a restart computes.
        let [resident, cold, restarted] = [resident, cold, restarted].map(cap_live_bytes);
        prop_assert_eq!([cold, restarted], [resident; 2]);
    }
}

fn backlog(entries: u32) -> Shard {
    let mut shard = Shard::new();
    for n in 1..=entries {
        shard.run(xadd("s", &format!("{n}-0"), &format!("f {n:0100}")));
    }
    shard
}

fn read_all(machine: &Machine) -> Reply {
    let Answer::Reply(reply) = machine.query(0, &whole("s")) else { panic!("no key is due") };
    reply
}

#[test]
fn a_cold_entry_takes_a_few_bytes_of_memory() {
    let mut machine = backlog(20_000).machine;
    Disk::default().evict(&mut machine, 128 << 10);
    let stats = machine.stats();
    assert!(stats.cold_bytes > 2_000_000 && stats.sealed_bytes == 0, "{stats:?}");
    assert!(stats.memory_bytes < 20_000 * 3, "{stats:?}");
}

#[test]
fn lost_payloads_fail_reads_until_another_replica_supplies_their_blocks() {
    let (resident, disk) = (backlog(1000).machine, Disk::default());
    let (mut damaged, mut other) = (resident.clone(), resident.clone());
    disk.evict(&mut damaged, 30_000);
    Disk::default().evict(&mut other, 50_000);
    disk.lose_everything();
    assert!(read_all(&damaged).fill(&mut load).is_err());
    assert!(damaged.slice(&SlotSet::all()).chunks(1 << 20).any(|chunk| chunk.is_err()));
    let mut snapshot = damaged.snapshot();
    while snapshot.next_chunk(1 << 20, &mut Vec::new()) {}
    assert!(snapshot.check().is_err());
    for replica in [&resident, &other] {
        let mut reply = read_all(&damaged);
        reply.fill(&mut |extent| Some(extent.assemble(&replica.find_blocks(&extent.block_names())))).unwrap();
        assert_eq!(show(&reply), show(&read_all(&resident)));
    }
}

#[test]
fn a_reply_is_not_filled_from_blocks_that_no_replica_supplied() {
    let mut machine = backlog(1000).machine;
    let intact = machine.clone();
    Disk::default().evict(&mut machine, 30_000);
    let mut without_one_block = |extent: &Arc<Extent>| {
        let mut blocks = intact.find_blocks(&extent.block_names());
        blocks[0] = None;
        Some(extent.assemble(&blocks))
    };
    assert!(read_all(&machine).fill(&mut without_one_block).is_err());
}

#[test]
fn a_follower_reuses_the_payloads_that_it_has() {
    let (mut follower, mut leader) = (backlog(900).machine, backlog(1000).machine);
    let (expected, theirs) = (show(&read_all(&leader)), Disk::default());
    Disk::default().evict(&mut follower, 30_000);
    theirs.evict(&mut leader, 20_000);
    leader.reuse_payloads(&follower, |_| true);
    assert_eq!(filled(read_all(&leader)), expected);
    assert!((1..=2).contains(&theirs.reads.load(Relaxed)), "only the newest entries come from the leader");
}
