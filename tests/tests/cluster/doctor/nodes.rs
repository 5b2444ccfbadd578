//! Faults of nodes and of the cluster, and what cannot be checked.

use super::{cases, doctor, found_on, items, run_all};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use weir_harness::certificates::{Authority, Good};
use weir_harness::process::Cluster;
use weir_harness::testing::{connect, plain, prepare, start, wait_for, wait_until};

/// Counts as exposed, but listens only on loopback: the second address is optional, and no machine has it.
const EXPOSED: &str = "--bind 127.0.0.1,-192.0.2.1";

/// These depend on the file system of the temporary directory.
const STORAGE_CODES: [&str; 2] = ["volatile-storage", "no-direct-io"];

/// The codes of the warnings in a node's log, other than [`STORAGE_CODES`].
fn logged_codes(cluster: &Cluster, node: usize) -> Vec<String> {
    let log = std::fs::read_to_string(cluster.log(node)).unwrap();
    let codes = log.lines().filter_map(|line| Some(line.split_once(" code=")?.1.trim_matches('"')));
    codes.filter(|code| !STORAGE_CODES.contains(code)).map(str::to_owned).collect()
}

async fn expect_logged(cluster: &Cluster, node: usize, expected: &[&str]) {
    wait_until("the warnings are logged", async || logged_codes(cluster, node).len() >= expected.len()).await;
    assert_eq!(logged_codes(cluster, node), expected);
}

/// The reason why `code` was not checked on `subject`.
#[track_caller]
fn reason<'a>(report: &'a Value, code: &str, subject: &str) -> &'a str {
    assert!(!items(&report["checked"]).contains(&json!(code)), "{report:#}");
    let covers = |gap: &&Value| {
        items(&gap["codes"]).contains(&json!(code)) && items(&gap["subjects"]).contains(&json!(subject))
    };
    items(&report["not_checked"]).iter().find(covers).unwrap_or_else(|| panic!("{report:#}"))["reason"]
        .as_str()
        .unwrap()
}

