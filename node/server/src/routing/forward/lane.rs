//! A *lane* is the forwarding queue of one client of the plain port, served by its own task.
//!
//! Commands are forwarded in the order in which they arrived. Those that queue up while a call is in flight form the next
//! batch, which is sent as one call per shard. Scripts for a leader on this node need not wait for that; see [`scripts`].

pub(crate) mod failures;
mod scripts;
pub(crate) mod stages;

use super::resolve::is_unresolved;
use super::successors::Successors;
use super::{Attempt, BLOCKED_HOLD_MAX, Forwarded, Forwarder, HOLD_RECHECK, RETRY_PAUSE, Tried, planted};
use crate::client::Client;
use crate::routing::redirect::{NO_LEADER, NOT_SERVED, Redirect, TOO_MANY_HELD};
use futures_util::future::join_all;
use parking_lot::Mutex;
use stages::Dependence;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use tokio::sync::{Notify, mpsc, oneshot};
use weir_cluster::ShardId;
use weir_cluster::level::Feature;
use weir_env::mark;
use weir_env::thresholds::shrunk;
use weir_env::time::{Instant, sleep, timeout_at};
use weir_shard::Answer;
use weir_shard::backlog::{DEFER_BYTES, counted};
use weir_stream::{Query, Refusal, Reply, Slot};

/// The most commands in one batch.
const BATCH_COMMANDS_MAX: usize = 256;
/// The most reads in one batch, and in flight for one client. A small request can have a large reply.
pub(crate) const BATCH_READS_MAX: usize = 16;
/// A batch takes no more commands once its arguments reach this size.
const BATCH_BYTES: usize = 1 << 20;

/// Redis' error for a blocked command when the server stops being the master.
const UNBLOCKED: &str =
    "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)";

/// The connection starts no more commands while the arguments in its lane reach this size.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// One command in a lane.
pub(crate) struct Item {
    work: Forwarded,
    slot: Slot,
    bytes: usize,
    /// Its position among all commands of the lane.
    number: u64,
    dependence: Dependence,
    /// The number of the last failed write that its connection knew of when it queued the command.
    known_failure: u64,
    share: Share,
    done: oneshot::Sender<Ended>,
}

/// The result of a forwarded command.
pub(crate) struct Ended {
    pub(crate) shard: ShardId,
    pub(crate) answer: Answer,
    /// An index in the log of `shard` that the reply reflects.
    pub(crate) reflected: Option<u64>,
    /// Set if the command is a write that has failed.
    pub(crate) failure: Option<failures::Failure>,
    _unread: Option<Unread>,
}

impl Item {
    fn end(self, shard: ShardId, answer: Answer, reflected: Option<u64>) {
        let bytes = if let Answer::Reply { reply, .. } = &answer { counted(reply) } else { 0 };
        let unread = (bytes > 0).then(|| Unread::new(self.share.0.clone(), bytes));
        let failure = failures::Failure::of(&self, &answer);
        self.share.0.last_ended.fetch_max(self.number, Ordering::Relaxed);
        // Release the command's bytes first. The reply wakes the connection, which then checks whether the lane has room.
        drop(self.share);
        let _ = self.done.send(Ended { shard, answer, reflected, failure, _unread: unread });
    }

    fn refuse(self, why: &str) {
        let reply = Reply::Error(Refusal::Text(why.to_owned()));
        self.end(ShardId(0), Answer::Reply { reply, index: 0 }, None);
    }
}

/// The memory that one lane holds, and its progress.
#[derive(Default)]
struct Usage {
    /// Arguments of unfinished commands.
    command_bytes: AtomicUsize,
    /// Replies that the connection has not taken.
    reply_bytes: AtomicUsize,
    reply_taken: Notify,
    last_sent: AtomicU64,
    last_ended: AtomicU64,
    /// The numbers of the latest writes that have failed.
    failures: Mutex<BTreeSet<u64>>,
    /// The number of the last failed write whose result the connection has taken.
    taken_failure: AtomicU64,
}

/// Waits while the client has too many unread replies. It does not wait if one of them follows a command in `items`: the
/// connection takes replies in order, so it could not take that one until `items` have run.
async fn await_reader(items: &[Item]) {
    let Some(Item { number, share: Share(usage, _), .. }) = items.iter().min_by_key(|item| item.number)
    else {
        return;
    };
    while usage.reply_bytes.load(Ordering::Relaxed) > shrunk(DEFER_BYTES)
        && usage.last_ended.load(Ordering::Relaxed) < *number
    {
        usage.reply_taken.notified().await;
    }
}

