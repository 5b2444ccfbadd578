//! Turns the fenced blocks of a page into steps. A block or command that no test would run is an error.

use super::markdown::{Fence, Page};
use anyhow::{Context, Result, bail, ensure};

pub(super) const TEST_COMMAND: &str = "cargo test --workspace";
pub(super) const RUN_PROGRAM: &str = "cargo run -q --";
pub(super) const RUN_SERVER: &str = "cargo run --profile quick --";
pub(super) const KILL_JOB: &str = "kill -9 %";
pub(super) const WORKSTATION: &str = "workstation";
pub(super) const NODES: &[&str] = &["n1", "n2", "n3"];

pub(super) enum Block {
    /// `console`: commands after a prompt, each followed by its output.
    Session(Vec<Command>),
    /// `console` with the `weir-queue` command, which `tests/clients/queues/test_examples.py` runs.
    Worker,
    /// `sh`, or `console` with `weir-sim`: commands that need a build of their own. Their output is not compared.
    Build(Vec<BuildStep>),
    /// `toml` or `python` that starts with `# NAME.toml` or `# NAME.py`: a file on the reader's computer.
    File { path: String, text: String },
    /// `toml` that starts with `[dependencies]`.
    Dependencies(String),
    /// `rust`: an excerpt of an example program.
    Program(String),
}

pub(super) struct Command {
    /// Where it runs: [`WORKSTATION`] for the prompt `$`, one of [`NODES`] for `n1#`, all of them for `all#`.
    pub(super) machines: &'static [&'static str],
    pub(super) kind: Kind,
    pub(super) line: String,
    pub(super) output: Vec<String>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    /// Keeps running, as if in its own terminal.
    Server,
    /// Starts a node as a background job of the shell.
    Job,
    /// Kills a background job.
    Kill,
    /// An operator command of `weir`.
    Operator,
    /// Sets a variable for the machine's later commands.
    Export,
    /// redis-cli, curl or Python.
    Tool,
    /// Installs or administers a node, and so needs machines of its own.
    Administration,
    /// Runs the page's Rust program.
    Program,
}

pub(super) enum BuildStep {
    InstallServer(String),
    InstallSimulator(String),
    Simulate(String),
    Report,
    Test,
}

pub(super) fn parse(text: &str) -> Result<Vec<Block>> {
    let page = Page::parse(text)?;
    for line in page.prose.lines() {
        let is_code =
            line.contains("```") || ["    ", "\t", "~~~"].iter().any(|start| line.starts_with(start));
        ensure!(!is_code, "code outside a backtick fence: {line}");
    }
    page.fences.into_iter().map(block).collect()
}

fn block(Fence { language, text }: Fence) -> Result<Block> {
    let first = text.lines().next().context("an empty block")?;
    Ok(match language.as_str() {
        "console" if text.contains("$ weir-queue ") => Block::Worker,
        "console" if first.starts_with("$ weir-sim ") => {
            let commands = text.lines().filter_map(|line| line.strip_prefix("$ "));
            Block::Build(commands.map(build_step).collect::<Result<_>>()?)
        }
        "console" => Block::Session(session(&text)?),
        "sh" => Block::Build(text.lines().map(build_step).collect::<Result<_>>()?),
        "toml" | "python"
            if first.starts_with("# ") && (first.ends_with(".toml") || first.ends_with(".py")) =>
        {
            Block::File { path: first[2..].to_owned(), text }
        }
        "toml" if first == "[dependencies]" => Block::Dependencies(text),
        "rust" => Block::Program(text),
        _ => bail!("no test runs this {language:?} block: {first}"),
    })
}

