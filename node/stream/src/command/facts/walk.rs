//! The walk through commands that hold other commands.

use super::writes::{bulk, modifier, transaction};
use super::{Context, Element, database_wide, divisible, simple};
use crate::command::{Command, LoadStep, Op, Transfer};
use alloc::vec::Vec;
use weir_types::Database;

/// Matches the commands that never hold another.
macro_rules! leaf {
    () => {
        simple!() | bulk!() | divisible!() | database_wide!()
    };
}

impl Command {
    /// Visits the command and everything within it, in the order of execution.
    pub fn walk<'a>(&'a self, visit: &mut impl FnMut(Element<'a>, Context)) {
        self.walk_in(Context { database: Database::ZERO, conditional: false, replies: true }, visit);
    }

    fn walk_in<'a>(&'a self, context: Context, visit: &mut impl FnMut(Element<'a>, Context)) {
        visit(Element::Command(self), context);
        let conditional = Context { conditional: true, ..context };
        let replayed = Context { replies: false, ..conditional };
        match self {
            Command::InDatabase { database, command } => {
                command.walk_in(Context { database: *database, ..context }, visit)
            }
            Command::WithRefs { command, .. } | Command::WithSettings { command, .. } => {
                command.walk_in(context, visit)
            }
            Command::Checked { command, .. } => command.walk_in(conditional, visit),
            Command::Exec(ops) if ops.iter().any(Op::is_guard) => walk_ops(ops, conditional, visit),
            Command::Exec(ops) => walk_ops(ops, context, visit),
            Command::ExecWatched { ops, .. } => walk_ops(ops, conditional, visit),
            Command::Script { ops, .. } => walk_ops(ops, replayed, visit),
            Command::Transfer(Transfer::Load { step: LoadStep::Run(commands), .. }) => {
                commands.iter().for_each(|(_, command)| command.walk_in(replayed, visit));
            }
            Command::Transfer(_) | leaf!() => {}
        }
    }

    /// Returns the individual writes within the command in the order of execution, for speculative execution
    /// on a clone. Each write keeps the wrappers for its stream settings and for DELREF or ACKED.
    pub(crate) fn writes(&self) -> Vec<(Database, &Command)> {
        let (mut writes, mut outermost) = (Vec::new(), None);
        self.walk(&mut |element, context| match element {
            Element::Command(Command::InDatabase { .. }) => {}
            Element::Command(command) if !command.bare().is_wrapper() => {
                outermost.get_or_insert((context.database, command));
                writes.extend(outermost.take_if(|_| !command.is_wrapper()));
            }
            Element::Command(_) | Element::Query(_) | Element::Answer(_) => {}
        });
        writes
    }

    /// Lets `edit` change each write whose reply goes to a client. The other writes have already run elsewhere, as in
    /// a script or a load, and must have the same effect here.
    pub(crate) fn edit_leaves(&mut self, edit: &mut impl FnMut(&mut Command)) {
        match self {
            Command::InDatabase { command, .. }
            | Command::WithRefs { command, .. }
            | Command::WithSettings { command, .. }
            | Command::Checked { command, .. } => command.edit_leaves(edit),
            Command::Exec(ops) | Command::ExecWatched { ops, .. } => {
                for op in ops {
                    match op {
                        Op::Command(command) => command.edit_leaves(edit),
                        Op::Query(_) | Op::Answer(_) => {}
                    }
                }
            }
            Command::Script { .. } | Command::Transfer(_) => {}
            leaf!() => edit(self),
        }
    }

    /// Returns the command without the wrappers for its database, its stream settings, and DELREF or ACKED. A
    /// transaction, script or load is not unwrapped.
    pub fn bare(&self) -> &Command {
        match self {
            Command::InDatabase { command, .. }
            | Command::WithRefs { command, .. }
            | Command::WithSettings { command, .. } => command.bare(),
            transaction!() | Command::Transfer(_) | leaf!() => self,
        }
    }

    /// Whether it only holds other commands.
    pub(crate) fn is_wrapper(&self) -> bool {
        matches!(self, transaction!() | modifier!() | Command::InDatabase { .. })
    }
}

fn walk_ops<'a>(ops: &'a [Op], context: Context, visit: &mut impl FnMut(Element<'a>, Context)) {
    for op in ops {
        match op {
            Op::Command(command) => command.walk_in(context, visit),
            Op::Query(query) => visit(Element::Query(query), context),
            Op::Answer(answer) => visit(Element::Answer(answer), context),
        }
    }
}
