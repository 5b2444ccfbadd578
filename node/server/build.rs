//! Passes an option that makes the release binary smaller, if the linker supports it.
//! Also tells the program its optimization level.

use std::env::var;
use std::process::Command;

/// Folds identical functions. LLD, gold and mold can, GNU ld cannot.
const FOLD: &str = "-Wl,--icf=all";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=BUILD_OPT_LEVEL={}", var("OPT_LEVEL").unwrap_or_default());
    let is = |name, value: &str| var(name).is_ok_and(|actual| actual == value);
    // Folded functions would confuse a profiler.
    if !is("PROFILE", "release") || !is("DEBUG", "false") {
        return;
    }
    if probe(FOLD).is_some() {
        println!("cargo::rustc-link-arg-bins={FOLD}");
    }
}

/// The path of an empty program, if it links with `option`.
#[expect(clippy::disallowed_methods, reason = "a build script uses the real file system")]
fn probe(option: &str) -> Option<String> {
    let program = format!("{}/probe", var("OUT_DIR").ok()?);
    let source = format!("{program}.rs");
    std::fs::write(&source, "fn main() {}").ok()?;
    let mut rustc = Command::new(var("RUSTC").ok()?);
    rustc.args([&source, "-o", &program, "--target", &var("TARGET").ok()?, &format!("-Clink-arg={option}")]);
    rustc.args(var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.args(var("CARGO_ENCODED_RUSTFLAGS").ok()?.split_terminator('\x1f'));
    rustc.output().ok()?.status.success().then_some(program)
}
