//! The leader's tasks for work that needs the fields of entries, which apply cannot read from disk.
//!
//! They are separate from the sweeper, and from each other, so that a slow read delays no other work.

use crate::batch::growth::unapplied_bytes_max;
use crate::memory::budget::GROUPS_MAX;
use crate::payloads;
use crate::planted;
use crate::request::{Answer, Submission, submit};
use crate::state::{Core, alarm::Alarm};
use bytes::Bytes;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::mpsc;
use weir_env::in_place;
use weir_env::mark;
use weir_env::time::{Duration, Instant, sleep, timeout};
use weir_stream::delivery::{AdmissionPace, IndexAllowance, IndexShortage};
use weir_stream::{Cause, Command, Database, Entries, Key, Machine, Refusal, Reply};

/// The most groups that are examined to find those.
const PLANNED_MAX: usize = 512;
/// With more groups in the shard, listing those with work may take milliseconds.
const SCANNED_INLINE_MAX: u64 = 4096;
/// How long a group is skipped after a failure.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How often the task looks for other groups with work while some are failing.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// While all groups wait for memory, the task checks them again after the next write. It first pauses for this long,
/// plus [`PAUSE_PER_GROUP`] for each of them, so that the checks take little time.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_PER_GROUP: Duration = Duration::from_micros(20);
/// A check may visit every deferred lane, so the pause is also at least this many times as long as the checks took.
const PAUSE_PER_CHECK: u32 = 8;
const WARN_EVERY: Duration = Duration::from_secs(60);
/// The most bytes of a name in a log line.
const NAME_SHOWN_MAX: usize = 128;

/// A consumer group: its database, its stream and its name.
pub(super) type Source = (Database, Key, Bytes);

/// Makes the commands to propose from the entries that were read.
type Proposal = Box<dyn FnOnce(&Entries) -> Vec<Command> + Send>;

