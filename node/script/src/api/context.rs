//! The state of the running script, shared by the functions that it calls.

use super::json_config;
use crate::calls::Calls;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use weir_resp::Proto;

/// A shared handle to the running script, through which the functions that it calls reach its state.
#[derive(Clone, Default)]
pub(crate) struct Now(Arc<Mutex<Option<Running>>>);

/// The state of a running script.
pub(crate) struct Running {
    pub(crate) calls: Calls,
    /// The protocol version that `redis.setresp` has selected.
    pub(crate) proto: Proto,
    pub(crate) random: Random,
    /// The script's `cjson` settings.
    pub(crate) json: json_config::Config,
    /// Line at which it was stopped.
    pub(crate) line: Option<usize>,
}

impl Now {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Option<Running>> {
        self.0.lock()
    }
}

/// `lrand48`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Random(u64);

impl Random {
    pub(super) fn seed(&mut self, seed: i64) {
        self.0 = (seed as u64 & 0xffff_ffff) << 16 | 0x330e;
    }

    /// Mixes the script's start time into the seed.
    pub(crate) fn stir(&mut self, now_ms: u64) {
        self.0 ^= now_ms.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16;
    }

    /// At least 0, less than 1.
    pub(super) fn next(&mut self) -> f64 {
        const MAX: u64 = i32::MAX as u64;
        self.0 = self.0.wrapping_mul(0x5_deec_e66d).wrapping_add(11) & 0xffff_ffff_ffff;
        ((self.0 >> 17) % MAX) as f64 / MAX as f64
    }
}
