//! `weir-sim report`, from a specification to its figures.

use std::{
    io::Write,
    process::{Command, Stdio},
};

use serde_json::Value;

use crate::{expect_status, scratch, weir_sim};

/// Three nodes in three zones with one shard and a light load.
const SMALL: &str = r#"
runs = 1
seconds = 2
[cluster]
nodes = [{ name = "n1", zone = "a" }, { name = "n2", zone = "b" }, { name = "n3", zone = "c" }]
settings = { shards = 1 }
[network]
rtt-ms = 1
[disk]
p50-ms = 0.5
p99-ms = 2
[load]
producers = 1
rate = 40
consumers = 1
streams = 1
"#;

struct Report {
    text: String,
    json: Value,
    html: String,
}

/// Runs `spec` and checks the exit status.
#[track_caller]
fn report(status: i32, spec: &str, flags: &[&str]) -> Report {
    let dir = scratch();
    let [file, json, html] =
        ["spec.toml", "out.json", "out.html"].map(|name| dir.path().join(name).display().to_string());
    std::fs::write(&file, spec).expect("written");
    let text = expect_status(status, &[&["report", &file, "--json", &json, "--html", &html], flags].concat());
    let read = |path| std::fs::read_to_string(path).expect("a report");
    Report { text, json: serde_json::from_str(&read(json)).expect("JSON"), html: read(html) }
}

/// A fault; `rest` holds its target and duration, separated by commas.
fn fault(at_s: f64, kind: &str, rest: &str) -> String {
    format!("[[fault]]\nat-s = {at_s}\nkind = \"{kind}\"\n{}\n", rest.replace(", ", "\n"))
}

fn variant(name: &str, rest: &str) -> String {
    format!("[[variant]]\nname = \"{name}\"\n{rest}\n")
}

#[test]
fn a_standby_is_faster_than_a_stretched_cluster_and_loses_its_last_writes() {
    let spec = r#"
runs = 1
seconds = 4
[cluster]
nodes = [{ name = "e", zone = "east" }, { name = "c", zone = "central" }, { name = "w", zone = "west" }]
shards = 1
[network]
rtt-ms = 1
between = [
    { zones = ["east", "central"], rtt-ms = 40 },
    { zones = ["west", "central"], rtt-ms = 40 },
    { zones = ["east", "west"], rtt-ms = 80 },
]
[disk]
p50-ms = 0.5
[load]
producers = 1
rate = 100
consumers = 1
streams = 1
zones = ["east"]
"#;
    let variants = variant("stretched", "")
        + &variant("pair", "nodes = [\"e\"]\nstandby = [\"w\"]\npromote-after-s = 0.5");
    let Report { text, json, .. } =
        report(0, &format!("{spec}{}{variants}", fault(3.0, "power-off", "zone = \"east\"")), &[]);
    let of = |variant: u32, field: &str| number(&json, &format!("/variants/{variant}/{field}"));
    assert!(of(0, "appends/p50_ms") >= 40.0 && of(1, "appends/p50_ms") < 10.0, "{text}");
    assert!(of(0, "writes/lost") == 0.0 && (1.0..=60.0).contains(&of(1, "writes/lost")), "{text}");
    assert_eq!(
        [of(1, "promotions"), of(1, "writes/unverified"), of(1, "writes/rejected")],
        [1.0, 0.0, 0.0],
        "{text}"
    );
}

#[track_caller]
fn number(json: &Value, pointer: &str) -> f64 {
    json.pointer(pointer).and_then(Value::as_f64).unwrap_or_else(|| panic!("no {pointer} in {json:#}"))
}

#[test]
fn a_leader_crash_costs_its_lease_and_less_than_a_random_timeout_more() {
    let spec = format!("{SMALL}wait-ms = [5]\n{}", fault(0.5, "kill", "leader-of = 0, for-s = 0.5"));
    let Report { text, json, html } = report(0, &spec, &["--runs", "4"]);
    // Nobody may lead for 270 ms, and the timer for a silent leader takes at least 200 more.
    assert!((200.0..470.0).contains(&number(&json, "/all_gaps/longest_ms")), "{text}");
    assert!(text.contains("leader of shard 0: process killed, 0.5 s       4"), "{text}");
    assert!(text.contains("WAIT timeout") && html.contains("<svg"), "{text}");
    // The fields of release 0.1.0.
    for field in ["/gaps/0/p99_ms", "/other_shards/count", "/appends/p50_ms", "/waits/5/2", "/disk_busy"] {
        number(&json, field);
    }
    assert_eq!(["/unknown", "/failed", "/unhandled"].map(|field| number(&json, field)), [0.0; 3]);
    assert_eq!(number(&json, "/entries"), number(&json, "/writes/acknowledged"));
    assert!(json["bound"].is_object() && json["violations"] == serde_json::json!([]));
}

