//! Starts each run in a child process. Tokio's task ids are process-wide and decide the order in which a crashed
//! node drops its tasks, so runs that share a process are not reproducible.

use std::{
    collections::BTreeSet,
    io,
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    thread::JoinHandle,
    time::Duration,
};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::{Deserialize, Serialize};
use weir_checker::check::Violation;

use crate::{
    faults::{coverage::Coverage, planted::Bug},
    invariants::nothing_panics,
    runner::Verdict,
    scenarios::Scenario,
};

/// Far more than any seed takes, even in a build without optimization.
const CPU_SECONDS_MAX: u64 = 1800;

/// Why a batch of simulation processes returned no results.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BatchError {
    #[error("cannot start a simulation process: {0}")]
    Spawn(std::io::Error),
    /// A process exited without printing its result. `run` names its seed or size.
    #[error("{run}: {last_words}")]
    NoResult { run: String, last_words: String },
}

/// The result that a child process prints for its run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RunResult {
    pub(crate) violations: Vec<Seen>,
    pub(crate) simulated_ms: u64,
    /// Time from the end of the faults until every key was written again.
    pub(crate) healed_ms: Option<u64>,
    pub(crate) coverage: Coverage,
    /// The places of the marks that it reached.
    #[serde(default)]
    pub(crate) marks: BTreeSet<String>,
    /// The description of a failure, for a human reader.
    pub(crate) report: String,
}

/// A violation.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Seen {
    pub(crate) invariant: String,
    pub(crate) text: String,
}

impl From<&Violation> for Seen {
    fn from(violation: &Violation) -> Self {
        Self { invariant: violation.invariant.to_owned(), text: violation.text.clone() }
    }
}

impl RunResult {
    pub(crate) fn of(verdict: &Verdict) -> Self {
        let failed = !verdict.violations.is_empty();
        Self {
            violations: verdict.violations.iter().map(Seen::from).collect(),
            simulated_ms: millis(verdict.simulated),
            healed_ms: verdict.healed.map(millis),
            coverage: verdict.coverage.clone(),
            marks: super::marks::reached(),
            report: if failed { crate::runner::failure::failure(verdict) } else { String::new() },
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The total CPU seconds of the child processes that have exited, or `None` if the system does not report them.
pub(crate) fn cpu_of_children() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The process name is in parentheses. The 14th and 15th fields after it are the children's times, in hundredths of
    // a second.
    let fields: Vec<&str> = stat.rsplit(')').next()?.split_whitespace().collect();
    let field = |at: usize| fields.get(at)?.parse::<f64>().ok();
    Some((field(13)? + field(14)?) / 100.0)
}

/// The shell command that replays a seed.
pub(crate) fn replay_command(scenario: Scenario, seed: u64, bug: Option<Bug>) -> String {
    let bug = bug.map(|bug| format!(" --break {}", bug.name())).unwrap_or_default();
    format!("{} run {} --seed {seed} --trace{bug}", invoked_as(), scenario.name())
}

/// The shell command that replays a plan file.
pub(crate) fn replay_file_command(file: &Path) -> String {
    format!("{} replay {} --trace", invoked_as(), shell_quote(&file.to_string_lossy()))
}

/// This program as the user named it, so that a printed command runs the same build, installed or not.
fn invoked_as() -> String {
    std::env::args_os()
        .next()
        .map_or_else(|| "weir-sim".to_owned(), |name| shell_quote(&name.to_string_lossy()))
}

fn shell_quote(word: &str) -> String {
    if word.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c)) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// The running build. On Linux, that works even after a rebuild has replaced the program's file.
pub(crate) fn this_program() -> io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    Ok(if path.exists() { path } else { PathBuf::from("/proc/self/exe") })
}

/// Lets the system end this process with SIGXCPU if it loops for ever, so that its parent reports the seed.
pub(crate) fn limit_own_cpu_time() {
    let limit = getrlimit(Resource::Cpu);
    let current = Some(limit.current.map_or(CPU_SECONDS_MAX, |seconds| seconds.min(CPU_SECONDS_MAX)));
    // Lowering a limit does not fail.
    let _ = setrlimit(Resource::Cpu, Rlimit { current, ..limit });
}

/// A command that runs one seed with this program.
pub(crate) fn one_seed(scenario: Scenario, seed: u64, bug: Option<Bug>) -> io::Result<Command> {
    Ok(one_seed_of(&this_program()?, scenario, seed, bug))
}

/// A command that runs one seed with `program`, which is a build of the simulator.
pub(crate) fn one_seed_of(program: &Path, scenario: Scenario, seed: u64, bug: Option<Bug>) -> Command {
    let mut command = Command::new(program);
    // A run lasts about a second, and returning freed memory to the system would cost a tenth of that.
    command.env("_RJEM_MALLOC_CONF", "thp:always,dirty_decay_ms:-1,muzzy_decay_ms:-1");
    command.args(["run", &scenario.name(), "--seed", &seed.to_string()]);
    if let Some(bug) = bug {
        command.args(["--break", bug.name()]);
    }
    command
}

