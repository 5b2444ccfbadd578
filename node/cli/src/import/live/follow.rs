//! `--follow`: applies the source's writes after its snapshot, until the operator cuts over.

use super::feed::{Lag, SAMPLE_INTERVAL};
use super::ledger::{Ledger, Recorder};
use super::replay::{Batch, Counts};
use super::resync::Resync;
use super::rewrite::{describe, is};
use super::sync::{OutOfSync, out_of_sync};
use super::{Live, Replication, entries_read};
use crate::import::file::Files;
use crate::import::report::{Report, counted};
use crate::import::{Request, functions};
use crate::progress::Meter;
use crate::terminal::note;
use crate::transfer::{Loaded, Loader, Name, START_OVER, Target};
use anyhow::{Context, Result, anyhow};
use futures_util::future::try_join_all;
use indicatif::HumanBytes;
use serde::Serialize;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use weir_env::time::{Instant, sleep, timeout};

/// How much of the streams one round applies. It becomes at most one log entry per shard.
const ROUND_BYTES: usize = 256 << 10;
/// Below this lag, a cut-over is quick.
const CAUGHT_UP: Duration = Duration::from_millis(500);
/// The source is idle after this long without a write. It is over a second, to notice a client that writes once a second.
const QUIET: Duration = Duration::from_millis(1200);
/// How long a cut-over waits for the source to become idle.
const QUIET_WAIT_MAX: Duration = Duration::from_secs(3);
/// A shard reports no more errors for one batch.
const REPORTED_ERRORS_MAX: usize = 16;
/// The most full syncs in a row that do not catch up. Each makes the source fork.
const RESYNCS_MAX: u32 = 8;
/// The pause before a full sync, which doubles with each one in a row.
const RESYNC_PAUSE: Duration = Duration::from_millis(250);
/// How long a new sync waits for the source and the cluster to be available, and how often it looks.
const OUTAGE_MAX: Duration = Duration::from_secs(3600);
const OUTAGE_POLL: Duration = Duration::from_millis(500);

pub(in crate::import) struct Follower<'a> {
    request: &'a Request,
    target: &'a Target,
    replication: Replication,
    loader: Loader,
    ledger: Ledger,
    counts: Counts,
    /// `None` while something else shows progress.
    meter: Option<Meter>,
    /// When a client's write was last read from a stream.
    last_write: Instant,
    /// `None` once the operator has asked for the cut-over.
    interrupt: Option<oneshot::Receiver<()>>,
    /// The full syncs since the import last caught up.
    resyncs: u32,
}

/// The result of a cut-over.
#[derive(Serialize)]
pub(in crate::import) struct Followed {
    #[serde(flatten)]
    counts: Counts,
    /// No client wrote to the source in the last [`QUIET`] of the cut-over.
    source_idle: bool,
}

impl<'a> Follower<'a> {
    pub(in crate::import) fn new(
        request: &'a Request,
        target: &'a Target,
        replication: Replication,
        loader: Loader,
    ) -> Self {
        let (ledger, counts, meter, interrupt) = Default::default();
        Follower {
            request,
            target,
            replication,
            loader,
            ledger,
            counts,
            meter,
            last_write: Instant::now(),
            interrupt,
            resyncs: 0,
        }
    }

    /// Loads the snapshots of the first sync.
    pub(in crate::import) async fn load(&mut self, files: Files) -> Result<Loaded> {
        let (mut report, mut sink) =
            (Report::new(self.request, 0), Recorder(&mut self.ledger, &mut self.loader));
        files.feed("importing", &self.request.databases, &mut report, &mut sink).await?;
        self.ledger.libraries.extend(report.functions.names());
        self.loader.flush().await
    }

    /// Follows until Ctrl-C or SIGTERM, then applies the rest and ends the load.
    pub(in crate::import) async fn run(mut self) -> Result<Followed> {
        self.interrupt = Some(self.target.claim_interrupt());
        let source_idle = loop {
            match self.follow().await {
                Ok(source_idle) => break source_idle,
                Err(error) => Box::pin(self.recover(error)).await?,
            }
        };
        self.loader.finish().await?;
        Ok(Followed { counts: self.counts, source_idle })
    }

