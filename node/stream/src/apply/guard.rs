//! A transaction with `XSETTLE ... GUARD` commits whole or changes nothing. See ADR 0048.

use crate::command::{Command, Op, SettleAction};
use crate::machine::{Effect, Machine, Unit};
use crate::reply::{Refusal, Reply, ReplyMeter};
use crate::stream::Verdict;

impl Machine {
    pub(super) fn transaction(&mut self, unit: &mut Unit, ops: &[Op]) -> Result<Reply, Refusal> {
        if !ops.iter().any(Op::is_guard) || self.will_succeed(unit.now_ms, ops) {
            return self.exec(unit, ops, false).map_err(|(_, refusal)| refusal);
        }
        let (before, effects, limit) = (self.clone(), unit.effects.len(), unit.meter.limit());
        match self.exec(unit, ops, true) {
            Ok(reply) => {
                // The clone may hold the last reference to a large value that the transaction has removed.
                if unit.effects[effects..].iter().any(|effect| matches!(effect, Effect::Garbage(_))) {
                    unit.discard(Some(before.discard()));
                }
                Ok(reply)
            }
            Err((at, refusal)) => {
                *self = before;
                unit.effects.truncate(effects);
                unit.meter = ReplyMeter::new(limit);
                let commands = ops
                    .iter()
                    .filter_map(|op| if let Op::Command(command) = op { Some(command) } else { None });
                let refusal = if ops[at].is_guard() { Refusal::stale() } else { refusal.aborting_exec() };
                Err(self.guard_error(unit.now_ms, commands).unwrap_or(refusal))
            }
        }
    }

    /// Returns `SETTLED` or `STALE` if the guards among `commands` do not pass in this state, which must be the one
    /// before their transaction. That error takes precedence over any other: when a client repeats a transaction that
    /// has committed, the first run may be the very reason why one of its commands fails.
    pub(crate) fn guard_error<'a>(
        &self,
        now_ms: u64,
        commands: impl Iterator<Item = &'a Command>,
    ) -> Option<Refusal> {
        let (mut all_live, mut any_settled, mut all_settled) = (true, false, true);
        for (database, guard) in commands.filter_map(|command| Some((command.database(), command.guard()?))) {
            let verdict = self.in_database(database).check_guard(guard, now_ms);
            all_live &= verdict == Verdict::Ok;
            any_settled |= verdict == Verdict::Repeat;
            all_settled &= verdict == Verdict::Repeat || guard.action == SettleAction::Renew;
        }
        (!all_live).then(|| if any_settled && all_settled { Refusal::settled() } else { Refusal::stale() })
    }
}
