//! Commands that name or deliver very many entries are done in parts, each a log entry of its own: as one they would hold up all
//! others of the shard.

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
use weir_env::time::Instant;
use weir_stream::{Command, Reply, ReplyLimit, ReplyMeter};

/// Whether it is done in parts of `part_max` ids or entries. Those behind it in a pipeline wait until all are done.
pub fn is_long(command: &Command, part_max: usize) -> bool {
    has_many_ids(command, part_max) || Reading::begins_with(command, part_max).is_some()
}

/// Whether it is known from the start to have parts.
pub(crate) fn has_many_ids(command: &Command, part_max: usize) -> bool {
    command.divisible_ids() > part_max
}

/// Does them beside each other, until every handle is gone.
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
        Remainder::Ids(command) => {
            let marks = long.sender.marks.clone();
            run_chunks(command, writes, part_max, long.sender.reply_limit(), marks).await
        }
        Remainder::Reading(reading) => continue_read(reading, &long.sender, writes, core).await,
    };
    long.sender.send(answer);
}

/// Comes back after the sockets were looked at. One part follows from the other without any input, so that a thread could do
/// several before it hears of other clients.
async fn yield_to_other_clients() {
    tokio::task::yield_now().await;
}

/// The answer to all parts as one. The first part carries the `marks`.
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
            // An error says that nothing was done, so it is told only if the first part met it.
            (Some(refused), None) => return refused,
            // What is done of it stays done, and nobody can say so of the rest.
            _ => return Answer::Unknown,
        }
    }
    done.map_or(Answer::Unknown, |reply| Answer::Reply { reply, index: last })
}

/// Counts are added, lists follow each other.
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

/// Reads what the first part left. New entries stay undelivered once the reply is too large, or has taken
/// so long that its first entries could time out and come back in it.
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
        if (bytes > bytes_max || time_max.is_some_and(|max| started.elapsed() > max)) && !history_only {
            reading = match reading.without_new() {
                ControlFlow::Continue(history) => history,
                ControlFlow::Break(answer) => return answer,
            };
        }
        // What nobody would see stays undelivered.
        if sender.is_closed() {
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
