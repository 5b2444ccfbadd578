//! The `/metrics` page, and the alerts, runbooks and dashboard that depend on it.

pub(crate) mod exposition;
mod rules;
mod system;

use exposition::Page;
use std::process::Command;
use std::time::{Duration, SystemTime};
use weir_harness::certificates::{Authority, Good};
use weir_harness::connection::{Connection, show, words};
use weir_harness::testing::{PATIENCE, TestCluster, ask, connect, plain, start, wait_for, wait_until};

/// Sends all commands, then checks that none has failed.
async fn pipeline<A: AsRef<[u8]>>(client: &mut Connection, commands: &[Vec<A>]) {
    for command in commands {
        client.send(command).await.expect("sent");
    }
    for _ in commands {
        let reply =
            tokio::time::timeout(PATIENCE, client.receive()).await.expect("in time").expect("a reply");
        assert!(!show(&reply).starts_with('-'), "{}", show(&reply));
    }
}

async fn run(client: &mut Connection, script: &str) {
    let commands: Vec<_> = script.lines().map(words).filter(|words| !words.is_empty()).collect();
    pipeline(client, &commands).await;
}

const TEXT_NAMES: [&str; 6] =
    [r"{b}\xff", "{b}\u{fffd}", "caf\u{e9} \"a\",b=\"c\"} 1\n# TYPE", r"App\Jobs", "", "plain"];

/// One node on which each awkward name is a stream, and also a group and a consumer of the stream `plain`.
async fn cluster_with_awkward_names() -> (TestCluster, usize) {
    let huge = |last: u8| [vec![b'x'; 200_000], vec![last]].concat();
    let mut names = vec![b"{b}\xff".to_vec(), b"{b}\xfe".to_vec(), huge(b'1'), huge(b'2')];
    names.push(format!("{}...", "x".repeat(128)).into_bytes());
    names.extend(["nul\0\r", "\x1b[2J", r"\x1b[2J", "\u{9b}2J"].map(|name| name.as_bytes().to_vec()));
    names.extend(TEXT_NAMES.map(|name| name.as_bytes().to_vec()));
    let cluster = start(1, "").await;
    let mut client = connect(&cluster, 0).await;
    let templates = ["XADD ? * f v", "XGROUP CREATE plain ? 0", "XREADGROUP GROUP plain ? STREAMS plain >"];
    for template in templates {
        let fill = |name: &Vec<u8>| -> Vec<Vec<u8>> {
            template.split(' ').map(|word| if word == "?" { name.clone() } else { word.into() }).collect()
        };
        pipeline(&mut client, &names.iter().map(fill).collect::<Vec<_>>()).await;
    }
    ask(&mut client, "EVAL return{err=ARGV[1]} 0 \x1b[2J").await;
    (cluster, names.len())
}

#[tokio::test]
async fn every_name_has_its_own_series_and_text_is_unchanged() {
    let (cluster, names) = cluster_with_awkward_names().await;
    let page = Page::scrape(&cluster, 0).await;
    for (metric, label) in [
        ("weir_stream_length", "stream"),
        ("weir_group_pending", "group"),
        ("weir_consumer_pending", "consumer"),
    ] {
        assert_eq!(page.select(metric, &[]).len(), names, "{metric}");
        for name in TEXT_NAMES {
            let plain = page.select(metric, &[(label, name), (&format!("{label}_hash"), "")]);
            assert_eq!(plain.len(), 1, "{metric} {name:?}");
        }
        assert_eq!(page.select(metric, &[(label, r"{b}\xff")]).len(), 2, "the text and the binary name");
    }
    assert_eq!(page.text.lines().find(|line| line.contains(char::is_control)), None);
    assert!(page.text.len() < 200_000, "{} bytes", page.text.len());
}

#[tokio::test]
async fn times_are_exact_and_also_in_seconds() {
    let cluster = start(3, "--shards 1").await;
    let leader = weir_harness::testing::leader_of(&cluster, "s").await;
    let script = "XADD s 1000-0 f v
        XADD s 3500-0 f v
        XGROUP CREATE s g 0
        XREADGROUP GROUP g c COUNT 1 STREAMS s >";
    run(&mut connect(&cluster, leader).await, script).await;
    let page = Page::scrape(&cluster, leader).await;
    assert_eq!(page.value("weir_group_distance_seconds", &[]), 2.5);
    for sample in &page.samples {
        let Some(stem) = sample.name.strip_suffix("_ms") else { continue };
        let labels: Vec<_> =
            sample.labels.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(page.value(&format!("{stem}_seconds"), &labels), sample.value / 1000.0, "{stem}");
    }
    let buckets = page.select("weir_commit_seconds_bucket", &[]);
    let bounds: Vec<_> = buckets.iter().map(|bucket| bucket.label("le")).collect();
    let expected =
        "0.00005 0.0001 0.00025 0.0005 0.001 0.002 0.003 0.005 0.01 0.02 0.05 0.1 0.25 0.5 1 2.5 10 +Inf";
    assert_eq!(bounds.join(" "), expected);
}