/// Counts a reply until the connection takes it or closes.
struct Unread(Arc<Usage>, usize);

impl Unread {
    fn new(usage: Arc<Usage>, bytes: usize) -> Self {
        usage.reply_bytes.fetch_add(bytes, Ordering::Relaxed);
        Self(usage, bytes)
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        self.0.reply_bytes.fetch_sub(self.1, Ordering::Relaxed);
        self.0.reply_taken.notify_one();
    }
}

/// Counts a command's bytes against the lane's limit until it is dropped.
struct Share(Arc<Usage>, usize);

impl Drop for Share {
    fn drop(&mut self) {
        self.0.command_bytes.fetch_sub(self.1, Ordering::Relaxed);
    }
}

/// The connection's handle to its lane. The lane's task exits after the handle is dropped.
pub(crate) struct Lane {
    queue: mpsc::UnboundedSender<Item>,
    usage: Arc<Usage>,
}

impl Lane {
    /// Opens a lane for `client`, and spawns its task.
    pub(crate) fn open(forwarder: &Arc<Forwarder>, client: Arc<Client>) -> Lane {
        let (sender, queue) = mpsc::unbounded_channel();
        forwarder.env.spawn.spawn("plain client", Box::pin(run(forwarder.clone(), client, queue)));
        Lane { queue: sender, usage: Arc::default() }
    }

    /// Queues a command of size `bytes`. The caller limits the queue with `pipeline-commands-max` and [`Lane::has_room`].
    pub(crate) fn send(
        &self,
        work: Forwarded,
        slot: Slot,
        bytes: usize,
        dependence: Dependence,
    ) -> oneshot::Receiver<Ended> {
        let (done, ended) = oneshot::channel();
        self.usage.command_bytes.fetch_add(bytes, Ordering::Relaxed);
        let share = Share(self.usage.clone(), bytes);
        let number = self.usage.last_sent.fetch_add(1, Ordering::Relaxed) + 1;
        let known_failure = self.usage.taken_failure.load(Ordering::Relaxed);
        // If the task has exited, the item is dropped, and the receiver reports that.
        let _ = self.queue.send(Item { work, slot, bytes, number, dependence, known_failure, share, done });
        ended
    }

    /// Whether the lane has room for another command.
    pub(crate) fn has_room(&self) -> bool {
        self.usage.command_bytes.load(Ordering::Relaxed) < shrunk(QUEUED_BYTES_MAX)
    }
}

async fn run(forwarder: Arc<Forwarder>, client: Arc<Client>, mut queue: mpsc::UnboundedReceiver<Item>) {
    let mut taken = None;
    while let Some(first) = if taken.is_some() { taken.take() } else { queue.recv().await } {
        let mut bytes = first.bytes;
        let mut batch = vec![first];
        await_reader(&batch).await;
        let most = if batch[0].work.is_read() { BATCH_READS_MAX } else { BATCH_COMMANDS_MAX };
        batch.reserve(queue.len().min(most));
        while batch.len() < most && bytes < shrunk(BATCH_BYTES) {
            let Ok(next) = queue.try_recv() else { break };
            bytes += next.bytes;
            batch.push(next);
        }
        if let Some(leader) =
            scripts::local_leader(&forwarder, &batch).filter(|_| !client.patience.is_abandoned())
        {
            await_stall_check(&client, &batch).await;
            (batch, taken) = scripts::run(&forwarder, &client, &leader, batch, &mut queue).await;
            await_reader(&batch).await;
        }
        while !batch.is_empty() {
            let rest = stages::split(&mut batch);
            settle(&forwarder, &client, batch).await;
            batch = rest;
            await_reader(&batch).await;
        }
    }
}

/// After the node was stalled, waits until the connection has found out whether its client still waits for `items`.
async fn await_stall_check(client: &Client, items: &[Item]) {
    while client.unchecked_stalls().is_some() && items.iter().any(|item| !item.done.is_closed()) {
        sleep(RETRY_PAUSE).await;
    }
}

