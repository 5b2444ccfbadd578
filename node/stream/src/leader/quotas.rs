//! Turns each group's share of the [`Budget`] into a [`Quota`] that apply can enforce.
//!
//! A group keeps the pending entries that it had when memory became short, and may add its share to them. The quota
//! follows them down as they finish. Error texts and settled receipts shrink to the share at once.

use super::budget::{Budget, JOB_BYTES};
use crate::command::{Command, DeliveryCommand, ERROR_BYTES_MAX, Key, Quota, Rule};
use crate::keyspace::Agenda;
use crate::machine::Machine;
use crate::stream::Group;
use alloc::{boxed::Box, collections::BTreeMap, vec::Vec};
use bytes::Bytes;
use weir_types::Database;

/// The most commands of one review, apart from probes.
const COMMANDS_MAX: usize = 1024;
/// The most groups that shrink in one review. Each may take a few milliseconds to apply.
const SHRINKING_MAX: usize = 4;
/// A group counts as busy for this long after a delivery.
const BUSY_MS: u64 = 10_000;
/// If its share allows, a group remembers this many settled receipts, so that workers can learn their last outcomes.
const SETTLED_MIN: u64 = 1024;
/// The memory of the longest error text.
const LONG_ERROR_BYTES: u64 = ERROR_BYTES_MAX as u64 + 128;

/// The changes that a shard's quotas need.
#[derive(Default)]
pub struct QuotaReview {
    /// The commands to log now.
    pub commands: Vec<Command>,
    /// Commands that each let a stalled group start one more job, in case its new jobs succeed. Every such *probe* that
    /// fails takes memory beyond the group's share, so the caller must space them out.
    pub probes: Vec<Command>,
    /// Those of the `probes` whose groups can run no job at all.
    pub probes_of_blocked: Vec<Command>,
    /// The number of groups that were blocked in that way, and have now finished a new job.
    pub recovered: usize,
    /// The groups whose quota is nearly used up by failed entries, for the next review to compare with.
    stalled: BTreeMap<(Database, Key, Bytes), Activity>,
}

/// Enough about a group to tell later whether its new jobs succeed.
struct Activity {
    delivered_ms: u64,
    pending: u64,
    failed: u64,
    /// The number of retries and dead letters so far.
    setbacks: u64,
    /// Whether the group has been blocked since its last success.
    was_blocked: bool,
}

impl Activity {
    fn of(group: &Group) -> Activity {
        Activity {
            delivered_ms: group.consumers().iter().filter_map(|(_, one)| one.active_ms).max().unwrap_or(0),
            pending: group.pending().len(),
            failed: group.pending().released(),
            setbacks: group.policy_stats().map_or(0, |stats| stats.redelivered + stats.dead_lettered),
            was_blocked: is_blocked(group),
        }
    }

    fn has_succeeded_since(&self, before: &Activity) -> bool {
        // A quick job starts and ends between two reviews, and a slow one only ends.
        let has_ended = self.delivered_ms > before.delivered_ms && self.pending <= before.pending
            || self.pending - self.failed < before.pending - before.failed;
        has_ended && self.failed <= before.failed && self.setbacks == before.setbacks
    }
}

impl Machine {
    /// Whether any group has or needs a quota. `budget` is `None` without `maxmemory`.
    #[doc(hidden)]
    pub fn uses_quotas(&self, budget: Option<&Budget>) -> bool {
        let all = self.bookkeeping();
        (all.quotas > 0 || all.policies > 0 && budget.is_some_and(|budget| budget.needs_quotas(self)))
            && self.rules.has(Rule::Quotas)
            && !self.is_read_only()
    }

