//! Runs scripts and pipelined commands on a copy of the state.

use crate::batch::arrange::FedKeys;
use crate::batch::growth::unapplied_bytes_max;
use crate::planted;
use crate::read::follower::may_be_lag;
use crate::request::tag::{Mark, SCRIPT_REPLY_BYTES_MAX};
use crate::request::{Answer, ConnectionId, Pipelined, ScriptRequest};
use crate::scripts::grouping::Round;
use crate::state::Core;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;
use weir_cluster::level::Feature;
use weir_command::cost::command_grows;
use weir_command::request::pubsub::Message;
use weir_env::Spawn;
use weir_env::mark;
use weir_env::thresholds::shrunk;
use weir_env::time::{Duration, Instant};
use weir_script::progress::{End, LONG_STEPS, Progress, STEPS_PER_SECOND};
use weir_script::{Host, Reach, Usage};
use weir_stream::cold::{Access, Unreadable};
use weir_stream::{Cause, Command, ListEdit, Lookups, Machine, Refusal, Reply, Trial, Tried};

/// A script that takes more instructions than this is run again, alone, so that others do not wait for it.
const SHORT_STEPS: u64 = STEPS_PER_SECOND / 500;
/// A round starts no further request after this long, because writes and other tasks are waiting for it.
const ROUND_TIME_MAX: Duration = Duration::from_millis(4);
/// Once the scripts of a group have this much output, the remaining ones go into the next group.
const GROUP_BYTES_MAX: usize = 32 << 20;
/// The corresponding limit for the replies to a group's ordinary commands.
const COMMAND_REPLY_BYTES_MAX: usize = 1 << 20;

/// Runs scripts and pipelined commands speculatively, on a [`Trial`].
pub(crate) struct Trials {
    pub(crate) core: Arc<Core>,
    pub(crate) host: Arc<Host>,
    pub(crate) spawn: Arc<dyn Spawn>,
    /// The value of `command-part-max`.
    pub(crate) part_max: usize,
    /// Held while a long script that adds much data is being committed.
    pub(crate) growing: tokio::sync::Mutex<()>,
}

/// The conditions under which a round stops starting requests.
#[derive(Clone, Copy)]
pub(crate) struct RoundEnd {
    at: Instant,
    /// The round stops once less than this many bytes are left below `maxmemory`.
    room_min: u64,
}

impl RoundEnd {
    fn has_outgrown(self, trial: &Trial) -> bool {
        trial.memory_room().is_some_and(|room| room < self.room_min)
    }

    fn is_reached(self, trial: &Trial) -> bool {
        Instant::now() > self.at || self.has_outgrown(trial)
    }
}

/// Requests for the same keys that ran one after another on one copy of the state.
pub(crate) struct Group {
    pub(crate) reach: Reach,
    pub(crate) tried: Tried,
    now_ms: u64,
    ran: Vec<(ScriptRequest, Reply)>,
    messages: Vec<Message>,
    lookups: Lookups,
    /// The requests after those that ran.
    pub(crate) left: VecDeque<ScriptRequest>,
    /// Whether the first request in `left` is a script that needs more time than a round allows.
    pub(crate) met_long: bool,
    /// Whether the first request in `left` has a long command, which the trial declined to run on this
    /// thread.
    pub(crate) declined: bool,
    /// Whether the scripts produced more output on average than an ordinary command may.
    pub(crate) has_large_output: bool,
    /// The round has added so much data that the next one must wait for apply.
    pub(crate) has_outgrown: bool,
    /// How much of the free memory below `maxmemory` the group used, or `u64::MAX` if it used all of it.
    pub(crate) room_taken: u64,
    /// The work of the scripts that ran.
    pub(crate) steps: u64,
}

/// The bytes that a group has produced.
#[derive(Default)]
struct Output {
    scripts: usize,
    commands: usize,
}

/// Why a request did not run to completion. Its changes have been undone.
enum Unfinished {
    /// A script that has to run alone: it needs more time, or entries from disk.
    TooLong,
    /// An ordinary command that needs the limits and the back-pressure of its usual path.
    Unsuitable,
}

impl Trials {
    /// Returns the value of `busy-reply-threshold`.
    pub(crate) fn busy_threshold_ms(&self) -> usize {
        const DEFAULT: usize = 1000;
        self.core.node.services().map_or(DEFAULT, |services| services.settings.busy_reply_threshold.size())
    }

