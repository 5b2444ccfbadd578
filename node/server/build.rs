//! Adds linker options that shrink the release binary, if this machine's linker and loader support them.

use std::env::var;
use std::process::Command;

/// Fold identical functions (LLD, gold, mold), and compress relocations (glibc 2.36 and later).
const OPTIONS: [&str; 2] = ["-Wl,--icf=all", "-Wl,-z,pack-relative-relocs"];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is = |name, value: &str| var(name).is_ok_and(|actual| actual == value);
    // Folded functions would confuse a profiler, and a cross build cannot run the probe.
    if is("PROFILE", "release") && is("DEBUG", "false") && var("HOST") == var("TARGET") {
        for option in OPTIONS.into_iter().filter(|option| probe(option) == Some(true)) {
            println!("cargo::rustc-link-arg-bins={option}");
        }
    }
}

/// Whether an empty program links with `option` and runs.
#[expect(clippy::disallowed_methods, reason = "a build script uses the real file system")]
fn probe(option: &str) -> Option<bool> {
    let program = format!("{}/probe", var("OUT_DIR").ok()?);
    let source = format!("{program}.rs");
    std::fs::write(&source, "fn main() {}").ok()?;
    let mut rustc = Command::new(var("RUSTC").ok()?);
    rustc.args([&source, "-o", &program, &format!("-Clink-arg={option}")]);
    rustc.args(var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.args(var("CARGO_ENCODED_RUSTFLAGS").ok()?.split_terminator('\x1f'));
    Some(rustc.output().ok()?.status.success() && Command::new(program).output().ok()?.status.success())
}