    /// Compares the quota of each group with the one that it should have.
    #[doc(hidden)]
    pub fn review_quotas(&self, budget: Option<&Budget>, previous: &QuotaReview) -> QuotaReview {
        let (mut stalled, mut probes_of_blocked, mut recovered) = (BTreeMap::new(), Vec::new(), 0);
        let mut sizer =
            budget.filter(|budget| budget.needs_quotas(self)).map(|budget| Sizer::new(budget, self));
        let (mut commands, mut probes, mut shrinking) = (Vec::new(), Vec::new(), 0);
        for (database, key, stream) in
            self.streams_on(Agenda::Policies).filter(|(.., stream)| !self.awaits_restore(stream))
        {
            for (name, group) in stream.groups.iter().filter(|(_, group)| group.policy().is_some()) {
                let mut quota = sizer.as_mut().map(|sizer| sizer.quota_for(group));
                if let (Some(sizer), Some(quota)) = (&mut sizer, &mut quota)
                    && sizer.is_stalled(quota, group)
                {
                    let (name, mut now) = ((database, key.clone(), name.clone()), Activity::of(group));
                    match previous.stalled.get(&name) {
                        Some(before) if now.has_succeeded_since(before) => {
                            sizer.reopen(quota, group);
                            recovered += usize::from(before.was_blocked);
                        }
                        Some(before) => now.was_blocked |= before.was_blocked,
                        None => {}
                    }
                    stalled.insert(name, now);
                }
                let shrinks =
                    shrinking < SHRINKING_MAX && quota.is_some_and(|quota| must_shrink(group, &quota));
                if (shrinks || quota.as_ref() != group.quota()) && commands.len() < COMMANDS_MAX {
                    shrinking += usize::from(shrinks);
                    commands.push(set_quota((database, key, name), quota));
                }
                if let (Some(budget), Some(flow)) = (budget, group.index())
                    && quota.is_some()
                    && shrinking < SHRINKING_MAX
                    && let Some(step) = budget.shrinking_step(self, flow)
                {
                    shrinking += 1;
                    let (key, group, epoch) = (key.clone(), name.clone(), flow.state.epoch);
                    let deferral = DeliveryCommand::Deferral { key, group, epoch, step };
                    commands.push(Command::Delivery(Box::new(deferral)).in_database(database));
                }
                if let Some(quota) =
                    quota.filter(|_| group.waits_for_memory() && running(group) <= group.pending().released())
                {
                    let probe = set_quota((database, key, name), Some(with_probe(quota, group)));
                    probes_of_blocked.extend(is_blocked(group).then(|| probe.clone()));
                    probes.push(probe);
                }
            }
        }
        QuotaReview { commands, probes, probes_of_blocked, recovered, stalled }
    }
}

/// Sizes the quotas of one review.
struct Sizer {
    /// The quota of a group that holds nothing.
    base: Quota,
    /// A busy group's share of pending entries. Idle groups do not reduce it.
    busy_pending_max: u64,
    now_ms: u64,
    pool_size: u64,
    /// What is left of the pool, for groups that run more jobs at once than their share allows.
    pool_bytes: u64,
    /// What is left of the pool and all shares, for stalled groups whose handlers have recovered.
    spare_bytes: u64,
    /// Whether users' data is about to get OOM, so that even the first lines of errors must go.
    is_nearly_full: bool,
}

impl Sizer {
    fn new(budget: &Budget, machine: &Machine) -> Sizer {
        // Rounding keeps the quotas from changing with each new group.
        let rounded = |bytes: u64| 1 << bytes.max(1).ilog2();
        let share: u64 = rounded(budget.share());
        let (pending_max, error_bytes_max) = ((share / 2 / JOB_BYTES).max(2), (share / 4).max(JOB_BYTES));
        let base = Quota {
            pending_max,
            failing_keys_pending_max: pending_max / 2,
            indexed_max: rounded(budget.index_share()) / JOB_BYTES,
            long_errors_max: error_bytes_max / 2 / LONG_ERROR_BYTES,
            error_bytes_max,
            settled_max: (share / JOB_BYTES).max(SETTLED_MIN.min(share / 16)).max(1),
        };
        let is_nearly_full = budget.room(machine).is_none_or(|room| room < budget.memory.bytes_max / 16);
        let groups = machine.streams_on(Agenda::Policies).flat_map(|(.., stream)| stream.groups.iter());
        let now_ms = machine.last_stamp_ms();
        let busy = groups.filter(|(_, group)| is_busy(group, now_ms)).count() as u64;
        // The shard has the shares of its own groups to give out.
        let busy_pending_max = rounded(budget.share() * machine.stats().groups / busy.max(1)) / 4 / JOB_BYTES;
        Sizer {
            base,
            busy_pending_max,
            now_ms,
            pool_size: budget.pool_size(),
            pool_bytes: budget.pool_bytes(machine),
            spare_bytes: budget.spare_bytes(machine),
            is_nearly_full,
        }
    }

