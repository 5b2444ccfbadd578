//! The task that collects writes into batches and proposes each batch to Raft as one log entry. See ADR 0007.
//!
//! Commands that arrive while earlier batches are in flight accumulate and share the next entry. If no batch
//! is in flight, a command is proposed at once. The exception is when the previous batch has just replied to
//! other clients: they are likely to send their next command, so the batcher briefly waits for them
//! (`request/coalesce.rs`).

use crate::batch::arrange::{Arranger, Entry};
use crate::batch::draft::Draft;
use crate::batch::quotas::QuotaSchedule;
use crate::planted;
use crate::request::coalesce::{Stragglers, wait_for_next_commands};
use crate::request::limits::Limits;
use crate::request::{Answer, Submission};
use crate::scripts::round::{Placing, ScriptRounds};
use crate::state::Core;
use crate::state::holds::Held;
use crate::write::{admission, empty_polls, level_check};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::mpsc;
use weir_env::mark;
use weir_env::time::{Instant, sleep_until, timeout};
use weir_raft::{Group, Nonce, ProposeError};

/// A batch with this many commands is proposed without waiting for the batches in flight to commit.
const LARGE_BATCH_COMMANDS: usize = 256;
/// A batch with this many bytes is also proposed without waiting for the batches in flight.
const LARGE_BATCH_BYTES: usize = 64 << 10;
/// The most batches in flight on a fast network. Allowing more would only make each batch smaller.
const DEPTH_MAX: usize = 4;
/// How often the batcher yields before a costly round. That lets this thread send the previous entry, and receive a commit
/// and send its replies.
const TURNS_BEFORE_SCRIPTS: usize = 2;
/// If the round trip to a quorum takes at least this long, batches are proposed at regular intervals instead
/// of waiting for the previous commit.
const SLOW_LINK: Duration = Duration::from_millis(2);
/// How many batches are proposed per round trip on a slow link.
const BATCHES_PER_ROUND_TRIP: u32 = 16;
/// The shortest interval between two batches on a slow link.
const SPACING_MIN: Duration = Duration::from_millis(1);
/// How often that interval is recomputed from the measured round trip.
const SPACING_REFRESH: Duration = Duration::from_millis(100);
/// Compaction counts as stuck once successive batches have waited this long for it in vain.
const COMPACTION_STUCK: Duration = Duration::from_secs(60);
/// While sealing is behind, a batch has at most this many commands, which is less than the streams of one seal.
const COMMANDS_PER_SEAL: usize = 128;
/// Such a batch waits this long for the next seal.
const SEAL_WAIT: Duration = Duration::from_millis(50);

/// The task that proposes all of a replica's batches.
pub(crate) struct Batcher {
    pub(crate) core: Arc<Core>,
    pub(crate) group: Group,
    pub(crate) submissions: mpsc::UnboundedReceiver<Submission>,
    /// The commands of `storage/tiering/seal.rs`.
    pub(crate) seals: mpsc::UnboundedReceiver<Submission>,
    pub(crate) scripts: ScriptRounds,
    pub(crate) next_nonce: u64,
    pub(crate) limits: Limits,
    pub(crate) write_timeout: Duration,
    pub(crate) carried: Carried,
}

/// The state that the batcher keeps from one batch to the next.
#[derive(Default)]
pub(crate) struct Carried {
    /// The commands that were taken from the queue and have not been proposed yet.
    gathered: Vec<Submission>,
    /// The approximate size of `gathered` in the log.
    bytes: usize,
    /// The commands that were set aside because a long script is using their keys.
    held: Held,
    arranger: Arranger,
    quotas: QuotaSchedule,
    stragglers: Stragglers,
    /// Whether a batch is needed even without new commands, because blocked clients were woken, or quotas or the
    /// seen times of empty polls may be due to be logged.
    woken: bool,
    /// Whether some commands could not join the previous batch, and must wait until all batches in flight are
    /// applied.
    must_drain: bool,
    /// A script may run if its ticket is below this one, because all writes that were submitted before it
    /// have then been taken from the queue.
    horizon: u64,
    /// The cached result of [`Batcher::spacing`], and when it was computed.
    spacing: Option<(Option<Duration>, Instant)>,
    /// When the next batch may be proposed on a slow link. `None` on a fast network.
    next_due: Option<Instant>,
    /// How long batches have waited for disk space since the last one was admitted.
    space_wait: Duration,
}

