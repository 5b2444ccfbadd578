//! Reads what the pipeline has stored, and checks its invariants.

use weir_stream::delivery::SettleAction;

use super::{Pipeline, protocol};
use crate::{
    invariants::{
        buffers_are_safe, counters_are_exact, effects_keep_order, failures_are_recorded, fences_rise,
        guards_are_atomic, only_live_receipts_count, outputs_appear_once,
        receipts::{History, Outcome},
        repeats_are_recognized, returns_spend_no_attempt, runs_are_linked, suspects_are_limited,
    },
    workload::{
        Worker,
        replies::{conclude, unexpected},
    },
};

pub(super) async fn run(me: &mut Worker, pipeline: &Pipeline) {
    const READ: &str = "the final read";
    let prefix = &pipeline.prefix;
    let reply = loop {
        let fate = me.client.transact(prefix, &protocol::read_stored(prefix)).await;
        if let Some(reply) = conclude(me, READ, fate).await {
            break reply;
        }
    };
    let Some(stored) = protocol::stored(&reply) else { return unexpected(me, READ, &reply) };
    let history =
        &History { stored, is_memory_short: me.stage.crowd.bad_day.is_some(), ..pipeline.history.take() };
    // Causes come before their consequences.
    for (invariant, result) in [
        (guards_are_atomic::NAME, guards_are_atomic::check(history)),
        (repeats_are_recognized::NAME, repeats_are_recognized::check(history)),
        (fences_rise::NAME, fences_rise::check(history)),
        (only_live_receipts_count::NAME, only_live_receipts_count::check(history)),
        (failures_are_recorded::NAME, failures_are_recorded::check(history)),
        (buffers_are_safe::NAME, buffers_are_safe::check(history)),
        (returns_spend_no_attempt::NAME, returns_spend_no_attempt::check(history)),
        (suspects_are_limited::NAME, suspects_are_limited::check(history)),
        (outputs_appear_once::NAME, outputs_appear_once::check(history)),
        (effects_keep_order::NAME, effects_keep_order::check(history)),
        (runs_are_linked::NAME, runs_are_linked::check(history)),
        (counters_are_exact::NAME, counters_are_exact::check(history)),
    ] {
        if let Err(evidence) = result {
            me.stage.recorder.violation(invariant, format!("{prefix}: {evidence}"));
        }
    }
    count_events(me, history);
    if history.has_runs {
        count_run_events(me, history);
    }
}

fn count_run_events(me: &Worker, history: &History) {
    let attempts = || history.takes.iter().flat_map(|take| &take.attempts);
    let ahead = history.takes.iter().filter_map(|take| take.attempts.get(take.room?.slots..)).flatten();
    let followers_with = |action: SettleAction| {
        let applied = history.applied().filter(|(_, request)| request.settlement.action == action);
        applied
            .flat_map(|(_, request)| &request.settlement.attempts)
            .filter(|one| one.follows.is_some())
            .count()
    };
    for (event, count) in [
        ("jobs taken ahead", ahead.filter(|one| one.follows.is_none()).count()),
        ("committed followers", followers_with(SettleAction::Done)),
        ("failed followers", followers_with(SettleAction::Fail)),
        ("returned followers", followers_with(SettleAction::Unstarted)),
        ("stranded followers", history.stranded_followers().count()),
        (
            "timed-out followers",
            attempts().filter(|one| one.number == 1 && one.is_suspect == Some(true)).count(),
        ),
        ("early settlements", history.requests.iter().filter(|one| one.outcome == Outcome::Early).count()),
    ] {
        me.stage.recorder.count_events(event, count as u64);
    }
}

fn count_events(me: &Worker, history: &History) {
    let with_outcome = |outcome| history.requests.iter().filter(|request| request.outcome == outcome).count();
    let applied = || history.applied().map(|(_, request)| request);
    let attempts = history.takes.iter().flat_map(|take| &take.attempts);
    for (event, count) in [
        ("pipeline outputs", history.stored.outputs.len()),
        ("suspects", attempts.filter(|one| one.is_suspect == Some(true)).count()),
        ("stale receipts", with_outcome(Outcome::Stale)),
        ("repeated settlements", with_outcome(Outcome::Repeat)),
        ("aborted guards", with_outcome(Outcome::Aborted)),
        ("commits without a reply", applied().filter(|one| one.outcome == Outcome::Unknown).count()),
        ("renewals", applied().filter(|one| one.settlement.action == SettleAction::Renew).count()),
        ("delayed retries", applied().filter(|one| one.settlement.delay_ms.is_some()).count()),
    ] {
        me.stage.recorder.count_events(event, count as u64);
    }
}
