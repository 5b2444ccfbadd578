//! Transactions and scripts: checks their conditions, applies their writes, and collects replies up to the limit.

use crate::command::{Command, Condition, Cost, Key, Op, Rule, Touch};
use crate::machine::{Machine, Unit};
use crate::reply::{
    DELIVERY_BYTES_MAX, Refusal, Reply, ReplyLimit, ReplyMeter, ReplySize, UNMEASURED_BYTES_MAX, ready,
};
use alloc::vec::Vec;
use core::mem::replace;
use weir_types::Database;

/// A reply to a write is kept even beyond the reply limit if it is at most this large, so that the client learns the
/// outcome.
const KEPT_BYTES_MAX: usize = 1024;

/// Set in [`Machine::script_version`] if fields or entries of the key have expired. The value is permanent.
const PARTLY_EXPIRED: u64 = 1 << 63;

impl Machine {
    /// Runs `ops` in order. With `is_guarded`, stops at the first that fails, and returns its error.
    pub(super) fn exec(&mut self, unit: &mut Unit, ops: &[Op], is_guarded: bool) -> Result<Reply, Refusal> {
        let limit = unit.meter.limit();
        let total = ReplyMeter::new(limit);
        let shard_bytes = usize::try_from(self.stats().data_bytes()).unwrap_or(usize::MAX);
        let mut allowance = None;
        let mut replies = Vec::with_capacity(if unit.want_reply { ops.len() } else { 0 });
        let read_only = !ops.iter().any(|op| matches!(op, Op::Command(_)));
        let mut unmeasured_bytes = read_only.then_some(0);
        let mut swapped = false;
        for (at, op) in ops.iter().enumerate() {
            let in_database = match op {
                Op::Command(Command::InDatabase { command, .. }) => Some(&**command),
                _ => None,
            };
            // The transaction's keys were expired before it started, but after SWAPDB the same names refer to other
            // keys.
            if swapped || matches!(in_database, Some(Command::ExpireDue { .. })) {
                self.expire_due(unit, |visit| op.visit(Database::ZERO, visit));
            }
            swapped |= matches!(in_database, Some(Command::SwapDatabases(..)));
            if unmeasured_bytes.take_if(|bytes| *bytes > UNMEASURED_BYTES_MAX).is_some()
                && !self.reads_fit(unit.now_ms, &ops[at..], total.clone())
            {
                total.exceed();
            }
            let discards = total.is_exceeded() || !unit.want_reply;
            let is_cut = discards && !(unit.want_reply && cost(op).deliveries > 0);
            unit.meter = ReplyMeter::new(if is_cut { ReplyLimit::strict(KEPT_BYTES_MAX) } else { limit });
            let reply = match op {
                Op::Command(Command::Exec(_) | Command::ExecWatched { .. } | Command::Script { .. }) => {
                    Reply::Error(Refusal::nested_exec())
                }
                Op::Command(command) => match self.execute(unit, command) {
                    Err(refusal) if is_guarded => return Err(refusal),
                    result => result.unwrap_or_else(Reply::Error),
                },
                // These checks do not use the reply, because followers build none.
                Op::Query(query) if is_guarded && let Some(refusal) = self.error_of(unit.now_ms, query) => {
                    return Err(refusal);
                }
                Op::Answer(answer) if is_guarded && let Reply::Error(refusal) = ready(answer) => {
                    return Err(refusal);
                }
                Op::Query(_) if discards => Reply::None,
                Op::Query(query) => {
                    let reply = self.read_within(unit.now_ms, query, limit);
                    unit.lookups += self.lookups(query, &reply);
                    reply
                }
                Op::Answer(answer) => unit.reply(|| ready(answer)),
            };
            if !unit.want_reply {
                continue;
            }
            let incomplete = unit.meter.is_exceeded() || reply.is_too_large();
            if incomplete {
                // Otherwise each further command could build and discard a reply of the maximum size.
                total.exceed();
            }
            let size = reply.size();
            let bytes = size.memory_bytes();
            unmeasured_bytes = unmeasured_bytes.map(|before| before + bytes);
            replies.push(match op {
                _ if total.add(bytes) => reply,
                Op::Query(_) => Reply::too_large(),
                Op::Command(_)
                    if !incomplete
                        && allowance
                            .get_or_insert_with(|| Allowance::new(shard_bytes, ops))
                            .admits(cost(op), size) =>
                {
                    reply
                }
                Op::Command(_) if incomplete || bytes > KEPT_BYTES_MAX => Reply::too_large_after_write(),
                _ => reply,
            });
        }
        unit.meter = ReplyMeter::new(limit);
        if total.is_exceeded() && read_only {
            return Ok(Reply::too_large());
        }
        Ok(unit.reply(|| Reply::Array(replies)))
    }

    /// Whether the replies to the queries among `ops` fit within the limit. Only one reply is in memory at a time.
    fn reads_fit(&self, now_ms: u64, ops: &[Op], total: ReplyMeter) -> bool {
        ops.iter().all(|op| {
            let Op::Query(query) = op else { return true };
            let reply = self.read_within(now_ms, query, total.limit());
            !reply.is_too_large() && total.add(reply.size().memory_bytes())
        })
    }