/// Forwards the commands in `left` until each has a result. Those that certainly had no effect are retried in order,
/// unless the client has given up on them.
async fn settle(forwarder: &Arc<Forwarder>, client: &Client, mut left: Vec<Item>) {
    // Time spent waiting for a leader counts from here.
    let mut since = Instant::now();
    let mut place = None;
    let mut overdue_rounds = 0;
    let mut sick_leader_since = None;
    let mut successors = Successors::default();
    let mut returns = 0;
    // The start of the rounds that have made no progress.
    let mut held_since = None;
    loop {
        held_since.inspect(|since| client.patience.note_wait(*since));
        await_stall_check(client, &left).await;
        // Skip commands whose connection no longer waits for the reply.
        left.retain(|item| !item.done.is_closed());
        if client.patience.is_abandoned() {
            mark!("client has left during a failover");
            left.drain(..).for_each(|item| item.refuse(&Redirect::TryAgain.to_string()));
        }
        failures::refuse_behind(&mut left);
        if left.is_empty() {
            return;
        }
        let mut changed = forwarder.router.topology.changed();
        let began = Instant::now();
        let rounds = at_shards(forwarder, client, std::mem::take(&mut left), Try { began, returns }).await;
        if rounds.iter().all(|round| round.left.is_empty()) {
            return;
        }
        let answered = rounds.iter().any(|round| round.answered);
        held_since = held_since.or(Some(began)).filter(|_| !answered);
        // A write that times out whenever it is sent must not be sent forever.
        let is_timed = |item: &Item| !item.work.is_read() && item.work.blocks_until().is_none();
        if began.elapsed().as_millis() >= u128::from(forwarder.router.config.write_timeout_ms)
            && rounds.iter().any(|round| round.left.iter().any(is_timed))
        {
            mark!("forwarded write is overdue");
            overdue_rounds += 1;
        }
        if overdue_rounds < 2 && rounds.iter().any(|round| round.begun) {
            // A command may have been blocked for a long time before its leader was lost. That was no wait for a leader.
            since += began.elapsed();
        }
        returns += u32::from(rounds.iter().any(|round| round.begun));
        left = rounds.into_iter().flat_map(|round| round.left).collect();
        // The call made progress. What remains is the rest of a mixed pipeline, postponed reads or a resolved XREAD, so
        // continue at once.
        if answered {
            (place, sick_leader_since, successors) = (None, None, Successors::default());
            await_reader(&left).await;
            since = Instant::now();
            continue;
        }
        let view = forwarder.router.topology.view();
        let shards: BTreeSet<ShardId> =
            left.iter().filter_map(|item| Some(view.shard_of(item.slot)?.id)).collect();
        if shards.iter().any(|shard| forwarder.router.awaits_sick_leader(*shard))
            && sick_leader_since.get_or_insert(began).elapsed() < forwarder.write_timeout()
        {
            since = Instant::now();
        }
        drop(view);
        // `blocked-clients-max` already limits these commands, so they leave the room for held ones to the others.
        let keeps_blocking = left.iter().all(|item| item.work.blocks_until().is_some())
            && client.waits_out_outages()
            && !planted::gives_up_blocked_commands();
        let hold = forwarder.router.hold_max();
        let until = since + if keeps_blocking { BLOCKED_HOLD_MAX.max(hold) } else { hold };
        if place.is_none() && !keeps_blocking {
            place = forwarder.router.held.enter(left.iter().map(|item| item.bytes).sum());
        }
        let has_room = place.is_some() || keeps_blocking;
        if !has_room || !successors.may_retry(forwarder, shards, until) {
            mark!("held commands are refused");
            let why = if has_room { NO_LEADER } else { TOO_MANY_HELD };
            forwarder.router.metrics.cluster_down.inc();
            for item in left.drain(..) {
                item.refuse(&why.to_string());
            }
            return;
        }
        sleep(RETRY_PAUSE).await;
        if !left.iter().all(|item| has_leader(forwarder, item)) {
            // A blocking command waits for a leader even past its own timeout. A nil reply would claim that there is no data,
            // and some workers exit on any error.
            let _ = timeout_at!(until.min(Instant::now() + HOLD_RECHECK), changed.changed()).await;
        }
    }
}

fn has_leader(forwarder: &Forwarder, item: &Item) -> bool {
    let view = forwarder.router.topology.view();
    view.shard_of(item.slot).is_some_and(|shard| {
        forwarder.router.shards.get(shard.id).is_some_and(|shard| shard.serving())
            || view.live_leader(shard.id).is_some()
    })
}

