//! The connection's part in a transaction with `XSETTLE ... GUARD`. The shard rolls such a transaction back if a command
//! fails, but does not see the commands that this node handles or refuses itself.

use crate::frontend::connection::pipeline::finish::ReplySource;
use crate::session::{Queued, Transaction};
use weir_command::request::pubsub::PubSubCall;
use weir_command::{Control, names_guard};
use weir_script::Step;
use weir_stream::{Op, ReadyAnswer, Refusal, Reply};

/// Collects the first reason why a transaction must not commit under a guard.
pub(super) struct GuardCheck {
    has_guard: bool,
    has_scripts: bool,
    failure: Option<Refusal>,
}

impl GuardCheck {
    /// Examines the queued commands before any of them runs.
    ///
    /// # Errors
    /// The reply to EXEC, if the transaction has a guard and a command that cannot be rolled back.
    pub(super) fn new(transaction: &Transaction) -> Result<GuardCheck, Reply> {
        let queued = || transaction.queued.iter();
        let outside =
            queued().find(|(queued, _)| matches!(queued, Queued::Control(call) if !is_atomic(call)));
        let check = GuardCheck {
            has_guard: queued().any(|(_, origin)| names_guard(&origin.args)),
            has_scripts: queued().any(|(queued, _)| matches!(queued, Queued::Script(_))),
            failure: outside.map(|(_, origin)| {
                let name = origin.row.name;
                Refusal::Text(format!(
                    "ERR '{name}' cannot commit atomically with a guard: send it outside MULTI"
                ))
            }),
        };
        check.refuse().map(|()| check)
    }

    /// Examines the replies that are known before the shard is asked.
    ///
    /// Only the shard learns whether a script reaches a guard. It gets the failure as a last step, whose reply the
    /// connection ignores.
    ///
    /// # Errors
    /// The reply to EXEC, if the transaction has a guard and one of its commands has failed.
    pub(super) fn finish(mut self, sources: &[ReplySource]) -> Result<Option<Step>, Reply> {
        self.failure = self.failure.or_else(|| {
            sources.iter().find_map(|source| match source {
                ReplySource::Known(Reply::Error(refusal)) => Some(refusal.clone()),
                ReplySource::Late(late) => Some(late.argument_error()),
                _ => None,
            })
        });
        self.refuse()?;
        let failure = self.failure.filter(|_| self.has_scripts);
        Ok(failure.map(|failure| Step::Op(Op::Answer(ReadyAnswer::Error(failure.to_string().into())))))
    }

    fn refuse(&self) -> Result<(), Reply> {
        match &self.failure {
            Some(failure) if self.has_guard => Err(Reply::Error(failure.aborting_exec())),
            _ => Ok(()),
        }
    }
}

/// Whether a command of this node has no effect, or has it only after the commit and cannot fail then.
fn is_atomic(call: &Control) -> bool {
    matches!(
        call,
        Control::Ping(_)
            | Control::Echo(_)
            | Control::Time
            | Control::Unwatch
            | Control::Select(_)
            | Control::PubSub(PubSubCall::Publish(_))
    )
}
