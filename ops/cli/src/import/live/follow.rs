//! `--follow`: applies the source's writes after its snapshot, until the operator cuts over.

use super::feed::{Lag, SAMPLE_INTERVAL};
use super::replay::{Batch, Counts, Replay};
use super::rewrite::{describe, is};
use super::server::{Primaries, Refusal, Server, field};
use super::sync::Position;
use crate::import::Request;
use crate::import::report::counted;
use crate::progress::Meter;
use crate::terminal::note;
use crate::transfer::{Loader, START_OVER, Target, Write};
use anyhow::{Result, anyhow, bail};
use futures_util::future::try_join_all;
use indicatif::HumanBytes;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use weir_env::time::{Instant, timeout};
use weir_resp::{Value, encode_command};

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
/// Groups that are corrected with one pipeline.
const PIPELINE_GROUPS: usize = 1000;

/// The replication streams of all primaries.
pub(in crate::import) struct Follower {
    pub(super) seed: Server,
    pub(super) primaries: Option<Primaries>,
    pub(super) replays: Vec<Replay>,
    pub(super) arrivals: Arc<Notify>,
    /// The receivers and samplers. One ends only if it fails.
    pub(super) tasks: JoinSet<Result<()>>,
    pub(super) counts: Counts,
    /// When a client's write was last read from a stream.
    pub(super) last_write: Instant,
}

/// The result of a cut-over.
#[derive(Serialize)]
pub(in crate::import) struct Followed {
    #[serde(flatten)]
    counts: Counts,
    /// No client wrote to the source in the last [`QUIET`] of the cut-over.
    source_idle: bool,
}

/// Where the writes go.
struct Destination<'a> {
    request: &'a Request,
    target: &'a Target,
    loader: &'a mut Loader,
    meter: Meter,
}

impl Follower {
    /// Follows until Ctrl-C or SIGTERM, then applies the rest. `loader` has been given the snapshots.
    pub(in crate::import) async fn run(
        mut self,
        request: &Request,
        target: &Target,
        loader: &mut Loader,
    ) -> Result<Followed> {
        loader.flush().await?;
        let mut to = Destination { request, target, loader, meter: Meter::new(0) };
        let followed = async {
            self.follow(&mut to).await?;
            self.cut_over(&mut to).await
        };
        let source_idle = followed.await.map_err(|error| anyhow!("{error}; {START_OVER}"))?;
        Ok(Followed { counts: self.counts, source_idle })
    }

    async fn follow(&mut self, to: &mut Destination<'_>) -> Result<()> {
        let (mut interrupted, mut announced) = (to.target.claim_interrupt(), false);
        while interrupted.try_recv().is_err() {
            self.round(to, "following").await?;
            if !announced && self.lag().time < CAUGHT_UP {
                announced = true;
                to.meter = Meter::new(0);
                note("Caught up. To cut over, stop the source's writers, then press Ctrl-C or send SIGTERM.");
            }
        }
        Ok(())
    }

    /// Returns whether the source was idle.
    async fn cut_over(&mut self, to: &mut Destination<'_>) -> Result<bool> {
        self.drain(to).await?;
        let since = Instant::now();
        while self.last_write.elapsed() < QUIET && since.elapsed() < QUIET_WAIT_MAX {
            self.round(to, "waiting for the source's writes to stop").await?;
        }
        for at in 0..self.replays.len() {
            self.correct_entries_read(at, to).await?;
        }
        super::ensure_same_primaries(&self.seed, self.primaries.as_ref()).await?;
        let ended = Instant::now();
        self.drain(to).await?;
        Ok(ended.saturating_duration_since(self.last_write) >= QUIET)
    }

    /// Applies everything that the source has written so far.
    async fn drain(&mut self, to: &mut Destination<'_>) -> Result<()> {
        let ends: Vec<Position> = try_join_all(self.replays.iter().map(|replay| replay.feed.end())).await?;
        while !self.replays.iter().zip(&ends).all(|(replay, end)| replay.feed.has_reached(end)) {
            self.round(to, "cutting over").await?;
        }
        Ok(())
    }

    /// Applies what has arrived, or else waits briefly.
    async fn round(&mut self, to: &mut Destination<'_>, activity: &str) -> Result<()> {
        let mut batch = Batch { writes: vec![Vec::new(); to.loader.lanes()], functions: Vec::new() };
        let (share, mut arrived) = (ROUND_BYTES.div_ceil(self.replays.len()), false);
        let client_writes = self.counts.client_writes;
        for replay in &mut self.replays {
            let read = replay.read(
                share,
                to.request,
                &|database, key| to.loader.lane_of(database, key),
                &mut batch,
                &mut self.counts,
            );
            arrived |=
                read.map_err(|error| anyhow!("stopped following {}: {error}", replay.feed.server.address))?;
        }
        if self.counts.client_writes > client_writes {
            self.last_write = Instant::now();
        }
        self.apply(batch, to).await?;
        self.replays.iter().for_each(|replay| replay.feed.acknowledge(replay.batched));
        let (Lag { bytes, time }, commands) =
            (self.lag(), counted(self.counts.commands, "command", "commands"));
        to.meter.say(&format!(
            "{activity}: {commands}; lag {}, {:.1} s",
            HumanBytes(bytes),
            time.as_secs_f64()
        ));
        if let Some(ended) = self.tasks.try_join_next() {
            ended??;
        }
        tokio::select! {
            biased;
            error = to.loader.failure() => Err(error),
            () = tokio::task::yield_now(), if arrived => Ok(()),
            _ = timeout(SAMPLE_INTERVAL, self.arrivals.notified()) => Ok(()),
        }
    }

