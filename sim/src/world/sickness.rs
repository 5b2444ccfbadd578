//! The ways in which a node half works.

use std::time::Duration;

use rand::{RngExt, rngs::StdRng};
use serde::{Deserialize, Serialize};

/// The shortest time after which TCP repeats a packet.
const RETRANSMISSION_MS: u64 = 200;

/// What is wrong with a sick node. Times are milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Sickness {
    /// The connections that it opens to its peers are refused, as without a name service, or dropped.
    CannotCall { refused: bool },
    /// The same for the connections to its peer port.
    CannotBeCalled { refused: bool },
    /// The link to one other node is down.
    BrokenLink,
    /// Its links to other nodes drop large packets.
    SmallPacketsOnly,
    /// Messages to and from other nodes take this long.
    SlowLink { one_way_ms: u64 },
    /// Packets to and from other nodes get lost. In each period of [`RETRANSMISSION_MS`], half of its links deliver nothing.
    LossyLink,
    /// It is repeatedly cut off from all hosts.
    Flapping { down_ms: u64, up_ms: u64 },
    /// It is paused, as by SIGSTOP.
    Frozen,
    /// It is paused most of the time.
    Starved { stop_ms: u64, run_ms: u64 },
    /// Its WAL syncs take this long.
    SlowDisk { sync_ms: u64 },
    /// Its WAL writes do not complete.
    HungDisk,
    /// Its data directory is removed. In the end the node is killed, and has to stay out.
    LostFiles,
}

impl Sickness {
    /// The number of kinds that [`Self::draw`] has.
    pub(crate) const KINDS: u64 = 12;

    pub(crate) fn draw(kind: u64, rng: &mut StdRng) -> Self {
        match kind % Self::KINDS {
            0 => Self::LostFiles,
            1 => Self::CannotCall { refused: rng.random() },
            2 => Self::Frozen,
            3 => {
                Self::Flapping { down_ms: rng.random_range(1500..3000), up_ms: rng.random_range(6000..8000) }
            }
            4 => Self::CannotBeCalled { refused: rng.random() },
            5 => Self::BrokenLink,
            6 => Self::SmallPacketsOnly,
            7 => Self::Starved { stop_ms: rng.random_range(300..700), run_ms: rng.random_range(20..100) },
            8 => Self::SlowDisk { sync_ms: rng.random_range(300..2500) },
            9 => Self::HungDisk,
            10 => Self::SlowLink { one_way_ms: rng.random_range(70..400) },
            _ => Self::LossyLink,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::CannotCall { .. } => "cannot call",
            Self::CannotBeCalled { .. } => "cannot be called",
            Self::BrokenLink => "broken link",
            Self::SmallPacketsOnly => "small packets only",
            Self::SlowLink { .. } => "slow link",
            Self::LossyLink => "lossy link",
            Self::Flapping { .. } => "flapping",
            Self::Frozen => "frozen",
            Self::Starved { .. } => "starved",
            Self::SlowDisk { .. } => "slow disk",
            Self::HungDisk => "hung disk",
            Self::LostFiles => "lost files",
        }
    }

    /// For a sickness that comes and goes: how long it lasts each time, and how long it then pauses.
    pub(crate) fn rhythm(self) -> Option<[Duration; 2]> {
        match self {
            Self::Flapping { down_ms: on, up_ms: off } | Self::Starved { stop_ms: on, run_ms: off } => {
                Some([on, off].map(Duration::from_millis))
            }
            Self::LossyLink => Some([RETRANSMISSION_MS, 10].map(Duration::from_millis)),
            _ => None,
        }
    }

    /// The extra time that it takes to measure it. A single slow sync may be a large write, so a node waits for two.
    pub(crate) fn time_to_measure(self) -> Duration {
        Duration::from_millis(if let Self::SlowDisk { sync_ms } = self { 2 * sync_ms } else { 0 })
    }
}

/// One sickness of one node, as the clients and the invariants see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Episode {
    pub(crate) node: usize,
    /// The other end of a broken link.
    pub(crate) partner: usize,
    pub(crate) sickness: Sickness,
    pub(crate) began: Duration,
    pub(crate) ends: Duration,
}