/// When the gathered commands may be proposed.
#[derive(PartialEq)]
enum ProposeWhen {
    Now,
    At(Instant),
    AfterCommit,
}

impl Batcher {
    /// Gathers and proposes batches until the queue is closed, and then redirects the remaining commands.
    pub(crate) async fn run(mut self) {
        let proposing = self.core.proposals.pause_lock();
        while self.gather().await {
            if self.reply_to_empty_polls().await {
                continue;
            }
            self.take_seal().await;
            if !admission::try_admit(&self.core, &self.group, &self.carried.gathered) {
                self.await_space().await;
            } else if !self.carried.gathered.is_empty() {
                self.carried.space_wait = Duration::ZERO;
            }
            let _not_paused = proposing.lock().await;
            self.propose().await;
        }
        let Carried { mut gathered, mut held, .. } = self.carried;
        gathered.extend(std::iter::from_fn(|| held.next(&self.core.holds)));
        redirect(gathered.into_iter().chain(held.waiting));
        self.scripts.queue.close();
    }

    /// Takes commands from the queue until it is time to propose them. Returns `false` if the queue is
    /// closed.
    async fn gather(&mut self) -> bool {
        self.carried.bytes = self.carried.gathered.iter().map(Submission::weight).sum();
        // The number of commands that the next batch can expect: those that were already gathered when the
        // last proposal ended, plus one for each client that got a reply.
        let mut expected = self.core.proposals.take_reply_count();
        self.carried.woken = false;
        loop {
            let count = self.take_waiting();
            let when =
                if self.carried.woken || count > 0 { self.propose_when() } else { ProposeWhen::AfterCommit };
            let is_stalled = when == ProposeWhen::Now && self.core.proposals.in_flight().take_stall();
            if is_stalled && self.core.may_propose() {
                self.reject_queued();
                continue;
            }
            let due = match when {
                ProposeWhen::Now => break,
                ProposeWhen::At(due) => Some(due),
                ProposeWhen::AfterCommit => None,
            };
            let room = self.has_room();
            tokio::select! {
                biased;
                () = self.core.proposals.batcher_woken() => {
                    expected = count + self.core.proposals.take_reply_count();
                    self.carried.stragglers.ended(Instant::now());
                }
                () = self.core.signals.woken.notified() => self.carried.woken = true,
                next = self.submissions.recv(), if room => match next {
                    Some(next) => self.take(next),
                    None => return false,
                },
                () = self.scripts.queue.changed() => {}
                () = async { sleep_until(due.unwrap_or_else(Instant::now)).await }, if due.is_some() => {}
            }
        }
        wait_for_next_commands(expected, || {
            if self.core.proposals.workers.are_back() { usize::MAX } else { self.fill() }
        })
        .await;
        self.wait_for_stragglers(expected).await;
        if self.scripts.are_costly() {
            for _ in 0..TURNS_BEFORE_SCRIPTS {
                tokio::task::yield_now().await;
            }
            self.take_waiting();
        }
        self.core.proposals.workers.reset();
        true
    }

    /// Adds the next command that seals idle streams. Waiting for it slows writes down before they would get OOM.
    async fn take_seal(&mut self) {
        let mut seal = self.seals.try_recv().ok();
        let Carried { gathered, held, .. } = &self.carried;
        let is_seal = |one: &Submission| matches!(one.command.inner(), weir_stream::Command::Seal(_));
        // The next one is sent only after the previous one has been applied.
        if seal.is_none()
            && self.core.sealing.is_behind.load(Relaxed)
            && !gathered.iter().chain(&held.waiting).chain(held.freed()).any(is_seal)
        {
            seal = timeout!(SEAL_WAIT, self.seals.recv()).await.ok().flatten();
        }
        seal.into_iter().for_each(|seal| self.take(seal));
    }

