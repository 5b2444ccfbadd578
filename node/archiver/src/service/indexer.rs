//! Updates the archive's index often enough that each shard's newer segments fit into one page of a listing.

use super::Run;
use crate::context::Context;
use crate::uploader::SEGMENT_INTERVAL;
use weir_backup::Error;
use weir_backup::archive::update_index;
use weir_cluster::level::Feature;
use weir_env::time::{Duration, Instant, sleep};

/// About this many segments per shard are uploaded between two updates.
const SEGMENTS_MAX: u32 = 150;
/// The time between two updates in an idle cluster.
const INTERVAL_MAX: Duration = Duration::from_secs(6 * 3600);
const RETRY: Duration = Duration::from_secs(300);

/// Runs while this node leads the meta group.
pub(super) async fn run(context: &Context, run: &Run) {
    while !context.topology.map().level().has(Feature::Corrections) {
        sleep(SEGMENT_INTERVAL).await;
    }
    loop {
        while let Err(error) = update(context, &run.archive.url).await {
            tracing::warn!(%error, "cannot update the index of the archive, which makes listing it slower; retrying");
            sleep(RETRY).await;
        }
        let (updated, mut segments) = (Instant::now(), 0);
        while segments < SEGMENTS_MAX && updated.elapsed() < INTERVAL_MAX {
            let changes = run.idle.changes();
            sleep(SEGMENT_INTERVAL).await;
            segments += u32::from(run.idle.changes() != changes);
        }
    }
}

async fn update(context: &Context, url: &str) -> Result<(), Error> {
    // The first update of an old archive takes many requests, and would start over after a failure.
    let store = context.open(url).await?.store().clone().patient(|notice| tracing::debug!("{notice}"));
    update_index(&store, drop).await
}
