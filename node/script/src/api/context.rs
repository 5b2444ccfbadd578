//! The state of the running script, shared by the functions that it calls.

use super::libraries;
use super::random::Random;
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
    pub(crate) json: libraries::JsonConfig,
    /// Line at which it was stopped.
    pub(crate) line: Option<usize>,
}

impl Now {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Option<Running>> {
        self.0.lock()
    }
}
