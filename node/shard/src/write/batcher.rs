//! Gathers commands into batches, stamps them, and hands them to consensus. See ADR 0007.
//!
//! Whatever arrived while earlier batches were in flight goes out as one log entry. With nothing in flight a command
//! leaves at once, unless the previous batch has just answered others that are likely to send their next (`coalesce.rs`).

use crate::batch::arrange::{Arranger, Entry};
use crate::batch::draft::Draft;
use crate::planted;
use crate::request::coalesce::{Stragglers, wait_for_next_commands};
use crate::request::limits::Limits;
use crate::request::{Answer, Submission};
use crate::scripts::round::{Placing, ScriptRounds};
use crate::state::Core;
use crate::state::holds::Held;
use crate::write::{empty_polls, level_check};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use weir_env::time::{Instant, sleep_until};
use weir_raft::{Group, Nonce, ProposeError};

/// So many commands are worth a log entry of their own while another is in flight.
const LARGE_BATCH_COMMANDS: usize = 256;
/// So many bytes are.
const LARGE_BATCH_BYTES: usize = 64 << 10;
/// On a fast network, more batches in flight than this only make them smaller.
const DEPTH_MAX: usize = 4;
/// From this round trip on, a batch does not wait for those in flight.
const SLOW_LINK: Duration = Duration::from_millis(2);
/// Batches per round trip on such a link.
const BATCHES_PER_ROUND_TRIP: u32 = 16;
const SPACING_MIN: Duration = Duration::from_millis(1);
/// How often the round trip is looked up.
const SPACING_REFRESH: Duration = Duration::from_millis(100);

pub(crate) struct Batcher {
    pub(crate) core: Arc<Core>,
    pub(crate) group: Group,
    pub(crate) submissions: mpsc::UnboundedReceiver<Submission>,
    pub(crate) scripts: ScriptRounds,
    pub(crate) next_nonce: u64,
    pub(crate) limits: Limits,
    pub(crate) write_timeout: Duration,
    pub(crate) carried: Carried,
}

/// What the batcher carries from one batch to the next.
#[derive(Default)]
pub(crate) struct Carried {
    gathered: Vec<Submission>,
    /// The weight of `gathered`.
    bytes: usize,
    held: Held,
    arranger: Arranger,
    stragglers: Stragglers,
    /// The state has something to propose: woken clients, or seen times.
    woken: bool,
    /// What is left of the previous batch waits for everything in flight.
    must_drain: bool,
    /// The writes that were submitted before a script with a lower ticket have all been taken.
    horizon: u64,
    /// The time between batches on a slow link, and when it was determined.
    spacing: Option<(Option<Duration>, Instant)>,
    /// When the next batch may leave on a slow link.
    next_due: Option<Instant>,
}

/// When the gathered commands may leave.
#[derive(PartialEq)]
enum ProposeWhen {
    Now,
    At(Instant),
    AfterCommit,
}

impl Batcher {
    /// Runs until the queue is closed.
    pub(crate) async fn run(mut self) {
        let proposing = self.core.proposals.pause_lock();
        while self.gather().await {
            if self.reply_to_empty_polls().await {
                continue;
            }
            crate::write::admission::admit(&self.core, &self.group, &mut self.carried.gathered).await;
            let _not_paused = proposing.lock().await;
            self.propose().await;
        }
        let Carried { mut gathered, mut held, .. } = self.carried;
        gathered.extend(std::iter::from_fn(|| held.next(&self.core.holds)));
        redirect(gathered.into_iter().chain(held.waiting));
        self.scripts.queue.close();
    }

