//! Watches one worker's deliveries from outside, and checks what the manual promises about them. It knows which keys
//! are ready and which level is due, but not which key has the turn.

use crate::delivery::{Job, ack_wait, keyed, pause_key, priorities};
use crate::support::*;
use std::collections::{BTreeMap, BTreeSet};
use weir_stream::EntryId;
use weir_stream::delivery::{LimitsChange, PolicyChange, Rate, Rules};

/// A key and a priority level.
type Lane = (String, u8);

#[derive(Debug, Clone, Copy)]
pub(super) struct Options {
    pub(super) ack_wait_ms: u64,
    pub(super) backoff_ms: u64,
    pub(super) per_key: u64,
    pub(super) key_rate: Option<Rate>,
    pub(super) rate: Option<Rate>,
    /// PRIORITYRATIO, if the group has priorities.
    pub(super) ratio: Option<u64>,
}

/// Counts the deliveries that were unfair to a ready key. For the first two, it had no more entries in flight.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Overtakes {
    /// By a key that was already served during the wait.
    pub(super) repeated: u64,
    /// By a key that first appeared during the wait.
    pub(super) by_new_keys: u64,
    /// By a key that was already served after the longest delay that entries in flight can cause.
    pub(super) of_busy_keys: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    New,
    InFlight { since_ms: u64 },
    Failed { due_ms: u64 },
}

struct Entry {
    level: u8,
    state: State,
}

#[derive(Default)]
struct Tenant {
    /// The number of reads before the key first appeared.
    appeared: u64,
    entries: BTreeMap<EntryId, Entry>,
    delivered_ms: Vec<u64>,
    paused_until_ms: u64,
}

/// The time that a lane has been ready without being served.
struct Wait {
    first_read: u64,
    first_delivery: usize,
    /// The keys that were served meanwhile, and how many deliveries into the wait that last happened.
    served: BTreeMap<String, usize>,
}

pub(super) struct Observer {
    shard: Shard,
    options: Options,
    /// Names the run in a failure.
    context: String,
    keys: BTreeMap<String, Tenant>,
    delivered_ms: Vec<u64>,
    reads: u64,
    waits: BTreeMap<Lane, Wait>,
    /// For each level, the deliveries that have passed over lower work since some lower level was served.
    passed: [u64; 6],
    overtakes: Overtakes,
}

fn allows(rate: Option<Rate>, delivered_ms: &[u64], now_ms: u64) -> bool {
    let Some(Rate { count, window_ms }) = rate else {
        return true;
    };
    (delivered_ms.iter().rev().take_while(|at_ms| **at_ms + window_ms >= now_ms).count() as u64) < count
}

fn key_of(job: &Job) -> &str {
    job.fields.split(' ').nth(1).unwrap()
}

impl Observer {
    pub(super) fn new(rules: Rules, seed: u64, options: Options) -> Observer {
        let change =
            PolicyChange { backoff_ms: Some(vec![options.backoff_ms]), ..ack_wait(options.ack_wait_ms) };
        let limits = LimitsChange { rate: options.rate, ..keyed(options.per_key, options.key_rate) };
        Observer {
            shard: Shard::with_options(
                rules,
                change,
                limits,
                options.ratio.map(priorities).unwrap_or_default(),
            ),
            options,
            context: format!("seed {seed}, {rules:?}, {options:?}"),
            keys: BTreeMap::new(),
            delivered_ms: Vec::new(),
            reads: 0,
            waits: BTreeMap::new(),
            passed: [0; 6],
            overtakes: Overtakes::default(),
        }
    }

    pub(super) fn finish(self) -> Overtakes {
        assert!(self.delivered_ms.len() > 50, "too few deliveries to show anything: {}", self.context);
        self.overtakes
    }

    fn tenant(&mut self, key: &str) -> &mut Tenant {
        self.keys.entry(key.into()).or_insert_with(|| Tenant { appeared: self.reads, ..Tenant::default() })
    }

    pub(super) fn add(&mut self, key: &str, level: u8) {
        let added = self.shard.run(xadd("s", "*", &format!("k {key} p {level}")));
        self.tenant(key).entries.insert(id(&added), Entry { level, state: State::New });
    }

    pub(super) fn pause(&mut self, key: &str, ms: u64) {
        self.shard.run(pause_key(key, Some(ms)));
        self.tenant(key).paused_until_ms = self.shard.now_ms + ms + 1;
    }

    /// The job's entry, unless its delivery has timed out.
    fn in_flight(&mut self, job: &Job) -> Option<&mut Entry> {
        let entry = self.tenant(key_of(job)).entries.get_mut(&id(&job.id));
        entry.filter(|entry| matches!(entry.state, State::InFlight { .. }))
    }

    pub(super) fn ack(&mut self, job: &Job) {
        if self.in_flight(job).is_some() {
            self.shard.ack(job);
            self.tenant(key_of(job)).entries.remove(&id(&job.id));
        }
    }

    /// A back-off is a millisecond longer than asked for, because times are rounded down.
    fn backoff_ms(&self) -> u64 {
        self.options.backoff_ms + u64::from(self.options.backoff_ms > 0)
    }

    pub(super) fn fail(&mut self, job: &Job) {
        let due_ms = self.shard.now_ms + self.backoff_ms();
        if let Some(entry) = self.in_flight(job) {
            entry.state = State::Failed { due_ms };
            self.shard.fail(job);
        }
    }

    pub(super) fn wait(&mut self, ms: u64) {
        self.shard.lead(ms);
        let (ack_wait_ms, backoff_ms) = (self.options.ack_wait_ms, self.backoff_ms());
        for entry in self.keys.values_mut().flat_map(|tenant| tenant.entries.values_mut()) {
            if let State::InFlight { since_ms } = entry.state
                && self.shard.now_ms > since_ms + ack_wait_ms
            {
                entry.state = State::Failed { due_ms: since_ms + ack_wait_ms + backoff_ms };
            }
        }
    }

