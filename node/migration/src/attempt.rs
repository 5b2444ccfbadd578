//! One attempt of a migration: copy the slots, catch up with their writes, and hand them over.

use crate::error::Error;
use crate::link::{Link, commit, reply};
use crate::planted;
use crate::progress::{Phase, Progress};
use parking_lot::Mutex;
use std::time::Duration;
use weir_cluster::map::migration::Migration;
use weir_cluster::topology::Topology;
use weir_env::in_place;
use weir_env::thresholds::shrunk;
use weir_env::time::{Instant, sleep, timeout_at};
use weir_shard::{GateControl, ShardHandle};
use weir_stream::transfer::{Attempt, Decision, Fragment, Handover, Slice, SlotSet, StandbyStep, Transfer};
use weir_stream::{Machine, Reply, Rules};

/// The maximum weight of one log entry. It is bounded because the destination's clients wait while the entry is
/// applied.
const CHUNK_WEIGHT: usize = 1 << 20;
/// Each call carries one more chunk for each multiple of this in the round-trip time, up to the maximum.
const ROUND_TRIP_PER_CHUNK: Duration = Duration::from_millis(10);
const CALL_CHUNKS_MAX: usize = 16;
/// With a rate limit, a chunk takes about this fraction of a second.
const CHUNKS_PER_SECOND: u64 = 10;
/// A call that takes this long, and twice as long as the fastest, indicates a congested disk or link. The initial copy
/// then yields to client writes for as long as the call took, up to the maximum.
const CONGESTED: Duration = Duration::from_millis(25);
const YIELD_MAX: Duration = Duration::from_millis(500);
/// After this many rounds of catching up, the slots are handed over however much is left.
const ROUNDS_MAX: u32 = 16;
/// If catching up does not converge, writes to the slots are alternately paused and briefly allowed. The pause doubles
/// between these bounds.
const THROTTLE_MIN: Duration = Duration::from_millis(20);
const THROTTLE_MAX: Duration = Duration::from_millis(320);
const THROTTLE_OPEN: Duration = Duration::from_millis(2);
/// How long new commands wait for those in flight. The wait doubles whenever it was too short.
const DRAIN_MIN: Duration = Duration::from_millis(50);
const DRAIN_MAX: Duration = Duration::from_secs(1);
/// After each wait that was too short, the slots are served for this long.
const DRAIN_OPEN: Duration = Duration::from_millis(50);
/// This many waits together outlast a script that runs into the default time limit.
const DRAIN_FAILURES_MAX: u32 = 9;
/// After the last wait, the handover goes ahead regardless. That can reorder a pipeline, so the wait is long.
const DRAIN_LAST: Duration = Duration::from_secs(7);
const DRAIN_POLL: Duration = Duration::from_millis(1);
/// The longest pause before a handover, except for the last wait for commands in flight.
pub const PAUSE_MAX: Duration = THROTTLE_MAX.saturating_add(DRAIN_MAX);
/// A step is resent for this long while the destination has no leader, before the attempt fails.
const RESEND_MAX: Duration = Duration::from_secs(30);
/// Memory can be short for a moment, until idle streams are sealed or a follower has reported a deletion.
const RESEND_OUT_OF_MEMORY_MAX: Duration = Duration::from_secs(2);
const RESEND_PAUSE: Duration = Duration::from_millis(50);

/// The running migration, on the leader of its source.
pub(crate) struct Run<'a> {
    pub(crate) migration: &'a Migration,
    pub(crate) source: &'a ShardHandle,
    pub(crate) topology: &'a Topology,
    pub(crate) link: &'a dyn Link,
    pub(crate) progress: &'a Mutex<Option<Progress>>,
    pub(crate) gate: GateControl,
    /// Since when the slots have been paused for a handover.
    pub(crate) paused: Option<Instant>,
}

/// How fast chunks are sent.
#[derive(Clone, Copy)]
enum Pace {
    /// Yields under congestion, and keeps to this many bytes per second unless that is 0.
    Background(u64),
    /// As fast as possible, so that catching up converges.
    Full,
}

impl Pace {
    /// The time from the start of a call until the next one.
    fn interval(self, bytes: usize, took: Duration, fastest: Duration) -> Duration {
        let Pace::Background(rate) = self else { return took };
        let congested = took > CONGESTED.max(fastest * 2);
        let limited = if rate > 0 { Duration::from_secs_f64(bytes as f64 / rate as f64) } else { took };
        limited.max(if congested { took + took.min(YIELD_MAX) } else { took })
    }
}

