//! Read-only access to the WAL of a stopped node.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use weir_env::Env;

use crate::error::Error;
use crate::group::{GroupState, LogState};
use crate::options::Owner;
use crate::position::{GroupId, LogEntry};
use crate::read::{Readers, try_read};
use crate::recover;

/// The entries that [`crate::Wal::open`] would recover, read without changing a file. Calls block, and the caller must
/// keep writers out of the directory.
pub struct WalReader {
    groups: BTreeMap<GroupId, GroupState>,
    readers: Readers,
}

impl WalReader {
    /// Reads and verifies the whole log.
    ///
    /// # Errors
    /// As [`crate::Wal::open`] with `must_exist`.
    pub fn open(env: &Env, dir: &Path, owner: &Owner) -> Result<Self, Error> {
        let groups = recover::inspect(&*env.disk, dir, owner)?;
        Ok(Self {
            groups: groups.into_iter().map(|(id, written)| (id, GroupState::recovered(written))).collect(),
            readers: Readers::new(env.clone(), dir.to_owned()),
        })
    }

    /// As [`crate::GroupLog::state`].
    pub fn state(&self, id: GroupId) -> LogState {
        self.groups.get(&id).map(GroupState::log_state).unwrap_or_default()
    }

    /// As [`crate::GroupLog::read`].
    pub fn read(&self, id: GroupId, range: Range<u64>, bytes_max: usize) -> Result<Vec<LogEntry>, Error> {
        let Some(group) = self.groups.get(&id) else { return Ok(Vec::new()) };
        try_read(&self.readers, id, &group.plan_read(range, bytes_max))
    }
}
