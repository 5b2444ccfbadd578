//! Runs the commands of the README and the deployment page, and checks references in all Markdown files.

mod install;
mod markdown;
mod references;
mod steps;
mod terminal;

use markdown::read;
use steps::{Block, Kind};
use terminal::Terminal;
use weir_harness::process::weir_binary;

const README: &str = "README.md";
const DEPLOYMENT: &str = "docs/deployment.md";

fn blocks(page: &str) -> Vec<Block> {
    steps::parse(&read(page)).unwrap_or_else(|error| panic!("{page}: {error:#}"))
}

/// Whether a test may call redis-cli and curl.
#[derive(Clone, Copy, PartialEq)]
enum Tools {
    Installed,
    Missing,
}

/// Follows a page from top to bottom, and leaves its servers running.
async fn follow(page: &str, tools: Tools) -> Terminal {
    let mut terminal = Terminal::new(&weir_binary().expect("the weir binary"));
    for block in blocks(page) {
        match block {
            Block::File { path, text } => terminal.write_file(&path, &text),
            // The tests in `system` run these blocks.
            Block::Session(commands)
                if tools == Tools::Missing && commands.iter().any(|command| command.kind == Kind::Tool) => {}
            Block::Session(commands) => terminal.run(&commands).await,
            Block::Build(_) | Block::Dependencies(_) | Block::Program(_) => {
                assert_eq!(page, README, "the install test builds only the README's blocks");
            }
        }
    }
    terminal
}

#[tokio::test]
async fn the_readme_program_handles_every_entry() {
    let terminal = follow(README, Tools::Missing).await;
    assert_eq!(terminal.call(&["XLEN orders", "XPENDING orders billing - + 1"]).await, ["1000", "[]"]);
}

#[tokio::test]
async fn the_deployment_page_starts_a_cluster_with_a_password() {
    let terminal = follow(DEPLOYMENT, Tools::Missing).await;
    let replies = terminal.call(&["XLEN s", "AUTH your-password", "XADD s 1-1 a 1"]).await;
    assert_eq!(replies, ["-NOAUTH Authentication required.", "OK", "1-1"]);
}

#[test]
fn the_readme_program_is_the_survivor_example() {
    let example = read("client/examples/survivor.rs");
    let code = &example[example.find("\nuse ").expect("an import") + 1..];
    let programs = blocks(README).into_iter().filter_map(|block| match block {
        Block::Program(text) => Some(text),
        _ => None,
    });
    assert_eq!(programs.collect::<Vec<_>>(), [code]);
}

/// The test command cannot run inside itself, so CI has to run it.
#[test]
fn ci_runs_the_test_command_of_the_readme() {
    for file in [README, ".ci/run"] {
        let found = read(file).lines().any(|line| line.trim_start().starts_with(steps::TEST_COMMAND));
        assert!(found, "{file} does not run `{}`", steps::TEST_COMMAND);
    }
}

mod system {
    use super::{DEPLOYMENT, README, Tools, follow};

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn the_readme_commands_print_the_output_shown() {
        let terminal = follow(README, Tools::Installed).await;
        assert_eq!(terminal.call(&["XLEN jobs"]).await, ["1"]);
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn the_deployment_commands_print_the_output_shown() {
        let terminal = follow(DEPLOYMENT, Tools::Installed).await;
        assert_eq!(terminal.call(&["AUTH your-password", "XLEN orders"]).await, ["OK", "1"]);
    }
}
