//! Notices when files that this node needs for a restart are removed, replaced or truncated while it runs.

use crate::planted;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;
use weir_cluster::identity;
use weir_env::Env;
use weir_env::mark;
use weir_env::time::sleep_until;
use weir_raft::{Peers, Registry};
use weir_store::Wal;

/// How often the identity and the WAL's last segment are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// One check in this many covers the other segments, the snapshots and the block files too.
const FULL_CHECK_EVERY: u64 = 8;
/// The node knows of a removed directory after this long.
pub(crate) const NOTICED_WITHIN: Duration = Duration::from_secs(1);

/// The files of one node.
#[derive(Clone)]
pub(crate) struct Files {
    pub(crate) env: Env,
    pub(crate) dir: PathBuf,
    pub(crate) wal: Wal,
    pub(crate) groups: Registry,
}

impl Files {
    /// Returns once a file is gone. A check that fails for any other reason proves nothing.
    pub(crate) async fn lost(self, peers: Peers) {
        for count in 1.. {
            sleep_until(peers.next_tick(CHECK_INTERVAL)).await;
            let files = self.clone();
            let check = self
                .env
                .spawn
                .compute("file check", move || files.find_missing(count % FULL_CHECK_EVERY == 0));
            if let Ok(Some(path)) = check.await
                && !planted::ignores_lost_files()
            {
                mark!("files are lost");
                tracing::error!(
                    missing = %path.display(),
                    "files of the data directory are gone, so this node no longer counts as a copy and cannot restart; \
                     run `weir status` before you stop it"
                );
                return;
            }
        }
    }

    fn find_missing(&self, is_full: bool) -> Option<PathBuf> {
        let identity = self.dir.join(identity::FILE);
        if self.env.disk.file_id(&identity).is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Some(identity);
        }
        if !is_full {
            return self.wal.missing_segment(1);
        }
        let is_cut_short = |bytes: Vec<u8>| serde_json::from_slice::<serde::de::IgnoredAny>(&bytes).is_err();
        if self.env.disk.read(&identity).is_ok_and(is_cut_short) {
            return Some(identity);
        }
        let missing = self.wal.missing_segment(usize::MAX).or_else(|| {
            // A replica that is being deleted stops before its files are removed.
            self.groups.all().iter().find_map(|group| {
                group.missing_snapshot().filter(|_| {
                    group.status().borrow().stopped.is_none() && self.groups.get(group.id()).is_some()
                })
            })
        });
        if missing.is_none() {
            // These can be repaired from other replicas, like damaged ones.
            for group in self.groups.all() {
                group.report_missing_block_files();
            }
        }
        missing
    }
}