    /// Takes commands until they may leave as one batch. `false` when the queue is closed.
    async fn gather(&mut self) -> bool {
        self.carried.bytes = self.carried.gathered.iter().map(Submission::weight).sum();
        // Commands in hand and clients just answered, when a proposal ended.
        let mut expected = self.core.proposals.take_reply_count();
        self.carried.woken = false;
        loop {
            let count = self.take_waiting();
            let when =
                if self.carried.woken || count > 0 { self.propose_when() } else { ProposeWhen::AfterCommit };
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
        self.core.proposals.workers.reset();
        true
    }

    /// Replies to a batch of empty polls after a quorum round. Returns `false` as soon as a log entry is needed: the
    /// polls then join it, so they neither delay a write nor are overtaken by one.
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

    /// As [`Batcher::take_waiting`], but a full batch counts as any number of commands.
    fn fill(&mut self) -> usize {
        let count = self.take_waiting();
        if self.has_room() { count } else { usize::MAX }
    }

    fn is_complete(&mut self, expected: usize) -> bool {
        self.fill() >= expected
            || self.carried.bytes >= LARGE_BATCH_BYTES
            || self.core.proposals.workers.are_back()
    }

    /// Waits for the other clients of the previous batch, while the batch is too small to be worth its log entry. If
    /// some were workers, the wait ends with the last of them: their producers often send on their own schedule.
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

    /// Takes what is there, and returns the number of commands in hand. Scripts come first, so that the writes that
    /// preceded them are taken too.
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

    fn take(&mut self, submission: Submission) {
        if self.core.holds.stops(&submission.command) {
            return self.carried.held.waiting.push(submission);
        }
        self.carried.bytes += submission.weight();
        self.carried.gathered.push(submission);
    }

    fn has_room(&self) -> bool {
        self.carried.gathered.len() < self.limits.batch_commands_max
            && self.carried.bytes < self.limits.batch_bytes_max
    }

    /// A lone command leaves at once. With a batch in flight others gather, and leave early only when they make a
    /// batch worth its log entry or the link is slow; without leadership they leave to be refused.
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
        // Scripts replay what is in flight.
        let bytes_max = limits.batch_bytes_max.saturating_mul(if scripts > 0 { 1 } else { DEPTH_MAX });
        let is_large = gathered.len() + scripts >= LARGE_BATCH_COMMANDS.min(limits.batch_commands_max)
            || *bytes >= LARGE_BATCH_BYTES;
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

    /// Leaves in `gathered` the commands that must not overtake a blocked client.
    async fn propose(&mut self) {
        let (core, term) = (&self.core, self.core.status.term());
        let Carried { gathered, held, arranger, must_drain, horizon, .. } = &mut self.carried;
        *must_drain = false;
        if !core.may_propose() {
            let woken = core.lock().waiters.take_ready();
            redirect(woken.into_iter().chain(gathered.drain(..)));
            return self.scripts.on_follower().await;
        }
        let (nonce, bytes_max) = (Nonce(self.next_nonce), self.limits.batch_bytes_max.saturating_mul(2));
        let mut draft = Draft::new(core, nonce, term, bytes_max);
        // No command may overtake the seen times, even when disk space is short.
        let has_commands = !gathered.is_empty() || self.scripts.queue.ready() > 0;
        let seen =
            core.lock().seen.propose(nonce, |bytes| has_commands || self.group.try_reserve(bytes as u64));
        seen.into_iter().for_each(|command| draft.push_internal(command));
        let entry = Entry { nonce, room: bytes_max, is_start: true, held };
        draft.extend(core, arranger.arrange(core, gathered, entry));
        if self.scripts.queue.ready() > 0 && !core.serving() {
            self.scripts.on_follower().await;
        } else if self.scripts.queue.ready() > 0 && !gathered.first().is_some_and(|rider| rider.woken) {
            let unplaced =
                gathered.iter().chain(held.freed()).filter(|one| one.ticket > 0 && one.park.is_none());
            let horizon = unplaced.map(|one| one.ticket).fold(*horizon, u64::min);
            *must_drain = !self
                .scripts
                .on_leader(horizon, Placing { draft: &mut draft, arranger, held, gathered })
                .await;
        }
        *must_drain |= !gathered.is_empty();
        let Some((proposal, payload)) = draft.finish(core, self.write_timeout) else { return };
        self.next_nonce += 1;
        let started = proposal.started;
        self.carried.stragglers.proposed(started);
        // Known before it can be applied.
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

    /// The time between batches. `None` on a fast network.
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
