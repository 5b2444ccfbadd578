//! Offloads and shrinks the job records of a shard while one of its replicas lacks memory or disk space.

use crate::request::{Answer, Submission, submit};
use crate::state::Core;
use futures_util::future::join_all;
use tokio::sync::mpsc::WeakUnboundedSender;
use weir_env::in_place;
use weir_env::time::{Instant, timeout_at};
use weir_stream::{Command, Key, Machine, Reply};

/// With more streams, choosing among them may take milliseconds.
const REVIEWED_INLINE_MAX: u64 = 4096;

/// Shrinks records now, and whenever the node's memory grows, until `deadline`.
pub(super) async fn shrink_until(core: &Core, writes: &WeakUnboundedSender<Submission>, deadline: Instant) {
    loop {
        let goes_on =
            shrink(core, writes).await || timeout_at!(deadline, core.bookkeeping.grown()).await.is_ok();
        if !goes_on || Instant::now() >= deadline {
            return;
        }
    }
}

/// Proposes one round of commands, if any are needed. Returns whether they have freed memory.
pub(super) async fn shrink(core: &Core, writes: &WeakUnboundedSender<Submission>) -> bool {
    let propose = |command| core.holds.unless_stopped(command, |command| submit(writes, command));
    let answers = join_all(due_commands(core).into_iter().map(propose)).await;
    answers.iter().any(|answer| matches!(answer, Some(Some(Answer::Reply { reply: Reply::Int(1..), .. }))))
}

fn due_commands(core: &Core) -> Vec<Command> {
    let Some(budget) = core.budget().filter(|_| core.serving()) else { return Vec::new() };
    let is_disk_full = core.node.space_low();
    let has_work = |machine: &Machine| {
        budget.is_short_for_records(machine) || is_disk_full && machine.bookkeeping().ended_bytes > 0
    };
    if !has_work(&core.lock().machine) {
        return Vec::new();
    }
    let now_ms = core.now_ms();
    let machine = core.lock().machine.clone();
    let is_large = machine.stats().streams > REVIEWED_INLINE_MAX;
    let review = move || {
        let accepts = |slot, key: &Key| !core.holds.stops_stream(slot, key);
        let for_disk = is_disk_full.then(|| budget.shrink_records_for_disk(&machine, now_ms, &accepts));
        for_disk
            .filter(|all| !all.is_empty())
            .unwrap_or_else(|| budget.shrink_records(&machine, now_ms, &accepts))
    };
    if is_large { in_place(review) } else { review() }
}
