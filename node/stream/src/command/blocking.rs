//! What blocked commands wait for, and whether it is there.

use crate::collection::Typed;
use crate::keys::Keys;
use crate::list::List;
use crate::machine::Machine;
use crate::sorted_set::SortedSet;
use crate::{Added, Command, Key, ListEdit, Refusal, Reply, SortedSetEdit};
use bytes::Bytes;

/// What a command waits for at its keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Awaited {
    /// Entries for a group: new ones, and with an age pending ones that were delivered so long ago.
    Entries {
        /// Its name.
        group: Bytes,
        /// The age in ms.
        claim_min_idle_ms: Option<u64>,
    },
    /// As many elements of a list.
    Elements(u64),
    /// A member of a sorted set.
    Member,
}

impl Awaited {
    /// Whether additions of this kind can end the wait.
    pub fn is_served_by(&self, kind: Added) -> bool {
        match self {
            Awaited::Entries { claim_min_idle_ms, .. } => {
                kind == Added::Entries || kind == Added::Released && claim_min_idle_ms.is_some()
            }
            Awaited::Elements(_) => kind == Added::Elements,
            Awaited::Member => kind == Added::Members,
        }
    }
}

/// What a parked command would find.
#[derive(Debug, Clone, PartialEq)]
pub enum Ready {
    /// It goes on waiting.
    Nothing,
    /// Enough for so many commands; counting stops soon after [`Ready::ENOUGH`].
    For(u64),
    /// Key or group are gone: the wait ends with this reply.
    Gone(Reply),
}

impl Ready {
    /// More than this need not be counted.
    pub const ENOUGH: u64 = 4096;
}

impl Command {
    /// What it waits for when it finds nothing and was asked to block; `None`: nothing can be waited for.
    pub fn awaits(&self) -> Option<Awaited> {
        match self.inner() {
            Command::EditList { edit: ListEdit::MoveMany { count, exactly: true, .. }, .. } => {
                Some(Awaited::Elements(*count))
            }
            Command::EditList { .. } => Some(Awaited::Elements(1)),
            Command::EditSortedSet { .. } => Some(Awaited::Member),
            _ => self.group_read().map(|(read, claim_min_idle_ms)| {
                let group = read.group.clone();
                Awaited::Entries { group, claim_min_idle_ms }
            }),
        }
    }

    /// The most entries, elements or members that a blocking command takes from one key.
    pub fn demand(&self) -> u64 {
        let at_most = |count: Option<u64>| count.filter(|count| *count > 0).unwrap_or(u64::MAX);
        match self.inner() {
            Command::Xreadgroup(read) => at_most(read.count),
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
            // Where elements go to may be empty.
            Command::EditList { keys, edit: ListEdit::Move { .. } | ListEdit::MoveMany { .. } } => {
                Keys::many(&keys[..keys.len().min(1)])
            }
            _ => self.keys(),
        }
    }
}

impl Machine {
    /// What a command parked on `key` would find now, asked after a wake. A key that is due is neither hidden nor shown:
    /// it waits for the logged expiry.
    pub fn ready(&self, now_ms: u64, key: &Key, awaited: &Awaited) -> Ready {
        if self.is_due(key, now_ms) {
            return Ready::Nothing;
        }
        let slot = self.keyspace.selected().slot_of(key);
        if !self.owned.contains(slot) {
            return Ready::Gone(Reply::Error(Refusal::NotOwned(slot)));
        }
        let count = match awaited {
            Awaited::Entries { group, claim_min_idle_ms } => {
                match self.count_deliverable(now_ms, key, group, *claim_min_idle_ms) {
                    Ok(count) => count,
                    Err(refusal) => return Ready::Gone(Reply::Error(refusal)),
                }
            }
            // A key of another type is as good as none.
            Awaited::Elements(wanted) => self.members::<List>(key) / wanted.max(&1),
            Awaited::Member => self.members::<SortedSet>(key),
        };
        if count == 0 { Ready::Nothing } else { Ready::For(count) }
    }

    fn members<T: Typed>(&self, key: &Key) -> u64 {
        self.keyspace.len_of::<T>(key).ok().flatten().unwrap_or(0)
    }

    /// Entries that wait for a reader of the group.
    fn count_deliverable(
        &self,
        now_ms: u64,
        key: &Key,
        group: &[u8],
        claim: Option<u64>,
    ) -> Result<u64, Refusal> {
        let stream = self.keyspace.stream(key)?;
        let found = stream.and_then(|stream| Some((&stream.entries, stream.groups.get(group)?)));
        let (entries, group) = found.ok_or_else(|| Refusal::no_group_to_read(key, group))?;
        Ok(group.deliverable(entries, now_ms, claim, Ready::ENOUGH))
    }

    /// When a reader of `group` parked on `key` that takes over pending entries of this age will find one, as things
    /// are: Unix milliseconds.
    pub fn claim_due_ms(&self, key: &Key, group: &[u8], min_idle_ms: u64) -> Option<u64> {
        let (stream, group) = self.group(key, group).ok()?;
        let (_, oldest) = group.claimable(&stream.entries, u64::MAX, 0).next()?;
        Some(if oldest.is_released() { 0 } else { oldest.delivered_ms.saturating_add(min_idle_ms) })
    }
}
