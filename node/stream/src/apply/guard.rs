//! A transaction with `XSETTLE ... GUARD` commits whole or changes nothing. See ADR 0048.

use crate::command::{Command, Op, SettleAction};
use crate::machine::{Effect, Machine, Unit};
use crate::reply::{Refusal, Reply, ReplyMeter};
use crate::stream::Verdict;

impl Machine {
    pub(super) fn transaction(&mut self, unit: &mut Unit, ops: &[Op]) -> Result<Reply, Refusal> {
        if !ops.iter().any(Op::is_guard) || self.will_succeed(unit.now_ms, ops) {
            return self.exec(unit, ops, false);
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
            Err(refusal) => {
                *self = before;
                unit.effects.truncate(effects);
                unit.meter = ReplyMeter::new(limit);
                let commands = ops
                    .iter()
                    .filter_map(|op| if let Op::Command(command) = op { Some(command) } else { None });
                Err(match self.check_guards(unit.now_ms, commands) {
                    Verdict::Repeat => Refusal::settled(),
                    Verdict::Ok if refusal == Refusal::early() => refusal,
                    Verdict::Ok if !refusal.is_guard_verdict() => refusal.aborting_exec(),
                    Verdict::Ok | Verdict::Stale | Verdict::Early => Refusal::stale(),
                })
            }
        }
    }

    /// The verdict on the guards among `commands` together, leaving out those whose group does not exist. The state must
    /// be the one before their transaction.
    ///
    /// It takes precedence over other errors: when a client repeats a transaction that has committed, the first run may be
    /// the very reason why one of its commands fails.
    pub(crate) fn check_guards<'a>(
        &self,
        now_ms: u64,
        commands: impl Iterator<Item = &'a Command>,
    ) -> Verdict {
        let (mut all_live, mut any_settled, mut all_settled) = (true, false, true);
        for (database, guard) in commands.filter_map(|command| Some((command.database(), command.guard()?))) {
            let Ok(verdict) = self.in_database(database).check_guard(guard, now_ms) else {
                all_settled = false;
                continue;
            };
            // An earlier guard of the same transaction may finish the predecessor.
            all_live &= matches!(verdict, Verdict::Ok | Verdict::Early);
            any_settled |= verdict == Verdict::Repeat;
            all_settled &= verdict == Verdict::Repeat || guard.action == SettleAction::Renew;
        }
        match all_live {
            true => Verdict::Ok,
            false if any_settled && all_settled => Verdict::Repeat,
            false => Verdict::Stale,
        }
    }
}