    pub(crate) fn script(
        &mut self,
        unit: &mut Unit,
        at_ms: u64,
        conditions: &[Condition],
        seen: &[(Key, u64)],
        writes: &[Op],
    ) -> Reply {
        if self.rules.has(Rule::ScriptsCheckBeforeExpiry) {
            let holds = |condition: &Condition| match condition {
                Condition::State(database, key, was) => self.script_version(*database, key, at_ms) == *was,
                Condition::Version(..) | Condition::Fingerprint(..) => self.holds(condition),
            };
            let is_changed =
                |(key, was): &(Key, u64)| self.script_version(Database::ZERO, key, at_ms) != *was;
            if !conditions.iter().all(holds) || seen.iter().any(is_changed) {
                return Reply::NilArray;
            }
            self.expire_for_script(unit, at_ms, conditions, seen);
        } else if seen.iter().any(|(key, state)| self.keyspace.state_of(key) != *state) {
            return Reply::NilArray;
        }
        // Build no replies: the script already got them when it ran on the leader.
        let (now_ms, want_reply) = (unit.now_ms, unit.want_reply);
        (unit.now_ms, unit.want_reply) = (at_ms, false);
        // The leader has also checked its guards, and left out the writes of each script that failed one.
        let _ = self.exec(unit, writes, false);
        (unit.now_ms, unit.want_reply) = (now_ms, want_reply);
        Reply::Ok
    }

    /// Identifies what a script that runs at `at_ms` finds at `key`, before the key's expired data is removed.
    ///
    /// The version after the removal would not do: it comes from a counter that every write to the shard advances.
    pub(crate) fn script_version(&self, database: Database, key: &[u8], at_ms: u64) -> u64 {
        let Some(keys) = self.keyspace.database(database) else { return 0 };
        match self.is_due_in(database, key, at_ms) {
            false => keys.state_of(key),
            true if keys.get(key).is_some_and(|item| item.is_due(at_ms)) => 0,
            true => keys.state_of(key) | PARTLY_EXPIRED,
        }
    }

    /// Expires a script's keys as of the time at which it ran. At the batch's later time, more could have expired.
    fn expire_for_script(
        &mut self,
        unit: &mut Unit,
        at_ms: u64,
        conditions: &[Condition],
        seen: &[(Key, u64)],
    ) {
        let now_ms = replace(&mut unit.now_ms, at_ms);
        self.expire_due(unit, |visit| {
            seen.iter().try_for_each(|(key, _)| visit(Touch::Key(Database::ZERO, key)))?;
            conditions.iter().try_for_each(|condition| visit(condition.touch()))
        });
        unit.now_ms = now_ms;
    }

    pub(crate) fn checked(
        &mut self,
        unit: &mut Unit,
        conditions: &[Condition],
        command: &Command,
    ) -> Result<Reply, Refusal> {
        if let Command::Script { at_ms, seen, ops } = command
            && self.rules.has(Rule::ScriptsCheckBeforeExpiry)
        {
            return Ok(self.script(unit, *at_ms, conditions, seen, ops));
        }
        // Check fingerprints before expiry and versions after it, because a fingerprint includes the keys that are
        // due to expire, whereas versions were read without them.
        let is_fingerprint = |condition: &&Condition| matches!(condition, Condition::Fingerprint(..));
        if !conditions.iter().filter(is_fingerprint).all(|one| self.holds(one)) {
            return Ok(Reply::NilArray);
        }
        if let Command::Script { at_ms, seen, .. } = command {
            self.expire_for_script(unit, *at_ms, conditions, seen);
        }
        match conditions.iter().all(|one| is_fingerprint(&one) || self.holds(one)) {
            true => self.execute(unit, command),
            false => Ok(Reply::NilArray),
        }
    }

    pub(crate) fn holds(&self, condition: &Condition) -> bool {
        let keys = |database: &Database| self.keyspace.database(*database);
        match condition {
            Condition::Version(database, key, was) => keys(database).map_or(0, |k| k.version_of(key)) == *was,
            Condition::State(database, key, was) => keys(database).map_or(0, |k| k.state_of(key)) == *was,
            Condition::Fingerprint(database, was) => keys(database).map_or(0, |k| k.fingerprint()) == *was,
        }
    }
}

fn cost(op: &Op) -> Cost {
    if let Op::Command(command) = op { command.cost() } else { Cost::default() }
}

/// Extra room beyond the reply limit, for replies whose data would otherwise be lost, such as pops and group reads.
/// It is bounded, because COPY or XGROUP SETID could refill a key any number of times.
struct Allowance {
    /// The room for pops. It is enough for all data in the shard, plus all that the transaction adds.
    popped: ReplyMeter,
    /// The room for group reads. The leader has already limited them, but each may exceed its share by one entry.
    delivered: ReplyMeter,
}

impl Allowance {
    fn new(shard_bytes: usize, ops: &[Op]) -> Allowance {
        let added = UNMEASURED_BYTES_MAX + ops.iter().map(|op| cost(op).weight).sum::<usize>();
        let meter = |more| ReplyMeter::new(ReplyLimit::new(shard_bytes.saturating_add(more)));
        Allowance { popped: meter(added), delivered: meter(added + DELIVERY_BYTES_MAX) }
    }

    fn admits(&self, cost: Cost, size: ReplySize) -> bool {
        let meter = if cost.deliveries > 0 { &self.delivered } else { &self.popped };
        cost.consumes && meter.add(size.payload_bytes + size.elements)
    }
}
