//! What a blocking command waits for.

use super::{Added, Command, Keys, ListEdit, SortedSetEdit};
use bytes::Bytes;

/// What a command waits for at its keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Awaited {
    /// New entries for a group or, with CLAIM, pending entries that have been idle long enough.
    Entries {
        /// The name of the group.
        group: Bytes,
        /// The minimum idle time of CLAIM, in milliseconds.
        claim_min_idle_ms: Option<u64>,
    },
    /// This many elements of a list.
    Elements(u64),
    /// A member of a sorted set.
    Member,
    /// Entries for this group, apart from suspects.
    #[doc(hidden)]
    OrdinaryEntries(Bytes),
}

impl Awaited {
    /// Whether additions of this kind can end the wait.
    pub fn is_served_by(&self, kind: Added) -> bool {
        match self {
            Awaited::Entries { claim_min_idle_ms, .. } => {
                kind == Added::Entries || kind == Added::Released && claim_min_idle_ms.is_some()
            }
            Awaited::OrdinaryEntries(_) => kind == Added::Entries,
            Awaited::Elements(_) => kind == Added::Elements,
            Awaited::Member => kind == Added::Members,
        }
    }
}

impl Command {
    /// What the command waits for if it finds nothing and was asked to block. `None` if the command cannot block.
    pub fn awaits(&self) -> Option<Awaited> {
        match self.inner() {
            Command::EditList { edit: ListEdit::MoveMany { count, exactly: true, .. }, .. } => {
                Some(Awaited::Elements(*count))
            }
            Command::EditList { .. } => Some(Awaited::Elements(1)),
            Command::EditSortedSet { .. } => Some(Awaited::Member),
            Command::XtakeWithin { take, suspects: 0, .. }
            | Command::XtakeWithRetries { take, suspects: 0, .. } => {
                Some(Awaited::OrdinaryEntries(take.read.group.clone()))
            }
            _ => self.group_read().map(|(read, claim_min_idle_ms)| {
                let group = read.group.clone();
                Awaited::Entries { group, claim_min_idle_ms }
            }),
        }
    }

    /// How many new entries, elements or members of one key a woken command keeps from other blocked clients.
    pub fn demand(&self) -> u64 {
        match self.inner() {
            Command::XtakeWithin { ahead: Some(ahead), .. }
            | Command::XtakeWithRetries { ahead: Some(ahead), .. } => ahead.slots.max(1),
            _ => self.taken_max(),
        }
    }

    /// The most entries, elements or members that a blocking command takes from one key.
    pub(crate) fn taken_max(&self) -> u64 {
        let at_most = |count: Option<u64>| count.filter(|count| *count > 0).unwrap_or(u64::MAX);
        match self.inner() {
            Command::Xreadgroup(read) => at_most(read.count),
            Command::Xtake(take)
            | Command::XtakeWithin { take, .. }
            | Command::XtakeWithRetries { take, .. } => at_most(take.read.count),
            Command::XreadgroupWithin { read, limits, .. } => {
                at_most(read.count).min(at_most(limits.max_count))
            }
            Command::EditList {
                edit: ListEdit::PopAny { count: Some(count), .. } | ListEdit::MoveMany { count, .. },
                ..
            }
            | Command::EditSortedSet { edit: SortedSetEdit::PopFirst { count: Some(count), .. }, .. } => {
                *count
            }
            _ => 1,
        }
    }

    /// The keys at which it waits.
    pub fn awaited_keys(&self) -> Keys<'_> {
        match self.inner() {
            // Only the source list is awaited. The destination may be empty.
            Command::EditList { keys, edit: ListEdit::Move { .. } | ListEdit::MoveMany { .. } } => {
                Keys::many(&keys[..keys.len().min(1)])
            }
            _ => self.keys(),
        }
    }
}
