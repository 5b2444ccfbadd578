//! The `weir` binary: flags, logging, signals and exit codes. Everything else is in the library.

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

/// jemalloc replaces the system allocator, which coalesces its small free chunks whenever a large buffer is freed. That
/// happens with every batch of a shard.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// `slab_sizes` sets how many pages jemalloc takes at once for allocations of the size of a stream block. By default
/// such a slab holds only one to four allocations, and each slab needs 128 bytes of metadata.
///
/// There is one arena, because long commands move between threads and each arena would keep its own peak. Sharded bins keep
/// threads from contending for small allocations.
// SAFETY: the allocator reads it as a C string.
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_CONF: &[u8; 105] =
    b"narenas:1,bin_shards:1-2048:8,slab_sizes:4096-4096:8|5120-5120:10|6144-6144:12|7168-7168:14|8192-8192:16\0";

/// glibc reserves 64 MiB of address space per thread for an allocator that Weir hardly uses, which counts against
/// `ulimit -v`.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn limit_glibc_arenas() {
    const M_ARENA_MAX: std::ffi::c_int = -8;
    unsafe extern "C" {
        fn mallopt(parameter: std::ffi::c_int, value: std::ffi::c_int) -> std::ffi::c_int;
    }
    // SAFETY: called before any other thread exists.
    unsafe { mallopt(M_ARENA_MAX, 1) };
}

fn main() -> ExitCode {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    limit_glibc_arenas();
    let result = run(&cli::flags::matches());
    if let Err(error) = &result {
        report(&error.to_string());
    }
    output::drain();
    if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run(matches: &ArgMatches) -> anyhow::Result<()> {
    let hooks = Hooks::of(variables()).map_err(anyhow::Error::msg)?;
    match matches.subcommand() {
        Some(("dev", matches)) => launch::dev::run(matches, &hooks),
        Some(("start", matches)) => launch::start::run(matches, &hooks),
        Some(("config", matches)) => match matches.get_one::<String>("check") {
            Some(file) => cli::check::run(file),
            None => print_settings(matches.get_one("redis-conf")),
        },
        _ => weir_cli::run(matches, cli::flags::command()),
    }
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
