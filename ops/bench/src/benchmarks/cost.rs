//! What one log entry costs, summed over the three processes of Weir and of the ideal.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::compare::take_turns;
use crate::kind::Kind;
use crate::load::{self, Load, work::Work};
use crate::plan::Plan;
use crate::report::{Report, Table, median};
use crate::servers::ideal::{COMMANDS_METRIC, ENTRIES_METRIC, METRICS_OFFSET, SYNCS_METRIC};
use crate::servers::{Server, fleet::Fleet};
use crate::system::syscalls::{self, Counter};
use crate::system::usage::{self, Usage};

pub(crate) const LOADS: [Load; 2] =
    [Load { connections: 1, pipeline: 1 }, Load { connections: 50, pipeline: 1 }];

/// The figures of [`counters`].
const FIGURES: [&str; 6] =
    ["commands", "CPU us", "syncs", "context switches", "disk bytes", "read and write calls (/proc)"];

/// Reports one table per load, with a column per system.
pub(crate) async fn measure(plan: &Plan, fleet: &mut Fleet<'_>, report: &mut Report) -> Result<()> {
    let kinds = fleet.lineup(&[Kind::Ideal], report);
    fleet.run(&kinds).await?;
    for &load in &plan.cost_loads {
        let title = format!("per log entry, {}", load.name());
        let rounds = take_turns(&kinds, plan, &title, async |kind, _| {
            Ok(one_round(fleet.get(kind), plan, load, false).await?.0)
        })
        .await?;
        let row = |n: usize| {
            rounds.0.iter().map(|(_, rounds)| median(rounds.iter().map(|all| all[n]).collect())).collect()
        };
        let mut rows: Vec<(String, Vec<f64>)> =
            FIGURES.iter().enumerate().map(|(n, name)| ((*name).to_owned(), row(n))).collect();
        // Counting slows every system call down, so it has a round of its own.
        eprintln!("  {title}, system calls");
        let mut calls = Vec::new();
        for &kind in &kinds {
            calls.extend(one_round(fleet.get(kind), plan, load, true).await?.1);
        }
        if calls.len() == kinds.len() {
            rows.pop();
            let kinds = syscalls::KINDS.iter().chain(&["others"]).map(|kind| format!("  {kind}"));
            let names = ["system calls".to_owned()].into_iter().chain(kinds);
            rows.extend(names.enumerate().map(|(n, name)| (name, calls.iter().map(|all| all[n]).collect())));
        } else {
            eprintln!("  system calls by kind need `perf` and permission to use tracepoints");
        }
        let columns = kinds.iter().map(|kind| kind.name().to_owned()).collect();
        report.tables.push(Table { title, columns, rows });
    }
    Ok(())
}

/// Returns [`FIGURES`] per entry and, if they were traced, the system calls per entry: all, by kind, and the others.
async fn one_round(
    server: &mut Server,
    plan: &Plan,
    load: Load,
    trace: bool,
) -> Result<(Vec<f64>, Option<Vec<f64>>)> {
    let (target, pids) = (server.target().await?, server.pids()?);
    let prepared = load::prepare(&target, Work::Append, load).await?;
    let (entries_before, before) = counters(server, &pids, plan)?;
    let counter = trace.then(|| Counter::start(&pids)).flatten();
    load::run(prepared, load, plan.round).await?;
    let calls = counter.map(Counter::finish).transpose()?;
    let (entries_after, after) = counters(server, &pids, plan)?;
    target.delete(&Work::Append.streams(load.connections)).await?;
    let entries = entries_after - entries_before;
    ensure!(entries > 0.0, "{ENTRIES_METRIC} did not grow");
    let figures = after.iter().zip(before).map(|(after, before)| (after - before) / entries).collect();
    let calls = calls.map(|(all, kinds)| {
        let others = all - kinds.iter().sum::<f64>();
        [all].into_iter().chain(kinds).chain([others]).map(|count| count / entries).collect()
    });
    Ok((figures, calls))
}

/// The number of log entries so far, and the totals of [`FIGURES`].
fn counters(server: &Server, pids: &[u32], plan: &Plan) -> Result<(f64, [f64; FIGURES.len()])> {
    // The processes of both systems have consecutive ports.
    let first: SocketAddr = server.addresses()[0].parse()?;
    let mut metrics = String::new();
    for port in (first.port() + METRICS_OFFSET..).take(pids.len()) {
        let mut stream = TcpStream::connect((first.ip(), port))?;
        stream.set_read_timeout(Some(Duration::from_secs(20)))?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
        stream.read_to_string(&mut metrics)?;
    }
    let used = Usage::of(pids, &plan.dir)?;
    let totals = [
        sum(&metrics, COMMANDS_METRIC)?,
        used.cpu_seconds * 1e6,
        sum(&metrics, SYNCS_METRIC)?,
        usage::context_switches(pids)?,
        used.disk_bytes,
        usage::read_and_write_calls(pids)?,
    ];
    Ok((sum(&metrics, ENTRIES_METRIC)?, totals))
}

/// The sum of all samples of a metric, whatever their labels.
fn sum(metrics: &str, name: &str) -> Result<f64> {
    let samples = metrics.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
    let values: Vec<f64> = samples.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).collect();
    ensure!(!values.is_empty(), "/metrics has no {name}");
    Ok(values.iter().sum())
}
