//! The console with a real browser and a real TLS client.

use super::admin_port;
use crate::reference::workspace;
use std::process::Command;
use weir_harness::certificates::{Authority, Good};
use weir_harness::testing::{PLAIN, start, start_with_defaults};

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn an_operator_works_in_chromium() {
    let mut cluster = weir_harness::testing::prepare_with_defaults(3, "");
    for node in 0..3 {
        cluster.set_arguments(
            node,
            &format!("{PLAIN} --requirepass secret --zone eu-1{}", ["a", "b", "c"][node]),
        );
    }
    cluster.start_all().await.unwrap();
    let victim = cluster.process(2).unwrap().pid();
    let arguments =
        [u32::from(admin_port(&cluster, 0)), u32::from(cluster.plain_port(0)), victim].map(|n| n.to_string());
    // The walkthrough comes last, because it kills a node.
    for script in ["jobs.mjs", "records.mjs", "tasks.mjs", "walkthrough.mjs"] {
        let mut browser = Command::new("node");
        browser.arg(format!("tests/clients/node/console/{script}")).args(&arguments).current_dir(workspace());
        let output = browser.output().expect("Node is installed: run ops/setup");
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
        );
    }
}

#[test]
#[ignore = "system: run by `just test-system`"]
fn the_embedded_libraries_match_their_packages() {
    assert!(Command::new(workspace().join("ops/console-vendor")).arg("--check").status().unwrap().success());
}

/// The HTTP status, which is "000" if the handshake failed.
fn curl(options: &[&str], url: &str) -> String {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--noproxy", "*", "--output", "/dev/null", "--write-out", "%{http_code}"]);
    String::from_utf8(curl.args(options).arg(url).output().expect("curl is installed").stdout).unwrap()
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn with_tls_the_console_follows_the_client_port_and_probes_stay_plain() {
    let (files, authority) = (tempfile::tempdir().unwrap(), Authority::new());
    let ca = authority.write(files.path(), "ca");
    let pair = authority.sign(files.path(), "node", &["127.0.0.1"], Good::Now);
    let [ca, cert, key] = [&ca, &pair.cert, &pair.key].map(|path| path.to_str().unwrap());
    let tls = format!(
        "--tls-port {{tls-port}} --tls-cert-file {cert} --tls-key-file {key} --tls-ca-cert-file {ca}"
    );

    let cluster = start(1, &tls).await;
    let url = |scheme, path| format!("{scheme}://127.0.0.1:{}{path}", admin_port(&cluster, 0));
    for (path, status) in
        [("/readyz", "200"), ("/metrics", "200"), ("/console/", "307"), ("/api/v1/streams", "403")]
    {
        assert_eq!(curl(&[], &url("http", path)), status, "{path}");
    }
    assert_eq!(curl(&["--cacert", ca], &url("https", "/api/v1/streams")), "000");
    assert_eq!(
        curl(&["--cacert", ca, "--cert", cert, "--key", key], &url("https", "/api/v1/streams")),
        "200"
    );
    drop(cluster);

    let cluster = start_with_defaults(1, &format!("{tls} --tls-auth-clients no --requirepass secret")).await;
    let url = |scheme| format!("{scheme}://127.0.0.1:{}/api/v1/streams", admin_port(&cluster, 0));
    assert_eq!(curl(&["--cacert", ca], &url("https")), "401");
    assert_eq!(curl(&["--cacert", ca, "--user", "default:secret"], &url("https")), "200");
    assert_eq!(
        curl(&["--user", "default:secret"], &url("http")),
        "200",
        "plaintext is accepted from loopback"
    );
}
