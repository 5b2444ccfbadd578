//! Lets writes, reads and scripts for the same keys be in flight together. See ADR 0038.
//!
//! From the first change of class on, commands go through the shard's script queue, which runs them in order on a state
//! that includes the writes ahead of them.

use super::class::Class;
use super::in_flight::ShardRequest;
use crate::frontend::connection::Connection;
use weir_cluster::level::Feature;
use weir_command::Request;
use weir_command::cost::amplifies;
use weir_command::table::{NOSCRIPT, Row};
use weir_script::Reach;
use weir_stream::{Command, Slot};

/// After this many writes or reads in a row, the pipeline drains and returns to their usual path, which is cheaper.
const RUN_MAX: usize = 32;

/// What the calls in flight have in common.
#[derive(Default)]
pub(crate) struct Sequence {
    /// `None` if they have different slots.
    reach: Option<Reach>,
    /// The class of the last calls, and how many in a row.
    run: Option<(Class, usize)>,
}

impl Connection {
    /// Whether a request of `class` may start behind calls of another class.
    pub(crate) fn may_pipeline(
        &self,
        row: &Row,
        request: &Request,
        class: Class,
        slot: Option<Slot>,
    ) -> bool {
        let (Some(reach), Some(slot)) = (self.sequence.reach, slot) else { return false };
        let is_plain = || row.has_keys() && !row.is(NOSCRIPT) && self.sequence.run != Some((class, RUN_MAX));
        matches!(self.class, Class::Writes | Class::Scripts | Class::Mixed)
            && reach == self.reach_of(slot)
            && !self.session.readonly
            // NOLOOP needs each write as a command of its own in the log.
            && !self.session.cache.as_ref().is_some_and(|cache| cache.options.no_loop)
            && match (request, class) {
                (Request::Script(_), _) => true,
                (Request::Read(..), Class::Reads) => is_plain(),
                (Request::Write(command, _), Class::Writes) => is_plain() && fits_a_script(command),
                _ => false,
            }
            && (self.lane.is_none() || self.node.topology.map().level().has(Feature::MixedCalls))
    }

    /// Records a job that is about to start, and returns the class of all calls in flight.
    pub(crate) fn extend_sequence(&mut self, job: &ShardRequest, class: Class, slot: Slot) -> Class {
        let reach = match job {
            ShardRequest::Script(call, _) => Some(call.reach()),
            // Only the plain port has commands with keys in several slots.
            ShardRequest::Write(command, _) if self.lane.is_some() => Some(self.reach_of(slot))
                .filter(|reach| command.find_slot(|slot| !reach.meets(slot.into())).is_none()),
            _ => Some(self.reach_of(slot)),
        };
        let continues = matches!(self.class, Class::Writes | Class::Scripts | Class::Mixed);
        let before =
            self.sequence.run.filter(|(last, _)| continues && *last == class).map_or(0, |(_, count)| count);
        self.sequence = Sequence {
            reach: reach.filter(|_| !continues || reach == self.sequence.reach),
            run: Some((class, before + 1)),
        };
        if continues && class != self.class && class != Class::Alone { Class::Mixed } else { class }
    }

    fn reach_of(&self, slot: Slot) -> Reach {
        if self.one_shard() { Reach::Shard } else { slot.into() }
    }
}

/// Whether a write can be logged among the writes of a script, within the keys of one slot.
fn fits_a_script(command: &Command) -> bool {
    !amplifies(command)
        && !matches!(command.inner(), Command::Move { .. } | Command::CopyTo { .. } | Command::Transfer(_))
}
