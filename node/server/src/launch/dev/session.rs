//! What `weir dev` does while its cluster is up: it runs the user's command, or waits for a signal.

use crate::cli::input::FAULT_SEED;
use crate::cli::output::{announce, drain, report};
use crate::cli::signals::Signals;
use crate::launch::hints::{hints, local_url};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::Duration;
use weir_config::Config;
use weir_config::address::local_host;
use weir_env::Env;
use weir_env::time::sleep;
use weir_server::runtime::RunningNode;

/// The command stays in this process group, so Ctrl-C reaches it too. It gets this long to exit before it is sent SIGTERM.
const INTERRUPT_GRACE: Duration = Duration::from_secs(2);
/// The exit codes that shells use.
const CANNOT_EXECUTE: u8 = 126;
const NOT_FOUND: u8 = 127;
const SIGNALED: u8 = 128;

pub(super) struct Session {
    /// The program and its arguments, or nothing.
    command: Vec<OsString>,
    first: Config,
    ports: Vec<u16>,
    dir: PathBuf,
    is_temporary: bool,
}

impl Session {
    pub(super) fn new(
        configs: &[Config],
        command: Vec<OsString>,
        dir: PathBuf,
        is_temporary: bool,
    ) -> Session {
        let ports = configs.iter().map(|config| config.port).collect();
        Session { command, first: configs[0].clone(), ports, dir, is_temporary }
    }

    pub(super) fn has_command(&self) -> bool {
        !self.command.is_empty()
    }

    /// The exit code after a signal that came before the cluster was ready.
    pub(super) fn interrupted(&self) -> ExitCode {
        if self.has_command() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
    }

    /// The result after a client has sent SHUTDOWN.
    pub(super) fn shut_down(&self) -> anyhow::Result<ExitCode> {
        anyhow::ensure!(!self.has_command(), "a client has sent SHUTDOWN, so the command was ended");
        Ok(ExitCode::SUCCESS)
    }

    /// Waits until the nodes serve, and returns when the cluster should stop. Dropping the future ends the command.
    pub(super) async fn run(
        &self,
        nodes: &[&RunningNode],
        fault_seed: Option<u64>,
        signals: &mut Signals,
    ) -> anyhow::Result<ExitCode> {
        let created = nodes[0].node().identity.founding.as_ref().map_or(0, |founding| founding.nodes.len());
        anyhow::ensure!(
            created <= nodes.len() || nodes[0].node().topology.map().nodes.len() <= nodes.len(),
            "{} holds a larger cluster: use --nodes {created}, or another --dir",
            self.dir.display()
        );
        tokio::select! {
            _ = futures_util::future::join_all(nodes.iter().map(|node| node.ready())) => {}
            () = signals.wait(nodes) => return Ok(self.interrupted()),
        }
        let faults = fault_seed.map_or_else(String::new, |seed| format!(", with faults (--seed {seed})"));
        if !self.has_command() {
            announce(&self.greeting(nodes[0], &faults));
            signals.wait(nodes).await;
            return Ok(ExitCode::SUCCESS);
        }
        report(&format!("WEIR_URL is {}{faults}", local_url(&self.first, "")));
        drain();
        self.run_command(nodes, fault_seed, signals).await
    }

    fn greeting(&self, first: &RunningNode, faults: &str) -> String {
        let ports: Vec<String> = self.ports.iter().map(u16::to_string).collect();
        let (count, host) = (ports.len(), local_host(&self.first.bind));
        let ready = format!("ready {count} nodes on {host}, client ports {}{faults}", ports.join(", "));
        let data = match self.is_temporary {
            true => format!("deletes the data in {}; use --dir DIR to keep data", self.dir.display()),
            false => format!("data is kept in {}", self.dir.display()),
        };
        let note = match env!("BUILD_OPT_LEVEL") {
            "0" | "1" => {
                "\n  note: this build is too slow for benchmarks; use `cargo run --release -- dev` for those"
            }
            _ => "",
        };
        format!("{ready}\n{}\n  stop: Ctrl-C ({data}){note}", hints(first))
    }

    async fn run_command(
        &self,
        nodes: &[&RunningNode],
        fault_seed: Option<u64>,
        signals: &mut Signals,
    ) -> anyhow::Result<ExitCode> {
        let login = match self.first.requirepass.get() {
            "" => String::new(),
            password => format!(":{}@", utf8_percent_encode(password, NON_ALPHANUMERIC)),
        };
        let mut command = Command::new(&self.command[0]);
        command.args(&self.command[1..]).env("WEIR_URL", local_url(&self.first, &login));
        command.envs(fault_seed.map(|seed| (FAULT_SEED, seed.to_string())));
        let mut child = match command.spawn() {
            Ok(child) => child,
            Err(error) => {
                report(&format!("cannot run {}: {error}", self.command[0].display()));
                return Ok(
                    if error.kind() == ErrorKind::NotFound { NOT_FOUND } else { CANNOT_EXECUTE }.into()
                );
            }
        };
        let mut process = Process { id: Some(Pid::from_child(&child)) };
        let exited = Env::system().spawn.compute("command", move || child.wait());
        let pass_on_signals = async {
            signals.wait(nodes).await;
            sleep(INTERRUPT_GRACE).await;
            process.signal(Signal::TERM);
            signals.wait(nodes).await;
            process.signal(Signal::KILL);
            std::future::pending().await
        };
        let status = tokio::select! {
            status = exited => status??,
            never = pass_on_signals => never,
        };
        process.id = None;
        let code = status.code().or_else(|| status.signal().map(|signal| i32::from(SIGNALED) + signal));
        Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
    }
}

struct Process {
    /// `None` once it has exited.
    id: Option<Pid>,
}

impl Process {
    fn signal(&self, signal: Signal) {
        if let Some(pid) = self.id {
            // It may just have exited.
            let _ = kill_process(pid, signal);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.signal(Signal::TERM);
    }
}
