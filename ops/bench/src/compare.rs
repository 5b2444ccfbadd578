//! Measures Weir and its peers in alternating rounds.

use anyhow::{Context, Result};

use crate::kind::Kind;
use crate::load::{self, Load, Measured, target::Target, work::Work};
use crate::plan::{Chapter, Plan};
use crate::report::{Report, rounds::Rounds};
use crate::servers::{Server, fleet::Fleet};
use crate::system::usage::{Usage, wait_for_idle_disk};
use crate::targets;

/// Measures the workloads of [`Chapter::Appends`] or [`Chapter::Reads`].
pub(crate) async fn measure(
    chapter: Chapter,
    plan: &Plan,
    fleet: &mut Fleet<'_>,
    report: &mut Report,
) -> Result<()> {
    let headline_only = plan.headline_only(chapter);
    for (work, load) in plan.works(chapter) {
        let kinds =
            fleet.lineup(&[targets::peers(work, load, headline_only), vec![Kind::Before]].concat(), report);
        let rounds = work_in_turns(&kinds, plan, fleet, work, load).await?;
        report.add_rows(&work.name(), &load.name(), &rounds);
        report
            .verdicts
            .extend(targets::of(work, load, headline_only).filter_map(|target| target.verdict(&rounds)));
    }
    Ok(())
}

/// One kind of work under one load, on each of these servers in turn.
pub(crate) async fn work_in_turns(
    kinds: &[Kind],
    plan: &Plan,
    fleet: &mut Fleet<'_>,
    work: Work,
    load: Load,
) -> Result<Rounds<Measured>> {
    fleet.run(kinds).await?;
    let name = format!("{}, {}", work.name(), load.name());
    take_turns(kinds, plan, &name, async |kind, _| measured(fleet.get(kind), plan, work, load).await).await
}

/// Calls `measure` with each system and round. Each round starts with the next system.
pub(crate) async fn take_turns<T>(
    kinds: &[Kind],
    plan: &Plan,
    name: &str,
    mut measure: impl AsyncFnMut(Kind, usize) -> Result<T>,
) -> Result<Rounds<T>> {
    let mut all: Vec<(Kind, Vec<T>)> = kinds.iter().map(|kind| (*kind, Vec::new())).collect();
    for round in 0..plan.rounds {
        eprintln!("  {name}, round {} of {}", round + 1, plan.rounds);
        for turn in 0..kinds.len() {
            wait_for_idle_disk(&plan.dir).await?;
            let (kind, rounds) = &mut all[(turn + round) % kinds.len()];
            rounds.push(measure(*kind, round).await.with_context(|| format!("{name}, {}", kind.name()))?);
        }
    }
    Ok(Rounds(all))
}

/// Runs one round, adds its cost to the server's processes, and deletes its streams.
pub(crate) async fn measured(server: &mut Server, plan: &Plan, work: Work, load: Load) -> Result<Measured> {
    let target = server.target().await?;
    measured_at(&target, server, plan, work, load).await
}

/// As [`measured`], with clients that connect to `target`.
pub(crate) async fn measured_at(
    target: &Target,
    server: &mut Server,
    plan: &Plan,
    work: Work,
    load: Load,
) -> Result<Measured> {
    let pids = server.pids()?;
    let prepared = load::prepare(target, work, load).await?;
    let before = Usage::of(&pids, &plan.dir)?;
    let mut measured = load::run(prepared, load, plan.round).await?;
    let used = Usage::of(&pids, &plan.dir)?.since(&before);
    measured.cpu_seconds = used.cpu_seconds;
    measured.disk_bytes = used.disk_bytes;
    target.delete(&work.streams(load.connections)).await?;
    Ok(measured)
}
