//! Numbered databases, as selected with SELECT.

use crate::{SLOT_COUNT, Slot, key_slot};
use core::fmt;
use serde::{Deserialize, Serialize};

/// The distance between the home slots of consecutive databases: 16,384 divided by the golden ratio, which spreads them
/// evenly over any number of shards. It decides where stored data belongs, so it can never change.
const HOME_STEP: u32 = 10_125;

/// A database number, from 0 to 15.
///
/// Database 0 is sharded by key. Each other database is stored whole by the shard that owns its
/// [home slot](Database::home_slot), and moves with that slot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u8")]
pub struct Database(u8);

impl Database {
    /// The database of new connections, and the only one on the client port.
    pub const ZERO: Database = Database(0);
    /// The number of databases.
    pub const COUNT: u8 = 16;

    /// Returns `None` if there is no database with this number.
    pub const fn new(number: u8) -> Option<Database> {
        if number < Self::COUNT { Some(Database(number)) } else { None }
    }

    /// All databases, in ascending order.
    pub fn all() -> impl Iterator<Item = Database> + Clone {
        (0..Self::COUNT).map(Database)
    }

    /// Its number.
    pub const fn number(self) -> u8 {
        self.0
    }

    /// The slot whose owner stores this database. `None` for database 0.
    #[inline]
    pub fn home_slot(self) -> Option<Slot> {
        (self.0 > 0).then(|| Slot((u32::from(self.0) * HOME_STEP % u32::from(SLOT_COUNT)) as u16))
    }

    /// The slot whose owner stores `key` of this database.
    #[inline]
    pub fn slot_of(self, key: &[u8]) -> Slot {
        self.home_slot().unwrap_or_else(|| key_slot(key))
    }
}

impl TryFrom<u8> for Database {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, Self::Error> {
        Database::new(number).ok_or("databases are numbered from 0 to 15")
    }
}

impl fmt::Display for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn home_slots_never_change() {
        let expected =
            [10125, 3866, 13991, 7732, 1473, 11598, 5339, 15464, 9205, 2946, 13071, 6812, 553, 10678, 4419];
        assert!(Database::all().filter_map(Database::home_slot).eq(expected.map(Slot)));
        assert_eq!(Database::ZERO.slot_of(b"foo"), key_slot(b"foo"));
    }

    #[test]
    fn a_stored_number_is_checked() {
        assert_eq!(postcard::to_vec(&Database(15)).unwrap(), [15]);
        assert_eq!(postcard::from_bytes(&[15]), Ok(Database(15)));
        assert!(postcard::from_bytes::<Database>(&[16]).is_err());
    }
}
