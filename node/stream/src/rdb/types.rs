//! The version and type numbers of the RDB format. They are permanent.
#![expect(missing_docs, reason = "the type numbers of Redis' rdb.h")]

/// The newest version of Redis' format that is read, that of Redis 8.10. Later ones may mean other things.
pub const VERSION_MAX: u16 = 15;
/// The version that Valkey 9 writes, which has its own.
pub const VALKEY_VERSION: u16 = 80;

pub const STRING: u8 = 0;
pub const LIST: u8 = 1;
pub const SET: u8 = 2;
pub const TEXT_SORTED_SET: u8 = 3;
pub const HASH: u8 = 4;
pub const SORTED_SET: u8 = 5;
pub const MODULE: u8 = 7;
pub const HASH_ZIPMAP: u8 = 9;
pub const ZIPLIST: u8 = 10;
pub const INTSET: u8 = 11;
pub const ZIPLIST_SORTED_SET: u8 = 12;
pub const HASH_ZIPLIST: u8 = 13;
pub const ZIPLISTS: u8 = 14;
pub const STREAM_1: u8 = 15;
pub const HASH_LISTPACK: u8 = 16;
pub const LISTPACK_SORTED_SET: u8 = 17;
pub const LISTPACKS: u8 = 18;
pub const STREAM_2: u8 = 19;
pub const LISTPACK_SET: u8 = 20;
pub const STREAM_3: u8 = 21;
/// Of the release candidates of Redis 7.4. Valkey 9 has another form under this number.
pub const HASH_ENDING_RC: u8 = 22;
pub const HASH_ENDING_LISTPACK_RC: u8 = 23;
pub const HASH_ENDING: u8 = 24;
pub const HASH_ENDING_LISTPACK: u8 = 25;
pub const STREAM_4: u8 = 26;
pub const STREAM_5: u8 = 27;
pub const ARRAY: u8 = 28;
pub const HASH_TEMPLATE_LISTPACK: u8 = 29;
pub const HASH_TEMPLATE_LISTPACK_REF: u8 = 30;
pub const HASH_TEMPLATE: u8 = 31;
pub const HASH_TEMPLATE_REF: u8 = 32;
/// Only in builds of Redis that enable it.
pub const GCRA: u8 = 33;

/// The data types that Weir has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    String,
    List,
    Set,
    SortedSet,
    Hash,
    Stream,
}

impl Kind {
    /// The data type that a type number encodes, if Weir has it.
    pub fn of(number: u8) -> Option<Kind> {
        Some(match number {
            STRING => Kind::String,
            LIST | ZIPLIST | ZIPLISTS | LISTPACKS => Kind::List,
            SET | INTSET | LISTPACK_SET => Kind::Set,
            SORTED_SET | TEXT_SORTED_SET | ZIPLIST_SORTED_SET | LISTPACK_SORTED_SET => Kind::SortedSet,
            HASH | HASH_ZIPMAP | HASH_ZIPLIST | HASH_LISTPACK => Kind::Hash,
            HASH_ENDING_RC..=HASH_ENDING_LISTPACK | HASH_TEMPLATE_LISTPACK..=HASH_TEMPLATE_REF => Kind::Hash,
            _ => return StreamForm::of(number).map(|_| Kind::Stream),
        })
    }

    /// The reply of TYPE.
    pub fn name(self) -> &'static str {
        match self {
            Kind::String => "string",
            Kind::List => "list",
            Kind::Set => "set",
            Kind::SortedSet => "zset",
            Kind::Hash => "hash",
            Kind::Stream => "stream",
        }
    }
}

/// The stream types, oldest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StreamForm {
    /// Redis 5.
    First,
    /// Redis 7.0: counters.
    Counters,
    /// Redis 7.2: when consumers were active.
    Activity,
    /// Redis 8.6: deduplication records.
    Producers,
    /// Redis 8.8: entries released by XNACK.
    Released,
}

impl StreamForm {
    pub(super) fn of(number: u8) -> Option<StreamForm> {
        use StreamForm::{Activity, Counters, First, Producers, Released};
        [First, Counters, Activity, Producers, Released].into_iter().find(|form| form.number() == number)
    }

    /// Its type number.
    pub fn number(self) -> u8 {
        match self {
            StreamForm::First => STREAM_1,
            StreamForm::Counters => STREAM_2,
            StreamForm::Activity => STREAM_3,
            StreamForm::Producers => STREAM_4,
            StreamForm::Released => STREAM_5,
        }
    }
}
