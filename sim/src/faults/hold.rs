//! The fault that makes messages between nodes late, often while a node is paused.

use rand::{RngExt, rngs::StdRng};
use serde::{Deserialize, Serialize};

use super::{Cut, Who};

/// Each direction of each connection on some links is held separately, and released in parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Hold {
    /// The links. Those of clients are not held.
    pub(crate) cut: Cut,
    /// The least delay of a held message.
    pub(crate) delay_ms: u64,
    /// After this time everything is released.
    pub(crate) ms: u64,
    pub(crate) pause: Option<Pause>,
}

/// A pause of the node that a [`Hold`] is aimed at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Pause {
    /// Both count from the start of the hold.
    pub(crate) from_ms: u64,
    pub(crate) until_ms: u64,
}

impl Hold {
    /// A hold of `ms` on what `who` receives, sends, or both.
    pub(crate) fn around(who: Who, ms: u64, rng: &mut StdRng) -> Self {
        let cut = match rng.random_range(0..4u32) {
            0 => Cut::Mute(who),
            1 => Cut::FromNodes(who),
            _ => Cut::Deaf(who),
        };
        Self::draw(cut, ms, rng)
    }

    /// A hold that shows whether a deposed leader takes old replies for new ones. The leader still sends entries but
    /// hears nothing, is paused until another has taken writes, and resumes just before the old replies arrive.
    pub(crate) fn of_deposed_leader(shard: u32, rng: &mut StdRng) -> Self {
        let delay_ms = rng.random_range(800..1100);
        let pause =
            Pause { from_ms: rng.random_range(40..150), until_ms: delay_ms - rng.random_range(0..60) };
        Self { cut: Cut::Deaf(Who::Leader(shard)), delay_ms, ms: delay_ms + 300, pause: Some(pause) }
    }

    /// A hold of `ms` on the links of `cut`. Most come with a pause that ends shortly before the first messages arrive.
    pub(crate) fn draw(cut: Cut, ms: u64, rng: &mut StdRng) -> Self {
        let delay_ms = ms * rng.random_range(50..=90) / 100;
        let pause = rng.random_ratio(2, 3).then(|| {
            let from_ms = rng.random_range(0..=(delay_ms / 2).min(200));
            let until_ms = (delay_ms + 10).saturating_sub(rng.random_range(0..60)).clamp(from_ms, ms);
            Pause { from_ms, until_ms }
        });
        Self { cut, delay_ms, ms, pause }
    }
}
