//! The additions to the log format. `facts/level.rs` determines which of them a command needs.

/// The additions to the log format, oldest first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Format {
    /// The commands of release 0.1.0. Level 1.
    #[default]
    First,
    /// Slot migrations and loads. Level 3.
    Transfers,
    /// The bit commands. Level 4.
    Bits,
    /// Background expiry of deduplication records. Level 4.
    RecordExpiry,
    /// Numbered databases, and commands on a whole database. Level 4.
    Databases,
    /// Stream commands that carry settings. Level 4.
    StreamSettings,
    /// Receipts of forwarded writes. Level 4.
    Receipts,
    /// Retention by size, and the disk usage of a key. Level 5.
    ColdStreams,
    /// Group policies, timers and RETAIN-UNACKED. Level 6.
    Delivery,
    /// The corrected rules for queues and loads, and the commands that came with them. Level 7.
    Corrections,
    /// The switch to the rules of level 8, and the commands of that level.
    Level8,
    /// The switch to the rules of level 9, and the commands of that level.
    Level9,
    /// The switch to the rules of level 10, and the commands of that level.
    Level10,
}

impl Format {
    /// The format level that introduced it.
    pub const fn level(self) -> u32 {
        match self {
            Format::First => 1,
            Format::Transfers => 3,
            Format::Bits
            | Format::RecordExpiry
            | Format::Databases
            | Format::StreamSettings
            | Format::Receipts => 4,
            Format::ColdStreams => 5,
            Format::Delivery => 6,
            Format::Corrections => 7,
            Format::Level8 => 8,
            Format::Level9 => 9,
            Format::Level10 => 10,
        }
    }
}

/// The newest of `formats`.
pub(crate) fn newest(formats: impl Iterator<Item = Format>) -> Format {
    formats.max().unwrap_or_default()
}
