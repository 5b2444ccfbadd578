//! Runs the commands of the README and the manual, and checks references in all Markdown files.

mod deployment;
mod errors;
mod guides;
mod install;
mod machines;
mod markdown;
mod ordered;
mod references;
mod retries;
mod steps;
mod terminal;

use markdown::read;
use steps::{Block, Kind};
use terminal::Terminal;
use weir_harness::process::weir_binary;

const README: &str = "README.md";
const README_PROGRAM: &str = "client/examples/survivor.rs";
const DEPLOYMENT: &str = "docs/deployment.md";

fn blocks(page: &str) -> Vec<Block> {
    steps::parse(&read(page)).unwrap_or_else(|error| panic!("{page}: {error:#}"))
}

/// Whether a test may call redis-cli, curl and Python.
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
            // The test in `system` runs these blocks.
            Block::Session(commands)
                if tools == Tools::Missing && commands.iter().any(|command| command.kind == Kind::Tool) => {}
            Block::Session(commands) => terminal.run(&commands).await,
            // The install test builds these.
            Block::Build(_) | Block::Dependencies(_) | Block::Program(_) => {}
            Block::Worker => {}
            Block::File { path, text } => terminal.write(&path, &text),
        }
    }
    terminal
}

#[tokio::test]
async fn the_readme_program_handles_every_entry() {
    let terminal = follow(README, Tools::Missing).await;
    assert_eq!(terminal.call(&["XLEN orders", "XPENDING orders billing - + 1"]).await, ["1000", "[]"]);
}

#[test]
fn the_readme_quotes_the_survivor_example() {
    let example = read(README_PROGRAM);
    let without_spaces = |code: &str| code.split_whitespace().collect::<String>();
    let programs = blocks(README).into_iter().filter_map(|block| match block {
        Block::Program(text) => Some(text),
        _ => None,
    });
    let quoted = programs.map(|code| without_spaces(&example).contains(&without_spaces(&code)));
    assert_eq!(quoted.collect::<Vec<_>>(), [true]);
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
    use super::{README, Tools, follow};

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn the_readme_commands_print_the_output_shown() {
        let terminal = follow(README, Tools::Installed).await;
        assert_eq!(terminal.call(&["XLEN outbox"]).await, ["1"]);
    }
}
