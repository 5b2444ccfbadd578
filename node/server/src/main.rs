//! The `weir` binary: flags, logging, signals and exit codes. Everything else is in the library.

mod allocator;
mod cli;
mod launch;

use clap::ArgMatches;
use cli::input::{read_text, variables};
use cli::output::{self, report};
use std::path::Path;
use std::process::ExitCode;
use weir_cli::terminal::print;
use weir_config::DEFAULT_TOML;
use weir_env::hooks::Hooks;

fn main() -> ExitCode {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    allocator::limit_glibc_arenas();
    let result = run(&cli::flags::matches());
    if let Err(error) = &result {
        report(&error.to_string());
    }
    output::drain();
    result.unwrap_or(ExitCode::FAILURE)
}

fn run(matches: &ArgMatches) -> anyhow::Result<ExitCode> {
    let hooks = Hooks::of(variables()).map_err(anyhow::Error::msg)?;
    let result = match matches.subcommand() {
        Some(("dev", matches)) => return launch::dev::run(matches, &hooks),
        Some(("start", matches)) => launch::start::run(matches, &hooks),
        Some(("config", matches)) => match matches.get_one::<String>("check") {
            Some(file) => cli::check::run(file),
            None => print_settings(matches.get_one("redis-conf")),
        },
        _ => weir_cli::run(matches, cli::flags::command()),
    };
    result.map(|()| ExitCode::SUCCESS)
}

/// Prints the default settings file, or the translation of a `redis.conf` into Weir's settings.
fn print_settings(redis_conf: Option<&String>) -> anyhow::Result<()> {
    let Some(path) = redis_conf else { return print(DEFAULT_TOML.trim_end()) };
    let text = read_text("--redis-conf", Path::new(path))?;
    let translation = weir_config::redis_conf::translate_with_warnings(&text)?;
    for warning in &translation.warnings {
        report(&format!("warning: {warning}"));
    }
    print(translation.toml.trim_end())
}
