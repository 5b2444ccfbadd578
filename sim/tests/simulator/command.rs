//! Exit statuses, replay commands and input errors.

use std::path::Path;

use crate::{expect_status, scratch, weir_sim};

#[test]
fn what_cannot_be_carried_out_is_2() {
    for wrong in [
        &["run", "nothing", "--seed", "1"][..],
        &["run", "smoke"],
        &["replay", "/no/such/file"],
        &["explore", "smoke", "--seeds", "5..5"],
        &["run", "wal", "--seed", "1", "--nodes", "3"],
    ] {
        assert_eq!(weir_sim(wrong).status.code(), Some(2), "{wrong:?}");
    }
}

#[test]
fn a_reader_that_has_left_causes_no_panic() {
    for command in ["list", "invariants", "example"] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let mut weir_sim = std::process::Command::new(env!("CARGO_BIN_EXE_weir-sim"));
        let output = weir_sim.arg(command).stdout(writer).output().expect("weir-sim runs");
        assert_eq!((output.status.code(), &*String::from_utf8_lossy(&output.stderr)), (Some(141), ""));
    }
}

#[test]
fn a_failure_prints_a_command_that_reproduces_it() {
    let found = expect_status(1, &["explore", "wal", "--seeds", "1..21", "--jobs", "1", "--break", "fsync"]);
    let replay = found.lines().find_map(|line| line.strip_prefix("replay: ")).expect("a replay command");
    let (program, arguments) = replay.rsplit_once(" run ").expect("the run subcommand");
    assert_eq!(program.trim_matches('\''), env!("CARGO_BIN_EXE_weir-sim"));

    let arguments: Vec<&str> = ["run"].into_iter().chain(arguments.split(' ')).collect();
    let replayed = expect_status(1, &arguments);
    let observed = found.lines().find(|line| line.contains("observed at")).expect("a violation");
    assert!(replayed.contains("expected: ") && replayed.contains(observed), "{replayed}");
}

#[test]
fn run_prints_a_short_timeline_to_stderr_and_only_the_summary_to_stdout() {
    let output = weir_sim(&["run", "failover", "--seed", "6", "--seconds", "1"]);
    let (summary, timeline) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(summary.starts_with("failover seed 6: clean; ") && summary.lines().count() == 1, "{summary}");
    let (_, after_kill) = timeline.split_once(" is killed").expect("the crash that the README shows");
    for text in [" leads shard ", " starts", " ok", " MOVED"] {
        assert!(after_kill.contains(text), "no {text:?} after the crash:\n{timeline}");
    }
}

#[test]
fn the_number_of_nodes_can_be_overridden_unless_members_change() {
    expect_status(0, &["run", "databases", "--seed", "1", "--nodes", "1", "--seconds", "1"]);
    assert_eq!(weir_sim(&["run", "join", "--seed", "1", "--nodes", "5"]).status.code(), Some(2));
    let too_few = weir_sim(&["run", "sick_node", "--seed", "1", "--nodes", "1", "--seconds", "1"]);
    assert!(String::from_utf8_lossy(&too_few.stderr).contains("assume at least 3 nodes"));
}

#[test]
fn a_resume_file_skips_only_what_has_passed_in_the_same_sweep() {
    let dir = scratch();
    let path = dir.path().join("passed");
    let sweep = ["explore", "wal", "--seeds", "1..3", "--resume", path.to_str().expect("UTF-8")];
    // As an earlier release wrote it, with an interrupted last line.
    std::fs::write(&path, "wal 1\nwal 2").expect("a file");
    let first = expect_status(0, &sweep);
    assert!(first.contains("ignoring 1 seeds") && first.contains("2 seeds clean"), "{first}");
    let second = expect_status(0, &sweep);
    assert!(second.contains("skipping 2 seeds") && second.contains("0 seeds clean"), "{second}");

    std::fs::write(&path, "{\n}").expect("a file");
    assert_eq!(weir_sim(&sweep).status.code(), Some(2));
    assert_eq!(std::fs::read_to_string(&path).expect("the file"), "{\n}");
}

#[test]
fn a_plan_with_an_unknown_setting_is_refused() {
    let dir = scratch();
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions/wait-beside-a-wiped-disk.json");
    let mut plan: serde_json::Value =
        serde_json::from_slice(&std::fs::read(kept).expect("a plan")).expect("JSON");
    plan["settings"] = serde_json::json!([["nosuch", "1"]]);
    let path = dir.path().join("plan.json");
    std::fs::write(&path, plan.to_string()).expect("a file");
    let output = weir_sim(&["replay", path.to_str().expect("UTF-8")]);
    assert!(output.status.code() == Some(2) && String::from_utf8_lossy(&output.stderr).contains("nosuch"));
}

#[test]
fn example_prints_the_commented_specification() {
    assert_eq!(expect_status(0, &["example"]), include_str!("../../examples/three-zones.toml"));
}

#[test]
fn list_describes_every_scenario() {
    let list = expect_status(0, &["list"]);
    assert!(list.contains("power_loss"), "{list}");
    assert!(list.lines().all(|line| line.split_whitespace().count() > 1), "{list}");
}

#[test]
fn a_plan_of_an_unknown_format_is_refused_with_its_line() {
    let dir = scratch();
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions/wait-beside-a-wiped-disk.json");
    let plan = std::fs::read_to_string(kept).expect("a plan");
    let path = dir.path().join("of-another-format.json");
    std::fs::write(&path, plan.replacen("\"format\": 1", "\"format\": 99", 1)).expect("written");
    let told = weir_sim(&["replay", &path.to_string_lossy()]);
    assert_eq!(told.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&told.stderr).contains("line 2: unsupported plan format 99"));
}

#[test]
fn a_probe_prints_what_a_file_takes() {
    let dir = scratch();
    let told = weir_sim(&["probe", "--seconds", "1", "--dir", &dir.path().to_string_lossy(), "--json"]);
    assert_eq!(told.status.code(), Some(0));
    let figures: serde_json::Value = serde_json::from_slice(&told.stdout).expect("JSON");
    for what in ["fdatasync", "loopback"] {
        assert!(figures[what]["p50_ms"].as_f64().is_some_and(|ms| ms > 0.0), "{figures}");
    }
}
