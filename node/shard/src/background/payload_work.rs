//! The leader's tasks for work that needs the fields of entries, which apply cannot read from disk.
//!
//! They are separate from the sweeper, and from each other, so that a slow read delays no other work.

use crate::payloads;
use crate::request::{Answer, Submission, submit};
use crate::state::{Core, alarm::Alarm};
use bytes::Bytes;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::mpsc;
use weir_env::in_place;
use weir_env::time::{Duration, Instant, sleep};
use weir_stream::delivery::AdmissionPace;
use weir_stream::{Command, Database, Entries, Key, Machine, Reply};

/// The most groups whose entries are in flight at once.
const GROUPS_MAX: usize = 32;
/// With more groups in the shard, listing those with work may take milliseconds.
const SCANNED_INLINE_MAX: u64 = 4096;
/// How long a group is skipped after a failure.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How often the task looks for other groups with work while some are failing.
const CHECK_EVERY: Duration = Duration::from_millis(100);
const WARN_EVERY: Duration = Duration::from_secs(60);
/// The most bytes of a name in a log line.
const NAME_SHOWN_MAX: usize = 128;

/// A consumer group: its database, its stream and its name.
type Source = (Database, Key, Bytes);

/// Makes the commands to propose from the entries that were read.
type Proposal = Box<dyn FnOnce(&Entries) -> Vec<Command> + Send>;

/// Why the work for one consumer group failed. It is logged, and tried again after [`RETRY_AFTER`].
#[derive(Debug, thiserror::Error)]
enum WorkError {
    #[error("the disk is full")]
    DiskFull,
    #[error("the data exceeds maxmemory")]
    OutOfMemory,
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

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum PayloadWork {
    /// Moves exhausted entries to their dead-letter stream.
    DeadLetters,
    /// Logs the keys of entries for groups with KEYFIELD.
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

    pub(crate) async fn run(self, core: Arc<Core>, writes: mpsc::WeakUnboundedSender<Submission>) {
        let mut failed: BTreeMap<Source, Instant> = BTreeMap::new();
        let mut warned: Option<Instant> = None;
        let mut pass: Vec<(Source, AdmissionPace)> = Vec::new();
        while writes.upgrade().is_some() {
            let mut paces = BTreeMap::from_iter(pass.drain(..));
            failed.retain(|_, at| at.elapsed() < RETRY_AFTER);
            let Some(sources) = core.serving().then(|| self.due_sources(&core, &failed)).flatten() else {
                self.alarm(&core).wait(0).await;
                continue;
            };
            let mut progressed = false;
            for source in sources {
                let pace = paces.remove(&source).unwrap_or_default();
                pass.push((source, pace));
            }
            for round in pass.chunks_mut(GROUPS_MAX).take_while(|_| core.serving()) {
                let mut proposals = Vec::new();
                for (source, pace) in round.iter_mut() {
                    proposals.push(self.propose(&core, &writes, source, pace));
                }
                let results = join_all(proposals).await;
                for ((source, _), result) in round.iter().zip(results) {
                    progressed |= result.is_ok();
                    let Err(cause) = result else { continue };
                    core.metrics.dead_letter_failures.add((self == Self::DeadLetters).into());
                    if warned.is_none_or(|at| at.elapsed() > WARN_EVERY) {
                        warned = Some(Instant::now());
                        self.warn(source, &cause);
                    }
                    failed.insert(source.clone(), Instant::now());
                }
                // A round in which every group fails never waits, so let other tasks run.
                tokio::task::yield_now().await;
            }
            if !progressed {
                sleep(CHECK_EVERY).await;
            }
        }
    }

    /// Returns the groups that have work. If there are none, sets the alarm and returns `None`.
    fn due_sources(self, core: &Core, failed: &BTreeMap<Source, Instant>) -> Option<Vec<Source>> {
        let state = core.lock();
        if !self.is_due(&state.machine) {
            self.alarm(core).set(None);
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
        // The leader's own proposals bypass the memory and disk checks for client writes, so check both here.
        let lacks_memory = core.payloads.cache.exceeds_maxmemory(core.payloads.can_evict());
        // A large round of admission must not hold the lock.
        let machine = core.lock().machine.in_database(*database).into_owned();
        match self {
            Self::DeadLetters if core.node.space_low() => Err(WorkError::DiskFull),
            Self::DeadLetters if lacks_memory => Err(WorkError::OutOfMemory),
            Self::DeadLetters => {
                let letters = machine.due_letters(key, group).map_err(WorkError::PlanDeadLetters)?;
                let Some((due, reply)) = letters else { return Ok(None) };
                Ok(Some((Box::new(|entries| vec![due.into_command(entries)]), reply)))
            }
            Self::Admission => {
                let is_full = lacks_memory || core.node.space_low();
                let admission =
                    machine.due_admission(key, group, is_full, pace).map_err(WorkError::PlanAdmission)?;
                let Some((due, reply)) = admission else {
                    return Ok(None);
                };
                Ok(Some((Box::new(|entries| due.into_commands(entries)), reply)))
            }
        }
    }

    /// Reads the entries of one group and proposes the resulting commands. It also succeeds if the work has
    /// disappeared or the slot has left the shard.
    async fn propose(
        self,
        core: &Core,
        writes: &mpsc::WeakUnboundedSender<Submission>,
        source: &Source,
        pace: &mut AdmissionPace,
    ) -> Result<(), WorkError> {
        let Some((proposal, reply)) = self.plan(core, source, pace)? else { return Ok(()) };
        let read = match payloads::complete(Answer::Reply { reply, index: 0 }) {
            Ok(answer) => Some(answer),
            Err(from_disk) => from_disk.await.ok(),
        };
        let commands = match read {
            Some(Answer::Reply { reply: Reply::Entries(entries), .. }) => proposal(&entries),
            _ => return Err(WorkError::Unreadable),
        };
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
            Some(Answer::TooLarge) => return Err(WorkError::EntryTooLarge),
            // The state or the leader has changed, or a script holds a stream. The next round shows which.
            _ => sleep(CHECK_EVERY).await,
        }
        Ok(())
    }

    fn warn(self, (database, key, group): &Source, cause: &WorkError) {
        let shown = |name: &[u8]| name[..name.len().min(NAME_SHOWN_MAX)].escape_ascii().to_string();
        let (stream, group, cause) = (shown(key), shown(group), cause.to_string());
        let message = match self {
            Self::DeadLetters => "cannot move entries to the dead-letter stream; they stay pending",
            Self::Admission => {
                "cannot index more entries by KEYFIELD; only those indexed so far are delivered"
            }
        };
        tracing::warn!(%database, stream, group, cause, "{message}");
    }
}
