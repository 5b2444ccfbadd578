//! The `wal` scenario: one machine that runs only the write-ahead log. It is much faster than whole nodes, so it
//! explores many more cases.
//!
//! Several groups append, truncate, purge and vote concurrently. Meanwhile the process is killed, loses power or
//! crashes during a disk operation, syncs fail, and bits flip. After recovery, the log must contain every acknowledged
//! call, and must equal the effect of some prefix of the calls.

use std::{
    collections::{BTreeMap, VecDeque},
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use weir_env::{Env, time};
use weir_store::{Error, GroupId, GroupLog, LogEntry, LogPosition, Wal, WalOptions};

use super::{Options, Verdict};
use crate::{
    faults::planted::Bug,
    invariants::{Evidence, evidence},
    world::{
        World,
        disk::{Changes, medium::lock},
        trace::Trace,
    },
};

const GROUPS: u32 = 4;
const DIR: &str = "/data/wal";

pub(super) fn run(seed: u64, bug: Option<Bug>, options: Options) -> Verdict {
    let trace = Trace::new(options.echo);
    let mut world = World::new(seed, trace.clone());
    let model = Arc::new(Mutex::new(Model::default()));
    let driver_seed = world.derived_seed();
    let segment_bytes = 1 << world.rng.random_range(14..18);
    let boot = {
        let (model, trace) = (model.clone(), trace.clone());
        move |env: Env| drive(env, model.clone(), trace.clone(), driver_seed, segment_bytes)
    };
    let node = world.add_node("n1", boot);
    if let Some(bug) = bug {
        bug.plant();
    }
    if bug == Some(Bug::FSYNC) {
        world.nodes[node].disk.switch_sync_off();
    }
    let lives = world.rng.random_range(4..12);
    for _ in 0..lives {
        if !live_and_die(&mut world, node, &model) {
            break;
        }
        lock(&model).life += 1;
        world.start(node);
    }
    for _ in 0..300 {
        if !step(&mut world, &model) || !lock(&model).violations.is_empty() {
            break;
        }
    }
    trace.mark_traffic();
    let model = lock(&model);
    let stats = world.nodes[node].disk.stats();
    Verdict {
        violations: super::sentences(crate::invariants::LOG, world.now(), model.violations.clone()),
        lines: trace.lines(),
        overview: String::new(),
        digest: trace.digest(),
        simulated: world.now(),
        real: Duration::ZERO,
        summary: format!(
            "{} process starts, {} calls completed, {} disk writes, {} syncs{}",
            model.life + 1,
            model.answered,
            stats.writes,
            stats.syncs,
            if model.refused { ", corruption detected" } else { "" }
        ),
        coverage: Default::default(),
        healed: None,
    }
}

/// Runs the process for a while, and then ends it with a random fault. Returns `false` when the run is over.
fn live_and_die(world: &mut World, node: usize, model: &Arc<Mutex<Model>>) -> bool {
    let millis = world.rng.random_range(5..400);
    for _ in 0..millis {
        if !step(world, model) {
            return false;
        }
    }
    if !world.is_up(node) {
        return !lock(model).refused;
    }
    let how = world.rng.random_range(0..21u32) / 2;
    match how {
        10 => return damage(world, node, model),
        0 | 1 => world.kill(node),
        2 | 3 => world.power_off(node),
        4..=7 => {
            let (which, changes) = Changes::draw(&mut world.rng, 40);
            world.halt(node, which, changes, how >= 6);
        }
        8 => {
            world.trace.line("n1", "a sync is to fail");
            let syncs = world.rng.random_range(0..10);
            world.nodes[node].disk.fail_sync_after(syncs);
            lock(model).may_fail = true;
        }
        _ => {
            world.trace.line("n1", "to be closed in order");
            lock(model).close = true;
        }
    }
    for _ in 0..2000 {
        if !world.is_up(node) {
            break;
        }
        if !step(world, model) {
            return false;
        }
    }
    if world.is_up(node) {
        world.kill(node);
    }
    !lock(model).refused
}

/// Kills the process and flips a bit on its disk. The log is idle for a moment before, so that everything it
/// acknowledged is known to be on disk, and damage to that cannot be mistaken for a torn tail.
fn damage(world: &mut World, node: usize, model: &Arc<Mutex<Model>>) -> bool {
    lock(model).quiet = true;
    for _ in 0..40 {
        if !step(world, model) {
            return false;
        }
    }
    world.kill(node);
    let flipped = world.nodes[node].disk.flip_a_bit(|path| path.starts_with(DIR));
    if let Some((path, byte)) = flipped {
        world.trace.line("n1", format_args!("a bit flips in {} at {byte}", path.display()));
    }
    let mut model = lock(model);
    model.quiet = false;
    model.may_refuse = true;
    true
}

/// Advances time by one tick. An exit of the process that no fault explains is a violation.
fn step(world: &mut World, model: &Arc<Mutex<Model>>) -> bool {
    match world.step() {
        Err(error) => {
            lock(model).violations.push(error.to_string());
            return false;
        }
        Ok(ends) => {
            let mut model = lock(model);
            for (_, end) in ends {
                let closed = std::mem::take(&mut model.close);
                let failed = std::mem::take(&mut model.may_fail);
                if !closed && !failed && !model.refused {
                    model.violations.push(format!("ended by itself: {end}"));
                }
            }
        }
    }
    lock(model).violations.is_empty()
}

/// The calls that were made to the log, and the content that it must therefore have.
#[derive(Default)]
struct Model {
    groups: BTreeMap<u32, GroupModel>,
    life: u64,
    answered: u64,
    /// A sync was made to fail, so the log may stop.
    may_fail: bool,
    /// A bit was flipped, so the log may refuse to open.
    may_refuse: bool,
    refused: bool,
    /// Tells the driver to make no calls.
    quiet: bool,
    /// Tells the driver to close the log and exit.
    close: bool,
    violations: Vec<String>,
}

/// The model of one group: its acknowledged content, and the calls that are still in flight.
#[derive(Default)]
struct GroupModel {
    certain: Content,
    open_calls: VecDeque<(u64, Call)>,
    next_call: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Content {
    purged: Option<LogPosition>,
    entries: BTreeMap<u64, LogEntry>,
    vote: Option<Bytes>,
}

#[derive(Debug, Clone)]
enum Call {
    Append(Vec<LogEntry>),
    Vote(Bytes),
    Truncate(Option<u64>),
    Purge(LogPosition),
}

impl Content {
    fn last(&self) -> Option<LogPosition> {
        self.entries.values().next_back().map(|entry| entry.position).or(self.purged)
    }

    fn apply(&mut self, call: &Call) {
        match call {
            Call::Append(entries) => {
                for entry in entries {
                    self.entries.insert(entry.position.index, entry.clone());
                }
            }
            Call::Vote(vote) => self.vote = Some(vote.clone()),
            Call::Truncate(last_kept) => {
                let first_cut = last_kept.map_or(0, |index| index + 1);
                self.entries.split_off(&first_cut);
            }
            Call::Purge(upto) => {
                self.entries = self.entries.split_off(&(upto.index + 1));
                self.purged = Some(*upto);
            }
        }
    }
}

impl GroupModel {
    /// The content if every call made so far takes effect.
    fn expected(&self) -> Content {
        let mut content = self.certain.clone();
        for (_, call) in &self.open_calls {
            content.apply(call);
        }
        content
    }

    fn call(&mut self, call: Call) -> u64 {
        self.next_call += 1;
        self.open_calls.push_back((self.next_call, call));
        self.next_call
    }

    /// Records that a call was acknowledged, which also makes all earlier calls certain.
    fn answered(&mut self, number: u64) {
        while let Some((_, call)) = self.open_calls.pop_front_if(|(open, _)| *open <= number) {
            self.certain.apply(&call);
        }
    }

    /// Checks the content that recovery `found`. It must be the effect of all acknowledged calls and a prefix of those
    /// in flight, of which an append may be incomplete. That content is certain from then on.
    fn found(&mut self, found: Content) -> Result<(), Evidence> {
        let mut candidate = self.certain.clone();
        let mut fits = candidate == found;
        for (_, call) in &self.open_calls {
            if fits {
                break;
            }
            if let Call::Append(entries) = call {
                for entry in entries {
                    candidate.apply(&Call::Append(vec![entry.clone()]));
                    fits = fits || candidate == found;
                }
            } else {
                candidate.apply(call);
                fits = candidate == found;
            }
        }
        if !fits {
            return Err(evidence!(
                "recovered {}, acknowledged {}, {} calls in flight: {}",
                describe(&found),
                describe(&self.certain),
                self.open_calls.len(),
                self.open_calls.iter().map(|(_, call)| brief(call)).collect::<Vec<_>>().join(", "),
            ));
        }
        self.certain = found;
        self.open_calls.clear();
        Ok(())
    }
}

fn describe(content: &Content) -> String {
    format!(
        "purged {:?}, {} entries {:?}..={:?}, vote {:?}",
        content.purged,
        content.entries.len(),
        content.entries.values().next().map(|entry| entry.position),
        content.entries.values().next_back().map(|entry| entry.position),
        content.vote
    )
}

fn brief(call: &Call) -> String {
    match call {
        Call::Append(entries) => format!(
            "append {:?}..={:?}",
            entries.first().map(|entry| entry.position),
            entries.last().map(|entry| entry.position)
        ),
        other => format!("{other:?}"),
    }
}

/// Why the process that drives the log exited with an error.
#[derive(Debug, thiserror::Error)]
enum DriverError {
    #[error(transparent)]
    Directory(#[from] std::io::Error),
    #[error("open: {0}")]
    Open(Error),
    #[error(transparent)]
    Read(Error),
    #[error("close: {0}")]
    Close(Error),
    #[error("the log failed: {0}")]
    LogFailed(Error),
    #[error("no entry at {index} of ..{end}")]
    MissingEntry { index: u64, end: u64 },
    #[error("last is {reported:?}, entries end at {read:?}")]
    WrongLast { reported: Option<LogPosition>, read: Option<LogPosition> },
}

/// The process of the machine. It opens the log, compares it with the model, and then makes random calls.
async fn drive(
    env: Env,
    model: Arc<Mutex<Model>>,
    trace: Trace,
    seed: u64,
    segment_bytes: u64,
) -> Result<(), DriverError> {
    let mut rng = StdRng::seed_from_u64(seed ^ lock(&model).life.wrapping_mul(0x9e37_79b9));
    // Create the data directory, as a node does. The log creates its own directory inside it.
    env.disk.create_dir_all(Path::new("/data"))?;
    env.disk.sync_dir(Path::new("/"))?;
    let options = WalOptions {
        segment_bytes,
        cache_bytes: 1 << rng.random_range(8..16),
        batch_bytes_max: 1 << rng.random_range(10..14),
        ..WalOptions::default()
    };
    let wal = match Wal::open(&env, Path::new(DIR), options).await {
        Ok(wal) => wal,
        Err(error @ Error::Corrupt { .. }) if lock(&model).may_refuse => {
            trace.line("n1", format_args!("refused: {error}"));
            lock(&model).refused = true;
            return Ok(());
        }
        Err(error) => return Err(DriverError::Open(error)),
    };
    for group in 0..GROUPS {
        let found = contents(&wal.group(GroupId(group))).await?;
        trace.line("n1", format_args!("group {group}: {}", describe(&found)));
        let mut model = lock(&model);
        if let Err(why) = model.groups.entry(group).or_default().found(found) {
            model.violations.push(format!("group {group}: {why}"));
            model.close = true;
            return Ok(());
        }
    }
    loop {
        let group = rng.random_range(0..GROUPS);
        if lock(&model).quiet {
            time::sleep(Duration::from_millis(1)).await;
            continue;
        }
        work(&wal.group(GroupId(group)), group, &model, &mut rng).await?;
        if lock(&model).close {
            wal.close().await.map_err(DriverError::Close)?;
            return Ok(());
        }
        if let Some(error) = wal.failed().borrow().clone() {
            return Err(DriverError::LogFailed(error));
        }
        if rng.random_bool(0.3) {
            time::sleep(Duration::from_millis(rng.random_range(1..5))).await;
        } else {
            tokio::task::yield_now().await;
        }
    }
}

/// Makes one random call to one group.
async fn work(
    log: &GroupLog,
    group: u32,
    model: &Arc<Mutex<Model>>,
    rng: &mut StdRng,
) -> Result<(), DriverError> {
    let expected = match lock(model).groups.get(&group) {
        Some(group) => group.expected(),
        None => return Ok(()),
    };
    let last = expected.last();
    match rng.random_range(0..100u32) {
        0..70 => {
            let mut position = last.unwrap_or(LogPosition { term: 1, index: 0 });
            position.term += u64::from(rng.random_range(0..30u32) == 0);
            let entries: Vec<LogEntry> = (0..rng.random_range(1..8))
                .map(|_| {
                    position.index += 1;
                    let length = *crate::world::pick(rng, &[0, 5, 40, 300, 3000]);
                    let byte = (position.index ^ position.term) as u8;
                    LogEntry { position, data: Bytes::from(vec![byte; length]) }
                })
                .collect();
            let number = note(model, group, Call::Append(entries.clone()));
            let model = model.clone();
            log.append(
                entries,
                Box::new(move |end| {
                    if end.is_ok() {
                        answered(&model, group, number);
                    }
                }),
            );
        }
        70..78 => {
            let vote = Bytes::from(rng.random::<u64>().to_le_bytes().to_vec());
            let number = note(model, group, Call::Vote(vote.clone()));
            if log.save_vote(vote).await.is_ok() {
                answered(model, group, number);
            }
        }
        78..84 => {
            let Some(last) = last.filter(|_| !expected.entries.is_empty()) else { return Ok(()) };
            let floor = expected.purged.map_or(0, |purged| purged.index);
            let keep = last.index.saturating_sub(rng.random_range(1..6)).max(floor);
            let keep = (keep > 0).then_some(keep);
            let number = note(model, group, Call::Truncate(keep));
            if log.truncate_after(keep).await.is_ok() {
                answered(model, group, number);
            }
        }
        84..90 => {
            // Purge only acknowledged entries, as Raft purges only committed ones.
            let certain = lock(model).groups.get(&group).map(|g| g.certain.clone());
            let certain = certain.unwrap_or_default();
            let candidates: Vec<LogPosition> = certain
                .entries
                .values()
                .map(|entry| entry.position)
                .filter(|at| expected.entries.get(&at.index).is_some_and(|e| e.position == *at))
                .collect();
            if candidates.is_empty() {
                return Ok(());
            }
            let upto = candidates[rng.random_range(0..candidates.len())];
            let number = note(model, group, Call::Purge(upto));
            if log.purge(upto).await.is_ok() {
                answered(model, group, number);
            }
        }
        _ => {
            let found = contents(log).await?;
            if found.entries != expected.entries {
                lock(model).violations.push(format!(
                    "group {group}: reads {}, should read {}",
                    describe(&found),
                    describe(&expected)
                ));
            }
        }
    }
    Ok(())
}

fn note(model: &Mutex<Model>, group: u32, call: Call) -> u64 {
    lock(model).groups.entry(group).or_default().call(call)
}

fn answered(model: &Mutex<Model>, group: u32, number: u64) {
    let mut model = lock(model);
    model.answered += 1;
    model.groups.entry(group).or_default().answered(number);
}

/// Reads the whole content of a group.
async fn contents(log: &GroupLog) -> Result<Content, DriverError> {
    let state = log.state();
    let mut content = Content { purged: state.purged, vote: state.vote, entries: BTreeMap::new() };
    let mut next = state.purged.map_or(1, |purged| purged.index + 1);
    let end = state.last.map_or(0, |last| last.index) + 1;
    while next < end {
        let entries = log.read(next..end, 4096).await.map_err(DriverError::Read)?;
        let Some(last) = entries.last() else {
            return Err(DriverError::MissingEntry { index: next, end });
        };
        next = last.position.index + 1;
        content.entries.extend(entries.into_iter().map(|entry| (entry.position.index, entry)));
    }
    if content.last() != state.last {
        return Err(DriverError::WrongLast { reported: state.last, read: content.last() });
    }
    Ok(content)
}
