//! Checks with promtool and a real Prometheus.

use super::rules::CASES;
use super::{Page, cluster_with_awkward_names};
use crate::reference::workspace;
use std::fs::File;
use std::process::Command;
use weir_harness::process::weir_binary;

#[track_caller]
fn assert_succeeds(command: &mut Command) {
    let output = command.current_dir(workspace()).output().expect("the program is installed: run ops/setup");
    let text = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&text));
}

#[test]
#[ignore = "system: run by `just test-system`"]
fn promtool_accepts_the_configuration_and_every_alert_case() {
    assert_succeeds(Command::new("promtool").args(["check", "config", "ops/monitoring/prometheus.yml"]));
    assert_succeeds(Command::new("promtool").args(["test", "rules"]).args(CASES));
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn promtool_objects_only_to_the_names_in_milliseconds() {
    let (cluster, _) = cluster_with_awkward_names().await;
    let path = cluster.dir.path().join("page");
    std::fs::write(&path, Page::scrape(&cluster, 0).await.text).expect("writable");
    let output = Command::new("promtool")
        .args(["check", "metrics"])
        .stdin(File::open(path).expect("readable"))
        .output()
        .expect("promtool is installed: run ops/setup");
    let findings = String::from_utf8_lossy(&output.stderr);
    let expected = |line: &str| line.ends_with("_ms metric names should not contain abbreviated units");
    assert!(!findings.is_empty() && findings.lines().all(expected), "{findings}");
}

#[test]
#[ignore = "system: run by `just test-system`"]
fn every_dashboard_query_returns_data_from_prometheus() {
    let mut drill = Command::new(workspace().join(".venv/bin/python3"));
    assert_succeeds(
        drill
            .args(["ops/drills/monitoring-drill", "--no-faults", "--weir"])
            .arg(weir_binary().expect("weir")),
    );
}
