//! Which calls of a connection may be in flight together.

/// What may be in flight together: answers come in order anyway, but a read must see the writes before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    /// Nothing that matters is in flight.
    Idle,
    /// Writes: their order of submission is their order in the log.
    Writes,
    /// Reads.
    Reads,
    /// Scripts.
    Scripts,
    /// Writes, reads and scripts for the same keys, which their shard orders.
    Mixed,
    /// Messages that are on their way, and whose receivers are being counted.
    Publishes,
    /// One that nothing may overtake: it waits, is routed late, or looks at all before it.
    Alone,
    /// Answered here at once.
    Here,
}

impl Class {
    /// Whether a call of this class may start while those in flight are of class `running`.
    pub(crate) fn may_join(self, running: Class) -> bool {
        match (running, self) {
            (Class::Alone, _) => false,
            (Class::Idle, _) | (_, Class::Here) => true,
            (Class::Publishes, class) => class != Class::Alone,
            (running, class) => running == class && class != Class::Alone,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_join_only_their_own() {
        use Class::{Alone, Here, Idle, Reads, Writes};
        for (running, next, may) in [
            (Idle, Alone, true),
            (Idle, Writes, true),
            (Writes, Writes, true),
            (Reads, Reads, true),
            (Writes, Reads, false),
            (Reads, Writes, false),
            (Writes, Alone, false),
            (Writes, Here, true),
            (Alone, Here, false),
            (Alone, Writes, false),
        ] {
            assert_eq!(next.may_join(running), may, "{next:?} while {running:?}");
        }
    }
}
