//! phpredis and the Prometheus Redis exporter, both from Debian, on the plain ports of a default cluster.

use std::path::Path;
use std::process::Command;
use weir_harness::connection::words;
use weir_harness::ports::free_ports;
use weir_harness::process::Process;
use weir_harness::testing::{PLAIN, ask, metric_in, plain, start_with_defaults, wait_for};

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn phpredis_works_with_each_connection_on_another_node() {
    let cluster = start_with_defaults(3, PLAIN).await;
    let output = Command::new("php")
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/clients/php/plain_port.php"))
        .args((0..3).map(|node| cluster.plain_port(node).to_string()))
        .output()
        .expect("php is installed: run ops/setup");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && text == "ok\n", "{text}");
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn the_prometheus_exporter_counts_the_keys_of_each_database_through_any_node() {
    /// Database, keys, and how many of them have a TTL.
    const DATABASES: [(u8, u32, u32); 3] = [(0, 33, 5), (1, 20, 2), (15, 7, 0)];
    let cluster = start_with_defaults(3, PLAIN).await;
    let mut client = plain(&cluster, 0).await;
    for (database, keys, expiring) in DATABASES {
        assert_eq!(ask(&mut client, &format!("SELECT {database}")).await, "OK");
        for n in 0..keys {
            let ttl = if n < expiring { "EX 1000" } else { "" };
            assert_eq!(ask(&mut client, &format!("SET k{n} {n} {ttl}")).await, "OK");
        }
        assert_eq!(ask(&mut client, "GET k1").await, "1");
    }
    assert_eq!(ask(&mut client, "GET missing").await, "nil");

    for node in 0..3 {
        let address = format!("127.0.0.1:{}", free_ports(1));
        let arguments = words(&format!(
            "-redis.addr redis://127.0.0.1:{} -web.listen-address {address} -export-client-list -count-keys db1=k1*",
            cluster.plain_port(node)
        ));
        let log = cluster.dir.path().join(format!("exporter-{node}.log"));
        let exporter = Process::spawn(Path::new("prometheus-redis-exporter"), &arguments, &log)
            .expect("the exporter is installed: run ops/setup");
        let page = wait_for("the exporter replies", async || {
            let url = format!("http://{address}/metrics");
            let output =
                Command::new("curl").args(["-sf", "--noproxy", "127.0.0.1", &url]).output().expect("curl");
            output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
        })
        .await;
        let assert_metric = |name: &str, labels: &[&str], value: u32| {
            assert_eq!(metric_in(&page, name, labels), Some(f64::from(value)), "{name} {labels:?} in {page}");
        };
        assert_metric("redis_up", &[], 1);
        assert_metric("redis_exporter_last_scrape_error", &[], 0);
        for (database, keys, expiring) in DATABASES.into_iter().chain([(2, 0, 0)]) {
            assert_metric("redis_db_keys", &[&format!("db{database}")], keys);
            assert_metric("redis_db_keys_expiring", &[&format!("db{database}")], expiring);
        }
        assert_metric("redis_keys_count", &["db1"], 11);
        assert_metric("redis_commands_total", &["set"], 60);
        assert_metric("redis_keyspace_hits_total", &[], 3);
        assert_metric("redis_keyspace_misses_total", &[], 1);
        assert!(!exporter.output().contains("level=error"), "{}", exporter.output());
    }
}
