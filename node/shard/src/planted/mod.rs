//! Hooks for the deliberate bugs that the simulator must find ([`weir_env::planted`]).
//!
//! Each hook either returns whether its bug is planted, or takes a value and returns it unchanged unless the bug is
//! planted. A release build has no planted bugs, so there the hooks compile to nothing.
//!
//! `apply` has the bugs that alter commands, `guard` those in guarded transactions, `records` those in job records,
//! and `restore` those that lose state from a snapshot. The two hooks that reply to clients are in
//! `state/planted_replies.rs`.

mod apply;
mod guard;
mod inspect;
mod records;
mod restore;

pub(crate) use apply::ApplyBugs;
pub(crate) use restore::drop_omitted_state;

use weir_cluster::clock::StampClock;
use weir_env::planted::{Bug, planted};
use weir_env::time::{Duration, Instant};
use weir_stream::{Answer, Command, Machine, Op, Query};

/// Whether a command is admitted although the shard's queue is full.
#[inline]
pub(crate) fn ignores_queue_limits() -> bool {
    planted(Bug::QueueWithoutBound)
}

/// Whether the leader serves reads without confirming its leadership.
#[inline]
pub(crate) fn skips_read_index() -> bool {
    planted(Bug::NoReadIndex)
}

/// Whether the leader replies to empty polls without confirming its leadership.
#[inline]
pub(crate) fn skips_poll_confirmation() -> bool {
    planted(Bug::UnconfirmedPoll)
}

/// Whether a blocked client still consumes entries after it has disconnected.
#[inline]
pub(crate) fn serves_disconnected_clients() -> bool {
    planted(Bug::ServeTheGone)
}

/// Whether data is popped or delivered for the clients of a node that has gone silent.
#[inline]
pub(crate) fn serves_silent_nodes() -> bool {
    planted(Bug::PopForSilentNode)
}

/// Whether a leader accepts the writes of sessions that were revoked, or belong to another term.
#[inline]
pub(crate) fn admits_ended_sessions() -> bool {
    planted(Bug::IgnoreRevocation)
}

/// Whether the command of a woken client is proposed twice.
#[inline]
pub(crate) fn pops_twice() -> bool {
    planted(Bug::PopTwice)
}

/// Whether a node overlooks the receipts of its forwarded writes in the log.
#[inline]
pub(crate) fn ignores_receipts() -> bool {
    planted(Bug::IgnoreReceipts)
}

/// Whether scripts and pipelined commands run on a state that lacks the writes ahead of them.
#[inline]
pub(crate) fn ignores_proposals_in_flight() -> bool {
    planted(Bug::IgnoreProposals) || planted(Bug::AdoptStaleState)
}

/// Whether the leader may adopt the results of scripts. Those know nothing of the bugs that are planted in apply.
#[inline]
pub(crate) fn allows_predictions() -> bool {
    !cfg!(debug_assertions) || trusts_predictions() || !Bug::ALL.iter().any(|(_, bug)| planted(*bug))
}

/// Whether the leader adopts a wrong result unchecked, so that the simulator's own invariants have to notice.
#[inline]
pub(crate) fn trusts_predictions() -> bool {
    planted(Bug::AdoptStaleState)
}

/// Whether a script records the versions that its keys have after their expiry.
#[inline]
pub(crate) fn records_versions_after_expiry() -> bool {
    planted(Bug::VersionAfterExpiry)
}

/// Whether an idle stream keeps its expired deduplication records.
#[inline]
pub(crate) fn keeps_expired_records() -> bool {
    planted(Bug::KeepExpiredRecords)
}

/// Whether the leader ignores the held jobs that wait for it.
#[inline]
pub(crate) fn keeps_stored_jobs_held() -> bool {
    planted(Bug::StoredJobsStayHeld)
}

/// Whether the leader lets no job pass the fan-outs that wait for memory.
#[inline]
pub(crate) fn expedites_no_jobs() -> bool {
    planted(Bug::FanOutsBlockQueue)
}

/// Whether a standby's reads use the time of the last round instead of the primary's current time.
#[inline]
pub(crate) fn standby_shows_expired_keys() -> bool {
    planted(Bug::StandbyShowsExpired)
}

/// Whether a guarded transaction gets OOM because the memory or the disk is full.
#[inline]
pub(crate) fn refuses_commits(is_full: impl FnOnce() -> bool) -> bool {
    planted(Bug::FullRefusesCommits) && is_full()
}

