//! Recognizes the commands that finish jobs.

use super::Element;
use crate::command::Command;

impl Command {
    /// Whether the command is a *commit*: a transaction or script with a guard.
    #[doc(hidden)]
    pub fn is_guarded(&self) -> bool {
        let mut is_guarded = false;
        self.walk(&mut |element, _| {
            is_guarded |= matches!(element, Element::Command(Command::Xsettle(settle)) if settle.guard)
        });
        is_guarded
    }

    /// Whether the command may add data on a full node, because a queue needs it to drain. It is then a commit, or adds
    /// nothing but dead letters and replayed entries.
    #[doc(hidden)]
    pub fn finishes_work(&self) -> bool {
        let (mut moves_jobs, mut adds_other_data) = (false, false);
        self.walk(&mut |element, _| match element {
            Element::Command(Command::Delivery(command)) if command.moves_jobs() => moves_jobs = true,
            Element::Command(other) => adds_other_data |= other.own_cost().grows(),
            Element::Query(_) | Element::Answer(_) => {}
        });
        moves_jobs && !adds_other_data || self.is_guarded()
    }
}
