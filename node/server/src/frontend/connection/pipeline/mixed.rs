//! Lets writes, reads and scripts for the same keys be in flight together. See ADR 0038.
//!
//! From the first change of class on, commands go through the shard's script queue, which runs them in order on a state
//! that includes the writes ahead of them.

use super::Pipeline;
use super::class::Class;
use super::prepared::Prepared;
use super::request::ShardRequest;
use crate::frontend::connection::reach::one_shard;
use crate::node::Node;
use crate::session::Session;
use weir_cluster::level::Feature;
use weir_command::Request;
use weir_command::cost::amplifies;
use weir_command::table::NOSCRIPT;
use weir_script::Reach;
use weir_stream::{Command, Slot};

/// After this many writes or reads in a row, the pipeline drains and returns to their usual path, which is cheaper.
const RUN_MAX: usize = 32;

/// What the commands in flight have in common.
#[derive(Default)]
pub(super) struct Sequence {
    /// The slot or shard that all of them use, or `None` if they have different slots.
    pub(super) reach: Option<Reach>,
    /// The name that all of them have, or `None` if they are different commands.
    pub(super) name: Option<&'static str>,
    /// The class of the latest command, and how many consecutive commands have had that class.
    run: Option<(Class, usize)>,
}

impl Pipeline {
    /// Whether `command`, which is of `class`, may start while commands of another class are in flight.
    pub(crate) fn may_mix(&self, node: &Node, session: &Session, command: &Prepared, class: Class) -> bool {
        let Prepared { row, request, slot, .. } = command;
        let (Some(reach), Some(slot)) = (self.sequence.reach, *slot) else { return false };
        let is_plain = || row.has_keys() && !row.is(NOSCRIPT) && self.sequence.run != Some((class, RUN_MAX));
        matches!(self.class, Class::Writes | Class::Scripts | Class::Mixed)
            && reach == reach_of(node, session, slot)
            && !session.readonly
            // NOLOOP needs each write as a command of its own in the log.
            && !session.cache.as_ref().is_some_and(|cache| cache.options.no_loop)
            && match (request, class) {
                (Request::Script(_), _) => true,
                (Request::Read(..), Class::Reads) => is_plain(),
                (Request::Write(command, _), Class::Writes) => is_plain() && fits_a_script(command),
                _ => false,
            }
            && (!session.forwards || node.topology.map().level().has(Feature::MixedCalls))
    }

    /// Records a request that is about to start. Returns the class of all commands in flight, including this one.
    pub(crate) fn extend_sequence(
        &mut self,
        node: &Node,
        session: &Session,
        name: &'static str,
        request: &ShardRequest,
        class: Class,
        slot: Slot,
    ) -> Class {
        let reach = match request {
            ShardRequest::Script(call, _) => Some(call.reach()),
            // Only the plain port has commands with keys in several slots.
            ShardRequest::Write(command, _) if session.forwards => Some(reach_of(node, session, slot))
                .filter(|reach| command.find_slot(|slot| !reach.meets(slot.into())).is_none()),
            _ => Some(reach_of(node, session, slot)),
        };
        let continues = matches!(self.class, Class::Writes | Class::Scripts | Class::Mixed);
        let before =
            self.sequence.run.filter(|(last, _)| continues && *last == class).map_or(0, |(_, count)| count);
        self.sequence = Sequence {
            reach: reach.filter(|_| !continues || reach == self.sequence.reach),
            name: (!continues || self.sequence.name == Some(name)).then_some(name),
            run: Some((class, before + 1)),
        };
        if continues && class != self.class && class != Class::Alone { Class::Mixed } else { class }
    }
}

pub(super) fn reach_of(node: &Node, session: &Session, slot: Slot) -> Reach {
    if one_shard(node, session) { Reach::Shard } else { slot.into() }
}

/// Whether a pipelined write may go through the script queue. It may not if it can store far more than its own size,
/// moves or copies a key to another database, or is a step of a migration, restore or import.
fn fits_a_script(command: &Command) -> bool {
    !amplifies(command)
        && !matches!(command.inner(), Command::Move { .. } | Command::CopyTo { .. } | Command::Transfer(_))
}