    /// Starts a speculative execution on `machine`. A round passes [`Access::Cached`], so that no script
    /// waits for another one's disk reads.
    pub(crate) fn trial(&self, machine: Machine, clock_ms: u64, access: Access) -> Trial {
        let (level, now_ms) = (self.core.node.level(), self.core.time_of(&machine, clock_ms));
        let services = self.core.node.services().filter(|_| level.has(Feature::StreamSettings));
        let settings = services.map(|services| services.settings.for_streams()).unwrap_or_default();
        let trial = Trial::new(machine, now_ms).at_level(level.0).with_stream_settings(settings);
        let trial =
            if planted::records_versions_after_expiry() { trial.recording_after_expiry() } else { trial };
        let payloads = &self.core.payloads;
        trial
            .with_calendar(weir_command::cron::next_ms)
            .with_cold_reads(access, payloads.cache.delivery_bytes_max())
            .with_limits(payloads.cache.delivery_limits(self.part_max), None)
            .with_budget(self.core.budget())
    }

    /// Runs slow work on a thread where it delays no task. The receiver returns an error if the work panics.
    pub(crate) fn off_thread<R: Send + 'static>(
        &self,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> oneshot::Receiver<R> {
        self.spawn.compute("script", work)
    }

    /// Runs a round of short requests, and returns each of its groups.
    pub(crate) fn run_round(&self, round: Round, mut trial: Trial) -> Vec<Group> {
        let room_min = trial.memory_room().map_or(0, |room| room.saturating_sub(unapplied_bytes_max(room)));
        let until = RoundEnd { at: Instant::now() + ROUND_TIME_MAX, room_min };
        let progress = Progress::up_to(SHORT_STEPS);
        let mut groups: Vec<Group> = Vec::with_capacity(round.groups.len());
        let is_chained = round.is_chained();
        for (reach, left) in round.groups {
            let has_ended = groups.last().is_some_and(|last| {
                let is_repeat = || groups.iter().any(|group| group.reach == reach);
                until.is_reached(&trial)
                    || is_chained && (!last.left.is_empty() || !trial.is_predicting() && is_repeat())
            });
            groups.push(match has_ended {
                true => Group::new(reach, left, trial.now_ms()),
                false => self.run_group(reach, left, &mut trial, &progress, Some(until)),
            });
        }
        groups
    }

    /// Runs requests in order, until one has to wait for a later group. In a round, none but the first starts after
    /// `until`.
    pub(crate) fn run_group(
        &self,
        reach: Reach,
        left: VecDeque<ScriptRequest>,
        trial: &mut Trial,
        progress: &Arc<Progress>,
        until: Option<RoundEnd>,
    ) -> Group {
        let mut fed = (left.len() > 1 && self.core.lock().waiters.any()).then(FedKeys::default);
        let (mut group, mut output) = (Group::new(reach, left, trial.now_ms()), Output::default());
        let room_before = trial.memory_room().unwrap_or(0);
        while let Some(mut request) = group.left.pop_front() {
            if until.is_some() && request.must_return()
                || is_abandoned(&request)
                || request.sender.is_withdrawn()
            {
                request.give_back();
                continue;
            }
            if fed.as_ref().is_some_and(|fed| fed.hides_a_blocked_client_from(&self.core, &request)) {
                group.left.push_front(request);
                break;
            }
            let mark = trial.mark();
            let data_bytes = trial.machine().stats().data_bytes();
            let mut result = self.run_one(&request, trial, progress, &mut output);
            if trial.take_missed() {
                if trial.mark() > mark {
                    trial.undo(mark);
                }
                result = match (until, request.is_script()) {
                    (Some(_), true) => Err(Unfinished::TooLong),
                    (Some(_), false) => Err(Unfinished::Unsuitable),
                    (None, _) => Ok((weir_command::error(format!("TRYAGAIN {Unreadable}")), Vec::new())),
                };
            }
            let looked_up = trial.take_lookups();
            group.declined = trial.take_declined();
            group.met_long = !group.declined && matches!(result, Err(Unfinished::TooLong));
            let mut may_follow =
                || fed.as_mut().is_none_or(|fed| fed.admit(&self.core, trial.writes_since(mark)));
            match result {
                Err(Unfinished::Unsuitable) => request.give_back(),
                Ok((reply, published)) if !group.declined && may_follow() => {
                    // The reply may be the only copy of its values, after a pop or after the script has read
                    // and then deleted them.
                    let is_only_copy = trial.writes_since(mark).any(|write| write.cost().consumes)
                        || trial.machine().stats().data_bytes() < data_bytes;
                    request.took_data = is_only_copy || trial.writes_since(mark).any(moves_elements);
                    if is_only_copy {
                        request.sender.allow_reserve(&self.core.payloads.cache);
                    }
                    if request.is_script() {
                        group.steps += progress.steps.load(Ordering::Relaxed);
                    }
                    group.ran.push((request, reply));
                    group.messages.extend(published);
                    group.lookups += looked_up;
                }
                _ => {
                    if trial.mark() > mark {
                        trial.undo(mark);
                    }
                    group.left.push_front(request);
                    break;
                }
            }
            let is_full =
                output.scripts > shrunk(GROUP_BYTES_MAX) || output.commands > shrunk(COMMAND_REPLY_BYTES_MAX);
            if is_full || until.is_some_and(|until| until.is_reached(trial)) {
                break;
            }
        }
        let has_large_output = output.scripts > group.len() * SCRIPT_REPLY_BYTES_MAX;
        let has_outgrown = until.is_some_and(|until| until.has_outgrown(trial));
        let room_taken = match trial.memory_room().unwrap_or(0) {
            0 if room_before > 0 => u64::MAX,
            room => room_before.saturating_sub(room),
        };
        self.core.metrics.commits_refused.add(trial.take_refused_commits());
        self.core.refused_ids.note(trial.take_refused_ids(), &self.core.metrics);
        let tried = trial.take();
        self.core.metrics.script_writes.add(tried.executed_writes());
        Group { tried, has_large_output, has_outgrown, room_taken, ..group }
    }

