//! Runs the README's `cargo install` lines and builds its Rust program, outside the checkout.
//!
//! The git URL serves the last commit, not the working tree. Set `CARGO_TARGET_DIR` to reuse builds between runs.

use super::markdown::{read, root};
use super::steps::{Block, BuildStep, Kind};
use super::terminal::{Terminal, quote};
use super::{README, README_PROGRAM, blocks};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn the_readme_installs_a_working_server_simulator_and_client() {
    weir_harness::resources::admit_heavy();
    let workspace = Workspace::new();
    let (mut steps, mut commands) = (Vec::new(), Vec::new());
    for block in blocks(README) {
        match block {
            Block::Build(more) => steps.extend(more),
            Block::Session(more) => {
                commands.extend(more.into_iter().filter(|command| command.kind != Kind::Tool))
            }
            Block::Dependencies(text) => {
                workspace.write("app/Cargo.toml", &format!("{PACKAGE}{}", with_url(&text)))
            }
            Block::Program(_) => workspace.write("app/src/main.rs", &read(README_PROGRAM)),
            Block::File { .. } | Block::Worker => {}
        }
    }
    workspace.run("cd app && cargo build");

    let (mut simulator, mut servers, mut simulations) = (None, 0, 0);
    for (number, step) in steps.iter().enumerate() {
        match step {
            BuildStep::InstallServer(line) => {
                let mut terminal = Terminal::new(&workspace.install(line, number).join("weir"));
                terminal.program = Some(workspace.target.join("debug/readme-app"));
                terminal.run(&commands).await;
                assert_eq!(terminal.call(&["XADD s 1-1 a 1", "XLEN orders"]).await, ["1-1", "1000"]);
                servers += 1;
            }
            BuildStep::InstallSimulator(line) => simulator = Some(workspace.install(line, number)),
            BuildStep::Simulate(line) => {
                let bin = simulator.as_ref().expect("the README installs the simulator first");
                let output = workspace.run(&format!("{}/{line}", quote(bin)));
                assert!(output.contains("digest"), "{output}");
                simulations += 1;
            }
            // See `ci_runs_the_test_command_of_the_readme`.
            BuildStep::Test => {}
            // A report is too slow without optimization. `sim/tests/simulator/report.rs` checks what WAIT saves.
            BuildStep::Report => {}
        }
    }
    assert!(servers > 0 && simulations > 0, "the README must install and run both programs");
}

const PACKAGE: &str = "[package]\nname = \"readme-app\"\nedition = \"2024\"\n\n";

fn with_url(text: &str) -> String {
    text.replace("<URL>", &format!("file://{}", root().display()).replace(' ', "%20"))
}

/// A directory in which the checkout's Cargo configuration does not apply.
struct Workspace {
    dir: TempDir,
    target: PathBuf,
}

impl Workspace {
    fn new() -> Workspace {
        let dir = tempfile::tempdir().expect("a temporary directory");
        assert!(!dir.path().starts_with(root()), "TMPDIR must be outside the checkout");
        std::fs::create_dir_all(dir.path().join("app/src")).expect("a directory");
        let target = std::env::var_os("CARGO_TARGET_DIR")
            .map_or_else(|| dir.path().join("target"), |path| root().join(path));
        Workspace { dir, target }
    }

    fn write(&self, path: impl AsRef<Path>, text: &str) {
        std::fs::write(self.dir.path().join(path), text).expect("a written file");
    }

    /// Installs into a new root, and returns its `bin` directory. `just release-test` covers optimized builds.
    fn install(&self, line: &str, number: usize) -> PathBuf {
        let prefix = self.dir.path().join(format!("root-{number}"));
        let line = with_url(line).replace("--path ", &format!("--path {}/", quote(root())));
        self.run(&format!("{line} --debug --root {}", quote(&prefix)));
        prefix.join("bin")
    }

    /// Returns the standard output of a shell command, which must succeed.
    fn run(&self, line: &str) -> String {
        let output = Command::new("sh")
            .args(["-c", line])
            .current_dir(&self.dir)
            .env("CARGO_TARGET_DIR", &self.target)
            .env("CARGO_PROFILE_DEV_OPT_LEVEL", "0")
            .env_remove("RUSTFLAGS")
            .env_remove("CARGO_ENCODED_RUSTFLAGS")
            .stderr(Stdio::inherit())
            .output()
            .expect("a shell");
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "`{line}`: {}\n{stdout}", output.status);
        stdout
    }
}
