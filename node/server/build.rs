//! Has the linker fold identical functions in the release binary, if it can. LLD, gold and mold can, GNU ld cannot.

use std::env::var;
use std::process::Command;

const FOLD: &str = "-Wl,--icf=all";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is = |name, value: &str| var(name).is_ok_and(|actual| actual == value);
    // Folded functions would confuse a profiler.
    if is("PROFILE", "release") && is("DEBUG", "false") && probe(FOLD) == Some(true) {
        println!("cargo::rustc-link-arg-bins={FOLD}");
    }
}

/// Whether an empty program links with `option`.
#[expect(clippy::disallowed_methods, reason = "a build script uses the real file system")]
fn probe(option: &str) -> Option<bool> {
    let program = format!("{}/probe", var("OUT_DIR").ok()?);
    let source = format!("{program}.rs");
    std::fs::write(&source, "fn main() {}").ok()?;
    let mut rustc = Command::new(var("RUSTC").ok()?);
    rustc.args([&source, "-o", &program, "--target", &var("TARGET").ok()?, &format!("-Clink-arg={option}")]);
    rustc.args(var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.args(var("CARGO_ENCODED_RUSTFLAGS").ok()?.split_terminator('\x1f'));
    Some(rustc.output().ok()?.status.success())
}