    fn run_one(
        &self,
        request: &ScriptRequest,
        trial: &mut Trial,
        progress: &Arc<Progress>,
        output: &mut Output,
    ) -> Result<(Reply, Vec<Message>), Unfinished> {
        let mark = trial.mark();
        trial.begin_request();
        let reply = match &request.task {
            Pipelined::Script(call) => {
                let mut usage = Usage::default();
                progress.steps.store(0, Ordering::Relaxed);
                let (reply, published) =
                    self.host.run_metered(call, trial, self.core.node.space_low(), progress, &mut usage);
                output.scripts += usage.output_bytes;
                return match reply {
                    Err((End::TooLong, _)) if progress.steps_max < LONG_STEPS => Err(Unfinished::TooLong),
                    Ok(reply) | Err((_, reply)) => Ok((reply, published)),
                };
            }
            Pipelined::Read(query) if !trial.machine().is_long(query) => trial.read(query),
            Pipelined::Write(command) if trial.is_out_of_memory() && command.is_commit() => {
                mark!("pipelined commit on a full node");
                return Err(Unfinished::Unsuitable);
            }
            Pipelined::Write(command)
                if trial.is_out_of_memory()
                    && command.cost().needs_memory
                    && !trial.machine().only_repeats_jobs(command) =>
            {
                Cause::OutOfMemory.into()
            }
            Pipelined::Write(command) if self.is_suitable(command, trial) => trial.write(command.clone()),
            _ => return Err(Unfinished::Unsuitable),
        };
        let size = reply.size().wire_bytes();
        if size > SCRIPT_REPLY_BYTES_MAX || reply.is_too_large() {
            mark!("pipelined reply is too large");
            if trial.mark() > mark {
                trial.undo(mark);
            }
            return Err(Unfinished::Unsuitable);
        }
        output.commands += size;
        Ok((reply, Vec::new()))
    }

    fn is_suitable(&self, command: &Command, trial: &Trial) -> bool {
        !(trial.machine().is_long_write_on_clone(command)
            || self.core.node.space_low() && command_grows(command)
            || trial.exceeded_share(command).is_some()
            || trial.exceeds_index_limit(command))
    }

    /// Sends the replies of a group if its `outcome` is OK. Otherwise sends each client the reason for the
    /// failure.
    pub(crate) fn answer(&self, group: Group, outcome: Option<Answer>) {
        let Group { ran, messages, lookups, .. } = group;
        if let Some(Answer::Reply { reply: Reply::Ok, index }) = outcome {
            self.core.metrics.count(lookups);
            ran.into_iter().for_each(|(request, reply)| request.reply(reply, index));
            if !messages.is_empty() {
                self.host.publish(messages);
            }
        } else {
            ran.into_iter().for_each(|(request, _)| request.fail(failure(&outcome)));
        }
    }
}

impl Group {
    /// Creates a group in which no request has run yet.
    fn new(reach: Reach, left: VecDeque<ScriptRequest>, now_ms: u64) -> Group {
        Group {
            reach,
            tried: Tried::default(),
            now_ms,
            ran: Vec::new(),
            messages: Vec::new(),
            lookups: Lookups::default(),
            left,
            met_long: false,
            declined: false,
            has_large_output: false,
            has_outgrown: false,
            room_taken: 0,
            steps: 0,
        }
    }

