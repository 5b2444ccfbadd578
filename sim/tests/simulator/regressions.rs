//! Replays `sim/regressions`: reduced plans that once exposed a bug.

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::{expect_status, scratch};

fn plans() -> Vec<(PathBuf, Value)> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions");
    let mut paths: Vec<PathBuf> = std::fs::read_dir(dir).unwrap().map(|file| file.unwrap().path()).collect();
    assert!(!paths.is_empty());
    paths.sort();
    let read = |path: PathBuf| {
        let plan = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        (path, plan)
    };
    paths.into_iter().map(read).collect()
}

#[test]
fn every_plan_passes_without_its_planted_bug() {
    let dir = scratch();
    for (mut path, mut plan) in plans() {
        if !plan["bug"].take().is_null() {
            path = dir.path().join(path.file_name().unwrap());
            std::fs::write(&path, plan.to_string()).unwrap();
        }
        expect_status(0, &["replay", &path.to_string_lossy()]);
    }
}

// Planted server bugs need debug assertions.
#[cfg(debug_assertions)]
mod system {
    use super::*;
    use crate::weir_sim;

    /// Any change to the server shifts a seed's timing, so the following seeds are searched too.
    const SEEDS_MAX: u64 = 40;

    #[test]
    #[ignore = "system: run by `just test-system`"]
    fn every_plan_still_exposes_its_planted_bug() {
        let dir = scratch();
        let copy = dir.path().join("plan.json");
        for (path, mut plan) in plans().into_iter().filter(|(_, plan)| !plan["bug"].is_null()) {
            let first = plan["seed"].as_u64().unwrap();
            let exposed = (first..first + SEEDS_MAX).any(|seed| {
                plan["seed"] = seed.into();
                std::fs::write(&copy, plan.to_string()).unwrap();
                weir_sim(&["replay", &copy.to_string_lossy()]).status.code() == Some(1)
            });
            assert!(exposed, "{}: none of {SEEDS_MAX} seeds exposes {}", path.display(), plan["bug"]);
        }
    }
}