    /// Waits for disk space for the gathered commands. After the write timeout, it rejects them and those behind them.
    ///
    /// If compaction is stuck, the commands that add no data keep waiting instead. The store eventually lets them use the
    /// headroom for snapshots, and a deletion may be the only way to recover.
    async fn await_space(&mut self) {
        let (core, group) = (self.core.clone(), self.group.clone());
        let limit = self.write_timeout + group.commit_allowance();
        if admission::admit(&core, &group, &mut self.carried.gathered, Some(Instant::now() + limit)).await {
            // A batch that was refused as a whole is no sign that compaction works.
            if !self.carried.gathered.is_empty() {
                self.carried.space_wait = Duration::ZERO;
            }
            return;
        }
        self.carried.space_wait += limit;
        let is_stuck = self.carried.space_wait >= COMPACTION_STUCK;
        let keeps_waiting =
            |write: &mut Submission| write.woken || (is_stuck && !write.command.cost().grows());
        let mut kept: Vec<Submission> = self.carried.gathered.extract_if(.., keeps_waiting).collect();
        {
            let mut admitted = pin!(admission::admit(&core, &group, &mut kept, None));
            loop {
                self.scripts.queue.refresh();
                self.reject_queued();
                if timeout!(limit, admitted.as_mut()).await.is_ok() {
                    break;
                }
            }
        }
        kept.append(&mut self.carried.gathered);
        self.carried.gathered = kept;
    }

    /// Rejects the commands and scripts that are queued behind a batch that has timed out. Otherwise they would wait
    /// for another write timeout for every few batches ahead of them. Woken clients keep their place.
    fn reject_queued(&mut self) {
        let Carried { gathered, held, .. } = &mut self.carried;
        let mut queued = std::mem::take(gathered);
        queued.extend(std::iter::from_fn(|| held.next(&self.core.holds)));
        queued.extend(std::iter::from_fn(|| self.submissions.try_recv().ok()));
        self.carried.bytes = 0;
        for submission in queued {
            if submission.woken || admission::bootstraps(&submission.command) {
                self.carried.bytes += submission.weight();
                self.carried.gathered.push(submission);
            } else if let Some(sender) = submission.sender {
                self.core.metrics.busy.inc();
                mark!("write is not admitted in time");
                sender.send(Answer::Busy);
            }
        }
        while self.scripts.queue.ready() > 0 {
            for request in self.scripts.queue.take_round(u64::MAX, usize::MAX).into_requests() {
                if request.must_return() {
                    request.give_back();
                } else {
                    self.core.metrics.busy.inc();
                    request.fail(Answer::Busy);
                }
            }
        }
    }

    /// If all gathered commands are empty polls, replies to them after a quorum round, without a log entry.
    ///
    /// Returns `false` as soon as a log entry is needed. The polls then join that entry, so that they neither
    /// delay a write nor are overtaken by one.
    async fn reply_to_empty_polls(&mut self) -> bool {
        if self.carried.woken
            || self.scripts.queue.ready() > 0
            || !empty_polls::all_empty(&self.core, &self.carried.gathered)
            || !self.core.serving()
        {
            return false;
        }
        let count = self.carried.gathered.len();
        self.confirm_leadership().await && empty_polls::reply(&self.core, &mut self.carried.gathered, count)
    }

    /// Runs a quorum round for the gathered empty polls, and keeps taking commands in the meantime. Returns `false` if
    /// the round fails, if apply has not reached its read index, or if anything other than an empty poll arrives.
    async fn confirm_leadership(&mut self) -> bool {
        if planted::skips_poll_confirmation() {
            return true;
        }
        let group = self.group.clone();
        let mut round = pin!(group.read_index());
        loop {
            let room = self.has_room();
            tokio::select! {
                biased;
                index = &mut round => return index.is_ok_and(|index| index <= self.core.applied.index()),
                () = self.core.signals.woken.notified() => return false,
                () = self.scripts.queue.changed() => {}
                Some(next) = self.submissions.recv(), if room => {
                    let is_empty = empty_polls::all_empty(&self.core, std::slice::from_ref(&next));
                    self.take(next);
                    if is_empty {
                        continue;
                    }
                }
            }
            self.take_waiting();
            return false;
        }
    }

    /// Calls [`Batcher::take_waiting`], but returns `usize::MAX` if the batch is full or has costly scripts,
    /// so that callers stop waiting for more commands.
    fn fill(&mut self) -> usize {
        let count = self.take_waiting();
        if self.has_room() && !self.scripts.are_costly() { count } else { usize::MAX }
    }

    /// Takes the queued commands, and returns whether there is no reason to wait for more.
    fn is_complete(&mut self, expected: usize) -> bool {
        self.fill() >= expected
            || self.carried.bytes >= LARGE_BATCH_BYTES
            || self.core.proposals.workers.are_back()
    }

