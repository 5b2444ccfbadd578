//! Checks commits, and the writes that add bookkeeping, against the node's [`Budget`]. Other writes were checked against
//! this node's limit when they arrived, and are refused here only if a follower is full.
//!
//! As in [`super::growth`], the leader checks them in log order, and ends a batch once their estimated growth could
//! change a decision. That also lets [`super::quotas`] act before a pipeline has filled the node.

use crate::batch::growth::refuse;
use crate::planted;
use crate::request::Submission;
use crate::state::Core;
use weir_env::{in_place, mark};
use weir_raft::Nonce;
use weir_stream::delivery::IndexForecast;
use weir_stream::transfer::Transfer;
use weir_stream::{Budget, Command, Element, Machine, Query, Reply, Shortage};

/// A commit stores at most about this many times its size in the log, apart from amplifying writes.
const STORED_PER_LOGGED_BYTE: u64 = 4;

#[derive(Default)]
pub(crate) struct BudgetCheck {
    /// The estimated growth of each entry in flight.
    in_flight: Vec<(Nonce, Growth)>,
    /// The last batch has ended before a write for which a follower had no memory.
    has_waited_for_follower: bool,
}

#[derive(Clone, Copy, Default)]
struct Growth {
    index: IndexForecast,
    /// The other bookkeeping.
    job_bytes: u64,
    /// The data of commits.
    commit_bytes: u64,
}

/// The budget's amounts for the applied state.
struct Amounts {
    is_full: bool,
    has_quotas: bool,
    checks_fan_outs: bool,
    free_bytes: u64,
    index_room: u64,
    commit_room: u64,
    /// The most bookkeeping that may be in flight. Shards cannot see each other's, so it is a small part of the pool.
    unapplied_max: u64,
}

impl BudgetCheck {
    /// Keeps in `batch` the commands that may join the entry `nonce`, and rejects those for which there is no memory.
    /// Returns the remaining commands, which must wait for all entries in flight.
    pub(crate) fn admit(
        &mut self,
        core: &Core,
        batch: &mut Vec<Submission>,
        nonce: Nonce,
    ) -> Vec<Submission> {
        let mut has_waited = std::mem::take(&mut self.has_waited_for_follower);
        let Some(budget) = core.budget() else { return Vec::new() };
        let mut state = core.lock();
        let mut has_writes_ahead = {
            let proposals = core.proposals.in_flight();
            self.in_flight.retain(|(nonce, _)| proposals.contains(*nonce));
            proposals.len() > 0
        };
        let amounts = Amounts::of(&budget, &state.machine);
        if amounts.free_bytes > 0
            && self.in_flight.is_empty()
            && state.machine.bookkeeping().policies == 0
            && !batch.iter().any(|one| one.command.may_create_index())
        {
            return Vec::new();
        }
        let (mut unapplied, mut added) = (Growth::default(), Growth::default());
        self.in_flight.iter().for_each(|(_, earlier)| unapplied.add(*earlier));
        let (mut at, mut waiting) = (0, Vec::new());
        // Once the reserve is nearly used up, this clone has the state after the commits of this batch.
        let mut committed: Option<Machine> = None;
        let is_follower_full = amounts.is_full && core.follower_excess_bytes() > 0;
        while let Some(one) = batch.get(at) {
            if is_follower_full && !one.woken && adds_data(&one.command, &state.machine) {
                // The earlier writes may free memory. Waiting before each write would leave workers one command per entry.
                if has_writes_ahead && !has_waited {
                    self.has_waited_for_follower = true;
                    waiting = batch.split_off(at);
                    break;
                }
                mark!("a follower is out of memory");
                refuse(core, batch.remove(at), Shortage::Memory);
                continue;
            }
            if is_checked(&one.command) {
                let growth = amounts.growth_of(one, &state.machine, &unapplied);
                let risks_index = growth.index.bytes > 0
                    && unapplied.index.bytes.saturating_add(growth.index.bytes) >= amounts.index_room;
                let risks_reserve = growth.commit_bytes > 0
                    && (committed.is_some()
                        || unapplied.commit_bytes.saturating_add(growth.commit_bytes) >= amounts.commit_room);
                let is_far_ahead =
                    growth.bookkeeping() > 0 && unapplied.bookkeeping() > amounts.unapplied_max;
                let must_wait =
                    has_writes_ahead && (risks_index || is_far_ahead || risks_reserve && committed.is_none());
                // Many fan-outs may be repeated at once. A commit's own estimate is left out: it is far too high for
                // payloads that go to disk, and would refuse the commit for good.
                let commits_ahead = if growth.commit_bytes > 0 { unapplied.commit_bytes } else { 0 };
                let ahead_bytes = unapplied.job_bytes.saturating_add(commits_ahead);
                let mut shortage = None;
                if amounts.is_full
                    && growth.index.bytes > 0
                    && growth.commit_bytes == 0
                    && one.command.cost().needs_memory
                {
                    shortage = Some(Shortage::Memory);
                } else if growth.job_bytes.saturating_add(ahead_bytes) >= amounts.free_bytes
                    || growth.commit_bytes > 0 && amounts.checks_fan_outs
                {
                    shortage = budget.exceeded_share(&one.command, &state.machine, ahead_bytes);
                }
                if growth.commit_bytes > 0
                    && planted::refuses_commits(|| amounts.is_full || core.node.space_low())
                {
                    shortage = Some(Shortage::Memory);
                }
                let checks_commit = risks_reserve && amounts.is_full;
                if shortage.is_none() && !must_wait && (risks_index || checks_commit) {
                    let clone = state.machine.clone();
                    drop(state);
                    let is_refused = in_place(|| {
                        risks_index && budget.refuses_index_growth(&one.command, &clone)
                            || checks_commit
                                && !budget.try_commit(&one.command, committed.get_or_insert(clone))
                    });
                    shortage = is_refused.then_some(Shortage::Memory);
                    state = core.lock();
                }
                // The earlier writes may free memory, or need less than estimated.
                if must_wait
                    || has_writes_ahead
                        && !checks_commit
                        && shortage.is_some_and(|shortage| !shortage.concerns_ids())
                {
                    waiting = batch.split_off(at);
                    break;
                }
                if let Some(shortage) = shortage {
                    refuse(core, batch.remove(at), shortage);
                    continue;
                }
                unapplied.add(growth);
                added.add(growth);
            }
            has_waited = has_waited && !deletes_data(&one.command, &state.machine);
            (at, has_writes_ahead) = (at + 1, true);
        }
        if added.bookkeeping() > 0 || added.commit_bytes > 0 || added.index.indexes > 0 {
            self.in_flight.push((nonce, added));
        }
        waiting
    }
}

