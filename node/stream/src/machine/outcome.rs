//! What applying a command leaves behind: a reply for the client and work for the shell.

use crate::{Database, Event, Garbage, Lookups, Reply, Slot};
use bytes::Bytes;
use smallvec::SmallVec;

/// Result of one applied command.
#[derive(Debug)]
pub struct Outcome {
    /// What the client is answered. `Reply::None` when the caller asked for no reply.
    pub reply: Reply,
    /// Work that the state machine itself must not do. In order; act after the whole unit (command or EXEC).
    pub effects: Effects,
    /// The keys that were read. Counted only if the caller asked for a reply.
    pub lookups: Lookups,
}

/// Most commands have one at most, and it takes no allocation.
pub type Effects = SmallVec<[Effect; 1]>;

/// Something the server has to act on after apply. The list is closed: nothing else leaves the machine.
#[derive(Debug)]
pub enum Effect {
    /// Readers parked on `key` must look again: entries came, the key went, its type changed, a group went.
    /// Emitted once a key and unit.
    Wake(Bytes),
    /// All parked readers must look again: every key went.
    WakeAll,
    /// A large value left the state; dropping it takes long, so it is dropped in slices elsewhere.
    Garbage(Garbage),
    /// Something became of a key, if events were asked for.
    Event(Event),
    /// The shard stopped serving a slot: parked readers of its keys must be sent elsewhere.
    SlotMoved(Slot),
    /// A migration froze slots: readers that are blocked on their keys must be sent elsewhere.
    SlotsLeft,
    /// As [`Effect::Wake`], in a database other than 0.
    WakeIn(Database, Bytes),
}
