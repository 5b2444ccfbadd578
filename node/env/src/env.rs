//! The handle that bundles the five interfaces.

use std::sync::Arc;

use crate::{Clock, Disk, Net, Rng, Spawn};

/// A node's access to the operating system, real or simulated. Clones share it.
#[derive(Clone)]
pub struct Env {
    /// Wall time and monotonic time.
    pub clock: Arc<dyn Clock>,
    /// Listening and dialing.
    pub net: Arc<dyn Net>,
    /// Files and directories.
    pub disk: Arc<dyn Disk>,
    /// Unpredictable bytes.
    pub rng: Arc<dyn Rng>,
    /// Tasks, blocking jobs and the writer's loop.
    pub spawn: Arc<dyn Spawn>,
}

impl std::fmt::Debug for Env {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Env")
    }
}
