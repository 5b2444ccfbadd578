//! The operator's part of a plan file. Machines are numbered from 0, and machine 0 is the host `n1`.

use serde::{Deserialize, Serialize};
use weir_admin::Operation;

use crate::{
    cluster::{Layout, membership::Step},
    faults::{Damage, Fault, trigger::Trigger},
};

/// The machines of a run and what the operator does with them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Script {
    pub(crate) layout: Layout,
    /// Each action starts when the previous one is done.
    pub(crate) actions: Vec<Action>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Action {
    /// Arms a fault until the end of the next [`Action::Converge`].
    Arm(Trigger),
    /// Injects a fault now.
    Inject(Fault),
    /// Waits this many milliseconds.
    Sleep(u64),
    /// Waits until a shard reaches this step, or until the cluster has converged.
    Await(Step),
    /// Waits until all faults are over and the cluster is as the earlier actions requested.
    Converge,
    /// Repeats a `WEIR` command until it is accepted.
    Command(Operation),
    /// Asks for the plan first, and skips the command if the plan warns that a node would become full.
    CommandIfItFits(Operation),
    /// Writes to every shard.
    Write,
    /// Starts a spare machine with `--join`.
    Join(usize),
    /// Starts machine `new` with `--replace` and the name of `old`, and with `--join` or the original `--cluster`.
    Replace {
        old: usize,
        new: usize,
        join: bool,
    },
    /// Moves the disk of a stopped node to a spare machine and starts it there.
    Relocate {
        old: usize,
        new: usize,
    },
    /// Kills a node or cuts its power. It stays down until an action starts it.
    Stop {
        machine: usize,
        power: bool,
    },
    Start(usize),
    /// Until this stopped machine starts again, [`Action::Converge`] also waits for automatic repair to replace its replicas.
    ExpectRepair(usize),
    Wipe(usize),
    Damage(usize, Damage),
    /// Copies a data directory, as a volume snapshot does.
    Backup(usize),
    /// Puts that copy back on a stopped machine, starts it and waits for its fence. Without `must_fence`, the peers may
    /// have no evidence yet, and the node may catch up instead.
    Restore {
        must_fence: bool,
        /// Keeps the current directory unless another node leads a shard. Only a leader can notice a short rollback.
        #[serde(default)]
        needs_leader: bool,
        machine: usize,
        replace: bool,
    },
    /// Cuts the power or the network of a zone, then writes to every shard.
    LoseZone {
        zone: String,
        power: bool,
    },
    /// Ends the network outage of a zone.
    Reconnect,
}

/// Why a script does not fit its cluster.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum ScriptError {
    #[error("spares is {0}, but must be between 0 and 9")]
    TooManySpares(usize),
    #[error("{0:?} needs an earlier Backup of that machine")]
    RestoreWithoutBackup(Action),
    #[error("{action:?} names machine {machine}, but the last one is {last}")]
    UnknownMachine { action: Action, machine: usize, last: usize },
}

impl Script {
    /// Whether it only moves slots, which a cluster of any size can do.
    pub(crate) fn fits_any_cluster(&self) -> bool {
        self.actions.iter().all(|action| match action {
            Action::Command(operation) => matches!(
                operation,
                Operation::MoveSlots { .. } | Operation::Reshard { .. } | Operation::CancelMigrations { .. }
            ),
            other => matches!(other, Action::Arm(_) | Action::Sleep(_) | Action::Await(_) | Action::Converge),
        })
    }

    /// Checks that the script fits a cluster of `founders` initial members.
    pub(crate) fn validate(&self, founders: usize) -> Result<(), ScriptError> {
        if self.layout.spares > 9 {
            return Err(ScriptError::TooManySpares(self.layout.spares));
        }
        let machines = founders + self.layout.spares;
        for (at, action) in self.actions.iter().enumerate() {
            let highest = match *action {
                Action::Restore { machine, .. } if !self.actions[..at].contains(&Action::Backup(machine)) => {
                    return Err(ScriptError::RestoreWithoutBackup(action.clone()));
                }
                Action::Replace { old, new, .. } | Action::Relocate { old, new } => old.max(new),
                Action::Join(machine)
                | Action::Stop { machine, .. }
                | Action::Start(machine)
                | Action::ExpectRepair(machine)
                | Action::Wipe(machine)
                | Action::Damage(machine, _)
                | Action::Backup(machine) => machine,
                _ => continue,
            };
            if highest >= machines {
                return Err(ScriptError::UnknownMachine {
                    action: action.clone(),
                    machine: highest,
                    last: machines - 1,
                });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_machine_and_a_restore_without_a_backup_are_refused() {
        let validate = |actions| Script { actions, ..Script::default() }.validate(3);
        let restore = Action::Restore { machine: 2, replace: false, must_fence: true, needs_leader: false };
        assert!(validate(vec![Action::Join(3)]).unwrap_err().to_string().contains("the last one is 2"));
        assert!(validate(vec![restore.clone()]).unwrap_err().to_string().contains("earlier Backup"));
        assert_eq!(validate(vec![Action::Backup(2), restore]), Ok(()));
    }
}
