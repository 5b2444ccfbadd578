//! `weir-sim run` and `weir-sim replay`: one run in this process.

use std::{
    collections::BTreeSet,
    io::Write,
    path::{Path, PathBuf},
    process::ExitCode,
};

use tracing_subscriber::fmt::{format::Writer, time::FormatTime};

use super::{Options, Verdict, subprocess};
use crate::{
    faults::{coverage::Coverage, planted::Bug},
    invariants::{self, nothing_panics},
    scenarios::{Scenario, plan::Plan, plan::PlanError},
};

/// Output options of a single run.
#[derive(clap::Args)]
pub(crate) struct Output {
    /// Print the full timeline, with every request, to stderr instead of the short one.
    #[arg(long)]
    trace: bool,
    /// Write the full timeline to this file.
    #[arg(long, value_name = "FILE")]
    trace_file: Option<PathBuf>,
    /// Print node logs at this level and above; `debug` includes Raft steps.
    #[arg(long, value_name = "LEVEL")]
    log: Option<tracing::Level>,
    /// Print the result as one line of JSON.
    #[arg(long, hide = true)]
    json: bool,
}

pub(crate) fn run(
    scenario: Scenario,
    seed: u64,
    nodes: Option<u16>,
    seconds: Option<u64>,
    bug: Option<Bug>,
    output: &Output,
) -> ExitCode {
    if let Some(Err(error)) = bug.map(Bug::check_available) {
        eprintln!("{error}");
        return ExitCode::from(2);
    }
    show_logs(output.log);
    let options = Options { echo: output.trace };
    let mut replay = subprocess::replay_command(scenario, seed, bug);
    if nodes.is_none() && seconds.is_none() {
        exit_on_panic(replay.clone(), output.json);
        let verdict = super::run(scenario, seed, bug, options);
        return finish(&verdict, scenario, seed, &replay, output);
    }
    let Some(mut plan) = scenario.plan(seed) else {
        eprintln!("scenario {} has no plan to override; omit --nodes and --seconds", scenario.name());
        return ExitCode::from(2);
    };
    if nodes.is_some() && plan.operator.as_ref().is_some_and(|script| !script.fits_any_cluster()) {
        eprintln!("scenario {} chooses its own nodes for seed {seed}; omit --nodes", scenario.name());
        return ExitCode::from(2);
    }
    let nodes_min = scenario.nodes_min(seed);
    if nodes.is_some_and(|nodes| u32::from(nodes) < nodes_min) {
        eprintln!(
            "warning: the checks of this seed assume at least {nodes_min} nodes, so a violation may be false"
        );
    }
    plan.bug = bug;
    if let Some(nodes) = nodes {
        plan.nodes = usize::from(nodes);
        replay.push_str(&format!(" --nodes {nodes}"));
        if let Err(error) = plan.cluster().check_settings() {
            eprintln!("seed {seed} of scenario {} cannot run on {nodes} nodes: {error}", scenario.name());
            return ExitCode::from(2);
        }
    }
    if let Some(seconds) = seconds {
        plan.work_ms = seconds * 1000;
        plan.faults.retain(|planned| planned.at_ms < seconds * 1000);
        replay.push_str(&format!(" --seconds {seconds}"));
    }
    exit_on_panic(replay.clone(), output.json);
    finish(&super::run_plan(&plan, options), scenario, seed, &replay, output)
}

/// Prefixes the nodes' log lines with the simulated time.
struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, to: &mut Writer<'_>) -> std::fmt::Result {
        let now = turmoil::sim_elapsed().unwrap_or_default();
        write!(to, "{:>4}.{:03}", now.as_secs(), now.subsec_millis())
    }
}

fn show_logs(level: Option<tracing::Level>) {
    if let Some(level) = level {
        let to = tracing_subscriber::fmt().with_timer(SimulatedTime).with_writer(std::io::stderr);
        to.with_ansi(false).log_internal_errors(false).with_max_level(level).init();
    }
}

pub(crate) fn replay(file: &Path, output: &Output) -> ExitCode {
    let read = std::fs::read_to_string(file).map_err(PlanError::Read);
    let plan = match read.and_then(|text| Plan::from_json(&text)) {
        Ok(plan) => plan,
        Err(error) => {
            eprintln!("{}: {error}", file.display());
            return ExitCode::from(2);
        }
    };
    if let Some(Err(error)) = plan.bug.map(Bug::check_available) {
        eprintln!("{error}");
        return ExitCode::from(2);
    }
    show_logs(output.log);
    let command = subprocess::replay_file_command(file);
    exit_on_panic(command.clone(), output.json);
    let verdict = super::run_plan(&plan, Options { echo: output.trace });
    finish(&verdict, plan.scenario, plan.seed, &command, output)
}

/// Installs a panic hook. A panic in any node is a violation, so the hook reports it with the replay command and exits.
/// With `json`, the process is the child of a sweep, and an endless loop ends it too.
fn exit_on_panic(replay: String, json: bool) {
    if json {
        subprocess::limit_own_cpu_time();
    }
    std::panic::set_hook(Box::new(move |panic| {
        let text = nothing_panics::text(&panic.to_string());
        let report = format!(
            "violation: {}\n  expected: {}\n  observed: {text}\n",
            nothing_panics::NAME,
            invariants::in_words(nothing_panics::NAME)
        );
        if json {
            let seen = subprocess::Seen { invariant: nothing_panics::NAME.to_owned(), text };
            let told = subprocess::RunResult {
                violations: vec![seen],
                simulated_ms: 0,
                healed_ms: None,
                coverage: Coverage::default(),
                marks: BTreeSet::new(),
                report,
            };
            println!("{}", serde_json::to_string(&told).unwrap_or_default());
        } else {
            println!("{report}{}\nreplay: {replay}", std::backtrace::Backtrace::force_capture());
        }
        std::process::exit(1);
    }));
}

fn finish(verdict: &Verdict, scenario: Scenario, seed: u64, replay: &str, output: &Output) -> ExitCode {
    if let Some(path) = &output.trace_file
        && let Err(error) = save(path, verdict)
    {
        eprintln!("{}: {error}", path.display());
        return ExitCode::from(2);
    }
    if output.json {
        println!("{}", serde_json::to_string(&subprocess::RunResult::of(verdict)).unwrap_or_default());
    } else {
        // Scripts read the summary from stdout, so the short timeline goes to stderr.
        if !output.trace {
            eprint!("{}", verdict.overview);
        }
        verdict.print(scenario, seed, replay);
    }
    if verdict.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(1) }
}

/// Writes the timeline to a file.
fn save(path: &Path, verdict: &Verdict) -> std::io::Result<()> {
    let mut file = std::io::BufWriter::new(std::fs::File::create(path)?);
    for line in &verdict.lines {
        writeln!(file, "{line}")?;
    }
    for violation in &verdict.violations {
        writeln!(file, "violation: {violation}")?;
    }
    file.flush()
}