impl Amounts {
    fn of(budget: &Budget, machine: &Machine) -> Amounts {
        Amounts {
            is_full: budget.room(machine).is_none(),
            // Quotas that are no longer needed may be removed ahead of these writes.
            has_quotas: machine.bookkeeping().quotas > 0 && budget.needs_quotas(machine),
            checks_fan_outs: budget.may_refuse_fan_outs(machine),
            free_bytes: budget.free_bytes(machine),
            index_room: budget.index_room(machine),
            commit_room: budget.commit_room(machine),
            unapplied_max: (budget.pool_bytes(machine) / 16).max(budget.reserve_bytes / 48),
        }
    }

    fn growth_of(&self, one: &Submission, machine: &Machine, unapplied: &Growth) -> Growth {
        let command = &one.command;
        let commit_bytes = match command.is_commit().then(|| command.cost()) {
            Some(cost) if cost.needs_memory => {
                let amplified = if cost.amplifies() { machine.forecast(command, 0).bytes } else { 0 };
                amplified.saturating_add(cost.weight as u64 * STORED_PER_LOGGED_BYTE)
            }
            _ => 0,
        };
        Growth {
            index: machine.index_forecast(command, unapplied.index.indexes),
            job_bytes: command.job_forecast(self.has_quotas),
            commit_bytes,
        }
    }
}

impl Growth {
    fn add(&mut self, later: Growth) {
        self.index.add(later.index);
        self.job_bytes += later.job_bytes;
        self.commit_bytes = self.commit_bytes.saturating_add(later.commit_bytes);
    }

    fn bookkeeping(&self) -> u64 {
        self.index.bytes.saturating_add(self.job_bytes)
    }
}

/// Scripts were checked while they ran. A load repeats writes that its source has accepted.
fn is_checked(command: &Command) -> bool {
    !command.is_script() && !matches!(command, Command::Transfer(_))
}

/// Whether `command` can free much memory. Workers delete single entries all the time, so those do not count.
fn deletes_data(command: &Command, machine: &Machine) -> bool {
    let mut deletes = false;
    command.walk(&mut |element, context| {
        deletes |= match element {
            Element::Command(Command::Flush | Command::FlushAll | Command::Xtrim { .. }) => true,
            Element::Command(Command::Del { keys }) => {
                let exists = Query::Exists { keys: keys.clone() }.in_database(context.database);
                machine.query_as_logged(0, &exists) != Reply::Int(0)
            }
            _ => false,
        };
    });
    deletes
}

/// Whether a full node refuses `command` when a client or a migration sends it.
fn adds_data(command: &Command, machine: &Machine) -> bool {
    (is_checked(command)
        || matches!(command, Command::Transfer(Transfer::Load { .. } | Transfer::Stage { .. })))
        && command.cost().needs_memory
        && !command.is_commit()
        && !machine.only_repeats_jobs(command)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::budget::ReplicaBookkeeping;
    use weir_stream::delivery::{DeliveryCommand, PolicyChange};
    use weir_stream::{GroupChange, GroupStart, MemoryLimit, Rules, Slot, SlotRange, Stamp};

    #[test]
    fn writes_do_not_rely_on_quotas_that_are_about_to_be_removed() {
        let budget = |bytes_max| {
            let memory = MemoryLimit { bytes_max, bytes_elsewhere: 0, evicts: true };
            ReplicaBookkeeping::new(Default::default()).budget(memory, 12 << 20)
        };
        let (short, ample) = (Budget { bookkeeping_elsewhere: 1 << 30, ..budget(1) }, budget(1 << 30));
        let create = GroupChange::Create { at: GroupStart::Last, mkstream: true, entries_read: None };
        let change = PolicyChange { ack_wait_ms: Some(1000), ..Default::default() };
        let mut machine = Machine::new();
        for command in [
            Command::SetOwnedSlots { ranges: vec![SlotRange { first: Slot(0), last: Slot(16383) }] },
            Command::switch_rules(Rules::Level9),
            Command::Xgroup { key: "s".into(), group: "g".into(), change: create },
            Command::Delivery(Box::new(DeliveryCommand::SetPolicy {
                key: "s".into(),
                group: "g".into(),
                change,
            })),
        ] {
            machine.apply(Stamp { now_ms: 1 }, &command, false);
        }
        for command in machine.review_quotas(Some(&short), &Default::default()).commands {
            machine.apply(Stamp { now_ms: 1 }, &command, false);
        }
        assert!(Amounts::of(&short, &machine).has_quotas);
        assert!(!Amounts::of(&ample, &machine).has_quotas);
    }
}
