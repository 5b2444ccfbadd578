//! BullMQ jobs per second, from the first `Queue.add` to the last completion, with a producer and a worker process.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, ensure};

use crate::compare::take_turns;
use crate::kind::Kind;
use crate::plan::Plan;
use crate::report::verdict::{Bound, Verdict};
use crate::report::{Report, Table, median, rounds::Rounds};
use crate::servers::{fleet::Fleet, peers::repository};
use crate::system::usage::Usage;

/// Jobs in a round for each second of `--seconds`, and in the warm-up.
const JOBS: u64 = 4000;

/// The plain port that BullMQ connects to.
struct Route {
    name: &'static str,
    at_leader: bool,
}

const ROUTES: [Route; 2] = [
    Route { name: "BullMQ jobs, end to end", at_leader: true },
    Route { name: "BullMQ jobs through a follower", at_leader: false },
];

struct Round {
    per_second: f64,
    cpu_us_each: f64,
}

/// Compares Weir with one Redis.
pub(crate) async fn measure(plan: &Plan, fleet: &mut Fleet<'_>, report: &mut Report) -> Result<()> {
    let kinds = fleet.lineup(&[Kind::RedisAlways, Kind::Before], report);
    fleet.run(&kinds).await?;
    for route in ROUTES {
        let rounds = run(&route, &kinds, plan, fleet).await?;
        let mut add_ratio = |figure, of: fn(&Round) -> f64| {
            let verdict = |ratios| {
                Verdict::of_ratios(route.name, Kind::RedisAlways.name(), figure, Bound::None, ratios)
            };
            report.verdicts.extend(rounds.over(Kind::RedisAlways, of).map(verdict));
        };
        add_ratio("per second", |round| round.per_second);
        if route.at_leader {
            add_ratio("CPU each", |round| round.cpu_us_each);
        }
        let medians = |of: fn(&Round) -> f64| -> Vec<f64> {
            rounds.0.iter().map(|(_, rounds)| median(rounds.iter().map(of).collect())).collect()
        };
        report.tables.push(Table {
            title: route.name.to_owned(),
            columns: kinds.iter().map(|kind| kind.name().to_owned()).collect(),
            rows: vec![
                ("jobs per second".to_owned(), medians(|round| round.per_second)),
                ("server CPU per job, µs".to_owned(), medians(|round| round.cpu_us_each)),
            ],
        });
    }
    Ok(())
}

async fn run(route: &Route, kinds: &[Kind], plan: &Plan, fleet: &mut Fleet<'_>) -> Result<Rounds<Round>> {
    let mut applications = Vec::new();
    for &kind in kinds {
        let url = fleet.get(kind).database_url(route.at_leader).await?;
        let mut processes = [Node::start("work", &url)?, Node::start("produce", &url)?];
        jobs_per_second(&mut processes, JOBS).with_context(|| kind.name())?;
        applications.push((kind, processes));
    }
    take_turns(kinds, plan, route.name, async |kind, _| {
        let (_, processes) =
            applications.iter_mut().find(|(other, _)| *other == kind).context("not started")?;
        let (pids, jobs) = (fleet.get(kind).pids()?, JOBS * plan.round.as_secs());
        let before = Usage::of(&pids, &plan.dir)?;
        let per_second = jobs_per_second(processes, jobs)?;
        let cpu_seconds = Usage::of(&pids, &plan.dir)?.since(&before).cpu_seconds;
        Ok(Round { per_second, cpu_us_each: cpu_seconds * 1e6 / jobs as f64 })
    })
    .await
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
