//! Splits a command that names or delivers very many stream entries into chunks, each with its own log entry.
//! As a single entry, the command would stall all other commands of the shard.

use crate::request::chunked_read::Reading;
use crate::request::tag::Mark;
use crate::request::{Answer, AnswerSender, Long, Remainder, Submission, submit, submit_marked};
use crate::state::Core;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::ops::ControlFlow;
use std::sync::Arc;
use tokio::sync::mpsc;
use weir_env::in_place;
use weir_env::mark;
use weir_env::time::Instant;
use weir_stream::{Cause, Command, Reply, ReplyLimit, ReplyMeter};

/// Whether `command` may be split into chunks of `part_max` IDs or entries. Later commands of the same
/// pipeline must wait until all chunks are applied.
pub fn is_long(command: &Command, part_max: usize) -> bool {
    has_many_ids(command, part_max) || Reading::begins_with(command, part_max).is_some()
}

/// Whether `command` names more than `part_max` IDs. Unlike a group read, it is then known in advance to need
/// several chunks.
pub(crate) fn has_many_ids(command: &Command, part_max: usize) -> bool {
    command.divisible_ids() > part_max
}

/// Runs the chunked commands from `queue` concurrently, until the queue is closed.
pub(crate) async fn run(
    mut queue: mpsc::UnboundedReceiver<Long>,
    writes: mpsc::WeakUnboundedSender<Submission>,
    part_max: usize,
    core: Arc<Core>,
) {
    let mut running = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            next = queue.recv() => match next {
                Some(long) => running.push(run_command(long, &writes, part_max, &core)),
                None => break,
            },
            Some(()) = running.next() => {}
        }
    }
}

async fn run_command(
    long: Long,
    writes: &mpsc::WeakUnboundedSender<Submission>,
    part_max: usize,
    core: &Core,
) {
    let answer = match long.work {
        Remainder::Ids(command) if exceeds_index_limit(&command, core) => {
            Answer::Reply { reply: Cause::OutOfMemory.into(), index: 0 }
        }
        Remainder::Ids(command) => {
            let marks = long.sender.marks.clone();
            run_chunks(command, writes, part_max, long.sender.reply_limit(), marks).await
        }
        Remainder::Reading(reading) => continue_read(reading, &long.sender, writes, core).await,
    };
    long.sender.send(answer);
}

/// Whether the indexes lack the memory for all chunks of `command`. Only the first chunk can be refused cleanly.
fn exceeds_index_limit(command: &Command, core: &Core) -> bool {
    let Some(budget) = core.budget() else { return false };
    let machine = {
        let state = core.lock();
        if state.machine.index_forecast(command, 0).bytes == 0 {
            return false;
        }
        state.machine.clone()
    };
    in_place(|| budget.refuses_index_growth_in_parts(command, &machine))
}

/// Lets the runtime poll its sockets between two chunks. The next chunk needs no input from the network, so
/// the thread could otherwise run several chunks before it notices other clients.
async fn yield_to_other_clients() {
    tokio::task::yield_now().await;
}

/// Proposes the chunks of `command` one after another, and combines their replies. The receipts for `marks`
/// are logged with the first chunk.
pub(crate) async fn run_chunks(
    command: Command,
    writes: &mpsc::WeakUnboundedSender<Submission>,
    part_max: usize,
    limit: ReplyLimit,
    mut marks: Vec<Mark>,
) -> Answer {
    let meter = ReplyMeter::new(limit);
    let mut done: Option<Reply> = None;
    let mut last = 0;
    for part in in_place(|| command.into_parts(part_max)) {
        let answer = submit_marked(writes, part, std::mem::take(&mut marks)).await;
        yield_to_other_clients().await;
        match (answer, done.take()) {
            (Some(Answer::Reply { reply, index }), before) if !matches!(reply, Reply::Error(_)) => {
                if !meter.add(reply.size().wire_bytes()) {
                    return Answer::Reply { reply: Reply::too_large_after_write(), index };
                }
                done = Some(match before {
                    Some(before) if matches!(reply, Reply::Entries(_)) => in_place(|| joined(before, reply)),
                    Some(before) => joined(before, reply),
                    None => reply,
                });
                last = index;
            }
            // An error reply promises that the command had no effect, so it can be returned only for the
            // first chunk.
            (Some(refused), None) => return refused,
            // Earlier chunks may have been applied and cannot be undone, so the outcome of the whole command
            // is unknown.
            _ => return Answer::Unknown,
        }
    }
    done.map_or(Answer::Unknown, |reply| Answer::Reply { reply, index: last })
}

/// Combines the replies of two chunks by adding counts and concatenating lists.
fn joined(before: Reply, reply: Reply) -> Reply {
    match (before, reply) {
        (Reply::Int(before), Reply::Int(more)) => Reply::Int(before + more),
        (Reply::Array(mut before), Reply::Array(more)) => {
            before.extend(more);
            Reply::Array(before)
        }
        (Reply::Entries(mut before), Reply::Entries(more)) => {
            before.append(more);
            Reply::Entries(before)
        }
        (_, other) => other,
    }
}

/// Proposes the remaining chunks of a group read.
///
/// It stops delivering new entries once the reply is too large, or once the read has taken so long that its
/// first entries could exceed ACKWAIT and be delivered again in the same reply. It also stops if the node that
/// forwarded the read goes silent.
async fn continue_read(
    mut reading: Reading,
    sender: &AnswerSender,
    writes: &mpsc::WeakUnboundedSender<Submission>,
    core: &Core,
) -> Answer {
    let history_only = !reading.delivers_new;
    let meter = ReplyMeter::new(sender.reply_limit());
    let (bytes_max, started) = (core.payloads.cache.delivery_bytes_max(), Instant::now());
    let time_max = reading.ack_wait(&core.lock().machine).map(|wait| wait / 4);
    let mut counted = 0;
    loop {
        let bytes = reading.bytes();
        if history_only && !meter.add(bytes - counted) {
            return Answer::Reply { reply: Reply::too_large_after_write(), index: reading.index };
        }
        counted = bytes;
        let is_overdue = time_max.is_some_and(|max| started.elapsed() > max);
        if (bytes > bytes_max || is_overdue || sender.is_silent()) && !history_only {
            mark!("chunked read is cut short");
            reading = match in_place(|| reading.without_new()) {
                ControlFlow::Continue(history) => history,
                ControlFlow::Break(answer) => return answer,
            };
        }
        // The client has disconnected, so do not deliver entries that it would never see.
        if sender.is_closed() {
            mark!("client of a chunked read has left");
            return Answer::Unknown;
        }
        let Some(answer) = submit(writes, reading.part()).await else { return Answer::Unknown };
        yield_to_other_clients().await;
        match in_place(|| reading.take(answer)) {
            ControlFlow::Continue(more) => reading = more,
            ControlFlow::Break(answer) => return answer,
        }
    }
}
