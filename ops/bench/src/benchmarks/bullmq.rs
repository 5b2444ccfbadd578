//! BullMQ jobs per second, from the first `Queue.add` to the last completion, with a producer and a worker process.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, ensure};

use crate::compare::take_turns;
use crate::kind::Kind;
use crate::plan::Plan;
use crate::report::verdict::{Bound, Verdict};
use crate::report::{Report, Table, median};
use crate::servers::{fleet::Fleet, peers::repository};

/// Jobs in a round for each second of `--seconds`, and in the warm-up.
const JOBS: u64 = 3000;
const WORK: &str = "BullMQ jobs, end to end";

/// Compares Weir with one Redis.
pub(crate) async fn measure(plan: &Plan, fleet: &mut Fleet<'_>, report: &mut Report) -> Result<()> {
    let kinds = fleet.lineup(&[Kind::RedisAlways, Kind::Before], report);
    fleet.run(&kinds).await?;
    let mut applications = Vec::new();
    for &kind in &kinds {
        let url = fleet.get(kind).database_url().await?;
        let mut processes = [Node::start("work", &url)?, Node::start("produce", &url)?];
        jobs_per_second(&mut processes, JOBS).with_context(|| kind.name())?;
        applications.push((kind, processes));
    }
    let rounds = take_turns(&kinds, plan, WORK, async |kind, _| {
        let (_, processes) =
            applications.iter_mut().find(|(other, _)| *other == kind).context("not started")?;
        jobs_per_second(processes, JOBS * plan.round.as_secs())
    })
    .await?;
    if let Some(ratios) = rounds.over(Kind::RedisAlways, |rate| *rate) {
        let peer = Kind::RedisAlways.name();
        report.verdicts.push(Verdict::of_ratios(WORK, peer, "per second", Bound::AtLeast(0.7), ratios));
    }
    report.tables.push(Table {
        title: WORK.to_owned(),
        columns: kinds.iter().map(|kind| kind.name().to_owned()).collect(),
        rows: vec![(
            "jobs per second".to_owned(),
            rounds.0.into_iter().map(|(_, rates)| median(rates)).collect(),
        )],
    });
    Ok(())
}

fn jobs_per_second(processes: &mut [Node; 2], jobs: u64) -> Result<f64> {
    const FAILED: &str =
        "BullMQ exited with the error above; if it is missing, `ops/setup bench` installs it";
    let began = Instant::now();
    for process in processes.iter_mut() {
        writeln!(process.input, "{jobs}").context(FAILED)?;
    }
    // The producer finishes first.
    for process in processes.iter_mut().rev() {
        let mut line = String::new();
        process.output.read_line(&mut line)?;
        ensure!(line == "done\n", FAILED);
    }
    Ok(jobs as f64 / began.elapsed().as_secs_f64())
}

/// A Node.js process that runs `bullmq.mjs`. It is killed when dropped.
struct Node {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Node {
    fn start(role: &str, url: &str) -> Result<Node> {
        // Imports of an evaluated script are resolved from the working directory.
        let mut child = Command::new("node")
            .current_dir(repository().join("tests/clients/node"))
            .args(["--input-type=module", "--eval", include_str!("bullmq.mjs"), role, url])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start node; `ops/setup bench` installs it")?;
        let input = child.stdin.take().context("stdin")?;
        let output = BufReader::new(child.stdout.take().context("stdout")?);
        Ok(Node { child, input, output })
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}
