//! The alert rules, their test cases, the runbooks and the dashboard must agree with each other and with the server.

use crate::reference::{declared_metrics, workspace};
use std::collections::BTreeSet;

const ALERTS: &str = "ops/alerts.yml";
pub(super) const CASES: [&str; 4] = [
    "ops/monitoring/alerts.test.yml",
    "ops/monitoring/alerts-days.test.yml",
    "ops/monitoring/alerts-operator.test.yml",
    "ops/monitoring/alerts-queues.test.yml",
];
const DASHBOARD: &str = "ops/monitoring/dashboard.json";
const RUNBOOKS: &str = "docs/runbooks.md";

fn read(path: &str) -> String {
    std::fs::read_to_string(workspace().join(path)).expect(path)
}

/// The first word after each `marker`, with the text up to the next.
fn sections<'a>(text: &'a str, marker: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    text.split(marker).skip(1).map(|section| section.split_once(char::is_whitespace).unwrap_or((section, "")))
}

fn words_with<'a>(text: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && !"_:".contains(c))
        .filter(move |word| word.starts_with(prefix))
}

#[test]
fn every_alert_has_a_runbook_and_a_test_case() {
    let (rules, cases, runbooks) = (read(ALERTS), CASES.map(read).concat(), read(RUNBOOKS));
    let mut alerts = BTreeSet::new();
    for (name, rule) in sections(&rules, "- alert: ") {
        assert!(alerts.insert(name), "{name} is defined twice");
        let link = format!("runbook_url: {RUNBOOKS}#{}\n", name.to_lowercase());
        assert!(rule.contains(&link), "{name} lacks `{link}`");
        assert!(rule.contains("severity: "), "{name} has no severity");
        let checks: Vec<_> = sections(&cases, "alertname: ").filter(|(tested, _)| *tested == name).collect();
        let expects = |start: &str| checks.iter().any(|(_, check)| check.trim_start().starts_with(start));
        assert!(expects("exp_alerts:\n"), "{CASES:?} have no case in which {name} fires");
        assert!(expects("exp_alerts: []"), "{CASES:?} have no case in which {name} is silent");
    }
    let headings =
        sections(&runbooks, "\n### ").map(|(name, _)| name).filter(|name| name.starts_with("Weir"));
    assert_eq!(alerts, headings.collect(), "the alerts and the sections of {RUNBOOKS}");
    assert!(alerts.contains("WeirNotReady"));
}

#[test]
fn every_metric_and_threshold_that_is_named_exists() {
    let (rules, declared) = (read(ALERTS), declared_metrics(&workspace().join("node")));
    let thresholds: BTreeSet<_> = sections(&rules, "- record: ").map(|(name, _)| name).collect();
    for path in [ALERTS, DASHBOARD, RUNBOOKS].into_iter().chain(CASES) {
        let text = read(path);
        assert!(text.contains("weir_"), "{path}");
        for name in words_with(&text, "weir_") {
            let family = ["_bucket", "_sum", "_count"].iter().find_map(|suffix| name.strip_suffix(suffix));
            let exists = declared.contains(name) || family.is_some_and(|family| declared.contains(family));
            assert!(exists, "{path} names the unknown metric {name}");
        }
        for name in words_with(&text, "weir:threshold:").filter(|name| !name.ends_with(':')) {
            assert!(thresholds.contains(name), "{path} names the unknown threshold {name}");
        }
    }
}
