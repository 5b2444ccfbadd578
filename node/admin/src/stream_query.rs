//! The arguments of `WEIR STREAMS`.

use crate::{Name, StreamRow};
use serde::{Deserialize, Serialize};

/// Selects and orders streams.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamQuery {
    /// MATCH: a glob pattern for the keys.
    pub pattern: Option<Name>,
    /// KEY: one stream, with more detail.
    pub key: Option<Name>,
    /// DB. Without it, a list covers all databases and `key` is in database 0.
    pub db: Option<u8>,
    /// SORT.
    pub sort: StreamOrder,
    /// OFFSET.
    pub offset: usize,
    /// COUNT.
    pub count: usize,
    /// AT or KEEP, which need `key`.
    pub split: Option<SplitAt>,
}

/// Where to divide a stream, to count what a trim or a new group position would affect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SplitAt {
    /// AT: before the ID with these milliseconds and this sequence number.
    Id(u64, u64),
    /// KEEP: before this many of the newest entries.
    Newest(u64),
}

impl Default for StreamQuery {
    fn default() -> Self {
        StreamQuery {
            pattern: None,
            key: None,
            db: None,
            sort: StreamOrder::Backlog,
            offset: 0,
            count: 100,
            split: None,
        }
    }
}

impl StreamQuery {
    /// The limit of `offset` plus `count`.
    pub const ROWS_MAX: usize = 10_000;
    /// The longest `pattern`.
    pub const PATTERN_BYTES_MAX: usize = 1024;
    /// The longest `key`.
    pub const KEY_BYTES_MAX: usize = 64 << 10;

    /// The command that runs this query.
    pub fn command(&self) -> Vec<Vec<u8>> {
        let options = [
            ("MATCH", self.pattern.clone().map(|pattern| pattern.0)),
            ("KEY", self.key.clone().map(|key| key.0)),
            ("DB", self.db.map(|db| db.to_string().into())),
            ("SORT", Some(self.sort.name().into())),
            ("OFFSET", Some(self.offset.to_string().into())),
            ("COUNT", Some(self.count.to_string().into())),
        ];
        let split = self.split.map(|split| match split {
            SplitAt::Id(ms, sequence) => ("AT", Some(format!("{ms}-{sequence}").into())),
            SplitAt::Newest(count) => ("KEEP", Some(count.to_string().into())),
        });
        let given = options.into_iter().chain(split).filter_map(|(word, value)| Some([word.into(), value?]));
        ["WEIR".into(), "STREAMS".into()].into_iter().chain(given.flatten()).collect()
    }
}

/// The order of a list. Names ascend, and everything else descends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamOrder {
    /// By lag plus pending entries.
    Backlog,
    /// By undelivered entries.
    Lag,
    /// By unacknowledged entries.
    Pending,
    /// By the age of the oldest pending delivery.
    Oldest,
    /// By entries.
    Length,
    /// By memory.
    Bytes,
    /// By key.
    Name,
}

impl StreamOrder {
    /// Every order.
    pub const ALL: [StreamOrder; 7] =
        [Self::Backlog, Self::Lag, Self::Pending, Self::Oldest, Self::Length, Self::Bytes, Self::Name];

    /// The argument of SORT.
    pub fn name(self) -> &'static str {
        match self {
            Self::Backlog => "backlog",
            Self::Lag => "lag",
            Self::Pending => "pending",
            Self::Oldest => "oldest",
            Self::Length => "length",
            Self::Bytes => "bytes",
            Self::Name => "name",
        }
    }

    /// The order with this name, in any case.
    pub fn named(name: &[u8]) -> Option<StreamOrder> {
        Self::ALL.into_iter().find(|order| name.eq_ignore_ascii_case(order.name().as_bytes()))
    }

    /// The value that this order descends by. `None` for the order by name.
    pub fn value(self, row: &StreamRow) -> Option<u64> {
        Some(match self {
            Self::Backlog => row.backlog,
            Self::Lag => row.lag,
            Self::Pending => row.pending,
            Self::Oldest => row.oldest_pending_ms.map_or(0, |age| age.saturating_add(1)),
            Self::Length => row.length,
            Self::Bytes => row.memory_bytes + row.disk_bytes,
            Self::Name => return None,
        })
    }
}
