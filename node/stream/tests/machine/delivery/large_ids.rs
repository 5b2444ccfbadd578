//! A key holds some of its entries inline, unless their sequence numbers are too large. That must affect no delivery.

use super::random::Random;
use super::*;
use std::collections::BTreeMap;

/// The sequence numbers of each millisecond. The first three fit inline.
const SEQUENCES: [u64; 6] = [0, 1, (1 << 32) - 2, (1 << 32) - 1, 1 << 32, 1 << 63];

/// A key and a priority level.
type Lane = (&'static str, u8);

/// A group, and the entries that it must still deliver.
struct Queue {
    shard: Shard,
    per_key: u64,
    lanes: BTreeMap<EntryId, Lane>,
    waiting: BTreeMap<EntryId, Lane>,
    in_flight: Vec<Job>,
    finished: Vec<EntryId>,
}

impl Queue {
    fn new(per_key: u64) -> Queue {
        Queue {
            shard: Shard::with_options(Rules::Level8, ack_wait(30_000), keyed(per_key, None), priorities(2)),
            per_key,
            lanes: BTreeMap::new(),
            waiting: BTreeMap::new(),
            in_flight: Vec::new(),
            finished: Vec::new(),
        }
    }

    fn add(&mut self, random: &mut Random) {
        let lane: Lane = (random.pick(&["a", "b", "c"]), random.pick(&[1, 3, 5]));
        let count = self.lanes.len();
        let entry = EntryId::new(1 + (count / SEQUENCES.len()) as u64, SEQUENCES[count % SEQUENCES.len()]);
        let added = self.shard.run(xadd("s", &entry.to_string(), &format!("k {} p {}", lane.0, lane.1)));
        assert_eq!(added, entry.to_string());
        self.lanes.insert(entry, lane);
        self.waiting.insert(entry, lane);
    }

    fn first_where(&self, matches: impl Fn(Lane) -> bool) -> Option<EntryId> {
        self.waiting.iter().find(|(_, lane)| matches(**lane)).map(|(entry, _)| *entry)
    }

    fn has_room(&self, tenant: &str) -> bool {
        let jobs = self.in_flight.iter().filter(|job| self.lanes[&id(&job.id)].0 == tenant);
        (jobs.count() as u64) < self.per_key
    }

    /// Reads one entry. It must be the first that waits in its lane, or with PERKEY 1 in its key.
    fn take(&mut self) {
        let Some(job) = self.shard.take(1).pop() else {
            assert_eq!(self.first_where(|lane| self.has_room(lane.0)), None);
            return;
        };
        let entry = id(&job.id);
        let own = self.lanes[&entry];
        assert!(self.has_room(own.0), "{job:?}");
        let first = self.first_where(|lane| lane == own || self.per_key == 1 && lane.0 == own.0);
        assert_eq!(first, Some(entry));
        self.waiting.remove(&entry);
        self.in_flight.push(job);
    }

    fn ack(&mut self, at: usize) {
        let job = self.in_flight.swap_remove(at);
        self.shard.ack(&job);
        self.finished.push(id(&job.id));
    }

    fn random_steps(&mut self, random: &mut Random) {
        for _ in 0..400 {
            match random.below(10) {
                0 => self.add(random),
                1..5 => self.take(),
                5..8 if !self.in_flight.is_empty() => {
                    let at = random.below(self.in_flight.len() as u64);
                    self.ack(at as usize);
                }
                8 if !self.finished.is_empty() => {
                    let at = random.below(self.finished.len() as u64);
                    let entry = self.finished.swap_remove(at as usize);
                    self.shard.replay(&entry.to_string());
                    self.waiting.insert(entry, self.lanes[&entry]);
                }
                9 => {
                    let chosen: Lane = (random.pick(&["a", "b", "c"]), random.pick(&[1, 3, 5]));
                    let Some(first) = self.first_where(|lane| lane == chosen) else { continue };
                    assert_eq!(self.shard.run(xdel("s", &first.to_string())), "1");
                    self.shard.lead(0);
                    self.waiting.remove(&first);
                }
                _ => {}
            }
        }
        while !self.in_flight.is_empty() {
            self.ack(0);
        }
    }

    /// Trims the stream so that it loses `count` of the waiting entries.
    fn trim(&mut self, count: usize) {
        let kept = *self.waiting.keys().nth(count).unwrap();
        self.shard.run(xtrim("s", minid(&kept.to_string())));
        self.shard.lead(0);
        self.waiting.retain(|entry, _| *entry >= kept);
        self.finished.retain(|entry| *entry >= kept);
    }
}

#[test]
fn entries_with_small_and_large_sequence_numbers_are_delivered_once_and_in_order() {
    // With the small backlog, lanes often run empty. With the large one, the trim rebuilds the index.
    for (per_key, backlog, trimmed) in [(1, 10, 0), (3, 10, 0), (1, 600, 250), (3, 600, 250)] {
        for seed in 0..3 {
            let (mut queue, mut random) = (Queue::new(per_key), Random(seed));
            for _ in 0..backlog {
                queue.add(&mut random);
            }
            queue.random_steps(&mut random);
            if trimmed > 0 {
                queue.trim(trimmed);
            }
            queue.random_steps(&mut random);
            assert_eq!(queue.shard.counters("g")("queued"), queue.waiting.len() as u64);
            while !queue.waiting.is_empty() {
                queue.take();
                queue.ack(0);
            }
            assert!(queue.shard.take(1).is_empty(), "PERKEY {per_key}, seed {seed}");
        }
    }
}
