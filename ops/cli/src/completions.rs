//! `weir completions`.

use crate::terminal::print;
use anyhow::Context;
use clap::{Arg, ArgMatches, Command, value_parser};
use clap_complete::Shell;

const EXAMPLES: &str = "Examples:
  source <(weir completions bash)
  weir completions zsh > ~/.zfunc/_weir
  weir completions fish > ~/.config/fish/completions/weir.fish";

pub(crate) fn command() -> Command {
    let shell = Arg::new("shell").value_name("SHELL").required(true).help("Target shell");
    Command::new("completions")
        .about("Print a shell completion script")
        .arg(shell.value_parser(value_parser!(Shell)))
        .after_help(EXAMPLES)
}

pub(crate) fn run(matches: &ArgMatches, mut root: Command) -> anyhow::Result<()> {
    let shell = *matches.get_one::<Shell>("shell").context("name a shell")?;
    // The generator panics if a write fails.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut root, "weir", &mut script);
    print(String::from_utf8_lossy(&script).trim_end())
}
