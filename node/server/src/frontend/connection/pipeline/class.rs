//! Which commands of a connection may be in flight together.

/// The kind of a command, as far as overlapping is concerned. Replies are always sent in order, but execution must keep
/// that order too: for example, a read must see the writes before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Class {
    /// Nothing is in flight, except perhaps replies that are already known.
    #[default]
    Idle,
    /// Writes, which enter the log in the order in which they are submitted.
    Writes,
    /// Non-blocking reads.
    Reads,
    /// Scripts and functions.
    Scripts,
    /// Writes, reads and scripts for the same keys, which their shard orders.
    Mixed,
    /// PUBLISH commands that wait for other nodes to count their receivers.
    Publishes,
    /// A command that overlaps no other, because it blocks, waits for a leader, or depends on all commands before it.
    Alone,
    /// A command that this node replies to immediately, without a shard.
    Local,
}

impl Class {
    /// Whether a command of this class may start while those in flight are of class `running`.
    pub(crate) fn may_join(self, running: Class) -> bool {
        match (running, self) {
            (Class::Alone, _) => false,
            (Class::Idle, _) | (_, Class::Local) => true,
            (Class::Publishes, class) => class != Class::Alone,
            (running, class) => running == class && class != Class::Alone,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_of_compatible_classes_overlap() {
        use Class::{Alone, Idle, Local, Reads, Writes};
        for (running, next, may) in [
            (Idle, Alone, true),
            (Idle, Writes, true),
            (Writes, Writes, true),
            (Reads, Reads, true),
            (Writes, Reads, false),
            (Reads, Writes, false),
            (Writes, Alone, false),
            (Writes, Local, true),
            (Alone, Local, false),
            (Alone, Writes, false),
        ] {
            assert_eq!(next.may_join(running), may, "{next:?} while {running:?}");
        }
    }
}