    /// Waits briefly for the clients of the previous batch to send their next commands, unless the batch is
    /// already large.
    ///
    /// If some of those clients are workers (consumers that read or acknowledge entries), the wait ends when
    /// the last worker is back. The others are often producers, which send on their own schedule.
    async fn wait_for_stragglers(&mut self, expected: usize) {
        let (expected, is_slow_link) = (expected.min(LARGE_BATCH_COMMANDS), self.carried.next_due.is_some());
        let for_workers = self.core.proposals.workers.got_replies();
        if self.is_complete(expected) || is_slow_link || self.carried.woken && !for_workers {
            return;
        }
        let Some(deadline) = self.carried.stragglers.deadline(expected, for_workers, Instant::now()) else {
            return;
        };
        let mut timer = pin!(sleep_until(deadline));
        while !self.is_complete(expected) {
            tokio::select! {
                biased;
                () = self.core.proposals.workers.all_back.notified() => {}
                () = &mut timer => break,
                () = self.core.signals.woken.notified(), if !for_workers => return self.carried.woken = true,
                next = self.submissions.recv() => match next {
                    Some(next) => self.take(next),
                    None => return,
                },
                () = self.scripts.queue.changed() => {}
            }
        }
        self.carried.stragglers.waited(self.core.proposals.workers.are_back() || Instant::now() < deadline);
    }

    /// Takes queued commands without waiting, and returns the number of gathered commands and ready scripts.
    ///
    /// It takes scripts first, so that every write that was submitted before one of them is already in the
    /// queue.
    fn take_waiting(&mut self) -> usize {
        self.scripts.queue.refresh();
        self.carried.held.refresh(&self.core.holds);
        let mut horizon = self.carried.gathered.last().map_or(0, |last| last.ticket);
        while self.has_room() {
            let Some(next) =
                self.carried.held.next(&self.core.holds).or_else(|| self.submissions.try_recv().ok())
            else {
                horizon = u64::MAX;
                break;
            };
            horizon = horizon.max(next.ticket);
            self.take(next);
        }
        self.carried.horizon = horizon;
        self.carried.gathered.len() + self.scripts.queue.ready()
    }

    /// Adds a command to the batch, or sets it aside if it must wait for a long script.
    fn take(&mut self, submission: Submission) {
        if self.carried.held.stops(&self.core.holds, &submission) {
            return self.carried.held.push(submission);
        }
        self.carried.bytes += submission.weight();
        self.carried.gathered.push(submission);
    }

    fn has_room(&self) -> bool {
        let count = self.carried.gathered.len();
        count < self.limits.batch_commands_max
            && self.carried.bytes < self.limits.batch_bytes_max
            && (count < COMMANDS_PER_SEAL || !self.core.sealing.is_behind.load(Relaxed))
    }

    /// Decides when the gathered commands are proposed.
    ///
    /// If no batch is in flight, that is now. Otherwise they wait for a commit, unless they already form a
    /// large batch or the link is slow. A replica that may not propose does not wait either, so that it
    /// redirects them promptly.
    fn propose_when(&self) -> ProposeWhen {
        let (Carried { gathered, bytes, must_drain, next_due, .. }, limits) = (&self.carried, &self.limits);
        let (in_flight, bytes_in_flight) = {
            let proposals = self.core.proposals.in_flight();
            (proposals.len(), proposals.bytes())
        };
        if in_flight == 0 || !self.core.may_propose() {
            return ProposeWhen::Now;
        }
        let scripts = self.scripts.queue.ready();
        // Scripts must first replay the batches in flight on a clone of the state, so allow fewer bytes in
        // flight while scripts are ready.
        let bytes_max = limits.batch_bytes_max.saturating_mul(if scripts > 0 { 1 } else { DEPTH_MAX });
        let is_large = gathered.len() + scripts >= LARGE_BATCH_COMMANDS.min(limits.batch_commands_max)
            || *bytes >= LARGE_BATCH_BYTES
            || self.scripts.are_costly();
        match *next_due {
            _ if *must_drain || in_flight >= limits.batches_in_flight_max => ProposeWhen::AfterCommit,
            _ if is_large && in_flight < DEPTH_MAX && (scripts == 0 || bytes_in_flight < bytes_max) => {
                ProposeWhen::Now
            }
            Some(due) if bytes_in_flight < bytes_max && due <= Instant::now() => ProposeWhen::Now,
            Some(due) if bytes_in_flight < bytes_max => ProposeWhen::At(due),
            _ => ProposeWhen::AfterCommit,
        }
    }