    /// Returns whether the source was idle at the cut-over.
    async fn follow(&mut self) -> Result<bool> {
        let mut announced = false;
        while !self.is_cutting_over() {
            self.round("following").await?;
            if !announced && self.lag().time < CAUGHT_UP {
                (announced, self.meter, self.resyncs) = (true, None, 0);
                note("Caught up. To cut over, stop the source's writers, then press Ctrl-C or send SIGTERM.");
            }
        }
        self.cut_over().await
    }

    fn is_cutting_over(&mut self) -> bool {
        self.interrupt.take_if(|interrupt| interrupt.try_recv().is_ok());
        self.interrupt.is_none()
    }

    /// Syncs again, if that overcomes `error`.
    async fn recover(&mut self, mut error: anyhow::Error) -> Result<()> {
        (self.meter, self.replication.tasks) = (None, JoinSet::new());
        error = self.target.explain_read_only(error).await;
        while error.is::<OutOfSync>() && self.resyncs < RESYNCS_MAX {
            note(&format!("starting a new full sync: {error}"));
            sleep(RESYNC_PAUSE * (1 << self.resyncs)).await;
            self.resyncs += 1;
            let loaded = match self.download().await {
                Ok(resync) => {
                    resync.confirm_losses(&self.replication, &self.ledger).await?;
                    resync
                        .load(self.request, self.target, &mut self.loader, &mut self.ledger)
                        .await
                        .map_err(out_of_sync)
                }
                Err(error) => Err(error),
            };
            match loaded {
                Ok(replication) => {
                    (self.replication, self.last_write) = (replication, Instant::now());
                    self.counts.resyncs += 1;
                    return Ok(());
                }
                Err(next) => error = self.target.explain_read_only(next).await,
            }
        }
        let tried =
            if error.is::<OutOfSync>() { format!(" after {RESYNCS_MAX} full syncs") } else { String::new() };
        Err(anyhow!("stopped following {}{tried}: {error}; {START_OVER}", self.replication.live.seed.address))
    }

    async fn download(&mut self) -> Result<Resync> {
        self.ledger.keys()?;
        let live = self.wait_for_both_sides().await?;
        let (files, replication) = live.download(self.request).await.map_err(out_of_sync)?;
        let replication = replication.context("the source sent no replication stream")?;
        Resync::check(self.request, self.target, files, replication, &self.ledger).await
    }

    async fn wait_for_both_sides(&mut self) -> Result<Live> {
        let (since, mut meter) = (Instant::now(), Meter::new(0));
        loop {
            let found = async {
                self.target.key_count().await?;
                self.replication.live.rediscover().await
            };
            match found.await {
                Err(error) if since.elapsed() < OUTAGE_MAX && !self.is_cutting_over() => {
                    meter.say(&format!("waiting: {error}"))
                }
                result => return result,
            }
            sleep(OUTAGE_POLL).await;
        }
    }

    async fn cut_over(&mut self) -> Result<bool> {
        self.drain().await?;
        let since = Instant::now();
        while self.last_write.elapsed() < QUIET && since.elapsed() < QUIET_WAIT_MAX {
            self.round("waiting for the source's writes to stop").await?;
        }
        for replay in &mut self.replication.replays {
            entries_read::correct(replay, self.request, &mut self.loader, &mut self.counts)
                .await
                .map_err(out_of_sync)?;
        }
        self.replication.live.ensure_same_primaries().await.map_err(out_of_sync)?;
        let ended = Instant::now();
        self.drain().await?;
        Ok(ended.saturating_duration_since(self.last_write) >= QUIET)
    }

    /// Applies everything that the source has written so far.
    async fn drain(&mut self) -> Result<()> {
        let ends = try_join_all(self.replication.replays.iter().map(|replay| replay.feed.end()))
            .await
            .map_err(out_of_sync)?;
        while !self.replication.replays.iter().zip(&ends).all(|(replay, end)| replay.feed.has_reached(end)) {
            self.round("cutting over").await?;
        }
        Ok(())
    }

