//! Finds the workspace's executables.

use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

/// The `weir` binary to test: `WEIR_BIN`, or the workspace's.
///
/// # Errors
/// It cannot be built.
pub fn weir_binary() -> Result<PathBuf> {
    match std::env::var_os("WEIR_BIN") {
        Some(path) => Ok(path.into()),
        None => find(["--bin", "weir"], "weir"),
    }
}

/// The workspace's `weir-sim` binary.
///
/// # Errors
/// It cannot be built.
pub fn sim_binary() -> Result<PathBuf> {
    find(["--bin", "weir-sim"], "weir-sim")
}

/// An example of the client library.
///
/// # Errors
/// It cannot be built.
pub fn example_binary(name: &str) -> Result<PathBuf> {
    find(["--example", name], &format!("examples/{name}"))
}

/// Returns `file` in the profile directory of the running program.
///
/// `cargo test --workspace` has already built it, but a run of one test target has not, so cargo checks it once per
/// process. With `WEIR_BIN` set, an existing file is used as it is.
fn find(target: [&str; 2], file: &str) -> Result<PathBuf> {
    static FRESH: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    let me = std::env::current_exe()?;
    let parent = me.parent().context("this program has no directory")?;
    // Cargo runs a test from PROFILE/build/PACKAGE/HASH/out.
    let is_test = parent.ends_with("out");
    let directory = parent.ancestors().nth(4).filter(|_| is_test).unwrap_or(parent);
    let path = directory.join(file);
    let prebuilt = std::env::var_os("WEIR_BIN").is_some() && path.exists();
    let mut fresh = FRESH.lock().expect("building does not panic");
    if !prebuilt && !fresh.contains(&path) {
        build(target, directory, is_test)?;
        fresh.insert(path.clone());
    }
    Ok(path)
}

/// Builds with the profile and features of the running program, so that nothing is compiled twice.
fn build(target: [&str; 2], directory: &Path, is_test: bool) -> Result<()> {
    let profile = match directory.file_name().and_then(|name| name.to_str()) {
        Some("debug") | None => "dev",
        Some(name) => name,
    };
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).context("no workspace root")?;
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(root).args(["build", "--quiet", "--workspace", "--profile", profile]).args(target);
    cargo.arg("--target-dir").arg(directory.parent().context("no target directory")?);
    if is_test || profile == "dev" {
        // Selecting an example enables the features of dev-dependencies, like `cargo test` and a dev `just build`.
        cargo.args(["--example", "survivor"]);
    }
    // Cargo sets these for the running test. Build scripts that watch them would run again.
    for (name, _) in std::env::vars_os() {
        let name = name.to_string_lossy();
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") || name == "OUT_DIR" {
            cargo.env_remove(&*name);
        }
    }
    let status = cargo.status().context("cannot run cargo; set WEIR_BIN to use a prebuilt binary")?;
    ensure!(status.success(), "cargo build {} failed", target.join(" "));
    Ok(())
}