    async fn apply(&mut self, batch: Batch, to: &mut Destination<'_>) -> Result<()> {
        if batch.writes.iter().any(|writes| !writes.is_empty()) {
            let failed = to.loader.run(batch.writes).await?;
            for (write, error) in &failed {
                // An XADD can trim its own entry, and Weir limits the number of producers.
                if !is(&write.args[0], "XIDMPRECORD") || failed.len() >= REPORTED_ERRORS_MAX {
                    bail!("{} failed in the cluster: {error}", describe(&write.args));
                }
                *self.counts.left_behind.entry("records of idempotent appends").or_default() += 1;
            }
        }
        for command in batch.functions {
            if let Err(error) = to.target.call(&command).await
                && !error.to_string().contains("Library not found")
            {
                bail!("{} failed in the cluster ({error}); --no-functions ignores it", describe(&command));
            }
            self.counts.commands += 1;
        }
        Ok(())
    }

    /// Copies `entries-read`, from which a group's lag is computed, for the groups that XCLAIM has moved.
    async fn correct_entries_read(&mut self, at: usize, to: &mut Destination<'_>) -> Result<()> {
        let replay = &mut self.replays[at];
        let cursors: Vec<_> = std::mem::take(&mut replay.cursors).into_iter().collect();
        let (mut wire, mut connected_to) = (replay.feed.server.connect().await?, 0);
        let by_database = cursors.chunk_by(|(one, _), (next, _)| one.0 == next.0);
        for cursors in by_database.flat_map(|cursors| cursors.chunks(PIPELINE_GROUPS)) {
            let (mut request, mut writes) = (Vec::new(), vec![Vec::new(); to.loader.lanes()]);
            let selected = cursors[0].0.0;
            let Some(database) = to.request.databases.destination(selected) else { continue };
            if std::mem::replace(&mut connected_to, selected) != selected {
                wire.call::<()>(&["SELECT", &selected.to_string()]).await?;
            }
            for ((_, key, _), _) in cursors {
                encode_command([b"XINFO", &b"GROUPS"[..], key], &mut request);
            }
            wire.write(&request).await?;
            for ((_, key, group), id) in cursors {
                let groups =
                    match wire.reply::<Vec<Value>>("XINFO").await.map_err(anyhow::Error::downcast::<Refusal>)
                    {
                        Ok(groups) => groups,
                        Err(Ok(refusal)) if refusal.text.starts_with("NOPERM") => Vec::new(),
                        // The stream has been deleted.
                        Err(Ok(_)) => continue,
                        Err(Err(error)) => return Err(error),
                    };
                let has = |info: &Value, name, wanted: &[u8]| {
                    field(info, name).and_then(Value::bytes).is_some_and(|value| value == wanted)
                };
                let Some(info) =
                    groups.iter().find(|g| has(g, "name", group) && has(g, "last-delivered-id", id))
                else {
                    *self.counts.left_behind.entry("updates of a group's entries-read").or_default() += 1;
                    continue;
                };
                // Redis 6.2 has no such counter. -1 makes Weir estimate it.
                let read = if let Some(Value::Int(read)) = field(info, "entries-read") { *read } else { -1 };
                let read = read.to_string();
                let args = [b"XGROUP", &b"SETID"[..], key, group, id, b"ENTRIESREAD", read.as_bytes()];
                let args = args.map(bytes::Bytes::copy_from_slice).into();
                writes[to.loader.lane_of(database, key)].push(Write { database, time_ms: 0, args });
            }
            // It fails only for a group that the source has created again since, which the stream has yet to bring.
            to.loader.run(writes).await?;
        }
        Ok(())
    }

    /// The bytes of all primaries, and the time of the slowest.
    fn lag(&self) -> Lag {
        let add = |sum: Lag, one: Lag| Lag { bytes: sum.bytes + one.bytes, time: sum.time.max(one.time) };
        self.replays.iter().map(|replay| replay.feed.lag()).fold(Lag::default(), add)
    }
}

impl Followed {
    pub(in crate::import) fn text(&self) -> String {
        let mut lines = vec![format!("Followed {}.", counted(self.counts.commands, "command", "commands"))];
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
