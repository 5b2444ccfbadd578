//! The effect of a network partition on messages.

use rand::{RngExt, rngs::StdRng};
use serde::{Deserialize, Serialize};

/// What a cut does to messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Loss {
    /// They are delivered when the cut is over, as by a network that resends. Both directions.
    Held,
    /// They are gone, and with them the connections that they belonged to.
    Lost,
}

impl Loss {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Held => "held",
            Self::Lost => "lost",
        }
    }

    pub(crate) fn draw(rng: &mut StdRng) -> Self {
        if rng.random_bool(0.5) { Self::Held } else { Self::Lost }
    }
}
