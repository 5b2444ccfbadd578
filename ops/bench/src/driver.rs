//! The parts that all benchmarks share: common flags, the data directory, progress and output.

use crate::report::figures::Figures;
use crate::servers::weir::{NODES, leaders, with_maxmemory};
use anyhow::{Context, Result, ensure};
use clap::builder::RangedU64ValueParser;
use std::path::{Path, PathBuf};
use std::time::Instant;
use weir_harness::process::{Cluster, ClusterOptions, weir_binary};

#[derive(Debug, clap::Args)]
pub(crate) struct Setup {
    /// Write all results to a JSON file.
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Directory for the servers' data, on the disk to be measured.
    #[arg(long, default_value = "target/bench-data")]
    dir: PathBuf,
    /// Path to the weir binary (default: built in the same directory as weir-bench).
    #[arg(long)]
    weir: Option<PathBuf>,
    /// Extra arguments for `weir start`.
    #[arg(last = true)]
    pub(crate) node_arguments: Vec<String>,
}

impl Setup {
    pub(crate) fn data_dir(&self) -> Result<tempfile::TempDir> {
        std::fs::create_dir_all(&self.dir).with_context(|| self.dir.display().to_string())?;
        Ok(tempfile::tempdir_in(self.dir.canonicalize()?)?)
    }

    pub(crate) fn weir(&self) -> Result<PathBuf> {
        self.weir.clone().map_or_else(weir_binary, Ok)
    }

    /// Starts a cluster. Also returns the number of nodes that lead a shard once it is balanced.
    pub(crate) async fn start(&self, dir: &Path, arguments: &[String]) -> Result<(Cluster, usize)> {
        let arguments = with_maxmemory([arguments, &self.node_arguments].concat());
        let (leaders, weir, dir) = (leaders(&arguments), self.weir()?, dir.to_owned());
        let options = ClusterOptions { weir, dir, nodes: NODES, arguments, hosts: Vec::new() };
        Ok((Cluster::start(options).await?, leaders))
    }

    /// Runs `measure` in a temporary directory. Reports its figures even if it adds errors or is interrupted.
    pub(crate) async fn run(
        &self,
        title: &str,
        measure: impl AsyncFnOnce(&Path, &mut Figures, &mut Vec<String>),
    ) -> Result<()> {
        let (data, mut figures, mut errors) = (self.data_dir()?, Figures::default(), Vec::new());
        tokio::select! {
            () = Box::pin(measure(data.path(), &mut figures, &mut errors)) => {}
            _ = tokio::signal::ctrl_c() => errors.push("interrupted".to_owned()),
        }
        print!("{title}\n\n{figures}");
        let error = (!errors.is_empty()).then(|| errors.join("\n"));
        let all = serde_json::json!({ "title": title, "figures": figures, "error": error });
        write(self.json.as_deref(), || Ok(format!("{all:#}\n")))?;
        ensure!(errors.is_empty(), "{}", errors.join("\n"));
        Ok(())
    }
}

pub(crate) fn positive() -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..=100_000_000)
}

/// Measures each part in turn. A part that fails adds to `errors` and does not stop the others.
pub(crate) async fn run_parts<P: clap::ValueEnum + Copy>(
    parts: &[P],
    errors: &mut Vec<String>,
    mut measure: impl AsyncFnMut(P) -> Result<()>,
) {
    let began = Instant::now();
    for (n, part) in parts.iter().enumerate() {
        let name = part.to_possible_value().expect("no part is hidden").get_name().to_owned();
        eprintln!("[{} of {}, at {} s] {name}", n + 1, parts.len(), began.elapsed().as_secs());
        if let Err(error) = Box::pin(measure(*part)).await {
            eprintln!("  {name} failed: {error:#}");
            errors.push(format!("{name}: {error:#}"));
        }
    }
    eprintln!("finished after {} s", began.elapsed().as_secs());
}

/// Writes an output file, if it was requested.
pub(crate) fn write(path: Option<&Path>, content: impl FnOnce() -> Result<String>) -> Result<()> {
    let Some(path) = path else { return Ok(()) };
    std::fs::write(path, content()?).with_context(|| path.display().to_string())
}
