//! The state of the running script, shared by the functions that it calls.

use super::libraries;
use super::random::Random;
use crate::calls::Calls;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use weir_resp::Proto;

/// The script that runs, for all that it calls.
#[derive(Clone, Default)]
pub(crate) struct Now(Arc<Mutex<Option<Running>>>);

/// A script while it runs.
pub(crate) struct Running {
    pub(crate) calls: Calls,
    /// What `redis.setresp` set.
    pub(crate) proto: Proto,
    pub(crate) random: Random,
    /// What it set about `cjson`.
    pub(crate) json: libraries::JsonConfig,
    /// Line at which it was stopped.
    pub(crate) line: Option<usize>,
}

impl Now {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Option<Running>> {
        self.0.lock()
    }
}
