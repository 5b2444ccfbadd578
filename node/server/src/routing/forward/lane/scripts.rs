//! Submits a lane's scripts to a leader on this node as they arrive.
//!
//! A job framework runs many scripts concurrently on one connection. With one call in flight at a time, the first
//! script would leave alone, and the others would wait for its commit and need a log entry of their own.

use super::{BATCH_COMMANDS_MAX, End, Item, conclude, failures};
use crate::client::{Client, binding};
use crate::routing::forward::{Attempt, Forwarded, Forwarder, Tried};
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use tokio::sync::mpsc;
use weir_env::thresholds::shrunk;
use weir_env::time::Instant;
use weir_script::Reach;
use weir_shard::backlog::DEFER_BYTES;
use weir_shard::{Pending, ShardHandle};

/// A script that the shard has received.
struct Submitted {
    item: Item,
    pending: Pending,
    /// A log index that its reply will reflect.
    reflected: u64,
}

/// Returns this node's replica if it can start all of `batch` now, and those are scripts of one reach.
pub(super) fn local_leader(forwarder: &Forwarder, batch: &[Item]) -> Option<ShardHandle> {
    let first = batch.first().filter(|first| reach(first).is_some())?;
    let id = forwarder.router.topology.view().shard_of(first.slot)?.id;
    forwarder.router.shards.get(id).filter(|shard| batch.iter().all(|item| may_follow(shard, first, item)))
}

fn reach(item: &Item) -> Option<Reach> {
    if let Forwarded::Script(call) = &item.work { Some(call.reach()) } else { None }
}

/// Whether `next` can start while `script` is in flight. The shard keeps scripts in order only within one reach.
fn may_follow(shard: &ShardHandle, script: &Item, next: &Item) -> bool {
    reach(next) == reach(script)
        && !failures::is_behind(next)
        && shard.serving()
        && !shard.is_paused(|slots| next.work.touches(slots))
}

/// Runs `batch`, and the scripts that arrive before the last of them has finished. Together they have the order and
/// the memory limit of one call.
///
/// Returns the scripts that must be sent again, and the next command if it was taken from `queue` but could not join.
pub(super) async fn run(
    forwarder: &Forwarder,
    client: &Client,
    shard: &ShardHandle,
    batch: Vec<Item>,
    queue: &mut mpsc::UnboundedReceiver<Item>,
) -> (Vec<Item>, Option<Item>) {
    let (backlog, began) = (forwarder.call_backlog(), Instant::now());
    let submit = |item: Item| match &item.work {
        Forwarded::Script(call) if !item.done.is_closed() => {
            let reflected = shard.reflected_index();
            let start = |shard: &ShardHandle| shard.script_tagged(call.clone(), Some(backlog.clone()), None);
            let pending = match client.claim(shard.id()).map(|claim| shard.for_session(claim)) {
                None => start(shard),
                Some(Some(admitted)) => start(&admitted),
                Some(None) => Pending::ready(binding::expired()),
            };
            Some(Submitted { pending, reflected, item })
        }
        _ => None,
    };
    let has_room = |item: &Item| {
        backlog.bytes().max(item.share.0.reply_bytes.load(Ordering::Relaxed)) <= shrunk(DEFER_BYTES)
    };
    let mut running: VecDeque<_> = batch.into_iter().filter_map(submit).collect();
    let (mut taken, mut left_of_batch) = (None, running.len());
    while let Some(mut oldest) = running.pop_front() {
        left_of_batch = left_of_batch.saturating_sub(1);
        let answer = loop {
            tokio::select! {
                biased;
                answer = &mut oldest.pending => break answer,
                // The scripts that have joined must not consume data for a client that has disconnected.
                () = oldest.item.done.closed(), if running.len() > left_of_batch => drop(running.pop_back()),
                Some(next) = queue.recv(), if taken.is_none() && running.len() < BATCH_COMMANDS_MAX => {
                    // A script that joined a long one of its own connection could get BUSY instead of waiting.
                    let may_join = has_room(&next)
                        && !forwarder.scripts.has_long_script()
                        && client.unchecked_stalls().is_none()
                        && !client.patience.is_abandoned();
                    match may_join && may_follow(shard, &oldest.item, &next) {
                        true => running.extend(submit(next)),
                        false => taken = Some(next),
                    }
                }
            }
        };
        let reflected = Some(oldest.reflected);
        match Tried::from(answer) {
            Tried::Answered(answer) if !End::is_redirect(&answer) => {
                oldest.item.end(shard.id(), answer, reflected)
            }
            // Whether this script may be retried depends on the results of the later ones.
            redirected => {
                let (mut items, mut tried) = (vec![oldest.item], vec![redirected]);
                for later in running {
                    items.push(later.item);
                    tried.push(later.pending.await.into());
                }
                client.patience.note_wait(began);
                return (conclude(forwarder, shard.id(), items, Attempt::new(tried, reflected)).left, taken);
            }
        }
    }
    (Vec::new(), taken)
}
