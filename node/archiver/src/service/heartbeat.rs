//! Collects the ends of the idle shards from their leaders, and stores them in one object.

use super::{Archiver, Run};
use crate::context::check_folder;
use crate::idle::{LAG_MAX, POLL, lag};
use crate::rpc::{Request, decode_reply};
use weir_backup::archive::{Heartbeat, SegmentId, Timeline, Writer};
use weir_backup::{Error, Location, Store};
use weir_cluster::level::Feature;
use weir_env::time::{Duration, Instant, sleep, timeout};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(4);
/// A stalled upload is repeated after this long, before the shards reach [`LAG_MAX`].
const RESEND_AFTER: Duration = Duration::from_secs(2);

/// Runs while this node leads the meta group.
pub(super) async fn run(archiver: &Archiver, run: &Run) {
    let (context, mut open, mut failing) = (&archiver.context, None, false);
    let is_due = || {
        let map = context.topology.map();
        // A shard with a smaller lag needs no heartbeat yet, and one with a greater lag uploads segments itself.
        let waits = |id| (HEARTBEAT_INTERVAL..LAG_MAX).contains(&lag(context, &run.board, id));
        map.level().has(Feature::Corrections) && map.shards.iter().any(|shard| waits(shard.id))
    };
    loop {
        while !is_due() {
            sleep(POLL).await;
        }
        let started = Instant::now();
        let result = send_heartbeat(archiver, run, &mut open).await;
        if let Err(error) = &result {
            archiver.metrics().failures.inc();
            if !failing {
                tracing::warn!(%error, "cannot archive the heartbeat; idle shards upload empty segments instead");
            }
        }
        failing = result.is_err();
        sleep(HEARTBEAT_INTERVAL.saturating_sub(started.elapsed())).await;
    }
}

async fn send_heartbeat(
    archiver: &Archiver,
    run: &Run,
    open: &mut Option<(Writer, Heartbeat)>,
) -> Result<(), Error> {
    let mut ends: Vec<(Timeline, SegmentId)> = Vec::new();
    for reply in archiver.broadcast(&Request::IdleEnds(run.archive.started_ms)).await {
        ends.append(&mut decode_reply(reply).unwrap_or_default());
    }
    if ends.is_empty() {
        return Ok(());
    }
    let (writer, mut heartbeat) = match open.take() {
        Some(open) => open,
        None => {
            let writer = archiver.context.open(&run.archive.url).await?;
            let heartbeat = Heartbeat::load(writer.store()).await?;
            (writer, heartbeat)
        }
    };
    for (timeline, end) in &ends {
        heartbeat.advance(*timeline, *end);
    }
    check_folder(&writer).await?;
    save(&heartbeat, writer.store()).await?;
    check_folder(&writer).await?;
    *open = Some((writer, heartbeat));
    archiver.broadcast(&Request::HeartbeatStored(run.archive.started_ms, ends)).await;
    Ok(())
}

async fn save(heartbeat: &Heartbeat, store: &Store) -> Result<(), Error> {
    // A write to a folder cannot be cancelled.
    if matches!(store.location(), Location::S3 { .. })
        && let Ok(result) = timeout(RESEND_AFTER, heartbeat.save(store)).await
    {
        return result;
    }
    heartbeat.save(store).await
}
