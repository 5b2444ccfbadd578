//! Backups in a real S3 server, which `ops/s3-server` starts.

use super::archive::{archived, moment};
use super::{cluster, contents, populate};
use std::path::Path;
use std::time::Duration;
use weir_harness::connection::words;
use weir_harness::operator::{Output, Running};
use weir_harness::ports::free_ports;
use weir_harness::process::{Cluster, Process, Signal};
use weir_harness::testing::{ask, assert_has, plain, prepare};

pub(super) const ID: &str = "weir-test-id";
pub(super) const SECRET: &str = "weir-test-secret";

/// Also returns its port.
pub(super) fn spawn_server(dir: &Path) -> (Process, u16) {
    let (program, port) =
        (Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../ops/s3-server")), free_ports(4));
    let arguments = words(&format!("{} {port}", dir.join("s3").display()));
    (Process::spawn(program, &arguments, &dir.join("s3.log")).unwrap(), port)
}

/// Runs `weir backup COMMAND`, which must exit with `code`.
async fn run(cluster: &Cluster, s3: &[(&str, &str)], command: &str, code: i32) -> Output {
    let arguments = words(&format!("backup {command}"));
    let url = cluster.url(0);
    let running = Running::spawn(cluster.binary(), &arguments, &[s3, &[("WEIR_URL", &url)]].concat());
    let output = running.unwrap().finish().await.unwrap();
    assert_eq!(output.code, Some(code), "weir backup {command}: {output}");
    output
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn a_destroyed_cluster_is_restored_from_s3() {
    let mut old = prepare(2, "--shards 2 --plain-port {plain-port}");
    let (mut server, port) = spawn_server(old.dir.path());
    let endpoint = format!("http://127.0.0.1:{port}");
    let s3 =
        [("AWS_ENDPOINT_URL_S3", &*endpoint), ("AWS_ACCESS_KEY_ID", ID), ("AWS_SECRET_ACCESS_KEY", SECRET)];
    for (node, (name, value)) in (0..2).flat_map(|node| s3.map(|variable| (node, variable))) {
        old.set_variable(node, name, value);
    }
    old.start_all().await.unwrap();
    let new = cluster(1, 3).await;
    server.wait_ready(Duration::from_secs(120)).await.unwrap();

    let wrong = [s3[0], s3[1], ("AWS_SECRET_ACCESS_KEY", "wrong-secret")];
    assert_has(&run(&old, &wrong, "list s3://weir/a", 1).await.stderr, "SignatureDoesNotMatch");
    let mut c = plain(&old, 0).await;
    run(&old, &s3, "start s3://weir/a", 0).await;
    server.signal(Signal::Stop).unwrap();
    populate(&mut c).await;
    server.signal(Signal::Continue).unwrap();
    let id = run(&old, &s3, "create s3://weir/a --json", 0).await.json().unwrap()["id"].clone();
    let (expected, before_flush) = (contents(&mut c).await, moment(&mut c).await);
    assert_eq!(ask(&mut c, "FLUSHALL").await, "OK");
    archived(&mut c).await;
    old.end_all();
    for node in 0..2 {
        let found = std::process::Command::new("grep")
            .args(["-rqF", "-e", ID, "-e", SECRET])
            .arg(old.log(node))
            .arg(old.data(node))
            .status();
        assert_eq!(found.unwrap().code(), Some(1), "the files of node {node} contain credentials");
    }

    run(&new, &s3, "prune s3://weir/a --keep 1 --yes", 0).await;
    run(&new, &s3, "verify s3://weir/a", 0).await;
    let mut c = plain(&new, 0).await;
    for source in [format!("--at {before_flush}"), format!("--backup {}", id.as_str().unwrap())] {
        run(&new, &s3, &format!("restore s3://weir/a {source} --yes"), 0).await;
        assert_eq!(contents(&mut c).await, expected);
        assert_eq!(ask(&mut c, "FLUSHALL").await, "OK");
    }
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn requests_to_s3_are_retried_and_few() {
    let setup = super::s3::Setup::start().await;
    setup.permanent_errors_are_not_retried().await;
    setup.a_refused_checksum_header_is_left_out().await;
    setup.pruning_works_without_bulk_deletes().await;
    setup.every_request_is_retried().await;
    setup.old_hours_are_not_listed(3, 120).await;
}
