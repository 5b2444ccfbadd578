//! `weir-sim report`: predicts how a user's cluster behaves under faults.
//!
//! [`spec`] reads the cluster specification. [`batch`] starts a process per variant and seed, in which [`run`] puts
//! the cluster under a [`load`]. [`statistics`] merges the runs, and [`render`] presents the result. [`probe`] measures
//! real hardware as input.

mod batch;
mod error;
mod escape;
pub(crate) mod example;
mod load;
pub(crate) mod probe;
mod render;
mod run;
mod spec;
mod statistics;

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    process::ExitCode,
};

use self::{
    batch::Batch,
    error::{InputError, OutputError, ReportError},
    example::Example,
    spec::Spec,
    statistics::Figures,
};
use crate::runner::subprocess;

/// The size of a specification. It has to fit into an environment variable.
const FILE_BYTES_MAX: usize = 100_000;

/// Arguments of `weir-sim report`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Cluster specification in TOML. Without it, a built-in example runs, which `weir-sim example tour` prints.
    file: Option<PathBuf>,
    /// Also write a self-contained HTML report with charts.
    #[arg(long, value_name = "OUT")]
    html: Option<PathBuf>,
    /// Also write the results as JSON.
    #[arg(long, value_name = "OUT")]
    json: Option<PathBuf>,
    /// Run only the variant of this name, and print all its details.
    #[arg(long, value_name = "NAME", allow_hyphen_values = true)]
    variant: Option<String>,
    /// Override the number of runs.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    runs: Option<u64>,
    /// Seed of the first run.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of parallel runs (default: one per core).
    #[arg(long)]
    jobs: Option<usize>,
    /// Make the disks ignore syncs, to test that the report detects a forbidden loss.
    #[arg(long, hide = true)]
    break_fsync: bool,
    /// Run one seed of the variant with this index, and print its measurements as JSON.
    #[arg(long, hide = true, num_args = 0..=1, default_missing_value = "0")]
    one: Option<usize>,
}

/// Runs the specification and writes the report.
pub(crate) fn report(args: &Args) -> ExitCode {
    match try_report(args) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

/// Returns whether all guarantees held.
fn try_report(args: &Args) -> Result<bool, ReportError> {
    let origin = args.file.as_deref().map_or_else(|| "the built-in example".to_owned(), display);
    let invalid = |error| ReportError::Input { origin: origin.clone(), error };
    let text = match (&args.file, std::env::var(batch::SPEC_VARIABLE)) {
        (Some(file), _) => read(file).map_err(invalid)?,
        (None, Ok(text)) if args.one.is_some() => text,
        (None, _) => Example::Tour.text().to_owned(),
    };
    let specs = spec::read(&text).map_err(InputError::Spec).map_err(invalid)?;
    if let Some(index) = args.one {
        let result =
            run::run(specs.get(index).ok_or(ReportError::VariantIndex)?, args.seed, args.break_fsync);
        println!("{}", serde_json::to_string(&result)?);
        return Ok(true);
    }
    let variants = select(&specs, args.variant.as_deref()).map_err(invalid)?;
    check_outputs(args)?;
    if args.file.is_none() {
        eprintln!("No file given: running the built-in example.");
    }
    let batch = Batch {
        text: &text,
        variants: &variants,
        first_seed: args.seed,
        runs: args.runs.unwrap_or(specs[0].runs),
        jobs: args.jobs.unwrap_or_else(subprocess::cores),
        break_fsync: args.break_fsync,
    };
    let runs = batch.run().map_err(|error| ReportError::Runs { origin, error })?;
    let results: Vec<(&Spec, Figures)> =
        variants.iter().zip(runs).map(|((_, spec), runs)| (*spec, Figures::of(spec, &runs))).collect();

    print!("{}", render::text(&results));
    if args.file.is_none() {
        println!(
            "\nTo model your own cluster, save this example, edit it and run it:\n  \
             weir-sim example tour > cluster.toml\n  weir-sim report cluster.toml --html report.html"
        );
    }
    if let Some(out) = &args.html {
        save(out, &render::html(&results))?;
    }
    if let Some(out) = &args.json {
        save(out, &render::json(&results))?;
    }
    Ok(results.iter().all(|(_, figures)| figures.violations.is_empty()))
}

fn read(file: &Path) -> Result<String, InputError> {
    let mut bytes = Vec::new();
    File::open(file)
        .and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes))
        .map_err(InputError::Read)?;
    if bytes.len() > FILE_BYTES_MAX {
        return Err(InputError::TooLarge { bytes_max: FILE_BYTES_MAX });
    }
    // `weir-sim example > FILE` writes UTF-16 in Windows PowerShell.
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes[2..].as_chunks::<2>().0.iter().map(|pair| unit(*pair)).collect();
        String::from_utf16(&units).map_err(|_| InputError::InvalidUtf16)
    };
    match bytes[..] {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8(bytes).map_err(|error| {
            let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
            let line = valid.split(|byte| *byte == b'\n').count();
            InputError::InvalidUtf8 { line }
        }),
    }
}

/// The variants to run, with their indexes.
fn select<'a>(specs: &'a [Spec], name: Option<&str>) -> Result<Vec<(usize, &'a Spec)>, InputError> {
    let selected: Vec<_> = specs
        .iter()
        .enumerate()
        .filter(|(_, spec)| name.is_none() || spec.variant.as_deref() == name)
        .collect();
    if !selected.is_empty() {
        return Ok(selected);
    }
    let known: Vec<String> =
        specs.iter().flat_map(|spec| &spec.variant).map(|name| format!("{name:?}")).collect();
    if known.is_empty() {
        return Err(InputError::NoVariants);
    }
    Err(InputError::UnknownVariant { name: name.unwrap_or_default().to_owned(), known })
}

/// Refuses an output path before the runs have taken their time.
fn check_outputs(args: &Args) -> Result<(), ReportError> {
    let input = args.file.as_ref().and_then(|file| file.canonicalize().ok());
    for out in args.html.iter().chain(&args.json) {
        let error = if out.is_dir() {
            OutputError::IsDirectory
        } else if out.parent().is_some_and(|dir| !dir.as_os_str().is_empty() && !dir.is_dir()) {
            OutputError::NoDirectory
        } else if input.is_some() && out.canonicalize().ok() == input {
            OutputError::IsInput
        } else if args.html == args.json {
            OutputError::GivenTwice
        } else {
            continue;
        };
        return Err(ReportError::Output { path: display(out), error });
    }
    Ok(())
}

fn save(out: &Path, text: &str) -> Result<(), ReportError> {
    std::fs::write(out, text)
        .map_err(|error| ReportError::Output { path: display(out), error: OutputError::Write(error) })
}

fn display(path: &Path) -> String {
    escape::terminal(&path.to_string_lossy())
}
