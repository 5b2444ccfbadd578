//! Runs a page's commands in `sh`, with free ports in place of those shown.

use super::markdown::root;
use super::steps::{Command, KILL_JOB, Kind, RUN_PROGRAM, RUN_SERVER};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;
use weir_harness::connection::{Connection, show, words};
use weir_harness::ports::free_ports;
use weir_harness::process::{Process, Signal, example_binary};
use weir_harness::testing::{STEADY_TIMEOUTS, ask_until};

const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Terminal {
    /// Declared first, so that they are killed before their directory is removed.
    servers: Vec<Process>,
    /// `weir dev`, which the reader stops before starting separate nodes.
    dev: Option<Process>,
    /// The `export` commands so far.
    exports: Vec<String>,
    dir: TempDir,
    /// The first node's client port. The plain port is the one before it.
    port: u16,
    weir: PathBuf,
    /// The page's Rust program. Defaults to the example with the same source.
    pub(super) program: Option<PathBuf>,
}

impl Terminal {
    pub(super) fn new(weir: &Path) -> Terminal {
        weir_harness::resources::admit();
        let dir = tempfile::tempdir().expect("a temporary directory");
        Terminal {
            servers: Vec::new(),
            dev: None,
            exports: Vec::new(),
            dir,
            port: free_ports(3),
            weir: weir.to_owned(),
            program: None,
        }
    }

    /// Runs one block and compares its output with the page.
    pub(super) async fn run(&mut self, commands: &[Command]) {
        for command in commands {
            match command.kind {
                Kind::Server => self.start_server(command).await,
                Kind::Job => self.start_job(command).await,
                Kind::Kill => self.kill_job(command).await,
                Kind::Export => self.exports.push(self.localize(&command.line)),
                Kind::Tool if command.output.concat().starts_with("(error) MOVED ") => {
                    self.expect_redirect(command).await
                }
                Kind::Tool | Kind::Operator | Kind::Program => self.run_client(command).await,
                Kind::Administration => panic!("this test does not run `{}`", command.line),
            }
        }
    }

    /// Sends Redis commands over one connection to the plain port.
    pub(super) async fn call(&self, commands: &[&str]) -> Vec<String> {
        let mut connection = self.connect().await;
        let mut replies = Vec::new();
        for command in commands {
            replies.push(show(&connection.call(&words(command), TIMEOUT).await.expect("a reply")));
        }
        replies
    }

    /// Saves a file of the page in the working directory.
    pub(super) fn write(&self, path: &str, text: &str) {
        std::fs::write(self.dir.path().join(path), self.localize(text)).expect("a written file");
    }

    pub(super) fn admin_port(&self) -> u16 {
        self.port + 20_000
    }

    async fn connect(&self) -> Connection {
        Connection::open(&format!("127.0.0.1:{}", self.port - 1), TIMEOUT).await.expect("a connection")
    }

    /// Waits for the redirect shown, because a new cluster may still be moving leaders to their preferred nodes.
    async fn expect_redirect(&self, command: &Command) {
        let request = command.line.strip_prefix("redis-cli -p 7001 ").expect("a request to the first node");
        let shown = self.localize(command.output[0].trim_start_matches("(error) "));
        let address = format!("127.0.0.1:{}", self.port);
        let mut connection = Connection::open(&address, TIMEOUT).await.expect("a connection");
        ask_until(&mut connection, request, |reply| reply.contains(&shown)).await;
    }

    async fn start_job(&mut self, command: &Command) {
        if let Some(mut dev) = self.dev.take() {
            dev.signal(Signal::Kill).expect("a running server");
            dev.wait_exit(TIMEOUT).await.expect("an exit");
        }
        let line = self.localize(command.line.trim_end_matches('&'));
        self.servers.push(self.spawn(&line, "shell.log"));
    }