#[tokio::test]
async fn the_worst_groups_of_any_database_are_listed_past_the_limit() {
    let cluster = start(1, "--plain-port {plain-port}").await;
    let mut client = plain(&cluster, 0).await;
    let ordinary = (0..300).map(|n| {
        format!(
            "XGROUP CREATE s{n} g 0 MKSTREAM\nXADD s{n} 1 f v\nXADD s{n} 2 f v\nXADD s{n} 3 f v
             XREADGROUP GROUP g c COUNT 2 STREAMS s{n} >\n"
        )
    });
    let entries = |key: &str, count: usize| format!("XADD {key} * f v\n").repeat(count);
    let script = [
        ordinary.collect(),
        "SELECT 9\n".to_owned(),
        entries("lagging", 40) + "XGROUP CREATE lagging g 0\n",
        entries("busy", 30) + "XGROUP CREATE busy g 0\nXREADGROUP GROUP g c STREAMS busy >\n",
        entries("long", 50),
        format!("XADD large * f {}\n", "v".repeat(50_000)),
        "XADD old 1 f v\nXGROUP CREATE old g 0\nXREADGROUP GROUP g c STREAMS old >
         XCLAIM old g c 0 1 IDLE 7200000 JUSTID
         XADD cut 1 f v\nXADD cut 2 f v\nXGROUP CREATE cut g 0\nXREADGROUP GROUP g c STREAMS cut >
         XADD cut MAXLEN 2 3 f v\n"
            .to_owned(),
    ];
    // The first consumer to fall silent is the idlest.
    run(&mut client, "SELECT 15\nXADD silent 1 f v\nXGROUP CREATE silent g 0").await;
    run(&mut client, "XREADGROUP GROUP g gone STREAMS silent >\nSELECT 0").await;
    tokio::time::sleep(Duration::from_millis(20)).await;
    run(&mut client, &script.concat()).await;

    let check = |page: &Page| {
        let of = |name, stream| page.value(name, &[("db", "9"), ("stream", stream)]);
        assert_eq!((of("weir_group_lag", "lagging"), of("weir_group_pending", "busy")), (40.0, 30.0));
        assert_eq!((of("weir_group_pending_trimmed", "cut"), of("weir_group_backlog", "cut")), (1.0, 3.0));
        assert_eq!(of("weir_stream_length", "long"), 50.0);
        assert!(of("weir_stream_bytes", "large") > 50_000.0);
        assert!(of("weir_group_oldest_pending_seconds", "old") >= 7200.0);
        assert!(page.value("weir_consumer_idle_seconds", &[("db", "15"), ("consumer", "gone")]) > 0.0);
        assert_eq!((page.value("weir_lag", &[]), page.value("weir_pending_trimmed", &[])), (341.0, 1.0));
        let maxima = |name| ["all", "unlisted"].map(|scope| page.value(name, &[("scope", scope)]));
        assert_eq!(
            (maxima("weir_group_lag_max"), maxima("weir_group_pending_max")),
            ([40.0, 1.0], [30.0, 2.0])
        );
        for (name, unlisted, total) in [
            ("weir_stream_length", "weir_streams_unlisted", 307),
            ("weir_group_pending", "weir_groups_unlisted", 305),
            ("weir_consumer_pending", "weir_consumers_unlisted", 304),
        ] {
            let listed = page.select(name, &[]).len();
            assert!(listed <= 100, "{listed} of {name}");
            assert_eq!(listed + page.value(unlisted, &[]) as usize, total, "{name}");
        }
    };
    check(&Page::scrape(&cluster, 0).await);

    // With this many keys, the scan runs in the background and its selection is reused.
    let keys: String = (0..12_000).map(|n| format!(" k{n} v")).collect();
    assert_eq!(ask(&mut client, &format!("MSET{keys}")).await, "OK");
    let scrape_with = async |name, stream| {
        Some(Page::scrape(&cluster, 0).await)
            .filter(|page| !page.select(name, &[("stream", stream)]).is_empty())
    };
    check(&wait_for("the first scan ends", async || scrape_with("weir_group_lag", "lagging").await).await);
    run(&mut client, &("DEL busy\n".to_owned() + &entries("lagging", 1) + &entries("new", 60))).await;
    let page = Page::scrape(&cluster, 0).await;
    assert_eq!(page.value("weir_group_lag", &[("stream", "lagging")]), 41.0);
    assert!(page.select("weir_group_pending", &[("stream", "busy")]).is_empty());
    wait_for("a later scan finds the new stream", async || scrape_with("weir_stream_length", "new").await)
        .await;
}

