//! Bugs in transactions with `XSETTLE ... GUARD`. Each one mishandles one of the four errors of such a transaction.

use bytes::Bytes;
use weir_env::planted::{Bug, planted};
use weir_stream::delivery::SettleAction;
use weir_stream::{Command, Machine, Op, Reply, Stamp};

pub(super) const BUGS: [Bug; 4] =
    [Bug::StaleReceiptAccepted, Bug::GuardAppliedTwice, Bug::HalfAGuardedTransaction, Bug::EarlyCommit];

/// The transaction to apply instead of `ops`.
pub(super) fn faulty(machine: &mut Machine, stamp: Stamp, ops: &[Op]) -> Vec<Op> {
    let reply = machine.clone().apply(stamp, &Command::Exec(ops.to_vec()), true).reply;
    let fails_with =
        |code: &str| matches!(&reply, Reply::Error(error) if error.to_string().starts_with(code));
    if (planted(Bug::StaleReceiptAccepted) && fails_with("STALE"))
        || (planted(Bug::GuardAppliedTwice) && fails_with("SETTLED"))
    {
        return ops.iter().cloned().map(without_guard).collect();
    }
    if planted(Bug::EarlyCommit) && fails_with("EARLY") {
        return ops.iter().map(|op| guard_as_xack(op).unwrap_or_else(|| op.clone())).collect();
    }
    if planted(Bug::HalfAGuardedTransaction)
        && fails_with("EXECABORT")
        && let Some(Op::Command(first)) = ops.iter().find(|op| !op.is_guard())
    {
        machine.apply(stamp, first, false);
    }
    ops.to_vec()
}

/// If `op` is a GUARD DONE, returns an XACK of its entries, which ignores the order of a run.
fn guard_as_xack(op: &Op) -> Option<Op> {
    let Op::Command(command) = op else { return None };
    let settle = command.guard().filter(|settle| settle.action == SettleAction::Done)?;
    let ids = settle.receipts.iter().map(|receipt| Bytes::from(receipt.id.to_string())).collect();
    Some(Op::Command(Command::Xack { key: settle.key.clone(), group: settle.group.clone(), ids }))
}

fn without_guard(mut op: Op) -> Op {
    if let Op::Command(Command::Xsettle(settle) | Command::XsettleNoting { settle, .. }) = &mut op {
        settle.guard = false;
    }
    op
}