    /// Builds one log entry from the gathered commands and the ready scripts, and proposes it. A replica that
    /// may not propose redirects the commands instead.
    ///
    /// Commands that must wait for the batches in flight, for example so as not to overtake a blocked client,
    /// stay in `gathered`.
    async fn propose(&mut self) {
        let (core, term) = (&self.core, self.core.status.term());
        let Carried { gathered, held, arranger, quotas, must_drain, horizon, .. } = &mut self.carried;
        *must_drain = false;
        if !core.may_propose() {
            let woken = core.lock().waiters.take_ready();
            redirect(woken.into_iter().chain(gathered.drain(..)));
            return self.scripts.on_follower().await;
        }
        // A replica that has regained its quorum since `propose_when` has not waited for a commit.
        if core.proposals.in_flight().len() >= self.limits.batches_in_flight_max {
            // The blocked clients that were woken for this batch need the next one.
            return core.signals.woken.notify_one();
        }
        let (nonce, bytes_max) = (Nonce(self.next_nonce), self.limits.batch_bytes_max.saturating_mul(2));
        let mut draft = Draft::new(core, nonce, term, bytes_max);
        // The seen times of empty polls must be logged before any later command. They therefore join a batch
        // with commands even if disk space is short, and need a reservation only for an entry of their own.
        let has_commands = !gathered.is_empty() || self.scripts.queue.ready() > 0;
        let seen =
            core.lock().seen.propose(nonce, |bytes| has_commands || self.group.try_reserve(bytes as u64));
        seen.into_iter().for_each(|command| draft.push_internal(command));
        for command in quotas.due_commands(core, nonce) {
            if has_commands || self.group.try_reserve(command.cost().weight as u64) {
                draft.push_internal(command);
            }
        }
        let entry = Entry { nonce, room: bytes_max, is_start: true, held };
        draft.extend(core, arranger.arrange(core, gathered, entry));
        if self.scripts.queue.ready() > 0 && !core.serving() {
            self.scripts.on_follower().await;
        } else if self.scripts.queue.ready() > 0 && !gathered.first().is_some_and(|rider| rider.woken) {
            // A script must not run ahead of an earlier write that did not get into this entry.
            let unplaced =
                gathered.iter().chain(held.freed()).filter(|one| one.ticket > 0 && one.park.is_none());
            let horizon = unplaced.map(|one| one.ticket).fold(*horizon, u64::min);
            let may_split =
                core.proposals.in_flight().len() + 1 < DEPTH_MAX.min(self.limits.batches_in_flight_max);
            *must_drain = !self
                .scripts
                .on_leader(horizon, may_split, Placing { draft: &mut draft, arranger, held, gathered })
                .await;
        }
        *must_drain |= !gathered.is_empty();
        let Some((proposal, payload)) = draft.finish(core, self.write_timeout) else { return };
        self.next_nonce += 1;
        let started = proposal.started;
        self.carried.stragglers.proposed(started);
        // Register the proposal first, because Raft may apply it before `propose_in` returns.
        core.proposals.in_flight().insert(nonce, proposal);
        if !level_check::allows(|| core.node.level(), &payload).await {
            core.proposals.in_flight().fail(nonce, || Answer::Busy);
        } else if let Err(refused) = self.group.propose_in(Some(term), nonce, payload).await {
            let answer: fn() -> Answer = match refused {
                ProposeError::TooLarge { .. } => || Answer::TooLarge,
                ProposeError::NotLeader { .. } | ProposeError::Stopped => || Answer::Moved,
            };
            core.proposals.in_flight().fail(nonce, answer);
        }
        self.carried.next_due = self.spacing(started).map(|spacing| started + spacing);
    }

    /// Returns the interval between batches on a slow link, or `None` on a fast network.
    fn spacing(&mut self, now: Instant) -> Option<Duration> {
        self.carried.spacing.take_if(|(_, since)| now >= *since + SPACING_REFRESH);
        let measure = || {
            let round_trip = Some(self.group.quorum_round_trip()).filter(|trip| *trip >= SLOW_LINK);
            (round_trip.map(|trip| SPACING_MIN.max(trip / BATCHES_PER_ROUND_TRIP)), now)
        };
        self.carried.spacing.get_or_insert_with(measure).0
    }
}

fn redirect(submissions: impl Iterator<Item = Submission>) {
    submissions.filter_map(|one| one.sender).for_each(|sender| sender.send(Answer::Moved));
}