fn session(text: &str) -> Result<Vec<Command>> {
    let mut commands: Vec<Command> = Vec::new();
    for line in text.replace("\\\n", "").lines() {
        let Some((prompt, line)) = line.split_once(' ').filter(|(word, _)| word.ends_with(['$', '#'])) else {
            let command = commands.last_mut().with_context(|| format!("no prompt before: {line}"))?;
            command.output.push(line.to_owned());
            continue;
        };
        let machines = match prompt {
            "$" => &[WORKSTATION],
            "n1#" => &NODES[..1],
            "n2#" => &NODES[1..2],
            "n3#" => &NODES[2..],
            "all#" => NODES,
            _ => bail!("unknown prompt: {prompt}"),
        };
        let kind = match line.split(' ').collect::<Vec<_>>()[..] {
            ["export", ..] => Kind::Export,
            _ if prompt != "$" => Kind::Administration,
            ["openssl" | "scp" | "for", ..] => Kind::Administration,
            ["weir", "start", .., "&"] => Kind::Job,
            _ if line.contains([';', '&', '|']) => bail!("more than one command in: {line}"),
            ["weir", "dev", ..] => Kind::Server,
            ["weir", "status" | "tail" | "dlq" | "standby" | "export" | "backup", ..] => Kind::Operator,
            ["redis-cli" | "curl" | "python3", ..] => Kind::Tool,
            _ if line.strip_prefix(RUN_SERVER) == Some(" dev") => Kind::Server,
            _ if line.starts_with(KILL_JOB) => Kind::Kill,
            _ if line.starts_with(RUN_PROGRAM) => Kind::Program,
            _ => bail!("no test runs this command: {line}"),
        };
        commands.push(Command { machines, kind, line: line.to_owned(), output: Vec::new() });
    }
    Ok(commands)
}

fn build_step(line: &str) -> Result<BuildStep> {
    let installs = line.contains("cargo install ");
    Ok(match line {
        TEST_COMMAND => BuildStep::Test,
        _ if installs && line.ends_with("server") => BuildStep::InstallServer(line.to_owned()),
        _ if installs && line.ends_with("weir-sim") => BuildStep::InstallSimulator(line.to_owned()),
        _ if line.starts_with("weir-sim run ") => BuildStep::Simulate(line.to_owned()),
        _ if line.starts_with("weir-sim report ") => BuildStep::Report,
        _ => bail!("no test runs this command: {line}"),
    })
}

impl Command {
    pub(super) fn assert_output(&self, actual: &str) {
        let shown = self.output.join("\n");
        assert!(
            output_matches(&shown, actual),
            "`{}` printed:\n{actual}\nThe page shows:\n{shown}",
            self.line
        );
    }
}

/// `...` stands for any text, and a generated entry id for any other.
fn output_matches(shown: &str, actual: &str) -> bool {
    fn glob(pattern: &str, text: &str) -> bool {
        let Some((literal, pattern)) = pattern.split_once("...") else { return pattern == text };
        text.strip_prefix(literal).is_some_and(|rest| {
            (0..=rest.len()).filter_map(|at| rest.get(at..)).any(|rest| glob(pattern, rest))
        })
    }
    glob(&mask_ids(shown), &mask_ids(actual.trim_end()))
}

fn mask_ids(text: &str) -> String {
    let is_date = |word: &&str| word.starts_with("(2") && word.ends_with("Z) ");
    let text: String = text.split_inclusive(' ').filter(|word| !is_date(word)).collect();
    let is_separator = |c: char| !c.is_ascii_digit() && c != '-';
    text.split_inclusive(is_separator)
        .flat_map(|piece| {
            let word = piece.trim_end_matches(is_separator);
            let is_id = word.split_once('-').is_some_and(|(milliseconds, _)| milliseconds.len() == 13);
            [if is_id { "<id>" } else { word }, &piece[word.len()..]]
        })
        .collect()
}

#[test]
fn unrecognized_blocks_and_lines_are_errors() {
    for page in [
        "```python\nprint()\n```",
        "```toml\nport = 1\n```",
        "```sh\nmake\n```",
        "```console\n$ make\n```",
        "```console\nweir dev\n```",
        "```console\nn4# weir dev\n```",
        "```console\n$ weir dev && make\n```",
        "```console\n$ weir dev",
        "    weir dev",
    ] {
        assert!(parse(page).is_err(), "{page}");
    }
}

#[test]
fn output_may_differ_only_in_ids_and_ellipses() {
    assert!(output_matches("\"1798179216028-0\"\n...\nend", "\"1800000000000-12\"\na\nb\nend\n"));
    for (shown, actual) in [("(integer) 1", "(integer) 10"), ("", "error"), ("a...c", "abcd"), ("1-1", "1-2")]
    {
        assert!(!output_matches(shown, actual), "{shown:?} matches {actual:?}");
    }
}
