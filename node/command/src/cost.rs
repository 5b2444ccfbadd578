//! Estimates of the memory and disk space that a write needs, for admission control.

use weir_stream::transfer::{Fragment, LoadStep, Transfer};
use weir_stream::{AddId, BitEdit, Command, Condition, Op, SetEdit, SetMany, SortedSetEdit, StringEdit};

/// What a command counts against the bounds, in bytes: its own size, roughly.
pub fn weight(command: &Command) -> usize {
    const FIXED: usize = 64;
    let own = match command {
        Command::Exec(ops) | Command::ExecWatched { ops, .. } | Command::Script { ops, .. } => {
            return FIXED
                + command.keys().map(|key| key.len() + 16).sum::<usize>()
                + ops
                    .iter()
                    .map(|op| match op {
                        Op::Command(command) => weight(command),
                        Op::Query(_) | Op::Answer(_) => FIXED,
                    })
                    .sum::<usize>();
        }
        Command::Xadd(add) => {
            let once = match &add.id {
                AddId::Once(once) => once.producer.len() + once.iid.len(),
                _ => 0,
            };
            add.fields.iter().map(|f| f.len() + 8).sum::<usize>() + once
        }
        Command::Xidmprecord { add, .. } => add.producer.len() + add.iid.len(),
        Command::Set(set) => set.value.len(),
        Command::Restore { value, .. } => value.len(),
        Command::EditBits { edit, .. } => edit.weight(),
        Command::EditHash { edit, .. } => edit.weight(),
        Command::EditSet { edit, .. } => edit.weight(),
        Command::EditSortedSet { edit, .. } => edit.weight(),
        Command::EditList { edit, .. } => edit.weight(),
        Command::Sort { sort, .. } => sort.weight(),
        Command::EditString { edit, .. } => edit.weight(),
        Command::SetMany { pairs, .. } | Command::SetManyIf(SetMany { pairs, .. }) => {
            pairs.iter().map(|(_, value)| value.len() + 8).sum()
        }
        Command::Xdel { ids, .. } => ids.len() * 16,
        Command::Xack { group, ids, .. } => group.len() + ids.iter().map(|id| id.len() + 8).sum::<usize>(),
        Command::Xclaim(claim) => claim.group.len() + claim.consumer.len() + claim.ids.len() * 16,
        Command::Xautoclaim { group, consumer, .. } => group.len() + consumer.len(),
        Command::WithRefs { command, .. } | Command::WithSettings { command, .. } => {
            return FIXED + weight(command);
        }
        Command::InDatabase { command, .. } => return weight(command),
        Command::Checked { conditions, command } => {
            let key = |condition: &Condition| match condition {
                Condition::Version(_, key, _) | Condition::State(_, key, _) => key.len(),
                Condition::Fingerprint(..) => 0,
            };
            return weight(command) + conditions.iter().map(|one| key(one) + 16).sum::<usize>();
        }
        Command::Xdelex { ids, .. } => ids.len() * 16,
        Command::Xackdel { group, ids, .. } => group.len() + ids.iter().map(|id| id.len() + 8).sum::<usize>(),
        Command::Xnack(nack) => nack.group.len() + nack.ids.len() * 16,
        Command::XreadgroupWithin { read, .. } | Command::Xreadgroup(read) => {
            read.group.len() + read.consumer.len()
        }
        Command::Xgroup { group, .. } => group.len(),
        Command::Delivery(command) => command.weight(),
        Command::Transfer(
            Transfer::Stage { fragments, .. } | Transfer::Load { step: LoadStep::Stage(fragments), .. },
        ) => fragments.iter().map(Fragment::bytes).sum(),
        Command::Transfer(Transfer::Load { step: LoadStep::Run(commands), .. }) => {
            commands.iter().map(|(_, command)| weight(command)).sum()
        }
        _ => 0,
    };
    FIXED + own + command.keys().map(|key| key.len() + 8).sum::<usize>()
}

/// Whether `command` can store far more than its own size. Under `maxmemory` a pipeline waits for it, so that the
/// next command is checked against the memory that it took.
pub fn amplifies(command: &Command) -> bool {
    match command {
        Command::EditString { edit: StringEdit::SetRange { offset, .. }, .. } => *offset >= 64 << 10,
        Command::EditBits { edit, .. } => matches!(edit, BitEdit::Combine(_)) || edit.padded_len() > 64 << 10,
        Command::Sort { .. }
        | Command::EditSet { edit: SetEdit::Store { .. }, .. }
        | Command::EditSortedSet {
            edit: SortedSetEdit::StoreRange(_) | SortedSetEdit::StoreCombined(_),
            ..
        } => true,
        Command::InDatabase { command, .. } | Command::Checked { command, .. } => amplifies(command),
        Command::Exec(ops) => ops.iter().any(|op| matches!(op, Op::Command(command) if amplifies(command))),
        _ => false,
    }
}

/// Whether a command adds data (refused on a full disk); acks, deletes, trims and reads of a group go on.
pub fn command_grows(command: &Command) -> bool {
    use weir_stream::{GroupChange, Op};
    match command {
        Command::Xadd(_) | Command::Set(_) | Command::Xidmprecord { .. } => true,
        Command::Restore { .. } | Command::Sort { .. } | Command::EditBits { .. } => true,
        Command::Copy { .. } | Command::CopyTo { .. } | Command::SetMany { .. } | Command::SetManyIf(_) => {
            true
        }
        Command::EditString { edit, .. } => edit.grows(),
        Command::EditHash { edit, .. } => edit.grows(),
        Command::EditSet { edit, .. } => edit.grows(),
        Command::EditSortedSet { edit, .. } => edit.grows(),
        Command::EditList { edit, .. } => edit.grows(),
        Command::WithRefs { command, .. }
        | Command::WithSettings { command, .. }
        | Command::InDatabase { command, .. }
        | Command::Checked { command, .. } => command_grows(command),
        Command::Xnack(nack) => nack.force,
        Command::Delivery(command) => command.grows(),
        Command::Transfer(
            Transfer::Stage { fragments, .. } | Transfer::Load { step: LoadStep::Stage(fragments), .. },
        ) => !fragments.is_empty(),
        Command::Transfer(Transfer::Load { step: LoadStep::Run(commands), .. }) => {
            commands.iter().any(|(_, command)| command_grows(command))
        }
        Command::Xgroup { change, .. } => {
            matches!(change, GroupChange::Create { .. } | GroupChange::CreateConsumer { .. })
        }
        Command::Exec(ops) | Command::ExecWatched { ops, .. } | Command::Script { ops, .. } => {
            ops.iter().any(|op| matches!(op, Op::Command(c) if command_grows(c)))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn a_full_disk_refuses_what_adds_data_and_nothing_else() {
        let key = Bytes::from_static(b"k");
        let value = Bytes::new();
        let restore = Command::Restore { key: key.clone(), value, ends: None, replace: false };
        assert!(command_grows(&restore));
        assert!(!command_grows(&Command::Flush));
    }
}