/// Why the work for one consumer group failed. It is logged, and tried again after [`RETRY_AFTER`], or
/// sooner if its index waits for memory.
#[derive(Debug, thiserror::Error)]
enum WorkError {
    #[error("the disk is full")]
    DiskFull,
    #[error("the data exceeds maxmemory")]
    OutOfMemory,
    #[error("the indexes have used up their part of maxmemory")]
    IndexLimited,
    #[error(
        "the indexes have used up their part of maxmemory, and all indexed entries of the group are blocked: see \
         XINFO KEYS, or raise maxmemory"
    )]
    IndexStalled,
    #[error("the deferred entries are not needed yet")]
    IndexDeferred,
    #[error("the entries cannot be read from disk")]
    Unreadable,
    #[error("an entry is too large for one log entry")]
    EntryTooLarge,
    /// The reason that [`Machine::due_letters`] gave.
    #[error("{0}")]
    PlanDeadLetters(&'static str),
    /// The reason that [`Machine::due_admission`] gave.
    #[error("{0}")]
    PlanAdmission(&'static str),
}

impl From<IndexShortage> for WorkError {
    fn from(shortage: IndexShortage) -> WorkError {
        match shortage {
            IndexShortage::Limited => WorkError::IndexLimited,
            IndexShortage::Stalled => WorkError::IndexStalled,
            IndexShortage::Deferred => WorkError::IndexDeferred,
        }
    }
}

/// A user's name for a log line.
pub(super) fn shown(name: &[u8]) -> String {
    name[..name.len().min(NAME_SHOWN_MAX)].escape_ascii().to_string()
}

/// Reads the cold entries of `reply`. Returns `None` if they are unreadable.
pub(super) async fn filled(reply: Reply) -> Option<Reply> {
    let answer = match payloads::complete(Answer::Reply { reply, index: 0 }) {
        Ok(answer) => answer,
        Err(from_disk) => from_disk.await.ok()?,
    };
    match answer {
        Answer::Reply { reply, .. } if !matches!(reply, Reply::Error(_)) => Some(reply),
        _ => None,
    }
}

/// The recent failures of one task.
#[derive(Default)]
struct Failures {
    /// The groups that are skipped for [`RETRY_AFTER`], and when they failed.
    skipped: BTreeMap<Source, Instant>,
    /// The number of groups in this pass whose indexes wait for memory.
    waiting: u32,
    /// The time that this pass has spent on groups that could not go on.
    checking: Duration,
    /// The times of the last warnings. An index that is only limited has its own, so that it hides no other warning.
    warned: Option<Instant>,
    warned_of_limit: Option<Instant>,
}

impl Failures {
    fn record(&mut self, work: PayloadWork, core: &Core, source: &Source, cause: &WorkError) {
        if matches!(cause, WorkError::IndexDeferred) {
            self.waiting += 1;
            return;
        }
        core.metrics.dead_letter_failures.add((work == PayloadWork::DeadLetters).into());
        let warned = if matches!(cause, WorkError::IndexLimited) {
            &mut self.warned_of_limit
        } else {
            &mut self.warned
        };
        if warned.is_none_or(|at| at.elapsed() > WARN_EVERY) {
            *warned = Some(Instant::now());
            work.warn(source, cause);
        }
        if matches!(cause, WorkError::IndexLimited | WorkError::IndexStalled) {
            self.waiting += 1;
        } else {
            self.skipped.insert(source.clone(), Instant::now());
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum PayloadWork {
    /// Moves exhausted entries to their dead-letter stream.
    DeadLetters,
    /// Logs the placements of entries for indexed groups.
    Admission,
}

impl PayloadWork {
    fn alarm(self, core: &Core) -> &Alarm {
        match self {
            Self::DeadLetters => &core.alarms.dead_letters,
            Self::Admission => &core.alarms.admission,
        }
    }

    fn is_due(self, machine: &Machine) -> bool {
        match self {
            Self::DeadLetters => machine.has_letters(),
            Self::Admission => machine.needs_admission(),
        }
    }

    /// Makes passes over the groups with work. Each group gets one round per pass, so none can starve the others.
    pub(crate) async fn run(self, core: Arc<Core>, writes: mpsc::WeakUnboundedSender<Submission>) {
        let mut failures = Failures::default();
        let mut pass: Vec<(Source, AdmissionPace)> = Vec::new();
        while writes.upgrade().is_some() {
            let mut paces = BTreeMap::from_iter(pass.drain(..));
            failures.skipped.retain(|_, at| at.elapsed() < RETRY_AFTER);
            (failures.waiting, failures.checking) = (0, Duration::ZERO);
            let Some(sources) = core.serving().then(|| self.due_sources(&core, &failures.skipped)).flatten()
            else {
                self.alarm(&core).wait(0).await;
                continue;
            };
            for source in sources {
                let pace = paces.remove(&source).unwrap_or_default();
                pass.push((source, pace));
            }
            if self.run_pass(&core, &writes, &mut pass, &mut failures).await {
                continue;
            }
            if failures.waiting > 0 {
                let pause = PAUSE_MIN + PAUSE_PER_GROUP * failures.waiting;
                sleep(pause.max(CHECK_EVERY.min(failures.checking * PAUSE_PER_CHECK))).await;
                // Another shard may free memory without ringing the alarm.
                let _ = timeout!(CHECK_EVERY, self.alarm(&core).wait(0)).await;
            } else {
                sleep(CHECK_EVERY).await;
            }
        }
    }

    /// Runs one round for each group of `pass`, and returns whether any succeeded.
    async fn run_pass(
        self,
        core: &Core,
        writes: &mpsc::WeakUnboundedSender<Submission>,
        pass: &mut [(Source, AdmissionPace)],
        failures: &mut Failures,
    ) -> bool {
        let (mut remaining, mut progressed) = (pass.iter_mut(), false);
        while remaining.len() > 0 && core.serving() {
            let (mut sources, mut proposals) = (Vec::new(), Vec::new());
            for (source, pace) in remaining.by_ref().take(PLANNED_MAX) {
                let began = Instant::now();
                match self.plan(core, source, pace) {
                    Ok(Some((proposal, reply))) => {
                        sources.push(&*source);
                        proposals.push(Self::propose(core, writes, proposal, reply));
                    }
                    Ok(None) => progressed = true,
                    Err(cause) => {
                        failures.checking += began.elapsed();
                        failures.record(self, core, source, &cause);
                    }
                }
                if proposals.len() == GROUPS_MAX {
                    break;
                }
            }
            for (source, result) in sources.into_iter().zip(join_all(proposals).await) {
                match result {
                    Ok(()) => progressed = true,
                    Err(cause) => failures.record(self, core, source, &cause),
                }
            }
            // If every group fails, nothing above waits, so let other tasks run.
            tokio::task::yield_now().await;
        }
        progressed
    }

    /// Returns the groups that have work. If there are none, returns `None`. It sets the alarm, which then rings
    /// after the next write that leaves any work.
    fn due_sources(self, core: &Core, failed: &BTreeMap<Source, Instant>) -> Option<Vec<Source>> {
        let state = core.lock();
        self.alarm(core).set(None);
        if !self.is_due(&state.machine) {
            return None;
        }
        let machine = state.machine.clone();
        drop(state);
        let many = machine.stats().groups > SCANNED_INLINE_MAX;
        let scan = move || {
            let groups: &mut dyn Iterator<Item = (Database, &Key, &Bytes)> = match self {
                Self::DeadLetters => &mut machine.groups_with_letters(),
                Self::Admission => &mut machine.groups_to_admit(),
            };
            let all = groups.map(|(database, key, group)| (database, key.clone(), group.clone()));
            let is_held = |(database, key, _): &Source| core.holds.stops_stream(database.slot_of(key), key);
            all.filter(|source| !failed.contains_key(source) && !is_held(source)).collect()
        };
        Some(if many { in_place(scan) } else { scan() })
    }

    /// Returns the entries to read for one group and the function that turns them into commands, or `None` if
    /// the group has no work any more.
    fn plan(
        self,
        core: &Core,
        (database, key, group): &Source,
        pace: &mut AdmissionPace,
    ) -> Result<Option<(Proposal, Reply)>, WorkError> {
        // A large round of admission must not hold the lock.
        let shard = core.lock().machine.clone();
        // The leader's own proposals bypass the memory check for client writes.
        let budget = core.budget();
        match self {
            Self::DeadLetters
                if budget.is_some_and(|budget| !budget.allows_dead_letters(&shard, *database, key))
                    || planted::refuses_dead_letters(|| {
                        core.is_out_of_memory(&shard) || core.node.space_low()
                    }) =>
            {
                Err(WorkError::OutOfMemory)
            }
            Self::DeadLetters => {
                let letters = shard.in_database(*database).due_letters(key, group);
                let Some((mut due, reply)) = letters.map_err(WorkError::PlanDeadLetters)? else {
                    return Ok(None);
                };
                if let Some(budget) = budget {
                    due.limit_index_growth(&shard, unapplied_bytes_max(budget.room(&shard).unwrap_or(0)));
                }
                Ok(Some((Box::new(|entries| vec![due.into_command(entries)]), reply)))
            }
            Self::Admission => {
                let allowance = match budget {
                    Some(budget) => budget.allowance(&shard, (*database, &key[..], &group[..]))?,
                    None => IndexAllowance::UNLIMITED,
                };
                let admission =
                    shard.in_database(*database).due_admission_within((key, group), allowance, false, pace);
                let Some((due, reply)) = admission.map_err(WorkError::PlanAdmission)? else {
                    return Ok(None);
                };
                Ok(Some((Box::new(|entries| due.into_commands(entries)), reply)))
            }
        }
    }

    /// Reads the entries of `reply` and proposes the resulting commands. It also succeeds if the slot has left the
    /// shard.
    async fn propose(
        core: &Core,
        writes: &mpsc::WeakUnboundedSender<Submission>,
        proposal: Proposal,
        reply: Reply,
    ) -> Result<(), WorkError> {
        let Some(Reply::Entries(entries)) = filled(reply).await else { return Err(WorkError::Unreadable) };
        let commands = proposal(&entries);
        join_all(commands.into_iter().map(|command| Self::log(core, writes, command)))
            .await
            .into_iter()
            .collect()
    }

    async fn log(
        core: &Core,
        writes: &mpsc::WeakUnboundedSender<Submission>,
        command: Command,
    ) -> Result<(), WorkError> {
        match core.holds.unless_stopped(command, |command| submit(writes, command)).await.flatten() {
            Some(Answer::Reply { reply: Reply::Int(moved), .. }) => {
                core.metrics.dead_letters.add(moved.unsigned_abs())
            }
            Some(Answer::Reply { reply: Reply::Ok, .. }) => {}
            Some(Answer::OutOfSpace) => return Err(WorkError::DiskFull),
            Some(Answer::Reply { reply: Reply::Error(Refusal::Known(Cause::OutOfMemory)), .. }) => {
                return Err(WorkError::OutOfMemory);
            }
            Some(Answer::TooLarge) => return Err(WorkError::EntryTooLarge),
            // The state or the leader has changed, or a script holds a stream. The next round shows which.
            _ => sleep(CHECK_EVERY).await,
        }
        Ok(())
    }

    fn warn(self, (database, key, group): &Source, cause: &WorkError) {
        let (stream, group, cause) = (shown(key), shown(group), cause.to_string());
        let message = match self {
            Self::DeadLetters => "cannot move entries to the dead-letter stream; they stay pending",
            Self::Admission => "cannot index more entries; only those indexed so far are delivered",
        };
        mark!("background work on entries is stuck");
        tracing::warn!(%database, stream, group, cause, "{message}");
    }
}