    /// The entries that order, limits and pauses allow to be delivered now, with the lanes in which each competes.
    fn allowed(&self) -> Vec<(EntryId, Lane)> {
        let (Options { per_key, key_rate, .. }, now_ms) = (self.options, self.shard.now_ms);
        let mut allowed = Vec::new();
        for (key, Tenant { entries, delivered_ms, paused_until_ms, .. }) in &self.keys {
            if *paused_until_ms > now_ms || !allows(key_rate, delivered_ms, now_ms) {
                continue;
            }
            let pending = entries.values().filter(|entry| entry.state != State::New).count() as u64;
            let inherited = entries.values().map(|entry| entry.level).min().filter(|_| per_key == 1);
            let (mut levels_with_new, mut own) = (BTreeSet::<u8>::new(), Vec::<(EntryId, u8)>::new());
            for (id, entry) in entries {
                let level = inherited.unwrap_or(entry.level);
                let is_allowed = match entry.state {
                    State::New => levels_with_new.insert(level) && pending < per_key,
                    State::InFlight { .. } => false,
                    State::Failed { due_ms } => due_ms <= now_ms,
                };
                own.extend(is_allowed.then_some((*id, level)));
            }
            // The first due retry inherits the levels of the new entries that wait for PERKEY.
            if let Some((retry, _)) = own.first().copied().filter(|_| pending >= per_key) {
                levels_with_new.retain(|level| own.iter().all(|(_, other)| other != level));
                own.extend(levels_with_new.into_iter().map(|level| (retry, level)));
            }
            allowed.extend(own.into_iter().map(|(id, level)| (id, (key.clone(), level))));
        }
        allowed
    }

    /// Reads one entry, and checks the choice.
    pub(super) fn take(&mut self) -> Option<Job> {
        let (allowed, now_ms) = (self.allowed(), self.shard.now_ms);
        let job = self.shard.take(1).pop();
        let has_work = !allowed.is_empty() && allows(self.options.rate, &self.delivered_ms, now_ms);
        assert_eq!(job.is_some(), has_work, "{job:?} of {allowed:?}: {}", self.context);
        self.reads += 1;
        let job = job?;
        let offers = allowed.iter().filter(|(entry, _)| *entry == id(&job.id));
        let offering = BTreeSet::from_iter(offers.map(|(_, lane)| lane.clone()));
        assert!(!offering.is_empty(), "{job:?} breaks the order, a limit or a pause: {}", self.context);
        let ready = BTreeSet::from_iter(allowed.into_iter().map(|(_, lane)| lane));
        let lane: Lane = (key_of(&job).to_owned(), self.advance_ratio(&ready));
        // A limited key may give its turn at an urgent level to one of its own lower lanes.
        let is_limited = self.options.key_rate.is_some() || self.options.per_key < 1000;
        let may_cede = is_limited && self.options.ratio.is_some_and(|ratio| ratio > 0);
        let is_ceded = may_cede && ready.contains(&lane) && offering.iter().any(|other| other.1 > lane.1);
        assert!(
            offering.contains(&lane) || is_ceded,
            "{job:?} in the turn of level {}: {}",
            lane.1,
            self.context
        );
        // The lanes that may have been served wait no longer.
        let is_served = |other: &Lane| *other == lane || is_ceded && offering.contains(other);
        let waiting = BTreeSet::from_iter(ready.into_iter().filter(|other| !is_served(other)));
        self.count_overtakes(&lane, &waiting);

        self.delivered_ms.push(now_ms);
        let tenant = self.tenant(&lane.0);
        tenant.delivered_ms.push(now_ms);
        tenant.entries.get_mut(&id(&job.id)).unwrap().state = State::InFlight { since_ms: now_ms };
        Some(job)
    }

    /// Returns the level whose turn it is, and counts its delivery.
    fn advance_ratio(&mut self, ready: &BTreeSet<Lane>) -> u8 {
        let ratio = self.options.ratio.filter(|ratio| *ratio > 0).unwrap_or(u64::MAX);
        let levels = BTreeSet::from_iter(ready.iter().map(|lane| lane.1));
        let lowest = *levels.last().unwrap();
        let level =
            levels.into_iter().find(|level| self.passed[usize::from(*level)] < ratio).unwrap_or(lowest);
        self.passed[..usize::from(level)].fill(0);
        self.passed[usize::from(level)] += u64::from(level < lowest);
        level
    }

    fn count_overtakes(&mut self, lane: &Lane, waiting: &BTreeSet<Lane>) {
        let in_flight = |(key, level): &Lane| {
            let entries = self.keys[key].entries.values();
            entries
                .filter(|entry| entry.level == *level && matches!(entry.state, State::InFlight { .. }))
                .count()
        };
        self.waits.retain(|other, _| waiting.contains(other));
        for other in waiting {
            let new = Wait {
                first_read: self.reads,
                first_delivery: self.delivered_ms.len(),
                served: BTreeMap::new(),
            };
            let wait = self.waits.entry(other.clone()).or_insert(new);
            if other.1 != lane.1 {
                continue;
            }
            let before = wait.served.insert(lane.0.clone(), self.delivered_ms.len() - wait.first_delivery);
            self.overtakes.of_busy_keys += u64::from(before >= Some(in_flight(other).pow(2).min(256)));
            if in_flight(other) <= in_flight(lane) {
                self.overtakes.repeated += u64::from(before.is_some());
                self.overtakes.by_new_keys += u64::from(self.keys[&lane.0].appeared >= wait.first_read);
            }
        }
    }
}
