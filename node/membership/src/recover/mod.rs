//! Turns the data directories of stopped nodes into a new cluster of one node.
//!
//! [`Recovery::prepare`] locks and reads the directories (`source.rs`) and chooses a copy of each shard (`plan.rs`)
//! and an owner for each slot (`ownership.rs`).
//! [`Recovery::run`] builds a complete data directory inside the first one (`stage.rs`), then swaps it with the old
//! files (`swap.rs`). Old files are moved, never changed or deleted, and further directories are only read.

mod ownership;
mod plan;
mod replay;
mod report;
mod source;
mod stage;
mod swap;
mod time;

pub use report::{Condition, Report, ShardReport, State};

use plan::Plan;
use source::Source;
use std::any::Any;
use std::path::{Path, PathBuf};
use swap::Swap;
use weir_cluster::Error;
use weir_env::{BoxFuture, Env};

/// A recovery that is ready to run. The directories stay locked until it is dropped.
pub struct Recovery {
    env: Env,
    swap: Swap,
    report: Report,
    /// `None` if the new files have been written already.
    plan: Option<Plan>,
    _locks: Vec<Box<dyn Any + Send>>,
}

impl Recovery {
    /// Plans the recovery of `target`, with copies from `others`. Changes no data. Calls `reading` for each directory.
    ///
    /// # Errors
    /// A directory is in use, unreadable or of another cluster, or none has the cluster map.
    pub fn prepare<'a>(
        env: &'a Env,
        target: &'a Path,
        others: &'a [PathBuf],
        reading: &'a (dyn Fn(&Path) + Sync),
    ) -> BoxFuture<'a, Result<Recovery, Error>> {
        Box::pin(async move {
            let swap = Swap::new(env, target);
            if let Some((lock, report)) = swap.interrupted()? {
                let report = Report { state: State::Interrupted, ..report };
                return Ok(Recovery { env: env.clone(), swap, report, plan: None, _locks: vec![lock] });
            }
            let (mut sources, mut locks) = (Vec::new(), Vec::new());
            for dir in [target].into_iter().chain(others.iter().map(PathBuf::as_path)) {
                reading(dir);
                let (lock, stored) = source::claim(env, dir)?;
                locks.push(lock);
                sources.push(Source::read(env, dir, stored).await?);
            }
            let (mut report, mut plan) = plan::make(env, &swap, sources)?;
            if let Some(plan) = &mut plan {
                ownership::resolve(plan, &mut report).await?;
            }
            Ok(Recovery { env: env.clone(), swap, report, plan, _locks: locks })
        })
    }

    /// What the recovery keeps, and what may be lost.
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Checks that the operator has accepted the loss of every shard without a complete copy.
    ///
    /// # Errors
    /// Names the slots, and the nodes that held them.
    pub fn check_loss(&self, accept_lost_slots: bool) -> Result<(), Error> {
        let lost = self
            .report
            .shards
            .iter()
            .filter(|shard| shard.condition != Condition::Complete && !shard.slots.is_empty());
        let describe = |shard: &ShardReport| {
            format!("shard {} (slots {}, on {})", shard.shard, shard.slots_text(), shard.replicas.join(", "))
        };
        let lost: Vec<_> = lost.map(describe).collect();
        if accept_lost_slots || lost.is_empty() || self.plan.is_none() {
            return Ok(());
        }
        Err(Error::Refused(format!(
            "no complete copy of {}: add the data directory of such a node with another --dir, or pass \
             --accept-lost-slots to continue without the missing data",
            lost.join(", ")
        )))
    }

    /// Carries out the recovery; durable on return. The calls of `copied` add up to [`Report::bytes`].
    ///
    /// # Errors
    /// As [`Self::check_loss`], or the disk's. After an error or a crash, preparing and running again completes it.
    pub fn run(
        self,
        accept_lost_slots: bool,
        copied: &(dyn Fn(u64) + Sync),
    ) -> BoxFuture<'_, Result<Report, Error>> {
        Box::pin(async move {
            self.check_loss(accept_lost_slots)?;
            let Recovery { env, swap, report, plan, _locks } = self;
            if report.state == State::Unchanged {
                return swap.discard().map(|()| report);
            }
            if let Some(plan) = plan {
                swap.discard()?;
                if let Err(error) = stage::write(&env, &swap, plan, copied).await {
                    // Only frees space; the next attempt discards the files too.
                    let _ = swap.discard();
                    return Err(error);
                }
                swap.commit(&report)?;
            }
            swap.finish()?;
            Ok(Report { state: State::Recovered, ..report })
        })
    }
}
