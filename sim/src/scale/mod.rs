//! `weir-sim scale`: how idle traffic, map changes and failover grow with the size of a cluster.
//!
//! [`run`] measures one size, with the [`writers`] as its clients, and [`table`] prints the sizes side by side.

mod run;
mod table;
mod writers;

use std::{
    fmt,
    process::{Command, ExitCode},
    str::FromStr,
};

use serde::{Deserialize, Serialize};

use self::run::Measured;
use crate::{
    cluster::{NODES_MAX, SHARDS_MAX},
    runner::subprocess::{self, BatchError},
};

/// Nodes are spread over this many zones, and a size needs a node in each.
const ZONES: usize = 3;

/// Arguments of `weir-sim scale`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Cluster sizes, separated by commas: 3 to 64 nodes, 1 to 256 shards.
    #[arg(long, value_name = "NODES/SHARDS", value_delimiter = ',', default_value = "3/9,9/27,18/54,30/90")]
    sizes: Vec<Size>,
    /// Seed of every run.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of parallel runs (default: one per core).
    #[arg(long)]
    jobs: Option<usize>,
    /// Print JSON instead of a table.
    #[arg(long)]
    json: bool,
    /// Run the first size in this process and print its measurements as JSON.
    #[arg(long, hide = true)]
    one: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Size {
    nodes: usize,
    shards: u32,
}

/// Why a value of `--sizes` is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SizeError {
    #[error("expected NODES/SHARDS, such as 9/27")]
    Syntax,
    #[error("choose {ZONES} to {NODES_MAX} nodes and 1 to {SHARDS_MAX} shards")]
    OutOfRange,
}

impl FromStr for Size {
    type Err = SizeError;

    fn from_str(text: &str) -> Result<Self, SizeError> {
        let size = text
            .split_once('/')
            .and_then(|(nodes, shards)| {
                Some(Self { nodes: nodes.parse().ok()?, shards: shards.parse().ok()? })
            })
            .ok_or(SizeError::Syntax)?;
        if !(ZONES..=NODES_MAX).contains(&size.nodes) || !(1..=SHARDS_MAX).contains(&size.shards) {
            return Err(SizeError::OutOfRange);
        }
        Ok(size)
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.nodes, self.shards)
    }
}

/// Measures every size and prints the results.
pub(crate) fn scale(args: &Args) -> ExitCode {
    if let (true, Some(size)) = (args.one, args.sizes.first()) {
        println!("{}", serde_json::to_string(&run::run(*size, args.seed)).unwrap_or_default());
        return ExitCode::SUCCESS;
    }
    let measured = match run_all(args) {
        Ok(measured) => measured,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(2);
        }
    };
    if args.json {
        println!("{}", serde_json::to_string_pretty(&measured).unwrap_or_default());
    } else {
        print!("{}", table::render(&measured));
    }
    let mut status = ExitCode::SUCCESS;
    for one in &measured {
        if let Some(violation) = &one.violation {
            eprintln!("size {} with seed {}: {violation}", one.size, args.seed);
            status = ExitCode::from(1);
        }
    }
    status
}

/// Runs each size in its own process, the largest first because it takes longest.
fn run_all(args: &Args) -> Result<Vec<Measured>, BatchError> {
    let mut sizes = args.sizes.clone();
    sizes.sort_unstable();
    sizes.dedup();
    let command = |size: &Size| {
        eprintln!("simulating {} nodes with {} shards", size.nodes, size.shards);
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["scale", "--one", "--sizes", &size.to_string(), "--seed", &args.seed.to_string()]);
        Ok(command)
    };
    let (mut measured, mut failure) = (Vec::<Measured>::new(), None);
    let jobs = args.jobs.unwrap_or_else(subprocess::cores);
    subprocess::each(sizes.iter().rev().copied(), jobs, command, |size, ended| {
        match serde_json::from_slice(&ended.stdout) {
            Ok(one) => {
                measured.push(one);
                eprintln!("finished {size} ({} of {})", measured.len(), sizes.len());
            }
            Err(_) => {
                failure =
                    Some(BatchError::NoResult { run: format!("size {size}"), last_words: ended.last_words() })
            }
        }
        failure.is_none()
    })
    .map_err(BatchError::Spawn)?;
    measured.sort_by_key(|one| one.size);
    failure.map_or(Ok(measured), Err)
}
