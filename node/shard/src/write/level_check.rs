//! Checks the encoded batch against the cluster's format level before it is proposed.
//!
//! Each command has already been checked on arrival. This second check guards against a bug in the first one
//! or in the encoder, because a committed entry that older nodes cannot read would stop all of them.

use weir_cluster::level::Level;
use weir_env::time::{Duration, sleep, timeout};
use weir_stream::Batch;

/// During a finalize, a node that forwards a command may learn the new level this long before the leader does.
const LEVEL_LAG_MAX: Duration = Duration::from_secs(1);
const LEVEL_POLL: Duration = Duration::from_millis(5);

/// Whether every node of the cluster can read `payload`.
pub(crate) async fn allows(level: impl Fn() -> Level, payload: &[u8]) -> bool {
    let is_readable = || Batch::is_readable_at(payload, level().0);
    if Batch::is_readable_at(payload, Level::FIRST.0) || is_readable() {
        return true;
    }
    let raised = async {
        while !is_readable() {
            sleep(LEVEL_POLL).await;
        }
    };
    let allowed = timeout!(LEVEL_LAG_MAX, raised).await.is_ok();
    if !allowed {
        tracing::error!(
            version = payload.first(),
            level = level().0,
            "refused to propose a batch that is newer than the cluster's format level; if this repeats, upgrade \
             every node and run `weir upgrade finalize`"
        );
    }
    allowed
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test(start_paused = true)]
    async fn each_level_allows_its_newest_batch_version_and_no_later_one() {
        for (level, newest) in (1..).map(Level).zip([7, 7, 8, 10, 12, 14, 16, 18, 20, 22]) {
            assert!(allows(|| level, &[newest]).await, "level {level}");
            assert!(!allows(|| level, &[newest + 1]).await, "level {level}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_waits_for_a_level_that_is_being_raised() {
        let level = Cell::new(Level(6));
        let raise = async {
            sleep(LEVEL_LAG_MAX / 2).await;
            level.set(Level(7));
        };
        assert!(tokio::join!(allows(|| level.get(), &[15]), raise).0);
    }
}
