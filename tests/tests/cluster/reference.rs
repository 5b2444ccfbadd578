//! Builds the settings, CLI and metrics pages of `docs/reference` from the real binaries.
//!
//! Each test fails if its page is stale. With `WEIR_WRITE_PAGES=1` (`just reference`) it rewrites the page.

mod cli;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_harness::process::weir_binary;
use weir_harness::testing::{ask, assert_has, http_get, plain, script, start};

const SETTINGS_INTRO: &str = "# Settings reference

<!-- Generated from `weir config` by `just reference`. Do not edit. -->
";

const METRICS_INTRO: &str = "# Metrics reference

<!-- Generated from /metrics of a running cluster by `just reference`. Do not edit. -->

Each node serves these metrics in the Prometheus text format at `/metrics` on its admin port.
See [Monitoring](../runbooks.md) for probes and alerts.

- Only a shard's leader reports the metrics with a `follower` or `stream` label.
  [`metrics-streams-max`](settings.md#metrics-streams-max) limits the streams, groups and consumers listed.
- Metrics with a `scope` label are maxima from the leader's last [scan](../runbooks.md#many-streams), over `all`
  streams of the shard or over the `unlisted` ones.
- `db` is added for databases other than 0, and `stream_hash`, `group_hash` or `consumer_hash` for
  [binary and very long names](../runbooks.md#labels).
- Series with a `command` or `kind` label appear after the first such command or error.
- `shard=\"meta\"` is the Raft group that stores the cluster map.
- Each histogram has `_bucket` (with an `le` label), `_sum` and `_count` series.
";

/// A metric goes in the first section whose label it has; `None` matches any metric.
const METRIC_SECTIONS: [(Option<&str>, &str); 5] = [
    (Some("consumer"), "Consumers"),
    (Some("group"), "Consumer groups"),
    (Some("stream"), "Streams"),
    (Some("shard"), "Shards and replication"),
    (None, "Node"),
];

#[test]
fn the_settings_page_matches_weir_config() {
    let config = stdout(&weir_binary().expect("weir"), &["config"]);
    let mut page = SETTINGS_INTRO.to_owned();
    for block in config.split("\n\n") {
        if let Some(title) = block.strip_prefix("#[ ") {
            page += &format!("\n## {}\n", title.trim_end_matches(" ]"));
            continue;
        }
        let (comments, settings): (Vec<_>, Vec<_>) = block.lines().partition(|line| line.starts_with('#'));
        for setting in settings {
            let (key, default) = setting.split_once(" = ").expect("key = value");
            page += &format!("\n### {key}\n\nDefault: `{default}`\n");
        }
        page.push('\n');
        for comment in comments {
            page += &link_pages(comment.strip_prefix("# ").unwrap_or_else(|| &comment[1..]));
            page.push('\n');
        }
    }
    check_page("settings.md", &page);
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "resident memory is reported only on Linux")]
async fn the_metrics_page_lists_every_metric() {
    let families = scrape_all_families().await;
    let mut page = METRICS_INTRO.to_owned();
    for (_, title) in METRIC_SECTIONS.into_iter().rev() {
        page += &format!("\n## {title}\n\n| Metric | Type | Labels | Description |\n|---|---|---|---|\n");
        for (name, family) in families.iter().filter(|(_, family)| family.section() == title) {
            let labels: Vec<String> = family.labels.iter().map(|label| format!("`{label}`")).collect();
            page += &format!("| `{name}` | {} | {} | {} |\n", family.kind, labels.join(", "), family.help);
        }
    }
    check_page("metrics.md", &page);
}

fn check_page(name: &str, generated: &str) {
    let path = workspace().join("docs/reference").join(name);
    if std::env::var_os("WEIR_WRITE_PAGES").is_some() {
        fs::write(&path, generated).expect("the page is writable");
    }
    let stored = fs::read_to_string(&path).unwrap_or_default();
    let line = 1 + stored.lines().zip(generated.lines()).take_while(|(old, new)| old == new).count();
    assert!(
        stored == generated,
        "docs/reference/{name} is out of date at line {line}: run `just reference`, or this test with WEIR_WRITE_PAGES=1"
    );
}

pub(crate) fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Runs a program without environment variables, which could change the colours or width of its output.
fn stdout(program: &Path, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).env_clear().output().expect("the program starts");
    assert!(output.status.success(), "{} {arguments:?}: {output:?}", program.display());
    String::from_utf8(output.stdout).expect("UTF-8 output")
}