#[tokio::test]
async fn a_dead_follower_of_an_idle_shard_is_behind() {
    let mut cluster = start(3, "--shards 1").await;
    let leader = weir_harness::testing::leader_of(&cluster, "k").await;
    let (follower, name) = ((leader + 1) % 3, weir_harness::process::name((leader + 1) % 3));
    let state = async |cluster: &TestCluster| {
        let page = Page::scrape(cluster, leader).await;
        let of = |metric| page.value(metric, &[("shard", "0"), ("follower", &name)]);
        let up = [of("weir_raft_follower_up"), page.value("weir_peer_up", &[("peer", &name)])];
        let lags = [of("weir_raft_follower_lag_entries"), of("weir_raft_follower_lag_seconds")];
        (up, lags, page.value("weir_shards_under_replicated", &[]))
    };
    let healthy = ([1.0; 2], [0.0; 2], 0.0);
    wait_until("the follower is in sync", async || state(&cluster).await == healthy).await;
    cluster.kill(follower).await.expect("killed");
    let down = async || Some(state(&cluster).await).filter(|(up, ..)| *up == [0.0; 2]);
    let (_, [entries, seconds], under_replicated) = wait_for("the follower is down", down).await;
    assert!(entries >= 1.0 && seconds > 0.0 && under_replicated == 1.0, "{entries} {seconds}");
    wait_until("its lag grows", async || state(&cluster).await.1[1] > seconds).await;
    cluster.start_node(follower).await.expect("restarted");
    wait_until("the follower is back", async || state(&cluster).await == healthy).await;
}

#[tokio::test]
async fn certificate_expiry_follows_a_reload() {
    const METRIC: &str = "weir_tls_certificate_expiry_timestamp_seconds";
    const YEAR_2020: f64 = 1_577_836_800.0;
    const YEAR_4096: f64 = 67_090_118_400.0;
    let (files, authority) = (tempfile::tempdir().expect("a directory"), Authority::new());
    let ca = authority.write(files.path(), "ca");
    let pair = authority.sign(files.path(), "node", &["127.0.0.1"], Good::Past);
    let (cert, key, authorities) = (pair.cert.display(), pair.key.display(), ca.display());
    let arguments = format!(
        "--tls-port {{tls-port}} --tls-cert-file {cert} --tls-key-file {key} --tls-ca-cert-file {authorities}"
    );
    let cluster = start(1, &arguments).await;
    let page = Page::scrape(&cluster, 0).await;
    assert_eq!(["cert", "ca"].map(|file| page.value(METRIC, &[("file", file)])), [YEAR_2020, YEAR_4096]);
    assert!(page.select(METRIC, &[("file", "ca")])[0].label("subject").starts_with("CN=authority "));

    // The same authority twice, which must not give one series twice.
    std::fs::write(&ca, std::fs::read(&ca).expect("readable").repeat(2)).expect("writable");
    authority.sign(files.path(), "node", &["127.0.0.1"], Good::Now);
    let renewed = async || {
        Some(Page::scrape(&cluster, 0).await)
            .filter(|page| page.value(METRIC, &[("file", "cert")]) == YEAR_4096)
    };
    let page = wait_for("the certificate is reloaded", renewed).await;
    assert_eq!(page.select(METRIC, &[("file", "ca")]).len(), 2);
}

#[tokio::test]
async fn only_a_complete_backup_sets_the_backup_time() {
    let cluster = start(1, "").await;
    let (url, dir) = (format!("redis://{}", cluster.address(0)), cluster.dir.path());
    let succeeds = |command: &[&str], path: &str| {
        let mut weir = Command::new(cluster.binary());
        weir.args(command).arg(dir.join(path)).args(["--url", &url]).output().expect("weir").status.success()
    };
    let backup_time = async || Page::scrape(&cluster, 0).await.value("weir_backup_timestamp_seconds", &[]);
    std::fs::write(dir.join("file"), "").expect("writable");
    assert!(!succeeds(&["backup", "create"], "file/below"));
    assert_eq!(backup_time().await, 0.0);

    let now = || SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_secs_f64();
    let before = now();
    assert!(succeeds(&["backup", "create"], "backups"));
    let time = backup_time().await;
    assert!((before - 1.0..now() + 1.0).contains(&time), "{time}");
}