#[test]
fn a_rolling_restart_costs_less_than_a_failover() {
    let spec = [
        SMALL.replace("producers = 1", "producers = 3\nclient = \"at-least-once\""),
        "[[event]]\nat-s = 0.2\nkind = \"rolling-restart\"\ndown-s = 0.5\n".to_owned(),
        variant("client", ""),
        variant("plain", "port = \"plain\""),
    ];
    let Report { text, json, .. } = report(0, &spec.concat(), &[]);
    let of = |variant: u32, field: &str| number(&json, &format!("/variants/{variant}/{field}"));
    for variant in 0..2 {
        assert!(
            of(variant, "events/0/duration/p50_ms") > 1500.0 && of(variant, "events/0/unfinished") == 0.0,
            "{text}"
        );
        assert!(
            of(variant, "longest_gaps/longest_ms") < 200.0 && of(variant, "writes/lost") == 0.0,
            "{text}"
        );
    }
}

/// Without restarts, two of the three producers stay on a follower.
#[test]
fn the_plain_port_adds_a_hop() {
    let spec = SMALL.replace("producers = 1", "producers = 3").replace("rtt-ms = 1", "rtt-ms = 8");
    let spec = [spec, variant("client", ""), variant("plain", "port = \"plain\"")];
    let Report { text, json, .. } = report(0, &spec.concat(), &[]);
    let p50_ms = |variant: u32| number(&json, &format!("/variants/{variant}/appends/p50_ms"));
    assert!(p50_ms(1) > p50_ms(0) + 4.0, "{text}");
}

#[test]
fn a_write_on_a_slow_link_does_not_wait_for_the_batch_in_flight() {
    let links = [("a", "b"), ("a", "c"), ("b", "c")]
        .map(|(one, other)| format!("{{ zones = [\"{one}\", \"{other}\"], rtt-ms = 80 }}"));
    let spec = SMALL
        .replace("rtt-ms = 1", &format!("rtt-ms = 1\nbetween = [{}]", links.join(", ")))
        .replace("producers = 1\nrate = 40", "producers = 20\nrate = 100\nzones = [\"a\"]");
    let Report { text, json, .. } = report(0, &spec, &[]);
    // The clients are in the leader's zone. The bound is 1.2 times the round trip plus the median sync.
    assert!((80.0..=1.2 * 80.5).contains(&number(&json, "/appends/p50_ms")), "{text}");
}

#[test]
fn simultaneous_faults_each_show_the_whole_outage() {
    let zones = ["a", "b", "c"].map(|zone| fault(1.0, "power-off", &format!("zone = \"{zone}\", for-s = 2")));
    let Report { text, json, .. } = report(0, &format!("{SMALL}{}", zones.concat()), &[]);
    for spread in ["/gaps/0", "/gaps/1", "/gaps/2", "/all_gaps", "/longest_gaps"] {
        assert!((2000.0..4000.0).contains(&number(&json, &format!("{spread}/p50_ms"))), "{spread}: {text}");
    }
    // Two thirds of the appends were due during the outage.
    assert!(number(&json, "/appends/p50_ms") > 500.0, "{text}");
    assert_eq!(number(&json, "/writes/lost"), 0.0);
}

#[test]
fn the_end_of_a_fault_does_not_end_another_on_the_same_node() {
    for kind in ["kill", "pause"] {
        let faults = [fault(0.2, kind, "all = true, for-s = 0.3"), fault(0.3, kind, "all = true, for-s = 2")];
        let Report { text, json, .. } = report(0, &format!("{SMALL}{}", faults.concat()), &[]);
        assert!(number(&json, "/gaps/0/p50_ms") > 2000.0, "{text}");
    }
}

