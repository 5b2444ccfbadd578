//! Runs a page's commands in `sh`. Its three machines become ports and directories on this one.

use super::steps::{Command, Kind, RUN_PROGRAM};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;
use weir_harness::connection::{Connection, show, words};
use weir_harness::ports::{PLAIN_OFFSET, free_ports};
use weir_harness::process::{Process, example_binary};

const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Terminal {
    machines: [Machine; 3],
    weir: PathBuf,
    /// The page's Rust program. Defaults to the example with the same source.
    pub(super) program: Option<PathBuf>,
}

struct Machine {
    /// Declared first, so that it is killed before its directory is removed.
    server: Option<Process>,
    dir: TempDir,
    port: u16,
    plain_port: u16,
    /// The `export` lines so far.
    exports: String,
}

impl Terminal {
    pub(super) fn new(weir: &Path) -> Terminal {
        weir_harness::resources::admit();
        let first = free_ports(3);
        let machines = [first, first + 1, first + 2].map(|port| Machine {
            server: None,
            dir: tempfile::tempdir().expect("a temporary directory"),
            port,
            plain_port: port + PLAIN_OFFSET,
            exports: String::new(),
        });
        Terminal { machines, weir: weir.to_owned(), program: None }
    }

    pub(super) fn write_file(&self, path: &str, text: &str) {
        for machine in &self.machines {
            std::fs::write(self.localize(machine, path), self.localize(machine, text))
                .expect("a written file");
        }
    }

    /// Runs one block and compares its output with the page.
    pub(super) async fn run(&mut self, commands: &[Command]) {
        // Consecutive servers start together, because none is ready without the others.
        for group in commands.chunk_by(|a, b| a.kind == Kind::Server && b.kind == Kind::Server) {
            let command = &group[0];
            match command.kind {
                Kind::Server => self.start_servers(group).await,
                Kind::Tool | Kind::Program => self.run_client(command).await,
                Kind::Export => {
                    self.machines[command.machine].exports.extend([command.line.as_str(), "\n"]);
                    command.assert_output("");
                }
            }
        }
    }

    /// Sends Redis commands over one connection to the first machine's plain port.
    pub(super) async fn call(&self, commands: &[&str]) -> Vec<String> {
        let address = format!("127.0.0.1:{}", self.machines[0].plain_port);
        let mut connection = Connection::open(&address, TIMEOUT).await.expect("a connection");
        let mut replies = Vec::new();
        for command in commands {
            replies.push(show(&connection.call(&words(command), TIMEOUT).await.expect("a reply")));
        }
        replies
    }

    async fn start_servers(&mut self, commands: &[Command]) {
        for command in commands {
            let line = self.localize(&self.machines[command.machine], &command.line);
            let mut line = line.replacen("weir", &quote(&self.weir), 1);
            let machine = &mut self.machines[command.machine];
            if let Some(mut previous) = machine.server.take() {
                let status = previous.wait_exit(TIMEOUT).await.expect("the page stopped the previous server");
                assert!(status.success(), "{status}\n{}", previous.tail());
            }
            if command.line.starts_with("weir dev") {
                line = format!("{line} --port {}", machine.port);
                machine.plain_port = machine.port - 1;
            }
            machine.server = Some(machine.spawn(&line, "server.log"));
        }
        for command in commands {
            let server = self.machines[command.machine].server.as_mut().expect("started above");
            server.wait_ready(TIMEOUT).await.unwrap_or_else(|error| panic!("`{}`: {error}", command.line));
            let output = server.output();
            command.assert_output(output.lines().rfind(|line| line.starts_with("ready ")).unwrap_or(&output));
        }
    }

    async fn run_client(&self, command: &Command) {
        let machine = &self.machines[command.machine];
        let mut line = self.localize(machine, &command.line);
        assert_ne!(line, command.line, "the command must name a port of the test's own cluster");
        if command.kind == Kind::Program {
            let program =
                self.program.clone().unwrap_or_else(|| example_binary("survivor").expect("the example"));
            line = line.replacen(RUN_PROGRAM, &quote(&program), 1);
        }
        let file = machine.dir.path().join("output");
        let mut client = machine.spawn(&format!("{line} >{} 2>&1", quote(&file)), "shell.log");
        let status = client.wait_exit(TIMEOUT).await.unwrap_or_else(|error| panic!("`{line}`: {error}"));
        let output = std::fs::read_to_string(file).unwrap_or_else(|_| client.output());
        assert!(status.success(), "`{line}`: {status}\n{output}");
        command.assert_output(&output);
    }

    /// Replaces the page's addresses, ports and directories with those of this test.
    fn localize(&self, machine: &Machine, text: &str) -> String {
        let mut text = text.replace("0.0.0.0", "127.0.0.1");
        for (number, peer) in (1..).zip(&self.machines) {
            text = text.replace(&format!("n{number}.example:7001"), &format!("127.0.0.1:{}", peer.port));
        }
        let is_separator = |c: char| !c.is_ascii_digit();
        let pieces = text.split_inclusive(is_separator).map(|piece| {
            let number = piece.trim_end_matches(is_separator);
            let port = match number {
                "7000" => machine.port - 1,
                "7001" => machine.port,
                "6379" => machine.plain_port,
                "27001" => machine.port + 20_000,
                _ => return piece.to_owned(),
            };
            piece.replace(number, &port.to_string())
        });
        let dir = machine.dir.path().display().to_string();
        pieces.collect::<String>().replace("/etc/weir", &dir).replace("/var/lib/weir", &format!("{dir}/data"))
    }
}

impl Machine {
    fn spawn(&self, line: &str, log: &str) -> Process {
        let arguments = ["-c".to_owned(), format!("unset REDISCLI_AUTH\n{}exec {line}", self.exports)];
        let dir = self.dir.path().display().to_string();
        // FAKETTY makes redis-cli format replies as it does on a terminal. `weir dev` keeps its data in TMPDIR.
        let variables = [("FAKETTY", "1"), ("TMPDIR", dir.as_str()), ("no_proxy", "127.0.0.1")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        Process::spawn_with(Path::new("sh"), &arguments, &variables, &self.dir.path().join(log))
            .expect("a shell")
    }
}

/// Quotes a path for the shell.
pub(super) fn quote(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', r"'\''"))
}
