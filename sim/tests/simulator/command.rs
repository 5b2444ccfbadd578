//! Exit statuses, replay commands, reports and input errors.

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
fn example_prints_the_commented_specification() {
    assert_eq!(expect_status(0, &["example"]), include_str!("../../examples/three-zones.toml"));
}

#[test]
fn list_describes_every_scenario() {
    let list = expect_status(0, &["list"]);
    assert!(list.contains("power_loss"), "{list}");
    assert!(list.lines().all(|line| line.split_whitespace().count() > 1), "{list}");
}

/// A minimal cluster specification with one leader crash.
const SMALL: &str = r#"
runs = 1
seconds = 2
[cluster]
nodes = [{ name = "n1", zone = "a" }, { name = "n2", zone = "a" }, { name = "n3", zone = "b" }]
shards = 1
[network]
rtt-ms = 1
[disk]
p50-ms = 0.5
p99-ms = 2
[load]
producers = 1
rate = 20
consumers = 1
streams = 1
wait-ms = [5]
[[fault]]
at-s = 0.5
kind = "kill"
leader-of = 0
for-s = 0.5
"#;

#[test]
fn a_report_tells_of_gaps_and_writes_a_page() {
    let dir = scratch();
    let (spec, page) = (dir.path().join("small.toml"), dir.path().join("small.html"));
    std::fs::write(&spec, SMALL).expect("written");
    let told = weir_sim(&["report", &spec.to_string_lossy(), "--html", &page.to_string_lossy()]);
    let text = String::from_utf8_lossy(&told.stdout).into_owned();
    assert_eq!(told.status.code(), Some(0), "{text}{}", String::from_utf8_lossy(&told.stderr));
    assert!(text.contains("leader of shard 0: process killed, 0.5 s       1"), "{text}");
    assert!(text.contains("0 unknown, 0 failed") && text.contains("WAIT timeout"), "{text}");
    assert!(std::fs::read_to_string(&page).expect("a page").contains("<svg"));
}

#[test]
fn a_file_that_cannot_be_is_refused_with_its_line() {
    let dir = scratch();
    for (from, to, wanted) in [
        ("rtt-ms = 1", "rtt-ms = -1", "line 8: rtt-ms = -1"),
        ("consumers = 1", "consumer = 1", "line 15: unknown field `consumer`"),
        ("leader-of = 0", "leader-of = 3", "line 21: leader-of = 3"),
    ] {
        let path = dir.path().join("wrong.toml");
        std::fs::write(&path, SMALL.replacen(from, to, 1)).expect("written");
        let told = weir_sim(&["report", &path.to_string_lossy()]);
        let text = String::from_utf8_lossy(&told.stderr).into_owned();
        assert_eq!(told.status.code(), Some(2), "{text}");
        assert!(text.contains(wanted), "{to}: {text}");
    }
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

#[test]
fn the_death_of_a_leader_costs_its_lease_and_less_than_a_random_time_more() {
    let dir = scratch();
    let (spec, figures) = (dir.path().join("heirs.toml"), dir.path().join("heirs.json"));
    std::fs::write(&spec, SMALL.replacen("runs = 1", "runs = 4", 1)).expect("written");
    let told = weir_sim(&["report", &spec.to_string_lossy(), "--json", &figures.to_string_lossy()]);
    assert_eq!(told.status.code(), Some(0), "{}", String::from_utf8_lossy(&told.stderr));
    let text = std::fs::read_to_string(&figures).expect("figures");
    let figures: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    let longest_ms = figures["all_gaps"]["longest_ms"].as_f64().expect("a gap");
    // Nobody may lead for 270 ms, and the timer for a leader that fell silent takes 200 more at least.
    assert!((200.0..470.0).contains(&longest_ms), "{longest_ms} ms");
}