/// Turns each `docs/NAME.md` into a link relative to `docs/reference`.
fn link_pages(text: &str) -> String {
    let link = |word: &str| match word.strip_prefix("docs/").and_then(|rest| rest.split_once(".md")) {
        Some((name, punctuation)) => format!("[{name}](../{name}.md){punctuation}"),
        None => word.to_owned(),
    };
    text.split(' ').map(link).collect::<Vec<_>>().join(" ")
}

struct Family {
    kind: String,
    help: String,
    labels: Vec<String>,
}

impl Family {
    fn section(&self) -> &'static str {
        let has = |label: &str| self.labels.iter().any(|own| own == label);
        METRIC_SECTIONS.iter().find(|(label, _)| label.is_none_or(has)).expect("the last section matches").1
    }
}

/// `/metrics` omits families without samples, so this creates followers, a consumer with a pending entry and an
/// error reply, then waits for every family that the server's source declares.
async fn scrape_all_families() -> BTreeMap<String, Family> {
    let declared = declared_metrics(&workspace().join("node"));
    let cluster = start(3, "--shards 1 --plain-port {plain-port}").await;
    let mut client = plain(&cluster, 0).await;
    let workload = "
        XGROUP CREATE s g 0 MKSTREAM     => OK
        XGROUP POLICY s g RATE 3 1000    => OK
        XGROUP POLICY s g FILTER k 1 v   => OK
        XSCHEDULE ADD s t IN 9000000 k v => 1
        XGROUP POLICY s g ACKWAIT 1h     => OK
        XADD s 1-1 k v                   => 1-1
        XREADGROUP GROUP g c STREAMS s > => [[s, [[1-1, [k, v]]]]]
        XSUBMIT s g j FIELDS 1 k v       => [j, added]
        GET s                            => -WRONGTYPE Operation against a key holding the wrong kind of value
    ";
    script(&mut client, workload).await;
    assert_has(&ask(&mut client, "XTAKE s g c BLOCK 0").await, "receipt");

    let deadline = Instant::now() + Duration::from_secs(30);
    let mut families = BTreeMap::new();
    loop {
        for node in 0..cluster.len() {
            let (_, body) = http_get(cluster.port(node) + 20_000, "/metrics").await;
            families.extend(body.split("# HELP ").skip(1).map(|text| parse_family(text).expect(text)));
        }
        let scraped: BTreeSet<String> = families.keys().cloned().collect();
        if scraped == declared {
            return families;
        }
        assert!(
            Instant::now() < deadline,
            "no sample of {:?} (extend the workload); no declaration of {:?} (extend `declared_metrics`)",
            &declared - &scraped,
            &scraped - &declared
        );
        sleep(Duration::from_millis(50)).await;
    }
}

/// Parses the text after `# HELP `: the name and description, the `# TYPE` line and the first sample.
fn parse_family(text: &str) -> Option<(String, Family)> {
    let mut lines = text.lines();
    let (name, help) = lines.next()?.split_once(' ')?;
    let (_, kind) = lines.next()?.strip_prefix("# TYPE ")?.split_once(' ')?;
    let pairs = lines.next()?.split(['{', ',']).filter_map(|pair| pair.split_once('='));
    let labels = pairs.map(|(label, _)| label.to_owned()).filter(|label| label != "le").collect();
    Some((name.to_owned(), Family { kind: kind.to_owned(), help: help.to_owned(), labels }))
}

/// The names in calls such as `page.gauge("weir_ready", ...)` in the Rust files under `dir`.
pub(crate) fn declared_metrics(dir: &Path) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(dir).expect("a source directory") {
        let path = entry.expect("a directory entry").path();
        if path.is_dir() {
            names.extend(declared_metrics(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = fs::read_to_string(&path).expect("a source file");
            for call in [".gauge(", ".counter(", ".histogram(", ".buckets("] {
                let literals = source
                    .split(call)
                    .skip(1)
                    .filter_map(|rest| rest.trim_start().strip_prefix("\"weir_")?.split_once('"'));
                names.extend(literals.map(|(name, _)| format!("weir_{name}")));
            }
        }
    }
    names
}
