//! The errors that keep `weir-sim report` from producing a report.

use std::io;

use super::spec::SpecError;
use crate::runner::subprocess::BatchError;

/// Why there is no report. `origin` names the specification, and `path` an output file. Both are escaped for a terminal.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReportError {
    #[error("{origin}: {error}")]
    Input { origin: String, error: InputError },
    #[error("{origin}: {error}")]
    Runs { origin: String, error: BatchError },
    #[error("{path}: {error}")]
    Output { path: String, error: OutputError },
    /// The index that a child process got with `--one` is out of range.
    #[error("no such variant")]
    VariantIndex,
    /// A child process could not encode its result.
    #[error(transparent)]
    Encode(#[from] serde_json::Error),
}

/// Why the specification, or the requested variant of it, cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum InputError {
    #[error("{0}; `weir-sim example > cluster.toml` creates a file to start from")]
    Read(io::Error),
    #[error("a specification can have at most {bytes_max} bytes; is this the right file?")]
    TooLarge { bytes_max: usize },
    #[error("invalid UTF-16; save the file as UTF-8")]
    InvalidUtf16,
    #[error("line {line}: invalid UTF-8; save the file as UTF-8")]
    InvalidUtf8 { line: usize },
    #[error(transparent)]
    Spec(SpecError),
    #[error("there is no [[variant]]; leave out --variant")]
    NoVariants,
    /// The names in `known` are quoted.
    #[error("no variant {name:?}; the variants are {}", .known.join(", "))]
    UnknownVariant { name: String, known: Vec<String> },
}

/// Why the file of `--html` or `--json` cannot be written.
#[derive(Debug, thiserror::Error)]
pub(super) enum OutputError {
    #[error("is a directory; name a file")]
    IsDirectory,
    #[error("its directory does not exist; create it first")]
    NoDirectory,
    #[error("is the specification; choose another file for the report")]
    IsInput,
    #[error("is given for both --html and --json; choose two files")]
    GivenTwice,
    #[error(transparent)]
    Write(io::Error),
}