    /// Returns after the failover, which is over before a reader has typed the next command.
    async fn kill_job(&mut self, command: &Command) {
        let number: usize = command.line[KILL_JOB.len()..].parse().expect("a job number");
        let mut job = self.servers.remove(number - 1);
        job.signal(Signal::Kill).expect("a running job");
        job.wait_exit(TIMEOUT).await.expect("an exit");
        // The first job has the plain port.
        if number > 1 {
            ask_until(&mut self.connect().await, "DBSIZE", |reply| reply.parse::<u64>().is_ok()).await;
        }
    }

    async fn start_server(&mut self, command: &Command) {
        assert!(self.dev.is_none() && self.servers.is_empty(), "the page starts a second server");
        let line = format!("{} --port {}", command.line.replace(RUN_SERVER, "weir"), self.port);
        let mut server = self.spawn(&line, "server.log");
        server.wait_ready(TIMEOUT).await.unwrap_or_else(|error| panic!("`{}`: {error}", command.line));
        let output = server.output();
        command.assert_output(output.lines().rfind(|line| line.starts_with("ready ")).unwrap_or(&output));
        self.dev = Some(server);
    }

    async fn run_client(&self, command: &Command) {
        let mut line = self.localize(&command.line);
        if command.kind != Kind::Operator && !line.starts_with("python3 ") {
            assert_ne!(line, command.line, "the command must name a port of the test's own cluster");
        }
        if command.kind == Kind::Program {
            let program =
                self.program.clone().unwrap_or_else(|| example_binary("survivor").expect("the example"));
            line = line.replacen(RUN_PROGRAM, &quote(&program), 1);
        }
        let file = self.dir.path().join("output");
        let mut client = self.spawn(&format!("{line} >{} 2>&1", quote(&file)), "shell.log");
        let status = client.wait_exit(TIMEOUT).await.unwrap_or_else(|error| panic!("`{line}`: {error}"));
        let output = std::fs::read_to_string(file).unwrap_or_else(|_| client.output());
        assert!(status.success(), "`{line}`: {status}\n{output}");
        command.assert_output(&output);
    }

    /// Replaces the page's ports with those of this test.
    fn localize(&self, text: &str) -> String {
        let is_separator = |c: char| !c.is_ascii_digit();
        let pieces = text.split_inclusive(is_separator).map(|piece| {
            let number = piece.trim_end_matches(is_separator);
            let port = match number {
                "7000" => self.port - 1,
                "7001" => self.port,
                "7002" => self.port + 1,
                "7003" => self.port + 2,
                "27001" => self.admin_port(),
                _ => return piece.to_owned(),
            };
            piece.replace(number, &port.to_string())
        });
        pieces.collect()
    }

    fn spawn(&self, line: &str, log: &str) -> Process {
        let line = match line.split_once(' ') {
            Some(("weir", rest)) => format!("{} {rest}", quote(&self.weir)),
            Some(("python3", rest)) => format!("{} {rest}", quote(&root().join(".venv/bin/python3"))),
            _ => line.to_owned(),
        };
        let script =
            format!("set -e; cd \"$TMPDIR\"; unset REDISCLI_AUTH\n{}\nexec {line}", self.exports.join("\n"));
        let arguments = ["-c".to_owned(), script];
        let dir = self.dir.path().display().to_string();
        // FAKETTY makes redis-cli format replies as it does on a terminal. `weir dev` keeps its data in TMPDIR.
        let mut variables = [("FAKETTY", "1"), ("TMPDIR", dir.as_str()), ("no_proxy", "127.0.0.1")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .to_vec();
        variables.push(("WEIR_URL".to_owned(), format!("redis://127.0.0.1:{}", self.port)));
        variables.extend(STEADY_TIMEOUTS.map(|(setting, value)| {
            (format!("WEIR_{}", setting.to_uppercase().replace('-', "_")), value.to_owned())
        }));
        Process::spawn_with(Path::new("sh"), &arguments, &variables, &self.dir.path().join(log))
            .expect("a shell")
    }
}

/// Quotes a path for the shell.
pub(super) fn quote(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', r"'\''"))
}
