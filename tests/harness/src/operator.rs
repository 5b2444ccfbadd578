//! Runs operator commands such as `weir status` and `weir rebalance`.

use crate::connection::words;
use crate::process::{Cluster, Signal, clean_command};
use anyhow::{Context, Result, ensure};
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;
use std::{fmt, fs};
use tempfile::NamedTempFile;
use tokio::time::{Instant, sleep};

/// How long a command or a repair may take on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(90);

/// The result of a command.
#[derive(Debug, Clone)]
pub struct Output {
    /// The exit code, or `None` if the command timed out or died from a signal.
    pub code: Option<i32>,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl Output {
    /// Whether the exit code is 0.
    pub fn success(&self) -> bool {
        self.code == Some(0)
    }

    /// Parses standard output as JSON.
    ///
    /// # Errors
    /// It is not JSON.
    pub fn json(&self) -> Result<serde_json::Value> {
        serde_json::from_str(&self.stdout).with_context(|| format!("not JSON: {self}"))
    }
}

impl fmt::Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.code {
            Some(code) => writeln!(f, "exit code {code}")?,
            None => writeln!(f, "timed out or killed")?,
        }
        write!(f, "{}{}", self.stdout, self.stderr)
    }
}

/// A command in progress. Dropping it kills the process.
#[derive(Debug)]
pub struct Running {
    child: Child,
    stdout: NamedTempFile,
    stderr: NamedTempFile,
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Running {
    /// Starts `program` with empty standard input and these environment variables.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn spawn(program: &Path, arguments: &[String], variables: &[(&str, &str)]) -> Result<Self> {
        let (stdout, stderr) = (NamedTempFile::new()?, NamedTempFile::new()?);
        let child = clean_command(program)
            .args(arguments)
            .envs(variables.iter().copied())
            .stdin(Stdio::null())
            .stdout(stdout.reopen()?)
            .stderr(stderr.reopen()?)
            .spawn()
            .with_context(|| format!("cannot start {}", program.display()))?;
        Ok(Self { child, stdout, stderr })
    }

    /// What it has written to standard output so far.
    ///
    /// # Errors
    /// The output cannot be read.
    pub fn stdout(&self) -> Result<String> {
        Ok(fs::read_to_string(&self.stdout)?)
    }

    /// What it has written to standard error so far.
    ///
    /// # Errors
    /// The output cannot be read.
    pub fn stderr(&self) -> Result<String> {
        Ok(fs::read_to_string(&self.stderr)?)
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// The process is gone.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        signal.send(&self.child)
    }

    /// Waits for the command to exit, and kills it after 90 s.
    ///
    /// # Errors
    /// Its status or output cannot be read.
    pub async fn finish(mut self) -> Result<Output> {
        let deadline = Instant::now() + TIMEOUT;
        while self.child.try_wait()?.is_none() && Instant::now() < deadline {
            sleep(Duration::from_millis(10)).await;
        }
        Ok(Output {
            code: self.child.try_wait()?.and_then(|status| status.code()),
            stdout: fs::read_to_string(&self.stdout)?,
            stderr: fs::read_to_string(&self.stderr)?,
        })
    }
}

impl Cluster {
    /// The `redis://` URL of a node. It includes the password if the node's arguments have `--requirepass`.
    pub fn url(&self, node: usize) -> String {
        let password = self.arguments(node).into_iter().skip_while(|word| word != "--requirepass").nth(1);
        let login = password.map(|password| format!("default:{password}@")).unwrap_or_default();
        format!("redis://{login}{}", self.address(node))
    }

    /// Starts `weir COMMAND` with `WEIR_URL` set to [`Cluster::url`]. `command` is split at spaces.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn spawn_weir(&self, node: usize, command: &str) -> Result<Running> {
        Running::spawn(self.binary(), &words(command), &[("WEIR_URL", &self.url(node))])
    }

    /// As [`Cluster::spawn_weir`], and waits for the result, whatever the exit code.
    ///
    /// # Errors
    /// It cannot be started.
    pub async fn weir(&self, node: usize, command: &str) -> Result<Output> {
        self.spawn_weir(node, command)?.finish().await
    }

    /// Runs `weir COMMAND --yes`, which must succeed.
    ///
    /// # Errors
    /// It fails; the message includes its output.
    pub async fn operate(&self, node: usize, command: &str) -> Result<Output> {
        let output = self.weir(node, &format!("{command} --yes")).await?;
        ensure!(output.success(), "weir {command}: {output}");
        Ok(output)
    }

    /// Polls `weir status --json` at a node until it exits 0, and returns the status.
    ///
    /// # Errors
    /// It still fails after 90 s; the message includes its output.
    pub async fn wait_healthy(&self, node: usize) -> Result<serde_json::Value> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let mut output = self.weir(node, "status --json").await?;
            // Tests fill nodes and set clocks back on purpose, which only `--wait` accepts.
            if output.stdout.contains("out-of-memory") || output.stdout.contains("cluster-time-offset") {
                output = self.weir(node, "status --json --wait --timeout 10s").await?;
            }
            if output.success() {
                return output.json();
            }
            ensure!(Instant::now() < deadline, "not healthy: {}", self.weir(node, "status").await?);
            sleep(Duration::from_millis(100)).await;
        }
    }
}