    /// Returns the pipelined requests to their connections, for a group whose results will be discarded.
    pub(crate) fn give_back_pipelined(&mut self) {
        self.ran
            .extract_if(.., |(request, _)| request.pipelined)
            .for_each(|(request, _)| request.give_back());
    }

    /// The number of requests that ran.
    pub(crate) fn len(&self) -> usize {
        self.ran.len()
    }

    /// Returns the error reply for a group that touched a slot which has left the shard.
    pub(crate) fn not_owned(&self) -> Option<Answer> {
        let slot = self.tried.foreign_slot()?;
        Some(Answer::Reply { reply: Reply::Error(Refusal::NotOwned(slot)), index: 0 })
    }

    /// Whether the group's results are valid only with a log entry.
    ///
    /// That is the case if it wrote, or if a forwarded request needs a receipt. Without one, the forwarding
    /// node could run a script again and repeat its Pub/Sub messages, or could not recover the reply to a
    /// read in the middle of a pipeline.
    pub(crate) fn needs_log_entry(&self) -> bool {
        let needs_receipt = |request: &ScriptRequest| request.pipelined || !self.messages.is_empty();
        self.tried.needs_log_entry()
            || self.ran.iter().any(|(request, _)| request.tag.is_some() && needs_receipt(request))
    }

    /// Takes the group's writes as one command, together with the marks for its receipts.
    pub(crate) fn take_command(&mut self) -> (Command, Vec<Mark>) {
        let marks = self
            .ran
            .iter()
            .filter_map(|(request, reply)| Some(request.tag?.of_script(reply, request.took_data)));
        (std::mem::take(&mut self.tried).into_command(self.now_ms), marks.collect())
    }

    /// Whether a script, or a command of a transaction, has failed in a way that a follower's lag may cause.
    pub(crate) fn may_have_lagged(&self) -> bool {
        self.ran.iter().any(|(_, reply)| match reply {
            Reply::Array(replies) => replies.iter().any(may_be_lag),
            reply => may_be_lag(reply),
        })
    }

    /// The connections whose scripts have run.
    pub(crate) fn connections(&self) -> impl Iterator<Item = ConnectionId> + '_ {
        self.ran.iter().filter_map(|(request, _)| request.connection)
    }

    /// Like [`Group::discard`], where another group is the cause, so that it does not count against these requests.
    pub(crate) fn postpone(self) -> impl Iterator<Item = ScriptRequest> {
        self.ran.into_iter().map(|(request, _)| request).chain(self.left)
    }

    /// Discards the results, and returns all requests in their original order.
    pub(crate) fn discard(self) -> VecDeque<ScriptRequest> {
        let again = |(request, _): (ScriptRequest, Reply)| ScriptRequest {
            discards: request.discards.saturating_add(1),
            ..request
        };
        self.ran.into_iter().map(again).chain(self.left).collect()
    }
}

fn moves_elements(write: &Command) -> bool {
    matches!(write.bare(), Command::EditList { edit: ListEdit::Move { .. } | ListEdit::MoveMany { .. }, .. })
}

/// Whether the request can be skipped because its client has disconnected. A write still runs, as it does on
/// the usual path, unless it would deliver stream entries or an earlier request of its pipeline was skipped.
fn is_abandoned(request: &ScriptRequest) -> bool {
    request.sender.is_closed()
        && !matches!(&request.task, Pipelined::Write(command) if command.group_read().is_none())
}

/// Returns the outcome for each client of a group whose results were discarded.
fn failure(outcome: &Option<Answer>) -> Answer {
    match outcome {
        Some(Answer::Reply { reply: Reply::Error(Refusal::NotOwned(slot)), index }) => {
            Answer::Reply { reply: Reply::Error(Refusal::NotOwned(*slot)), index: *index }
        }
        Some(Answer::Reply { reply: Reply::Error(Refusal::Known(Cause::ReadOnly)), .. }) => {
            Answer::Reply { reply: Cause::ReadOnly.into(), index: 0 }
        }
        // Nil means that a key's version did not match, so nothing was written. A long script runs again instead of
        // failing, and from format level 9 the versions of a round match whenever the proposals before it commit.
        Some(Answer::Moved | Answer::Reply { reply: Reply::NilArray, .. }) => Answer::Moved,
        Some(Answer::Busy | Answer::Later(_) | Answer::Resume(_) | Answer::Returned(_)) => Answer::Busy,
        Some(Answer::OutOfSpace) => Answer::OutOfSpace,
        Some(Answer::TooLarge) => Answer::TooLarge,
        Some(Answer::Unknown | Answer::Reply { .. }) | None => Answer::Unknown,
    }
}
