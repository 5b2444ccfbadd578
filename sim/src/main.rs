//! `weir-sim`: deterministic simulation of Weir clusters.
//!
//! The nodes run the real server. Only time, the network, the disk, randomness and threads are simulated, so a
//! seed always produces the same run. Each run needs its own process, because tokio keeps process-wide counters.
//!
//! Each module uses only those below it:
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`cli`] | arguments and help |
//! | [`report`] | failover and latency estimates for a user's cluster |
//! | [`scale`] | growth of traffic and failover with the cluster's size |
//! | [`runner`] | running, exploring and shrinking seeds |
//! | [`scenarios`] | generating a plan from a seed |
//! | [`operator`] | membership changes during a run |
//! | [`faults`] | fault types, fault injection and planted bugs |
//! | [`workload`] | clients and their recorded history |
//! | [`cluster`] | real nodes on simulated machines |
//! | [`invariants`] | safety and liveness checks |
//! | [`world`] | simulated clocks, network and disks |
//! | [`stdout`] | printing |

#![deny(unsafe_code)]

#[macro_use]
mod stdout;

mod cli;
mod cluster;
mod faults;
mod invariants;
mod operator;
mod report;
mod runner;
mod scale;
mod scenarios;
mod workload;
mod world;

#[cfg(not(any(tokio_unstable, doc)))]
compile_error!(
    "weir-sim needs `--cfg tokio_unstable` to seed tokio's scheduler. Install it with:\n\n    \
     RUSTFLAGS=\"--cfg tokio_unstable\" cargo install --locked --git <URL> weir-sim\n\n\
     In a checkout, .cargo/config.toml sets the flag, unless RUSTFLAGS overrides it."
);

/// The same allocator as the server: a run spends much of its time allocating.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> std::process::ExitCode {
    cli::run()
}