#[test]
fn five_replicas_survive_two_permanent_failures_that_stop_three() {
    let more = r#"zone = "c" }, { name = "n4", zone = "a" }, { name = "n5", zone = "b" }"#;
    let spec = [
        SMALL.replace(r#"zone = "c" }"#, more).replace("streams = 1", "streams = 1\nwait-ms = [50]"),
        fault(0.5, "power-off", "zone = \"c\""),
        fault(1.0, "kill", "leader-of = 0"),
        variant("three", ""),
        variant("five", "settings = { replicas = 5 }"),
    ];
    let Report { text, json, .. } = report(0, &spec.concat(), &[]);
    let (three, five) = (&json["variants"][0], &json["variants"][1]);
    assert_eq!(number(three, "/longest_gaps/unrecovered"), 1.0, "{text}");
    assert!(number(three, "/writes/unverified") > 0.0 && number(three, "/writes/unknown") > 0.0, "{text}");
    assert!(text.contains("three: A shard never accepted writes again"), "{text}");
    assert!(number(five, "/longest_gaps/longest_ms") < 2000.0 && number(five, "/waits/50/4") > 0.0, "{text}");
    assert_eq!(number(five, "/writes/unverified") + number(five, "/writes/lost"), 0.0, "{text}");
}

#[test]
fn a_power_loss_of_all_nodes_loses_what_the_durability_mode_allows() {
    let everysec = "settings = { durability = \"everysec\" }";
    let spec = [
        format!("{SMALL}client = \"at-least-once\"\n"),
        fault(1.5, "power-off", "all = true, for-s = 0.2"),
        variant("always", ""),
        variant("everysec", everysec),
        variant("WAIT", &format!("{everysec}\nconfirm = \"WAIT 2 100\"")),
        variant("WAITAOF", &format!("{everysec}\nconfirm = \"WAITAOF 1 1 2000\"")),
        variant("os", "settings = { durability = \"os\" }"),
    ];
    let Report { text, json, html } = report(0, &spec.concat(), &[]);
    let count = |variant: usize, field: &str| number(&json, &format!("/variants/{variant}/writes/{field}"));
    assert_eq!(
        [0, 1, 2, 3, 4].map(|variant| count(variant, "lost") > 0.0),
        [false, true, true, false, true],
        "{text}"
    );
    assert!(count(1, "lost") <= 40.0 && count(4, "lost") > 40.0, "{text}");
    assert!(count(3, "acknowledged") > 0.0 && count(3, "unconfirmed_lost") > 0.0, "{text}");
    assert!(text.contains("durability os allows this") && html.matches("<details>").count() == 5, "{text}");
}

#[test]
fn a_power_loss_of_a_minority_loses_nothing_and_a_short_wait_is_not_an_acknowledgement() {
    let spec = [
        format!("{SMALL}client = \"at-least-once\"\nconfirm = \"WAIT 2 50\"\n"),
        fault(0.5, "power-off", "leader-of = 0, for-s = 2"),
        variant("os", "settings = { durability = \"os\" }"),
    ];
    let Report { text, json, .. } = report(0, &spec.concat(), &[]);
    assert_eq!(number(&json, "/writes/lost") + number(&json, "/writes/unconfirmed_lost"), 0.0, "{text}");
    assert!(
        number(&json, "/writes/acknowledged") < 30.0 && number(&json, "/writes/unconfirmed") > 60.0,
        "{text}"
    );
}

#[test]
fn a_loss_that_the_guarantees_forbid_is_a_violation() {
    let spec = format!("{SMALL}{}", fault(1.0, "power-off", "all = true, for-s = 0.2"));
    let Report { text, json, html } = report(1, &spec, &["--break-fsync", "--runs", "3"]);
    assert_eq!(number(&json, "/runs_with_loss"), 3.0, "{text}");
    let message = "acknowledged appends were lost although the durability mode forbids it";
    assert!(
        text.contains("VIOLATED: seed 1: ") && text.contains(message) && html.contains(message),
        "{text}"
    );
}

#[test]
fn a_lost_reply_is_unknown_or_duplicated_depending_on_the_client() {
    let clients = ["exactly-once", "at-least-once", "at-most-once"];
    let spec = [
        SMALL.replace("rtt-ms = 1", "rtt-ms = 40").replace("rate = 40", "rate = 100"),
        fault(1.0, "kill", "leader-of = 0, for-s = 0.5"),
        clients.map(|client| variant(client, &format!("client = \"{client}\""))).concat(),
    ];
    let Report { text, json, .. } = report(0, &spec.concat(), &[]);
    let seen =
        |field: &str| [0, 1, 2].map(|at| number(&json, &format!("/variants/{at}/writes/{field}")) > 0.0);
    assert_eq!(seen("duplicated"), [false, true, false], "{text}");
    assert_eq!(seen("unknown_applied"), [false, false, true], "{text}");
}

#[test]
fn events_are_timed_and_an_impossible_one_is_unfinished() {
    let events = r#"event = [
        { at-s = 0, kind = "remove-node", node = "n3", timeout-s = 0.3 },
        { at-s = 0.5, kind = "reshard", shards = 2 },
        { at-s = 2, kind = "add-node", node = "n4", zone = "a" },
        { at-s = 4, kind = "replace-node", node = "n2", down-s = 0.5 },
        { at-s = 8, kind = "remove-node", node = "n1" },
    ]"#;
    let spec =
        SMALL.replace("seconds = 2", &format!("seconds = 8\n{events}")).replace("streams = 1", "streams = 4");
    let Report { text, json, .. } = report(0, &spec, &[]);
    assert_eq!(
        [0, 1, 2, 3, 4].map(|at| number(&json, &format!("/events/{at}/unfinished"))),
        [1., 0., 0., 0., 0.],
        "{text}"
    );
    assert!(text.contains("\"remove n3\" did not finish in 1 of 1 run: WEIR REMOVE n3"), "{text}");
    assert!(
        number(&json, "/events/3/duration/p50_ms") > 500.0 && number(&json, "/events/3/appends/count") > 20.0
    );
    assert_eq!(number(&json, "/writes/lost") + number(&json, "/writes/unverified"), 0.0, "{text}");
}

