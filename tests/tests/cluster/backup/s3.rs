//! Outages of S3 and the number of requests, with a real server behind a [`Proxy`].

use super::archive::{archived, moment};
use super::proxy::{Fault, Proxy};
use super::system::{ID, SECRET, spawn_server};
use super::{contents, populate};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_harness::certificates::{Authority, Good};
use weir_harness::connection::words;
use weir_harness::operator::{Output, Running};
use weir_harness::process::Process;
use weir_harness::testing::{TestCluster, ask, assert_has, plain, prepare, wait_for};

const SLOW_DOWN: Fault = Fault::Error(503, "SlowDown");

pub(super) struct Setup {
    _server: Process,
    server_port: u16,
    cluster: TestCluster,
    proxy: Arc<Proxy>,
    variables: Vec<(&'static str, String)>,
}

impl Setup {
    pub(super) async fn start() -> Setup {
        let mut cluster = prepare(3, "--shards 3 --plain-port {plain-port}");
        let (dir, authority) = (cluster.dir.path().to_owned(), Authority::new());
        let (mut server, server_port) = spawn_server(&dir);
        let (proxy, url) =
            Proxy::start(server_port, &authority.sign(&dir, "proxy", &["127.0.0.1"], Good::Now)).await;
        let mut variables = vec![
            ("AWS_ENDPOINT_URL_S3", url),
            ("AWS_ACCESS_KEY_ID", ID.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", SECRET.to_owned()),
            ("AWS_CA_BUNDLE", authority.write(&dir, "authority").display().to_string()),
            ("NO_PROXY", "127.0.0.1".to_owned()),
        ];
        for (name, value) in &variables {
            (0..3).for_each(|node| cluster.set_variable(node, name, value));
        }
        variables.push(("WEIR_URL", cluster.url(0)));
        server.wait_ready(Duration::from_secs(120)).await.unwrap();
        cluster.start_all().await.unwrap();
        Setup { _server: server, server_port, cluster, proxy, variables }
    }

    fn spawn(&self, command: &str, overrides: &[(&str, &str)]) -> Running {
        let variables: Vec<_> = self.variables.iter().map(|(name, value)| (*name, &**value)).collect();
        let arguments = words(&format!("backup {command}"));
        Running::spawn(self.cluster.binary(), &arguments, &[&variables, overrides].concat()).unwrap()
    }

    async fn run(&self, command: &str) -> Output {
        self.run_through(command, Duration::ZERO).await
    }

    async fn run_through(&self, command: &str, outage: Duration) -> Output {
        let running = self.spawn(command, &[]);
        sleep(outage).await;
        let output = running.finish().await.unwrap();
        assert!(output.success(), "weir backup {command}: {output}");
        output
    }

    /// Fails all requests for a time, from the `nth` that contains `trigger`.
    fn plan_outage(&self, trigger: &'static str, mut nth: usize, fault: Fault, length: Duration) {
        let mut since = None;
        self.proxy.inject(move |line| {
            nth = nth.saturating_sub(line.contains(trigger).into());
            (nth == 0 && since.get_or_insert_with(Instant::now).elapsed() < length).then_some(fault)
        });
    }

    pub(super) async fn permanent_errors_are_not_retried(&self) {
        for (variable, cause) in [
            (("AWS_CA_BUNDLE", ""), "set AWS_CA_BUNDLE"),
            (("AWS_CHECKSUM_ALGORITHM", "none"), "InvalidRequest"),
            (("AWS_SECRET_ACCESS_KEY", "wrong-secret"), "SignatureDoesNotMatch"),
        ] {
            let output = self.spawn("create s3://weir/refused", &[variable]).finish().await.unwrap();
            assert!(output.code == Some(1) && !output.stderr.contains("retrying"), "{output}");
            assert_has(&output.stderr, cause);
        }
    }

    pub(super) async fn a_refused_checksum_header_is_left_out(&self) {
        self.run("create s3://weir/no-checksums").await;
        let uploads = self.proxy.take("PUT /weir/no-checksums/");
        assert_eq!(uploads.len(), BTreeSet::from_iter(&uploads).len() + 1, "only the first is repeated");
    }

    pub(super) async fn pruning_works_without_bulk_deletes(&self) {
        const PRUNE: &str = "prune s3://weir/single --keep 1 --yes";
        self.run("create s3://weir/single").await;
        for (status, code) in [(404, "NotFound"), (501, "NotImplemented"), (400, "MalformedXML")] {
            self.run("create s3://weir/single").await;
            let mut hiccup = Some(SLOW_DOWN);
            self.proxy.inject(move |line| match line.split(' ').next() {
                Some("POST") => Some(Fault::Error(status, code)),
                Some("DELETE") => hiccup.take(),
                _ => None,
            });
            assert_has(&self.run(PRUNE).await.stdout, "Deleted ");
            assert_eq!(self.proxy.take("POST").len(), 1, "the refusal is remembered");
            assert_has(&self.run(PRUNE).await.stdout, "Nothing to delete");
        }
        self.run("create s3://weir/single").await;
        self.proxy.inject(|line| {
            (line.starts_with("POST") || line.starts_with("DELETE"))
                .then_some(Fault::Error(403, "AccessDenied"))
        });
        let denied = self.spawn(PRUNE, &[]).finish().await.unwrap();
        assert!(denied.code == Some(1) && denied.stderr.contains("AccessDenied"), "{denied}");
        self.proxy.inject(|_| None);
    }

    pub(super) async fn every_request_is_retried(&self) {
        let mut faults = [Fault::Cut, SLOW_DOWN, Fault::Error(400, "RequestTimeout")].into_iter().cycle();
        let mut seen = BTreeSet::new();
        self.proxy.inject(move |line| seen.insert(line.to_owned()).then(|| faults.next()).flatten());
        let mut c = plain(&self.cluster, 0).await;
        populate(&mut c).await;
        let expected = contents(&mut c).await;
        for _ in 0..2 {
            assert_has(&self.run("create s3://weir/flaky").await.stderr, "retrying");
        }
        assert_has(&self.run("prune s3://weir/flaky --keep 1 --yes").await.stdout, "Deleted 2 objects");
        assert_eq!(ask(&mut c, "FLUSHALL").await, "OK");
        self.run("restore s3://weir/flaky --yes").await;
        assert_eq!(contents(&mut c).await, expected);
        self.proxy.inject(|_| None);
    }

    /// Gives each shard `hours` hours of `segments` empty segments, as an earlier release would have left them.
    pub(super) async fn old_hours_are_not_listed(&self, hours: u64, segments: u64) {
        self.run("start s3://weir/old").await;
        let firsts: BTreeSet<_> = self.proxy.take("/log/0000000/").into_iter().collect();
        let mut curl = std::process::Command::new("curl");
        curl.args(words(
            "--no-progress-meter --fail --parallel --noproxy 127.0.0.1 --request PUT --aws-sigv4 aws:amz:us-east-1:s3",
        ));
        curl.args([
            "--user",
            &format!("{ID}:{SECRET}"),
            "--header",
            "x-amz-content-sha256: UNSIGNED-PAYLOAD",
            "--data",
            "",
        ]);
        for (line, hour) in firsts.iter().flat_map(|line| (1..=hours).map(move |hour| (line, hour))) {
            let stem = line.split(' ').nth(1).unwrap().strip_suffix('0').unwrap();
            let (stem, ms) = (stem.replace("/0000000/", &format!("/{hour:07}/")), hour * 3_600_000);
            curl.arg(format!("http://127.0.0.1:{}{stem}[{}-{}]", self.server_port, ms + 1, ms + segments));
        }
        assert!(tokio::task::spawn_blocking(move || curl.status()).await.unwrap().unwrap().success());
        self.run("stop").await;
        self.run("start s3://weir/old").await;
        wait_for("the index is written", async || self.proxy.take("PUT /weir/old/archive/index/root").pop())
            .await;
        let mut c = plain(&self.cluster, 0).await;
        assert_eq!(ask(&mut c, "SET late 1").await, "OK");
        self.run("stop").await;
        assert_eq!(ask(&mut c, "DEL late").await, "1");

        self.proxy.take("");
        let list = self.run("list s3://weir/old --json").await.json().unwrap();
        assert!(list["archive"]["objects"].as_u64() > Some(3 * hours * segments), "{list}");
        let of_list = self.proxy.take("list-type");
        self.run("restore s3://weir/old --keys late --yes").await;
        assert_eq!(ask(&mut c, "GET late").await, "1");
        for listings in [of_list, self.proxy.take("list-type")] {
            println!("{} listings", listings.len());
            let whole = |line: &String| line.contains("archive%2F ") && !line.contains("delimiter");
            assert!(listings.len() <= 20 && !listings.iter().any(whole), "{listings:#?}");
        }
    }
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn create_and_restore_outlast_two_minutes_of_errors_and_stalls() {
    let (setup, outage) = (Setup::start().await, Duration::from_secs(120));
    let mut c = plain(&setup.cluster, 0).await;
    for key in 0..32 {
        assert_eq!(ask(&mut c, &format!("SETRANGE k{key} 1100000 x")).await, "1100001");
    }
    setup.plan_outage("part-000004", 1, SLOW_DOWN, outage);
    assert_has(&setup.run_through("create s3://weir/a", outage).await.stderr, "SlowDown");
    assert_eq!(setup.proxy.take("part-000000").len(), 1);

    assert_eq!(ask(&mut c, "FLUSHALL").await, "OK");
    // A restore reads each part twice. The second time, it is loading keys.
    setup.plan_outage("part-000004", 2, Fault::Stall, outage);
    assert_has(&setup.run_through("restore s3://weir/a --yes", outage).await.stderr, "still waiting to read");
    assert_eq!(setup.proxy.take("part-000000").len(), 2);
    for key in 0..32 {
        assert_eq!(ask(&mut c, &format!("GETRANGE k{key} 1100000 -1")).await, "x");
    }
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn an_idle_cluster_makes_fewer_than_20_requests_a_minute() {
    let setup = Setup::start().await;
    let mut c = plain(&setup.cluster, 0).await;
    populate(&mut c).await;
    setup.run("start s3://weir/a").await;
    wait_for("the cluster is idle", async || setup.proxy.take("PUT /weir/a/archive/heartbeat").pop()).await;
    // One stalled heartbeat costs one more request.
    let mut stall = Some(Fault::Stall);
    setup.proxy.inject(move |_| stall.take());
    let (started, mut lag_ms) = (Instant::now(), None);
    while started.elapsed() < Duration::from_secs(60) {
        lag_ms = lag_ms.max(setup.run("status --json").await.json().unwrap()["lag_ms"].as_u64());
        sleep(Duration::from_millis(500)).await;
    }
    let requests = setup.proxy.take("");
    println!("{} requests, with a lag of up to {lag_ms:?} ms", requests.len());
    assert!(requests.len() < 20, "{requests:#?}");

    // A store that refuses to overwrite objects gets empty segments instead.
    setup.proxy.inject(|line| {
        line.starts_with("PUT /weir/a/archive/heartbeat").then_some(Fault::Error(403, "AccessDenied"))
    });
    let at = moment(&mut c).await;
    archived(&mut c).await;
    setup.run(&format!("restore s3://weir/a --at {at} --dry-run")).await;
}

/// `WEIR_ARCHIVE_HOURS` sets the age.
#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn an_old_archive_takes_at_most_20_listings() {
    let hours = std::env::var("WEIR_ARCHIVE_HOURS").map_or(5, |hours| hours.parse().unwrap());
    Setup::start().await.old_hours_are_not_listed(hours, 1800).await;
}