/// The state that the destination has staged so far.
struct Staged {
    attempt: Attempt,
    /// The sequence number of the next chunk.
    next: u64,
    keys: Pinned,
    /// The destination has these rules or newer ones.
    rules: Rules,
}

/// A slice that is freed in the background when dropped. It may be the last owner of deleted data, which takes long to
/// free.
struct Pinned(Slice, ShardHandle);

impl Drop for Pinned {
    fn drop(&mut self) {
        self.1.free(std::mem::take(&mut self.0).discard());
    }
}

impl Run<'_> {
    /// Whether the migration is still running, and this node still drives it.
    pub(crate) fn is_current(&self) -> bool {
        self.source.serving()
            && self.topology.map().migration().is_some_and(|now| now.id == self.migration.id)
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.topology.map().migration().is_some_and(|now| now.id == self.migration.id && now.cancelled)
    }

    pub(crate) fn pause(&mut self) {
        self.gate.close();
        self.paused.get_or_insert_with(Instant::now);
    }

    pub(crate) fn resume(&mut self) {
        self.gate.open();
        self.paused = None;
    }

    pub(crate) fn report(&self, update: impl FnOnce(&mut Progress)) {
        self.progress.lock().as_mut().map(update);
    }

    /// Submits steps to the destination, of which the last asks for its decision.
    pub(crate) async fn decide(&self, steps: Vec<Transfer>) -> Result<Decision, Error> {
        let to = self.migration.to;
        let mut answers = self.link.submit(to, steps).await;
        let last = reply(to, answers.pop().ok_or(Error::NoReply)?)?;
        let decision = Decision::from_reply(&last).ok_or(Error::MalformedDecision)?;
        if matches!(decision, Decision::Aborted) {
            // An earlier step's error is the cause.
            answers.into_iter().try_for_each(|answer| reply(to, answer).map(drop))?;
        }
        Ok(decision)
    }

    /// Runs an attempt. Unless it ends with an activation, the slots may be left frozen.
    pub(crate) async fn attempt(&mut self) -> Result<Decision, Error> {
        let offer = Transfer::Offer { migration: self.migration.id, ranges: self.migration.ranges.clone() };
        let Reply::Int(number) = commit(self.source, offer).await? else {
            return Err(Error::MalformedOffer);
        };
        let attempt = Attempt { source: self.source.id().0, number: number.unsigned_abs() };
        let mut staged =
            Staged { attempt, next: 0, keys: self.pin(Slice::default()), rules: Rules::Original };
        // Nothing is frozen before the destination is known to work.
        self.stage(attempt, &mut staged.next, vec![Vec::new()]).await?;
        // Sending the rules now saves a round trip during the handover, unless the source switches its rules in the
        // meantime.
        staged.rules = self.pass_rules_on().await?;

        let keys = self.served();
        let (started_ms, total_bytes) = (self.source.now_ms(), keys.0.stats().data_bytes());
        self.report(|progress| {
            let Progress { migration, retries, .. } = *progress;
            let phase = Phase::Copying;
            *progress =
                Progress { migration, phase, started_ms, total_bytes, retries, ..Progress::default() };
        });
        self.send(&mut staged, keys, Pace::Background(self.migration.rate)).await?;
        self.report(|progress| progress.phase = Phase::CatchingUp);
        wait_until(DRAIN_LAST, || !self.gate.has_earlier_scripts()).await;
        self.catch_up(&mut staged).await?;
        self.report(|progress| progress.phase = Phase::HandingOver);
        self.hand_over(staged).await
    }

    /// Sends changes until few are left. Returns with the slots paused.
    async fn catch_up(&mut self, staged: &mut Staged) -> Result<(), Error> {
        let (mut before, mut throttle, mut failed_drains) = (usize::MAX, Duration::ZERO, 0);
        for round in 1..=ROUNDS_MAX {
            let weight = tokio::select! {
                biased;
                weight = self.send(staged, self.served(), Pace::Full) => weight?,
                never = self.throttle(throttle) => match never {},
            };
            if weight <= shrunk(CHUNK_WEIGHT) || round == ROUNDS_MAX {
                self.pause();
                let last = round == ROUNDS_MAX || failed_drains == DRAIN_FAILURES_MAX;
                let patience =
                    if last { DRAIN_LAST } else { DRAIN_MAX.min(DRAIN_MIN * (1 << failed_drains)) };
                if wait_until(patience, || self.gate.is_drained()).await || last {
                    break;
                }
                failed_drains += 1;
                self.resume();
                sleep(DRAIN_OPEN).await;
            } else {
                if weight > before / 4 * 3 {
                    throttle = (throttle * 2).clamp(THROTTLE_MIN, THROTTLE_MAX);
                }
                self.resume();
            }
            before = weight;
        }
        Ok(())
    }

    async fn throttle(&self, pause: Duration) -> std::convert::Infallible {
        while !pause.is_zero() {
            sleep(THROTTLE_OPEN).await;
            self.gate.close();
            sleep(pause).await;
            self.gate.open();
        }
        std::future::pending().await
    }

    async fn hand_over(&mut self, mut staged: Staged) -> Result<Decision, Error> {
        let attempt = staged.attempt;
        self.check_wanted()?;
        let (keys, handover) = self.freeze(attempt).await?;
        let keys = self.pin(keys);
        let mut chunks = keys.0.changes_since(&staged.keys.0, shrunk(CHUNK_WEIGHT)).peekable();
        if self.source.machine(Machine::rules) > staged.rules {
            self.pass_rules_on().await?;
        }
        self.pass_role_on().await?;
        let mut steps = Vec::new();
        while let Some(fragments) = in_place(|| chunks.next()).transpose()? {
            if in_place(|| chunks.peek().is_some()) {
                self.stage(attempt, &mut staged.next, vec![fragments]).await?;
            } else {
                // The last chunk shares its round trip with the activation.
                steps.push(Transfer::Stage { attempt, sequence: staged.next, fragments });
                staged.next += 1;
            }
        }
        steps.push(Transfer::Activate { attempt, sequence: staged.next, handover });
        self.decide(steps).await
    }

    /// Commits the freeze in the source. Returns the final keys of the slots, and the state that moves with them.
    async fn freeze(&self, attempt: Attempt) -> Result<(Slice, Handover), Error> {
        if planted::skips_freeze() {
            let keys = self.served().0.clone();
            let handover = self.source.machine(|machine| machine.handover_of(&self.migration.ranges, &keys));
            return Ok((keys, handover));
        }
        commit(self.source, Transfer::Freeze { attempt: attempt.number }).await?;
        let frozen = |machine: &Machine| {
            machine.offered().filter(|offered| offered.attempt == attempt.number)?;
            Some((machine.frozen()?.1, machine.handover()?))
        };
        self.source.machine(frozen).ok_or(Error::Superseded)
    }

    /// Sends the source's rules to the destination, and returns them.
    ///
    /// The slots must not return to older rules by moving to a shard whose leader has yet to learn of a finalize. The
    /// rules of level 7 are not sent here: they travel with the fragments that depend on them.
    async fn pass_rules_on(&self) -> Result<Rules, Error> {
        let rules = self.source.machine(Machine::rules);
        if rules > Rules::Corrected {
            self.resend_until_applied(vec![Transfer::InheritRules(rules)]).await?;
        }
        Ok(rules)
    }

    /// Sends the source's standby role to the destination, with the standby history of the slots.
    ///
    /// The slots must not become writable by moving from a read-only shard to one that has not logged that role yet.
    async fn pass_role_on(&self) -> Result<(), Error> {
        let (source, ranges) = (self.source.machine(Machine::clone), &self.migration.ranges);
        let role = source.role();
        let moving = |(range, arrival): &(_, _)| {
            let slots = SlotSet::new(vec![*range]).intersection(&SlotSet::new(ranges.clone()));
            Vec::from_iter(slots.ranges().iter().map(|range| (*range, *arrival)))
        };
        let arrivals = source.arrivals().iter().flat_map(moving).collect();
        // A primary that has always been writable has logged no role, but it has a history.
        let inherit = (role.epoch > 0).then_some(StandbyStep::Inherit { role, arrivals });
        let history = source.history_of(ranges).map(StandbyStep::from);
        drop(source);
        // The history comes first: it is refused if the destination is not ready for the role.
        for step in history.into_iter().chain(inherit) {
            let answer = self.link.submit(self.migration.to, vec![Transfer::Standby(step)]).await.pop();
            reply(self.migration.to, answer.ok_or(Error::NoReply)?)?;
        }
        Ok(())
    }

    /// Sends the differences between the staged keys and `keys`. Returns the weight that was sent.
    async fn send(&self, staged: &mut Staged, keys: Pinned, pace: Pace) -> Result<usize, Error> {
        let rate = if let Pace::Background(rate) = pace { rate } else { 0 };
        let (chunk_weight, per_call) = match usize::try_from(rate.div_ceil(CHUNKS_PER_SECOND)) {
            Ok(limit @ 1..) if limit < shrunk(CHUNK_WEIGHT) => (limit, 1),
            _ => {
                let trips = self.link.round_trip(self.migration.to).div_duration_f32(ROUND_TRIP_PER_CHUNK);
                (shrunk(CHUNK_WEIGHT), (1 + trips as usize).min(CALL_CHUNKS_MAX))
            }
        };
        let mut chunks = keys.0.changes_since(&staged.keys.0, chunk_weight);
        let mut take = || in_place(|| chunks.by_ref().take(per_call).collect::<Result<Vec<_>, _>>());
        let (mut call, mut weight, mut fastest) = (take()?, 0, Duration::MAX);
        while !call.is_empty() {
            let bytes: usize = call.iter().flatten().map(Fragment::bytes).sum();
            weight += call.iter().flatten().map(Fragment::weight).sum::<usize>();
            let began = Instant::now();
            let (sent, next) =
                tokio::join!(biased; self.stage(staged.attempt, &mut staged.next, call), async { take() });
            sent?;
            call = next?;
            self.report(|progress| progress.sent_bytes += bytes as u64);
            let took = began.elapsed();
            fastest = fastest.min(took);
            let due = began + pace.interval(bytes, took, fastest);
            if due > began + took {
                let mut changed = self.topology.changed();
                let _ = timeout_at!(due, changed.wait_for(|_| self.check_wanted().is_err())).await;
            }
        }
        drop(chunks);
        staged.keys = keys;
        Ok(weight)
    }

    /// Stages chunks from sequence number `next` on.
    async fn stage(&self, attempt: Attempt, next: &mut u64, chunks: Vec<Vec<Fragment>>) -> Result<(), Error> {
        let step = |(sequence, fragments)| Transfer::Stage { attempt, sequence, fragments };
        let steps: Vec<_> = (*next..).zip(chunks).map(step).collect();
        let count = steps.len() as u64;
        self.resend_until_applied(steps).await?;
        *next += count;
        Ok(())
    }

    /// Submits steps that are safe to repeat, through changes of the destination's leader.
    async fn resend_until_applied(&self, steps: Vec<Transfer>) -> Result<(), Error> {
        let (to, began) = (self.migration.to, Instant::now());
        let may_resend = |failure: &Error| match failure {
            Error::OutOfMemory(_) => self.paused.is_none() && began.elapsed() < RESEND_OUT_OF_MEMORY_MAX,
            _ => failure.is_transient() && began.elapsed() < RESEND_MAX,
        };
        loop {
            self.check_wanted()?;
            let answers = self.link.submit(to, steps.clone()).await;
            match answers.into_iter().try_for_each(|answer| reply(to, answer).map(drop)) {
                Ok(()) => break,
                Err(failure) if may_resend(&failure) => {
                    self.report(|progress| progress.last_error = Some(failure.to_string()));
                    sleep(RESEND_PAUSE).await;
                }
                Err(failure) => return Err(failure),
            }
        }
        self.report(|progress| progress.last_error = None);
        Ok(())
    }

    fn check_wanted(&self) -> Result<(), Error> {
        if self.is_current() && !self.is_cancelled() { Ok(()) } else { Err(Error::Stopped) }
    }

    /// The slots as the source serves them now.
    fn served(&self) -> Pinned {
        let machine = self.source.machine(Machine::clone);
        self.pin(machine.slice(&SlotSet::new(self.migration.ranges.clone())))
    }

    fn pin(&self, keys: Slice) -> Pinned {
        Pinned(keys, self.source.clone())
    }
}

/// Returns whether `is_done` held within `limit`.
async fn wait_until(limit: Duration, is_done: impl Fn() -> bool) -> bool {
    let done = async {
        while !is_done() {
            sleep(DRAIN_POLL).await;
        }
    };
    timeout_at!(Instant::now() + limit, done).await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_initial_copy_yields_and_only_under_congestion() {
        let ms = Duration::from_millis;
        for (pace, took, fastest, interval) in [
            (Pace::Background(0), 20, 5, 20),
            (Pace::Background(0), 60, 5, 120),
            (Pace::Background(0), 2000, 5, 2500),
            // A link that is always slow is not congested.
            (Pace::Background(0), 150, 100, 150),
            (Pace::Background(4000), 60, 5, 250),
            (Pace::Full, 60, 5, 60),
        ] {
            assert_eq!(pace.interval(1000, ms(took), ms(fastest)), ms(interval), "{took} ms");
        }
    }
}