#[test]
fn a_cluster_that_does_not_form_is_a_violation_and_the_other_results_are_kept() {
    let spec = [SMALL, &variant("full", "settings = { maxclients = 1 }"), &variant("usual", "")].concat();
    let Report { text, json, html } = report(1, &spec, &[]);
    let message = "seed 1: the cluster did not form";
    assert!(text.contains(message) && html.contains(message) && text.contains("check `settings`"), "{text}");
    assert!(number(&json, "/variants/1/writes/acknowledged") > 0.0, "{text}");
}

#[test]
fn a_permanent_fault_at_the_end_of_the_load_leaves_an_open_gap() {
    let spec = SMALL.replace("rtt-ms = 1", "rtt-ms = 40") + &fault(2.0, "kill", "all = true");
    let Report { text, json, .. } = report(0, &spec, &["--runs", "4"]);
    assert_eq!(number(&json, "/longest_gaps/unrecovered"), 4.0, "{text}");
}

#[test]
fn a_replica_that_lost_power_may_wait_for_a_voter_that_stays_down() {
    let spec = [
        SMALL.replace("shards = 1", "shards = 1, durability = \"everysec\""),
        fault(0.5, "kill", "node = \"n1\""),
        fault(1.5, "power-off", "leader-of = 0, for-s = 0.2"),
    ];
    let Report { text, json, .. } = report(0, &spec.concat(), &[]);
    assert!(number(&json, "/writes/unverified") > 0.0, "{text}");
}

#[test]
fn a_memory_limit_rejects_appends() {
    // Only the index of a stream has to fit.
    let spec = SMALL.replace("shards = 1", "shards = 1, maxmemory = \"4kb\"") + "entry-bytes = 30000\n";
    let Report { text, json, .. } = report(0, &spec, &[]);
    assert!(number(&json, "/rejections/OOM") > 0.0 && number(&json, "/writes/acknowledged") > 0.0, "{text}");
}

#[test]
fn without_a_file_the_example_runs() {
    let output = weir_sim(&["report", "--runs", "1"]);
    let (text, progress) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && progress.contains("1 of 1 runs"), "{text}{progress}");
    assert!(text.contains("replace n2") && text.contains("weir-sim example tour > cluster.toml"), "{text}");
    assert!(!text.contains("did not finish"), "{text}");
}

#[test]
fn a_specification_can_come_from_a_pipe_in_utf16_and_with_any_node_names() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_weir-sim"));
    command.args(["report", "/dev/stdin"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().expect("weir-sim runs");
    let spec = SMALL.replace("n1", "1").replace("n2", "localhost");
    let text = format!("\u{feff}title = \"Zürich\"{spec}");
    let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    child.stdin.take().expect("a pipe").write_all(&bytes).expect("written");
    let output = child.wait_with_output().expect("weir-sim ends");
    assert!(output.status.success() && output.stdout.starts_with("Zürich\n".as_bytes()), "{output:?}");
}

#[test]
fn bad_input_is_refused_before_the_runs() {
    let dir = scratch();
    let file = dir.path().join("spec.toml").display().to_string();
    for (spec, flags, expected) in [
        (SMALL.replace("rtt-ms = 1", "rtt-ms = -1"), &[][..], "line 8: rtt-ms = -1"),
        (SMALL.to_owned(), &["--json", &file], "is the specification"),
        (SMALL.to_owned(), &["--html", "/no/such/dir/report.html"], "directory does not exist"),
        (SMALL.to_owned() + &variant("a", ""), &["--variant", "b"], "the variants are \"a\""),
    ] {
        std::fs::write(&file, &spec).expect("written");
        let output = weir_sim(&[&["report", &file], flags].concat());
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(2) && error.contains(expected) && !error.contains(" runs"),
            "{error}"
        );
    }
}
