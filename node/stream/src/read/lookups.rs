//! Counts the keys that a command looks up in order to read them: `keyspace_hits` and `keyspace_misses` of INFO.
//!
//! As in Redis, a key of the wrong type is a hit, and a write counts only the keys that it reads as a source.

use crate::command::{BitEdit, Command, Keys, Query, SetCondition, SetEdit, SortedSetEdit, StringEdit};
use crate::machine::{Lookups, Machine};
use crate::reply::{Refusal, Reply};
use core::slice;
use weir_types::Database;

const HIT: Lookups = Lookups { hits: 1, misses: 0 };
const MISS: Lookups = Lookups { hits: 0, misses: 1 };

impl Machine {
    /// Counts the lookups of a query that got `reply` from this state. Most replies reveal whether the key exists, so
    /// it need not be looked up again.
    pub fn lookups(&self, query: &Query, reply: &Reply) -> Lookups {
        let (database, query) = (self.database_of(query), query.inner());
        let has_one_key = || query.keys().take(2).count() == 1;
        match (query, reply) {
            (Query::Versions { .. } | Query::MemoryUsage { .. } | Query::DiskUsage { .. }, _)
            | (_, Reply::Error(Refusal::NotOwned(_))) => Lookups::default(),
            (Query::Get { .. }, Reply::NilBulk) => MISS,
            (Query::Get { .. }, _) => HIT,
            (Query::GetMany { keys }, Reply::Array(values)) => {
                let unknown = keys.iter().zip(values).filter(|(_, value)| matches!(value, Reply::NilBulk));
                let misses = unknown.filter(|(key, _)| !self.has_key(database, key)).count() as u64;
                Lookups { hits: keys.len() as u64 - misses, misses }
            }
            _ if shows_data(reply) && has_one_key() => HIT,
            _ => self.look_up(database, query.keys()),
        }
    }

    /// The lookups of a command that is about to be executed. Those of a transaction's elements are not included.
    pub fn source_lookups(&self, database: Database, command: &Command) -> Lookups {
        let sources = match command {
            Command::Set(set)
                if set.get
                    || !matches!(
                        set.condition,
                        SetCondition::Always | SetCondition::IfAbsent | SetCondition::IfPresent
                    ) =>
            {
                command.keys()
            }
            Command::EditString {
                edit: StringEdit::GetDelete | StringEdit::GetExpire(_) | StringEdit::DeleteIf(_),
                ..
            }
            | Command::Xreadgroup(_)
            | Command::XreadgroupWithin { .. }
            | Command::Xtake(_)
            | Command::XtakeWithin { .. }
            | Command::XtakeWithRetries { .. }
            | Command::Xsettle(_)
            | Command::XsettleNoting { .. }
            | Command::Xack { .. }
            | Command::Xackdel { .. }
            | Command::Xclaim(_)
            | Command::Xautoclaim { .. } => command.keys(),
            Command::Copy { from, .. } | Command::CopyTo { from, .. } | Command::Sort { from, .. } => {
                Keys::many(slice::from_ref(from))
            }
            Command::EditSet { keys, edit: SetEdit::Store { .. } }
            | Command::EditSortedSet {
                keys,
                edit: SortedSetEdit::StoreRange(_) | SortedSetEdit::StoreCombined(_),
            }
            | Command::EditBits { keys, edit: BitEdit::Combine(_) } => {
                Keys::many(keys.get(1..).unwrap_or_default())
            }
            _ => return Lookups::default(),
        };
        self.look_up(database, sources)
    }

    fn has_key(&self, database: Database, key: &[u8]) -> bool {
        self.keyspace.database(database).is_some_and(|keys| keys.get(key).is_some())
    }

    fn look_up(&self, database: Database, keys: Keys<'_>) -> Lookups {
        let mut lookups = Lookups::default();
        keys.for_each(|key| lookups += if self.has_key(database, key) { HIT } else { MISS });
        lookups
    }
}

/// Whether the reply proves that the key exists.
fn shows_data(reply: &Reply) -> bool {
    match reply {
        Reply::Int(number) => *number > 0,
        Reply::Bulk(bytes) => !bytes.is_empty(),
        Reply::Double(_) | Reply::Streams(_) => true,
        Reply::Entries(entries) => !entries.is_empty(),
        Reply::Map(pairs) | Reply::Pairs(pairs) => !pairs.is_empty(),
        // Check the last item, because the first is a cursor even in the scan of a missing key.
        Reply::Array(items) | Reply::Set(items) => matches!(items.last(), Some(Reply::Bulk(_))),
        _ => false,
    }
}
