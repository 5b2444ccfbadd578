//! The result of a write: a reply for the client, and effects for the server to carry out.

use super::JobTiming;
use crate::command::Key;
use crate::keyspace::Garbage;
use crate::reply::Reply;
use bytes::Bytes;
use core::ops::AddAssign;
use smallvec::SmallVec;
use weir_types::{Database, Slot};

/// Result of one applied command.
#[derive(Debug)]
pub struct Outcome {
    /// The reply to the client, or `Reply::None` if the caller asked for none.
    pub reply: Reply,
    /// The work that the server must do, in this order, after the whole command or transaction.
    pub effects: Effects,
    /// The keys that were read. Counted only if the caller asked for a reply.
    pub lookups: Lookups,
}

/// The effects of one command. Most commands have at most one, which is stored without an allocation.
pub type Effects = SmallVec<Effect, 1>;

/// An action that the server must take after apply. Apart from replies, effects are the machine's only output.
#[derive(Debug)]
pub enum Effect {
    /// Wake the clients that are blocked on this key: it got entries, was deleted or replaced, or lost a group. Emitted
    /// once per key and unit.
    Wake(Bytes),
    /// Wake all blocked clients, after a flush or a swap of databases.
    WakeAll,
    /// A large value was removed. Freeing it takes a long time, so the server does that incrementally, outside apply.
    Garbage(Garbage),
    /// A keyspace notification, if they were requested.
    Event(Event),
    /// The shard stopped serving a slot, so the clients that are blocked on its keys must be redirected.
    SlotMoved(Slot),
    /// A migration froze slots, so the clients that are blocked on their keys must be redirected.
    SlotsLeft,
    /// As [`Effect::Wake`], in a database other than 0.
    WakeIn(Database, Bytes),
    /// Jobs have started or ended. Emitted only if the caller asked for a reply.
    Timing(JobTiming),
}

impl Effect {
    pub(crate) fn wake(database: Database, key: Key) -> Effect {
        if database == Database::ZERO { Effect::Wake(key) } else { Effect::WakeIn(database, key) }
    }
}

/// A keyspace notification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Its class.
    pub class: EventClass,
    /// Its name in Redis.
    pub name: &'static str,
    /// The key.
    pub key: Key,
    /// The key's database.
    pub database: Database,
}

/// The class of an event, by which `notify-keyspace-events` selects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventClass {
    /// Keys of any type.
    Generic,
    /// Strings.
    String,
    /// Lists.
    List,
    /// Sets.
    Set,
    /// Hashes.
    Hash,
    /// Sorted sets.
    SortedSet,
    /// Keys that expired.
    Expired,
    /// Streams.
    Stream,
    /// Keys that were created.
    New,
    /// Keys whose whole value was replaced.
    Overwritten,
    /// Keys whose value was replaced by one of another type.
    TypeChanged,
}

/// How many keys existed, and how many did not. Not part of the replicated state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lookups {
    /// Keys that existed.
    pub hits: u64,
    /// Keys that did not.
    pub misses: u64,
}

impl AddAssign for Lookups {
    fn add_assign(&mut self, more: Lookups) {
        self.hits += more.hits;
        self.misses += more.misses;
    }
}
