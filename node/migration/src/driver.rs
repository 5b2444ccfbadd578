//! Drives the running migration to completion, on the node that leads its source shard.

use crate::attempt::Run;
use crate::error::Error;
use crate::janitor::Janitor;
use crate::link::{Link, commit};
use crate::planted;
use crate::progress::{Phase, Progress};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::map::migration::{End, Migration};
use weir_cluster::topology::Topology;
use weir_env::BoxFuture;
use weir_env::mark;
use weir_env::time::{Instant, sleep, timeout};
use weir_shard::{ShardHandle, Shards};
use weir_stream::transfer::{Attempt, Decision, SlotSet, Transfer};

/// How often the driver checks without a notification, because a replica can start to serve without a change of the
/// topology.
const RECHECK: Duration = Duration::from_millis(250);
/// The pause after a failed attempt doubles between these bounds.
const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// A node's part in slot migrations.
pub struct Migrations {
    topology: Topology,
    shards: Shards,
    link: Arc<dyn Link>,
    progress: Mutex<Option<Progress>>,
}

impl Migrations {
    /// Creates the service. It does nothing until [`Migrations::run`] is called.
    pub fn new(topology: Topology, shards: Shards, link: Arc<dyn Link>) -> Arc<Migrations> {
        Arc::new(Migrations { topology, shards, link, progress: Mutex::default() })
    }

    /// The running migration, if this node drives it.
    pub fn progress(&self) -> Option<Progress> {
        self.progress.lock().clone()
    }

    /// Does the background work until the future is dropped.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let janitor = Janitor::default().run(&self.topology, &self.shards);
            tokio::join!(biased; self.follow_map(), janitor);
        })
    }

    async fn follow_map(&self) {
        let mut changed = self.topology.changed();
        loop {
            changed.borrow_and_update();
            let map = self.topology.map();
            let source =
                map.migration().and_then(|migration| Some((migration, self.shards.get(migration.from)?)));
            if let Some((migration, source)) = source.filter(|(_, source)| source.serving()) {
                let progress = Progress { migration: migration.id, ..Progress::default() };
                *self.progress.lock() = Some(progress);
                self.drive(migration, &source).await;
                *self.progress.lock() = None;
            }
            let _ = timeout!(RECHECK, changed.changed()).await;
        }
    }

    /// Returns when the migration has ended or this node no longer leads its source.
    async fn drive(&self, migration: &Migration, source: &ShardHandle) {
        let gate = source.gate(SlotSet::new(migration.ranges.clone()));
        let (topology, link, progress) = (&self.topology, &*self.link, &self.progress);
        let mut run = Run { migration, source, topology, link, progress, gate, paused: None };
        let mut pause = RETRY_MIN;
        while run.is_current() {
            let Err(error) = advance(&mut run).await else { continue };
            let reason = error.to_string();
            // A frozen shard has to learn the decision as soon as possible.
            let is_frozen =
                || source.machine(|machine| machine.offered()).is_some_and(|offered| offered.frozen);
            let frozen = is_frozen();
            if !frozen {
                run.resume();
            }
            if let (Error::OutOfMemory(_), false) = (&error, frozen) {
                free_staging(&run).await;
            }
            if run.is_current() && !run.is_cancelled() {
                run.report(|progress| {
                    if progress.last_error.as_ref() != Some(&reason) {
                        mark!("migration is interrupted");
                        tracing::warn!(
                            migration = migration.id,
                            reason,
                            "slot migration is interrupted; retrying"
                        );
                    }
                    progress.retries = progress.retries.saturating_add(1);
                    (progress.phase, progress.last_error) = (Phase::Waiting, Some(reason));
                });
            }
            sleep(RETRY_MIN).await;
            if !frozen {
                // A freeze whose outcome was unknown may still be applied.
                let until = Instant::now() + pause;
                while Instant::now() < until && run.is_current() && !run.is_cancelled() && !is_frozen() {
                    sleep(RETRY_MIN).await;
                }
                pause = (pause * 2).min(RETRY_MAX);
            }
        }
    }
}

/// Has the destination drop its partial copy, which would keep it full until the next attempt.
async fn free_staging(run: &Run<'_>) {
    let offered = run.source.machine(|machine| machine.offered());
    if let Some(offered) = offered.filter(|offered| offered.migration == run.migration.id && !offered.frozen)
    {
        let attempt = Attempt { source: run.source.id().0, number: offered.attempt };
        run.link.submit(run.migration.to, vec![Transfer::Abort { attempt }]).await;
    }
}

/// Takes the next step that the source's state calls for.
async fn advance(run: &mut Run<'_>) -> Result<(), Error> {
    let (id, source) = (run.migration.id, run.source);
    let (offered, closed) = source.machine(|machine| (machine.offered(), machine.last_closed()));
    let offered = offered.filter(|offered| offered.migration == id);
    let attempt = offered.as_ref().map(|offered| Attempt { source: source.id().0, number: offered.attempt });
    match attempt.filter(|_| offered.is_some_and(|offered| offered.frozen)) {
        Some(attempt) => {
            run.pause();
            let decision = run.decide(vec![Transfer::Abort { attempt }]).await;
            match planted::destination_decision(decision)? {
                Decision::Activated(stamp_ms) => finish(run, stamp_ms).await,
                Decision::Aborted => {
                    commit(source, Transfer::Thaw { attempt: attempt.number }).await.map(|_| run.resume())
                }
            }
        }
        None if run.is_cancelled() => {
            // The source closes the migration before the map ends it, so that a leader with an older map cannot start
            // it again.
            commit(source, Transfer::Close { migration: id, activated_ms: None }).await?;
            end(run, End { ended_ms: source.now_ms(), ..End::default() }).await?;
            mark!("migration is cancelled");
            tracing::info!(migration = id, "slot migration was cancelled");
            if let Some(attempt) = attempt {
                // If this fails, the destination frees its staging by itself.
                run.link.submit(run.migration.to, vec![Transfer::Abort { attempt }]).await;
            }
            Ok(())
        }
        None if id <= closed => Err(Error::OutdatedMap),
        None => match run.attempt().await? {
            Decision::Activated(stamp_ms) => finish(run, stamp_ms).await,
            Decision::Aborted => Err(Error::Aborted),
        },
    }
}

/// Completes a migration whose destination has activated the slots: updates the map, and deletes the source's copy.
async fn finish(run: &mut Run<'_>, activated_ms: u64) -> Result<(), Error> {
    let Migration { id, from, to, ranges, .. } = run.migration;
    let pause_ms = run.paused.map_or(0, |since| since.elapsed().as_millis() as u64);
    let ended_ms = run.source.now_ms().max(activated_ms);
    end(run, End { moved: true, ended_ms, pause_ms, ..End::default() }).await?;
    run.resume();
    let slots = SlotSet::new(ranges.clone());
    mark!("migration is done");
    tracing::info!(migration = id, from = from.0, to = to.0, %slots, pause_ms, "slots have moved");
    commit(run.source, Transfer::Close { migration: *id, activated_ms: Some(activated_ms) }).await.map(drop)
}

async fn end(run: &Run<'_>, end: End) -> Result<(), Error> {
    let Progress { started_ms, retries, .. } = run.progress.lock().clone().unwrap_or_default();
    let recorded = run.link.end(run.migration.id, End { started_ms, retries, ..end }).await;
    recorded.map_err(|_| Error::NoMetadataLeader)
}