    /// Applies what has arrived, or else waits briefly.
    async fn round(&mut self, activity: &str) -> Result<()> {
        if let Some(ended) = self.replication.tasks.try_join_next() {
            match ended? {
                // The rest of the spool is applied first, because the source may have lost those writes.
                Err(error) if error.is::<OutOfSync>() => {
                    (self.replication.failure, self.replication.tasks) = (Some(error), JoinSet::new());
                }
                result => result?,
            }
        }
        let mut batch = Batch { writes: vec![Vec::new(); self.loader.lanes()], ..Batch::default() };
        let (share, mut arrived) = (ROUND_BYTES.div_ceil(self.replication.replays.len()), false);
        let client_writes = self.counts.client_writes;
        for replay in &mut self.replication.replays {
            let lane_of = |database, key: &[u8]| self.loader.lane_of(database, key);
            arrived |= replay.read(share, self.request, &lane_of, &mut batch, &mut self.counts)?;
        }
        if self.counts.client_writes > client_writes {
            self.last_write = Instant::now();
        }
        self.apply(batch).await?;
        self.replication.replays.iter().for_each(|replay| replay.feed.acknowledge(replay.batched));
        let (Lag { bytes, time }, commands) =
            (self.lag(), counted(self.counts.commands, "command", "commands"));
        let progress =
            format!("{activity}: {commands}; lag {}, {:.1} s", HumanBytes(bytes), time.as_secs_f64());
        self.meter.get_or_insert_with(|| Meter::new(0)).say(&progress);
        if !arrived {
            self.ledger.prune(&mut self.loader).await?;
            self.replication.failure.take().map_or(Ok(()), Err)?;
        }
        tokio::select! {
            biased;
            error = self.loader.failure() => Err(out_of_sync(error)),
            () = tokio::task::yield_now(), if arrived => Ok(()),
            _ = timeout(SAMPLE_INTERVAL, self.replication.arrivals.notified()) => Ok(()),
        }
    }

    async fn apply(&mut self, batch: Batch) -> Result<()> {
        if batch.writes.iter().any(|writes| !writes.is_empty()) {
            let failed = self.ledger.run(&mut self.loader, batch.writes, self.request.replace).await?;
            for (write, error) in &failed {
                // An XADD can trim its own entry, and Weir limits the number of producers.
                if !is(&write.args[0], "XIDMPRECORD") || failed.len() >= REPORTED_ERRORS_MAX {
                    return Err(out_of_sync(format!(
                        "{} failed in the cluster: {error}",
                        describe(&write.args)
                    )));
                }
                *self.counts.left_behind.entry("records of idempotent appends").or_default() += 1;
            }
        }
        for (feed, only) in batch.flushes {
            self.meter = None;
            self.ledger.prune(&mut self.loader).await?;
            let flushed =
                |(database, key): &Name| only.is_none_or(|only| only == *database) && feed.origin.serves(key);
            let keys = counted(
                self.ledger.delete(&mut self.loader, flushed).await?,
                "imported key",
                "imported keys",
            );
            note(&format!("the source {} was flushed: deleted {keys}", feed.server.address));
        }
        for command in batch.functions {
            functions::call(self.target, &command).await?;
            self.ledger.record_function(&command)?;
            self.counts.commands += 1;
        }
        Ok(())
    }

    /// The bytes of all primaries, and the time of the slowest.
    fn lag(&self) -> Lag {
        let add = |sum: Lag, one: Lag| Lag { bytes: sum.bytes + one.bytes, time: sum.time.max(one.time) };
        self.replication.replays.iter().map(|replay| replay.feed.lag()).fold(Lag::default(), add)
    }
}

impl Followed {
    pub(in crate::import) fn text(&self) -> String {
        let mut lines = vec![format!("Followed {}.", counted(self.counts.commands, "command", "commands"))];
        if self.counts.resyncs > 0 {
            lines
                .push(format!("Made {}.", counted(self.counts.resyncs, "more full sync", "more full syncs")));
        }
        lines.extend(
            self.counts.left_behind.iter().map(|(what, count)| format!("Left behind: {what} ({count}).")),
        );
        lines.push(match self.source_idle {
            true => format!(
                "The cluster has all writes of the source, which had none in the last {:.1} s. Point the clients at \
                 the cluster.",
                QUIET.as_secs_f64()
            ),
            false => "Warning: clients are still writing to the source, and the cluster lacks their later writes."
                .to_owned(),
        });
        lines.join("\n")
    }
}