/// Groups `items` by shard, and calls all these shards concurrently.
async fn at_shards(forwarder: &Arc<Forwarder>, client: &Client, items: Vec<Item>, this: Try) -> Vec<Round> {
    let view = forwarder.router.topology.view();
    let shard_of = |item: &Item| view.shard_of(item.slot).map(|shard| shard.id);
    if let Some(shard) = items.first().and_then(shard_of)
        && items[1..].iter().all(|item| shard_of(item) == Some(shard))
    {
        drop(view);
        return vec![at_shard(forwarder, client, shard, items, this).await];
    }
    let mut by_shard: BTreeMap<ShardId, Vec<Item>> = BTreeMap::new();
    for item in items {
        match shard_of(&item) {
            Some(shard) => by_shard.entry(shard).or_default().push(item),
            None => item.refuse(&NOT_SERVED.to_string()),
        }
    }
    drop(view);
    join_all(by_shard.into_iter().map(|(shard, items)| at_shard(forwarder, client, shard, items, this))).await
}

/// One try to forward a batch.
#[derive(Clone, Copy)]
struct Try {
    began: Instant,
    /// How often leaders have returned the batch before.
    returns: u32,
}

/// The result of one call to one shard.
struct Round {
    /// The commands that still have to be sent.
    left: Vec<Item>,
    /// At least one command has finished, or an XREAD has received its IDs.
    answered: bool,
    /// A command had started at a leader that then lost the shard or the slot.
    begun: bool,
}

async fn at_shard(
    forwarder: &Arc<Forwarder>,
    client: &Client,
    shard: ShardId,
    mut items: Vec<Item>,
    Try { began, returns }: Try,
) -> Round {
    // The leader cannot order other commands after reads that begin a call, so those commands wait for the next call.
    let reads = items.iter().take_while(|item| item.work.is_read()).count();
    let later = if reads > 0 { items.split_off(reads) } else { Vec::new() };
    let work = items.iter().map(|item| item.work.clone()).collect();
    let attempt = forwarder.call(shard, work, client.claim(shard).filter(|_| reads == 0), returns);
    // A blocking command runs alone. If its client disconnects, dropping the call cancels it at the leader.
    let attempt = match &mut items[..] {
        [alone] if alone.work.blocks_until().is_some() => {
            tokio::select! {
                biased;
                tried = attempt => tried,
                () = alone.done.closed() => return Round { left: Vec::new(), answered: true, begun: true },
            }
        }
        _ => attempt.await,
    };
    if attempt.is_interrupted {
        client.patience.note_wait(began);
    }
    let mut round = conclude(forwarder, shard, items, attempt);
    round.left.extend(later);
    round
}

/// Passes the results of `items` to their client, except for the commands that must be sent again.
fn conclude(forwarder: &Forwarder, shard: ShardId, items: Vec<Item>, attempt: Attempt) -> Round {
    let Attempt { tried, reflected, .. } = attempt;
    let is_final = |tried: &Tried| matches!(tried, Tried::Answered(answer) if !End::is_redirect(answer));
    if tried.iter().all(is_final) {
        for (item, tried) in items.into_iter().zip(tried) {
            let Tried::Answered(answer) = tried else { continue };
            item.end(shard, answer, reflected);
        }
        return Round { left: Vec::new(), answered: true, begun: false };
    }
    let ends = tried.into_iter().map(End::of).collect::<Vec<_>>();
    let writes = items.first().is_some_and(|item| !item.work.is_read());
    let begun = ends.iter().any(|end| matches!(end, End::Moved | End::NotOwned(_) | End::Resume(_)));
    let known: Vec<bool> = ends.iter().map(|end| matches!(end, End::Known(_))).collect();
    let mut round = Round { left: Vec::new(), answered: false, begun };
    let mut order = in_order(writes, &known);
    // Writes to a slot that has left the shard need no order with those to other slots.
    for (at, end) in ends.iter().enumerate().filter(|(_, end)| writes && matches!(end, End::NotOwned(_))) {
        let passed = |later: usize| known[later] && items[later].slot == items[at].slot;
        if matches!(end, End::NotOwned(slot) if *slot == items[at].slot) && !(at..items.len()).any(passed) {
            order[at] = Next::Retry;
        }
    }
    let spans_shards = |one: Slot, other: Slot| {
        let view = forwarder.router.topology.view();
        view.shard_of(one).map(|shard| shard.id) != view.shard_of(other).map(|shard| shard.id)
    };
    for ((mut item, end), next) in items.into_iter().zip(ends).zip(order) {
        match (next, end) {
            (Next::Deliver, End::Known(answer)) => {
                round.answered = true;
                item.end(shard, answer, reflected);
            }
            // The command has keys in several slots, and was accepted while the cluster had only one shard.
            (_, End::NotOwned(slot)) if spans_shards(slot, item.slot) => {
                item.refuse(&Redirect::CrossSlot.plain_line())
            }
            (_, End::Resume(query)) if query.find_slot(|slot| spans_shards(slot, item.slot)).is_some() => {
                item.refuse(&Redirect::CrossSlot.plain_line());
            }
            (_, End::Resume(resolved)) => {
                if let Forwarded::Read(query, _) = &mut item.work {
                    round.answered |= is_unresolved(query) && !is_unresolved(&resolved);
                    *query = *resolved;
                }
                round.left.push(item);
            }
            (Next::Overtaken, _) => item.refuse(&Redirect::TryAgain.to_string()),
            (_, End::Moved) if may_have_lost_position(forwarder, &item.work) => item.refuse(UNBLOCKED),
            _ => round.left.push(item),
        }
    }
    round
}

