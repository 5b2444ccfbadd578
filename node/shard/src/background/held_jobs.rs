//! The leader's task that releases the held jobs whose fields apply cannot read. See ADR 0061.

use super::payload_work::{filled, shown};
use crate::planted;
use crate::request::{Answer, Submission, submit};
use crate::state::Core;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use tokio::sync::mpsc::WeakUnboundedSender;
use weir_env::mark;
use weir_env::time::{Duration, Instant, sleep};
use weir_stream::delivery::DueRelease;
use weir_stream::{Database, Key, Reply};

/// The most streams in one round.
const STREAMS_MAX: usize = 32;
/// How long a stream is skipped once only its unreadable jobs are left.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// This fraction of them is then tried again.
const RETRIED_DIVISOR: usize = 8;
/// The pause after a round that achieved nothing.
const PAUSE: Duration = Duration::from_millis(20);
/// A round passes over this many unreadable jobs of a stream. Each costs requests to the other replicas.
const UNREADABLE_MAX: usize = 16;
const WARN_EVERY: Duration = Duration::from_secs(60);

/// What one round has done for a stream.
struct Progress {
    has_released: bool,
    /// The positions of the jobs whose fields were unreadable.
    unreadable: Vec<usize>,
}

/// The jobs of a stream that rounds pass over, so that they cannot hold back the others.
#[derive(Default)]
struct Unreadable {
    numbers: BTreeSet<u64>,
    /// The same, in the order in which they failed.
    order: VecDeque<u64>,
    paused_until: Option<Instant>,
}

type UnreadableByStream = BTreeMap<(Database, Key), Unreadable>;

impl Unreadable {
    fn add(&mut self, number: u64) {
        self.numbers.insert(number);
        self.order.push_back(number);
    }

    /// Pauses the stream, and lets the jobs that failed longest ago be tried after that.
    fn retry_later(&mut self) {
        let count = (self.order.len() / RETRIED_DIVISOR).max(UNREADABLE_MAX).min(self.order.len());
        self.order.drain(..count).for_each(|number| _ = self.numbers.remove(&number));
        self.paused_until = Some(Instant::now() + RETRY_AFTER);
    }

    fn is_paused(&self) -> bool {
        self.paused_until.is_some_and(|until| Instant::now() < until)
    }
}

pub(crate) async fn run(core: Arc<Core>, writes: WeakUnboundedSender<Submission>) {
    let mut unreadable = UnreadableByStream::new();
    let mut warned: Option<Instant> = None;
    // Where the next round starts, so that streams with many due jobs cannot starve the others.
    let mut turn = 0;
    while writes.upgrade().is_some() && !planted::keeps_stored_jobs_held() {
        unreadable.retain(|_, jobs| jobs.is_paused() || !jobs.numbers.is_empty());
        let Some(due) = core.serving().then(|| due_releases(&core, &unreadable, &mut turn)).flatten() else {
            unreadable.clear();
            core.alarms.release.wait(core.clock.now_ms()).await;
            continue;
        };
        let (streams, fields): (Vec<_>, Vec<_>) = due.into_iter().unzip();
        let rounds = streams.iter().zip(fields).map(|(due, fields)| release(&core, &writes, due, fields));
        let mut has_released = false;
        for (due, progress) in streams.iter().zip(join_all(rounds).await) {
            has_released |= progress.has_released;
            let jobs = unreadable.entry((due.database, due.key.clone())).or_default();
            if due.job_number(0).is_none() {
                jobs.retry_later();
            }
            progress
                .unreadable
                .iter()
                .filter_map(|at| due.job_number(*at))
                .for_each(|number| jobs.add(number));
            if let Some(position) = progress.unreadable.first()
                && warned.is_none_or(|at| at.elapsed() > WARN_EVERY)
            {
                warned = Some(Instant::now());
                warn(due, *position);
            }
        }
        if !has_released {
            sleep(PAUSE).await;
        }
    }
}

/// Returns the streams of the next round. If none is due, sets the alarm and returns `None`.
fn due_releases(
    core: &Core,
    unreadable: &UnreadableByStream,
    turn: &mut usize,
) -> Option<Vec<(DueRelease, Vec<Reply>)>> {
    let state = core.lock();
    let (now_ms, next_ms) = (core.clock.now_ms(), state.machine.next_release_ms());
    if next_ms.is_none_or(|next_ms| next_ms > now_ms) {
        core.alarms.release.set(next_ms);
        return None;
    }
    let machine = state.machine.clone();
    drop(state);
    let none = Unreadable::default();
    let unreadable_in = |database, key: &Key| unreadable.get(&(database, key.clone())).unwrap_or(&none);
    let is_free = |(database, key): &(Database, &Key)| {
        !core.holds.stops_stream(database.slot_of(key), key) && !unreadable_in(*database, key).is_paused()
    };
    let streams =
        Vec::from_iter(machine.streams_to_release(now_ms).filter(is_free).skip(*turn).take(STREAMS_MAX));
    *turn = if streams.len() < STREAMS_MAX { 0 } else { *turn + STREAMS_MAX };
    let due =
        |(database, key)| machine.due_release(database, key, now_ms, &unreadable_in(database, key).numbers);
    Some(streams.into_iter().filter_map(due).collect())
}

async fn release(
    core: &Core,
    writes: &WeakUnboundedSender<Submission>,
    due: &DueRelease,
    fields: Vec<Reply>,
) -> Progress {
    let fields = read(fields).await;
    let unreadable = Vec::from_iter((0..fields.len()).filter(|at| fields[*at].is_none()));
    let Some(command) = due.command(fields) else { return Progress { has_released: false, unreadable } };
    mark!("held jobs are released by the leader");
    let answer = core.holds.unless_stopped(command, |command| submit(writes, command)).await;
    let has_released = matches!(answer.flatten(), Some(Answer::Reply { reply: Reply::Int(1..), .. }));
    Progress { has_released, unreadable }
}

/// Fills the replies. One that is unreadable becomes `None`, and the result ends after too many of those.
async fn read(fields: Vec<Reply>) -> Vec<Option<Reply>> {
    if let Some(Reply::Array(all)) = filled(Reply::Array(fields.clone())).await {
        return all.into_iter().map(Some).collect();
    }
    let (mut read, mut failures) = (Vec::new(), 0);
    for reply in fields {
        let reply = filled(reply).await;
        failures += usize::from(reply.is_none());
        read.push(reply);
        if failures == UNREADABLE_MAX {
            break;
        }
    }
    read
}

fn warn(due: &DueRelease, position: usize) {
    mark!("background work on entries is stuck");
    tracing::warn!(
        database = %due.database,
        stream = shown(&due.key),
        job = shown(due.job_id(position)),
        "cannot read a held job from disk, so it stays scheduled: see `weir status`, and XCANCEL it if no replica has it"
    );
}