#[tokio::test]
async fn risky_settings_are_logged_at_start_and_found_on_their_nodes() {
    let mut cluster = prepare(3, "--durability everysec --cluster-secret s --plain-port {plain-port}");
    cluster.set_arguments(0, &format!("{EXPOSED} --protected-mode no"));
    cluster.set_arguments(1, "--maxmemory 1000000gb --maxclients 4000000000 --heartbeat-ms 50");
    cluster.set_arguments(
        2,
        "--maxmemory 2mb --checksum-interval-ms 0 --maxclients 20 --slowlog-log-slower-than 0",
    );
    cluster.start_all().await.unwrap();
    expect_logged(&cluster, 0, &["no-password", "no-tls", "no-maxmemory", "weak-durability"]).await;
    expect_logged(&cluster, 1, &["maxmemory-too-high", "disk-small", "weak-durability"]).await;
    expect_logged(&cluster, 2, &["weak-durability", "checksums-off"]).await;

    let key = weir_harness::testing::key_led_by(&cluster, 2).await;
    let mut clients = Vec::new();
    for _ in 0..17 {
        clients.push(connect(&cluster, 2).await);
    }
    run_all(&mut clients[0], ["KEYS *".to_owned(), format!("XRANGE {key} - +")].iter().cycle().take(6)).await;
    run_all(&mut connect(&cluster, 1).await, ["KEYS *"; 100]).await;
    run_all(&mut clients[0], [format!("SETRANGE {key} 3000000 x")]).await;

    let report = doctor(&cluster, "").await;
    let mut found = found_on(&report, "node");
    // These also depend on the machine.
    assert!(found.contains("open-files n2"), "{found:?}");
    found.retain(|case| {
        !["open-files", "slow-", "disk-nearly-full"]
            .iter()
            .chain(&STORAGE_CODES)
            .any(|code| case.starts_with(code))
    });
    let expected = "no-password n1, no-tls n1, no-maxmemory n1, maxmemory-too-high n2, disk-small n2, keys-command n2, \
        checksums-off n3, memory-full n3, clients-full n3, keys-command n3, unbounded-read n3, \
        weak-durability n1, weak-durability n2, weak-durability n3";
    assert_eq!(found, expected.split(", ").map(str::to_owned).collect::<BTreeSet<_>>(), "{report:#}");
    for (code, severity) in
        [("no-password", "critical"), ("no-maxmemory", "warning"), ("low-headroom", "warning")]
    {
        assert_eq!(cases(&report, code)[0]["severity"], severity, "{code}");
    }
    let differences = cases(&report, "settings-differ")[0]["evidence"].as_str().unwrap();
    assert!(
        differences.starts_with(r#"heartbeat-ms is "100" on n1, n3 and "50" on n2; maxmemory"#),
        "{differences}"
    );
    if cfg!(target_os = "linux") {
        assert_eq!(cases(&report, "shared-host")[0]["severity"], "warning");
    }
    let page = cluster.weir(0, "doctor").await.unwrap().stdout;
    assert!(page.contains("n1, n2, n3: durability is everysec"), "{page}");

    let lenient = doctor(&cluster, "--fail-on critical --ignore no-password,memory-full").await;
    assert_eq!((&lenient["ok"], &lenient["ignored"]), (&json!(true), &json!(["memory-full", "no-password"])));
    assert_eq!(cluster.weir(0, "doctor --ignore no-such-code").await.unwrap().code, Some(2));
    run_all(&mut plain(&cluster, 0).await, ["CONFIG SET requirepass secret"]).await;
    let secured = doctor(&cluster, &format!("--url redis://:secret@{}", cluster.address(0))).await;
    assert!(
        cases(&secured, "no-password").is_empty()
            && items(&secured["checked"]).contains(&json!("no-password"))
    );
    let refused = doctor(&cluster, "").await;
    assert!(refused["error"].as_str().unwrap().contains("needs a password"), "{refused}");
}

#[tokio::test]
async fn missing_permissions_and_a_dead_node_are_listed_as_not_checked() {
    let mut cluster = start(3, "").await;
    let users = ["ACL SETUSER info on nopass +info", "ACL SETUSER status on nopass +weir|status"];
    run_all(&mut connect(&cluster, 0).await, users).await;

    let report = doctor(&cluster, "--user info --fail-on critical").await;
    assert_eq!(report["ok"], true, "{report:#}");
    assert_eq!(found_on(&report, "node").first().unwrap(), "no-maxmemory n1");
    assert!(reason(&report, "no-tls", "n1").contains("+config|get"));
    assert!(reason(&report, "no-quorum", "the cluster").ends_with("+weir|status"));
    assert!(reason(&report, "stuck-pending", "all streams").contains("weir|streams"));
    let report = doctor(&cluster, "--user status --require-all").await;
    assert_eq!(report["ok"], false);
    assert!(reason(&report, "no-maxmemory", "n2").contains("+info"));

    cluster.kill(2).await.unwrap();
    let report = doctor(&cluster, "").await;
    let down = &cases(&report, "node-down")[0];
    assert!(down["evidence"].as_str().unwrap().starts_with("n3 is down"), "{down}");
    assert!(down["remedy"].as_str().unwrap().starts_with("start it again"), "{down}");
    assert_eq!(reason(&report, "no-maxmemory", "n3"), "the node is down");
    assert!(found_on(&report, "node").contains("no-maxmemory n2"));
}

#[tokio::test]
async fn a_growing_single_node_is_told_its_next_steps() {
    let mut cluster = start(1, "--shards 3").await;
    expect_logged(&cluster, 0, &["no-maxmemory", "single-replica"]).await;
    cluster.join(0, "").await.unwrap();
    cluster.wait_healthy(0).await.unwrap();
    cluster.operate(0, "slots move --key k --to new").await.unwrap();
    cluster.wait_healthy(0).await.unwrap();
    let report = doctor(&cluster, "").await;
    assert!(cases(&report, "single-replica")[0]["remedy"].as_str().unwrap().contains("weir start --join"));
    assert_eq!(cases(&report, "uneven-leaders")[0]["evidence"], "n1 leads 3 shards, and n2 leads 1");
}

#[tokio::test]
async fn tls_with_client_certificates_passes_and_an_expired_certificate_does_not() {
    let (files, authority) = (tempfile::tempdir().unwrap(), Authority::new());
    authority.write(files.path(), "ca");
    authority.sign(files.path(), "node", &["127.0.0.1"], Good::Now);
    let dir = files.path().display();
    let tls = format!(
        "--tls-ca-cert-file {dir}/ca.crt --tls-cert-file {dir}/node.crt --tls-key-file {dir}/node.key"
    );
    let mut cluster = prepare(1, &format!("{EXPOSED} {tls} --protected-mode no --cluster-secret s"));
    cluster.set_arguments(0, "--tls-port {port}");
    cluster.start_all().await.unwrap();
    let report = doctor(&cluster, &tls).await;
    for code in ["no-password", "no-tls", "certificate-expiring"] {
        assert!(
            cases(&report, code).is_empty() && items(&report["checked"]).contains(&json!(code)),
            "{report:#}"
        );
    }

    cluster.kill(0).await.unwrap();
    authority.sign(files.path(), "node", &["127.0.0.1"], Good::Past);
    cluster.set_arguments(0, "--tls-port {tls-port}");
    cluster.start_all().await.unwrap();
    let report = doctor(&cluster, "").await;
    assert_eq!(cases(&report, "certificate-expiring")[0]["severity"], "critical");
    assert_eq!((cases(&report, "no-tls").len(), cases(&report, "no-password").len()), (1, 1));
}

// Builds without debug assertions have no clock hook.
#[cfg(all(target_os = "linux", debug_assertions))]
#[tokio::test]
async fn a_wrong_clock_slow_syncs_and_slow_links_are_found() {
    use weir_harness::slow::{Conditions, Quality};
    let mut cluster = prepare(3, "--shards 1");
    let clock = cluster.log(2).with_extension("clock");
    std::fs::write(&clock, "-600000").unwrap();
    cluster.set_variable(2, "WEIR_TEST_CLOCK", &clock.display().to_string());
    let conditions = Conditions::attach(&mut cluster).await.unwrap();
    conditions.set_sync_ms(25);
    conditions.set_links(Quality { delay: std::time::Duration::from_millis(15), ..Quality::default() });
    cluster.start_all().await.unwrap();
    let leader = weir_harness::testing::leader_of(&cluster, "k").await;
    let mut connection = connect(&cluster, leader).await;
    for _ in 0..10 {
        run_all(&mut connection, ["INCR k"]).await;
    }
    let found = wait_for("the nodes have measured each other", async || {
        let found = found_on(&doctor(&cluster, "").await, "node");
        (found.contains("clock-offset n3") && found.contains("slow-link n1")).then_some(found)
    })
    .await;
    assert!(
        found.contains(&format!("slow-disk n{}", leader + 1)) && !found.contains("clock-offset n1"),
        "{found:?}"
    );
}