    /// The pending entries that the group may add to those that it had when memory became short.
    fn pending_share(&self, group: &Group) -> u64 {
        let busy = if is_busy(group, self.now_ms) { self.busy_pending_max } else { 0 };
        self.base.pending_max.max(busy)
    }

    /// Whether failed entries leave the group little room to run new jobs.
    fn is_stalled(&self, quota: &Quota, group: &Group) -> bool {
        quota.failing_keys_pending_max < failed(group) + self.pending_share(group).div_ceil(16) + 1
    }

    /// Gives a stalled group room for many jobs at once, so that it need not wait for the back-offs of its old ones.
    fn reopen(&mut self, quota: &mut Quota, group: &Group) {
        let failed = failed(group);
        // If failing keys had no room, the successes were those of other keys.
        if quota.failing_keys_pending_max <= failed {
            return;
        }
        // The more a group holds, the more it leaves for the others.
        let left_bytes = (failed * JOB_BYTES).min(self.pool_size / 2);
        let jobs =
            (self.pending_share(group) / 4).min(self.spare_bytes.saturating_sub(left_bytes) / 4 / JOB_BYTES);
        self.spare_bytes -= jobs * JOB_BYTES;
        let for_healthy_keys = quota.pending_max.saturating_sub(quota.failing_keys_pending_max);
        quota.failing_keys_pending_max = quota.failing_keys_pending_max.max(failed + jobs / 2);
        quota.pending_max = quota.failing_keys_pending_max + for_healthy_keys.max(jobs / 2);
    }

    fn quota_for(&mut self, group: &Group) -> Quota {
        let (base, old, optional) = (self.base, group.quota(), group.optional());
        let share = self.pending_share(group);
        let mut pending_max = follow(old.map(|old| old.pending_max), group.pending_under_quota(), share);
        let running = running(group);
        if group.waits_for_memory()
            && running > group.pending().released()
            && running * JOB_BYTES <= self.pool_bytes / 4
        {
            self.pool_bytes -= running * JOB_BYTES;
            pending_max += running;
        }
        let failing_keys_pending_max = match old {
            Some(old) if old.pending_max == pending_max => old.failing_keys_pending_max,
            _ => pending_max - share / 2,
        };
        let error_bytes_max = match old {
            // What the long texts give up is available for first lines.
            Some(old) if optional.long_errors > base.long_errors_max => old.error_bytes_max,
            Some(_) if self.is_nearly_full => base.error_bytes_max,
            _ => follow(old.map(|old| old.error_bytes_max), optional.error_bytes, base.error_bytes_max),
        };
        Quota { pending_max, failing_keys_pending_max, error_bytes_max, ..base }
    }
}

/// The bound for an amount that is now `held`. It starts at `share` above that, and falls with it in steps.
fn follow(bound: Option<u64>, held: u64, share: u64) -> u64 {
    bound.filter(|bound| *bound <= held + share + share / 2).unwrap_or(held + share).max(share)
}

fn is_busy(group: &Group, now_ms: u64) -> bool {
    group.pending().len() > 0
        || group
            .consumers()
            .iter()
            .any(|(_, one)| one.active_ms.is_some_and(|at_ms| now_ms.saturating_sub(at_ms) < BUSY_MS))
}

fn is_blocked(group: &Group) -> bool {
    group.waits_for_memory() && running(group) == 0
}

fn failed(group: &Group) -> u64 {
    group.pending_under_quota().saturating_sub(running(group))
}

fn running(group: &Group) -> u64 {
    group.pending().len() - group.pending().released()
}

fn must_shrink(group: &Group, quota: &Quota) -> bool {
    let optional = group.optional();
    optional.long_errors > quota.long_errors_max
        || optional.error_bytes > group.with_room_for_letters(*quota, 0).error_bytes_max
        || optional.settled > quota.settled_max
}

fn with_probe(quota: Quota, group: &Group) -> Quota {
    Quota {
        pending_max: quota.pending_max.max(group.pending_under_quota()) + 1,
        failing_keys_pending_max: quota.failing_keys_pending_max.max(failed(group)) + 1,
        ..quota
    }
}

fn set_quota((database, key, group): (Database, &Key, &Bytes), quota: Option<Quota>) -> Command {
    let command = DeliveryCommand::SetQuota { key: key.clone(), group: group.clone(), quota };
    Command::Delivery(Box::new(command)).in_database(database)
}