/// Whether exhausted entries stay pending because the memory or the disk is full.
#[inline]
pub(crate) fn refuses_dead_letters(is_full: impl FnOnce() -> bool) -> bool {
    planted(Bug::FullRefusesDeadLetters) && is_full()
}

/// Whether the leader gives its groups no quotas.
#[inline]
pub(crate) fn logs_no_quotas() -> bool {
    planted(Bug::NoQuotas)
}

/// Whether the leader accepts users' data for which a follower has no room.
#[inline]
pub(crate) fn ignores_followers_memory() -> bool {
    planted(Bug::IgnoreFollowerMemory)
}

/// Whether every script runs in a task of its own. Only those scripts can conflict with other writes, and these two
/// bugs have no effect without a conflict.
#[inline]
pub(crate) fn runs_all_scripts_alone() -> bool {
    planted(Bug::SplitScript) || planted(Bug::IgnoreUnnamedKeys)
}

/// Returns `has_disconnected`. With the bug, a woken client is served although it has disconnected.
#[inline]
pub(crate) fn client_has_disconnected(has_disconnected: bool) -> bool {
    has_disconnected && !serves_disconnected_clients()
}

/// Returns `is_alive`. With the bug, a leader does not notice that it has lost its quorum.
#[inline]
pub(crate) fn quorum_is_alive(is_alive: bool) -> bool {
    is_alive || planted(Bug::UnconfirmedPoll)
}

/// Returns `is_ready`. With the bug, a leader serves without having applied its first entry, and without a quorum.
#[inline]
pub(crate) fn leader_is_ready(is_ready: bool) -> bool {
    is_ready || planted(Bug::NoReadIndex)
}

/// Returns `is_full`. With the bug, the leader ignores the full disks of other replicas.
#[inline]
pub(crate) fn quorum_is_full(is_full: bool) -> bool {
    is_full && !planted(Bug::IgnoreFreeSpace)
}

/// Returns `has_write`. With the bug, WAIT counts a replica that has not stored the write.
#[inline]
pub(crate) fn replica_has_write(has_write: bool) -> bool {
    has_write || planted(Bug::WaitCountsUnsynced)
}

/// Returns `other_replicas`. With the bug, WAIT also counts the leader.
#[inline]
pub(crate) fn wait_count(other_replicas: usize) -> usize {
    other_replicas + usize::from(planted(Bug::WaitCountsSelf))
}

/// Returns `changed`. With the bug, clients that cache a key are not notified when it expires.
#[inline]
pub(crate) fn key_changed(changed: bool, has_expired: bool) -> bool {
    changed && !(has_expired && planted(Bug::LoseInvalidation))
}

/// Returns `at_ms`. With the bug, the time of an empty poll never reaches the log.
#[inline]
pub(crate) fn seen_time_ms(at_ms: u64) -> u64 {
    if planted(Bug::ForgetSeenTime) { 0 } else { at_ms }
}

/// Returns the command of a woken client. With the bug, an XREADGROUP loses its NOACK option.
#[inline]
pub(crate) fn woken_command(mut command: Command) -> Command {
    if let Command::Xreadgroup(read) | Command::XreadgroupWithin { read, .. } = &mut command {
        read.noack &= !planted(Bug::ForgetNoack);
    }
    command
}

/// Returns the deadline of a woken client. With the bug, every wake-up postpones it.
#[inline]
pub(crate) fn woken_deadline(deadline: Option<Instant>) -> Option<Instant> {
    if planted(Bug::DeadlineStartsAgain) {
        deadline.map(|at| at + Duration::from_millis(400))
    } else {
        deadline
    }
}

/// Whether a read treats its key as expired according to this node's wall clock, without logging the expiry.
#[inline]
pub(crate) fn expires_by_local_clock(clock: &StampClock, machine: &Machine, query: &Query) -> bool {
    if !cfg!(debug_assertions) {
        return false;
    }
    let wall_ms = clock.wall_ms();
    planted(Bug::ExpiryByClock) && matches!(machine.query(wall_ms, query), Answer::Due(_))
}

/// Returns `None`. With the bug, splits a script into two commands: its first write, and its other writes without the
/// check for conflicts.
#[inline]
pub(crate) fn split_script(command: &Command) -> Option<(Command, Command)> {
    match command {
        Command::Script { at_ms, seen, ops } if planted(Bug::SplitScript) && ops.len() > 1 => {
            let half = |seen, ops: &[Op]| Command::Script { at_ms: *at_ms, seen, ops: ops.to_vec() };
            Some((half(seen.clone(), &ops[..1]), half(Vec::new(), &ops[1..])))
        }
        _ => None,
    }
}