/// Whether `work` may have been blocked at IDs that only its lost leader knew, so that a retry could skip entries. Releases
/// before format level 9 block an XREAD without returning its IDs.
fn may_have_lost_position(forwarder: &Forwarder, work: &Forwarded) -> bool {
    matches!(work, Forwarded::Read(query, Some(_)) if is_unresolved(query))
        && !forwarder.router.topology.map().level().has(Feature::Level9)
}

/// How one attempt to execute a command ended.
enum End {
    Known(Answer),
    Moved,
    NotBegun,
    NotOwned(Slot),
    Resume(Box<Query>),
}

impl End {
    fn is_redirect(answer: &Answer) -> bool {
        matches!(answer, Answer::Reply { reply: Reply::Error(Refusal::NotOwned(_)), .. } | Answer::Resume(_))
    }

    fn of(tried: Tried) -> End {
        match tried {
            Tried::Moved => End::Moved,
            Tried::Answered(Answer::Reply { reply: Reply::Error(Refusal::NotOwned(slot)), .. }) => {
                End::NotOwned(slot)
            }
            Tried::Answered(Answer::Resume(query)) => End::Resume(query),
            Tried::NotReached => End::NotBegun,
            Tried::Answered(answer) => End::Known(answer),
        }
    }
}

/// What to do next with one command of a call.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    /// Pass its result to the client.
    Deliver,
    /// Send it again.
    Retry,
    /// It had no effect, but a later write of the same client may have been applied. A retry would reorder the two.
    Overtaken,
}

/// Decides what to do with each command of one call, without breaking their order. `known` says which have a result.
fn in_order(writes: bool, known: &[bool]) -> Vec<Next> {
    let last_known = known.iter().rposition(|known| *known);
    let mut gap = false;
    let each = known.iter().enumerate().map(|(at, known)| match known {
        // Reads after a retried read are retried too. Otherwise they could show an older state than it does.
        true if gap && !writes => Next::Retry,
        true => Next::Deliver,
        false if writes && last_known.is_some_and(|last| at < last) => Next::Overtaken,
        false => {
            gap = true;
            Next::Retry
        }
    });
    each.collect()
}

#[cfg(test)]
mod tests {
    use super::Next::{Deliver, Overtaken, Retry};
    use super::*;

    #[test]
    fn writes_of_one_client_are_never_reordered() {
        assert_eq!(in_order(true, &[true, false, false]), [Deliver, Retry, Retry]);
        assert_eq!(in_order(true, &[false, true, false]), [Overtaken, Deliver, Retry]);
        assert_eq!(in_order(true, &[false, false]), [Retry, Retry]);
    }

    #[test]
    fn reads_of_one_client_never_go_back_in_time() {
        assert_eq!(in_order(false, &[true, false, true]), [Deliver, Retry, Retry]);
        assert_eq!(in_order(false, &[false, true]), [Retry, Retry]);
        assert_eq!(in_order(false, &[true, true]), [Deliver, Deliver]);
    }
}
