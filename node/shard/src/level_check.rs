//! Checks the bytes of a batch against the cluster's format level before they are proposed.
//!
//! Each command is checked when it arrives. This second check catches a fault in that one or in the encoder: a
//! committed entry that older nodes cannot read would stop all of them.

use crate::state::Core;
use weir_cluster::level::Level;
use weir_env::time::{Duration, sleep, timeout};
use weir_stream::Batch;

/// During a finalize, a node that forwards a command may learn the new level this long before the leader does.
const LEVEL_LAG_MAX: Duration = Duration::from_secs(1);
const LEVEL_POLL: Duration = Duration::from_millis(5);

/// Whether every node of the cluster can read `payload`.
pub(crate) async fn allows(core: &Core, payload: &[u8]) -> bool {
    let is_readable = || Batch::is_readable_at(payload, core.level().0);
    if Batch::is_readable_at(payload, Level::FIRST.0) || is_readable() {
        return true;
    }
    let raised = async {
        while !is_readable() {
            sleep(LEVEL_POLL).await;
        }
    };
    let allowed = timeout(LEVEL_LAG_MAX, raised).await.is_ok();
    if !allowed {
        tracing::error!(
            version = payload.first(),
            level = core.level().0,
            "refused to propose a batch that is newer than the cluster's format level; if this repeats, upgrade \
             every node and run `weir upgrade finalize`"
        );
    }
    allowed
}
