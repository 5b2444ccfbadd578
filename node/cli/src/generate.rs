//! The `completions` and `man` subcommands, which describe a program's own command line. `weir-sim` has them too.

use crate::terminal::print;
use anyhow::Context;
use clap::{Arg, ArgMatches, Command, Parser, value_parser};
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};
use std::path::{Path, PathBuf};

const COMPLETIONS: &str = "completions";
const MAN: &str = "man";

pub(crate) fn completions_command(program: &str) -> Command {
    let shell = Arg::new("shell").value_name("SHELL").required(true).help("Target shell");
    Command::new(COMPLETIONS)
        .about("Print a shell completion script")
        .arg(shell.value_parser(value_parser!(Shell)))
        .after_help(format!(
            "Examples:
  source <({program} completions bash)
  {program} completions zsh > ~/.zfunc/_{program}
  {program} completions fish > ~/.config/fish/completions/{program}.fish"
        ))
}

pub(crate) fn man_command(program: &str) -> Command {
    let directory = Arg::new("dir").value_name("DIR").required(true).help("Directory to write the pages to");
    Command::new(MAN)
        .about("Write a man page for every command")
        .arg(directory.value_parser(value_parser!(PathBuf)))
        .after_help(format!("Examples:\n  {program} man ~/.local/share/man/man1"))
}

/// Parses the command line of a program that also offers `completions` and `man`. Like `--help`, they exit.
pub fn parse<Cli: Parser>() -> Cli {
    let root = Cli::command();
    let program = root.get_name().to_owned();
    let mut root = root.subcommands([completions_command(&program), man_command(&program)]);
    let matches = root.clone().get_matches();
    let result = match matches.subcommand() {
        Some((COMPLETIONS, matches)) => completions(matches, root),
        Some((MAN, matches)) => man(matches, root),
        _ => return Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut root).exit()),
    };
    match result {
        Ok(()) => std::process::exit(0),
        Err(error) => clap::Error::raw(clap::error::ErrorKind::Io, format!("{error}\n")).exit(),
    }
}

pub(crate) fn completions(matches: &ArgMatches, mut root: Command) -> anyhow::Result<()> {
    let shell = *matches.get_one::<Shell>("shell").context("name a shell")?;
    let program = root.get_name().to_owned();
    // The generator panics if a write fails.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut root, program, &mut script);
    print(String::from_utf8_lossy(&script).trim_end())
}

pub(crate) fn man(matches: &ArgMatches, root: Command) -> anyhow::Result<()> {
    let directory = matches.get_one::<PathBuf>("dir").context("name a directory")?;
    let mut root = root.disable_help_subcommand(true);
    root.build();
    let source = format!("{} {}", root.get_name(), root.get_version().unwrap_or_default());
    write_pages(&root, &source, directory)
        .map_err(|error| anyhow::anyhow!("cannot write man pages to {}: {error}", directory.display()))
}

#[expect(clippy::disallowed_methods, reason = "weir_env::Disk creates files that only their owner can read")]
fn write_pages(command: &Command, source: &str, directory: &Path) -> std::io::Result<()> {
    // The NAME section takes one line, and the description all of them.
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let description = command.get_long_about().map_or_else(|| about.clone(), ToString::to_string);
    let summary = about.lines().next().unwrap_or_default().to_owned();
    let page = command.clone().about(summary).long_about(description).after_help(None::<&str>);
    // Without the quotes, roff would take the source for the date.
    let page = Man::new(page).date("\"\"").source(source).manual("Weir Manual");

    let mut text = Vec::new();
    page.render(&mut text)?;
    if let Some(examples) = command.get_after_help() {
        examples_section(&examples.to_string()).to_writer(&mut text)?;
    }
    std::fs::create_dir_all(directory)?;
    std::fs::write(directory.join(page.get_filename()), text)?;
    command.get_subcommands().try_for_each(|inner| write_pages(inner, source, directory))
}

/// Keeps the layout of the indented lines, which clap_mangen would fill like prose.
fn examples_section(text: &str) -> Roff {
    let mut roff = Roff::new();
    roff.control("SH", ["EXAMPLES"]);
    for line in text.lines().filter(|line| !matches!(*line, "Examples:" | "Example:")) {
        if line.is_empty() {
            roff.control("PP", []);
        } else if line.starts_with(' ') {
            roff.control("nf", []).text([roman(line)]).control("fi", []);
        } else {
            roff.text([roman(line)]);
        }
    }
    roff
}