/// A command that runs a plan file with this program.
pub(crate) fn one_plan(path: &Path) -> io::Result<Command> {
    let mut command = Command::new(this_program()?);
    command.arg("replay").arg(path);
    Ok(command)
}

/// Runs one command and waits for its result.
pub(crate) fn one(mut command: Command) -> io::Result<RunResult> {
    let output = command.arg("--json").stdin(Stdio::null()).output()?;
    Ended { status: output.status, stdout: output.stdout, stderr: output.stderr }.told(&command)
}

/// The exit status and the output of a child process.
pub(crate) struct Ended {
    status: ExitStatus,
    pub(crate) stdout: Vec<u8>,
    stderr: Vec<u8>,
}

impl Ended {
    /// Describes the exit for a human reader, with the last lines of stderr.
    pub(crate) fn last_words(&self) -> String {
        let errors = String::from_utf8_lossy(&self.stderr);
        let mut tail: Vec<&str> = errors.lines().rev().take(30).collect();
        tail.reverse();
        format!("the simulation process failed: {}\n{}", self.status, tail.join("\n"))
    }

    /// The result that the run printed. If the process died without one, the result reports that as a violation.
    ///
    /// It is an error if `command` refused its input, or was ended from outside, as for lack of memory.
    fn told(&self, command: &Command) -> io::Result<RunResult> {
        if let Ok(told) = serde_json::from_slice(&self.stdout) {
            return Ok(told);
        }
        let was_ended =
            matches!(self.status.signal(), Some(libc::SIGKILL | libc::SIGTERM | libc::SIGINT | libc::SIGHUP));
        if was_ended || self.status.code() == Some(2) {
            let arguments = Vec::from_iter(command.get_args().map(|argument| argument.to_string_lossy()));
            return Err(io::Error::other(format!("`{}`: {}", arguments.join(" "), self.last_words())));
        }
        let text = format!("the simulation process failed: {}", self.status);
        Ok(RunResult {
            report: format!("{}\n", self.last_words()),
            violations: vec![Seen { invariant: nothing_panics::NAME.to_owned(), text }],
            simulated_ms: 0,
            healed_ms: None,
            coverage: Coverage::default(),
            marks: BTreeSet::new(),
        })
    }
}

/// Reads a pipe to its end on another thread, so that the child never blocks on a full pipe.
fn drain(pipe: Option<impl io::Read + Send + 'static>) -> JoinHandle<Vec<u8>> {
    std::thread::spawn(move || {
        let mut all = Vec::new();
        if let Some(mut pipe) = pipe {
            let _ = pipe.read_to_end(&mut all);
        }
        all
    })
}

struct Running<T> {
    one: T,
    child: Child,
    stdout: JoinHandle<Vec<u8>>,
    stderr: JoinHandle<Vec<u8>>,
}

/// Runs all of `work`, `jobs` at a time, and passes each result to `each_told`, which returns whether to continue.
pub(crate) fn all<T>(
    work: impl IntoIterator<Item = T>,
    jobs: usize,
    command: impl Fn(&T) -> io::Result<Command>,
    mut each_told: impl FnMut(&T, RunResult) -> bool,
) -> io::Result<()> {
    let json = |one: &T| {
        let mut command = command(one)?;
        command.arg("--json");
        Ok(command)
    };
    let mut result = Ok(());
    each(work, jobs, json, |one, ended| match command(one).and_then(|command| ended.told(&command)) {
        Ok(told) => each_told(one, told),
        Err(error) => {
            result = Err(error);
            false
        }
    })?;
    result
}

/// Runs a command for each item of `work`, `jobs` at a time, and passes each exit to `one_ended`, which returns whether
/// to continue.
pub(crate) fn each<T>(
    work: impl IntoIterator<Item = T>,
    jobs: usize,
    command: impl Fn(&T) -> io::Result<Command>,
    mut one_ended: impl FnMut(&T, Ended) -> bool,
) -> io::Result<()> {
    let mut left = work.into_iter();
    let mut running: Vec<Running<T>> = Vec::new();
    loop {
        while running.len() < jobs.max(1)
            && let Some(one) = left.next()
        {
            let mut command = command(&one)?;
            command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
            let mut child = command.spawn()?;
            let (stdout, stderr) = (drain(child.stdout.take()), drain(child.stderr.take()));
            running.push(Running { one, child, stdout, stderr });
        }
        if running.is_empty() {
            return Ok(());
        }
        let mut at = 0;
        while at < running.len() {
            if running[at].child.try_wait()?.is_none() {
                at += 1;
                continue;
            }
            let mut ended = running.swap_remove(at);
            let status = ended.child.wait()?;
            let (stdout, stderr) = (ended.stdout.join(), ended.stderr.join());
            let (stdout, stderr) = (stdout.unwrap_or_default(), stderr.unwrap_or_default());
            if !one_ended(&ended.one, Ended { status, stdout, stderr }) {
                for mut other in running {
                    let _ = other.child.kill();
                    let _ = other.child.wait();
                }
                return Ok(());
            }
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Cores of this machine.
pub(crate) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}
