//! Users, passwords and TLS between the two clusters.

use super::*;
use weir_harness::certificates::{Authority, Good};

#[tokio::test]
async fn users_follow_each_cluster_keeps_its_administrator_and_no_password_is_shown() {
    let east = start(1, "--requirepass east-secret").await;
    let west = start(1, "--requirepass west-secret").await;
    let (mut primary, mut standby, mut ann) =
        (connect(&east, 0).await, connect(&west, 0).await, connect(&west, 0).await);
    script(&mut primary, "AUTH east-secret => OK\n ACL SETUSER ann on >ann-secret ~jobs* +@all => OK").await;
    script(&mut standby, "AUTH west-secret => OK\n CONFIG SET slowlog-log-slower-than 0 => OK").await;
    let mut shown = String::new();
    for (login, cause) in
        [("default:wrong-secret", "rejects the user or password"), ("ann:ann-secret", "lacks permissions")]
    {
        shown += &refusal(&west, &format!("standby start redis://{login}@{}", east.address(0))).await;
        assert_has(&shown, cause);
    }
    shown += &run_weir(&west, 0, &format!("standby start {}", east.url(0)), 0).await.to_string();
    script_eventually(&mut ann, "AUTH ann ann-secret => OK").await;
    assert_has(&ask(&mut ann, "WEIR STANDBY PROMOTE FORCE").await, "NOPERM");

    run_weir(&west, 0, "standby promote", 0).await;
    script(&mut standby, "ACL DELUSER ann => 1\n ACL SETUSER bob on >bob-secret => OK").await;
    script_eventually(&mut primary, "ACL USERS => [bob, default]").await;
    assert_has(&ask(&mut primary, "AUTH west-secret").await, "WRONGPASS");
    run_weir(&east, 0, "standby promote", 0).await;

    shown += &ask(&mut standby, "SLOWLOG GET -1").await;
    for (cluster, other) in [(&east, &west), (&west, &east)] {
        let mut own = std::fs::read_to_string(cluster.log(0)).unwrap();
        own += &http_get(cluster.port(0) + 20_000, "/metrics").await.1;
        for command in ["status --json", "standby status", "standby status --json"] {
            own += &cluster.weir(0, command).await.unwrap().to_string();
        }
        assert!(!own.contains(&other.address(0)), "{own}");
        shown += &own;
    }
    assert!(
        !["east", "west", "ann", "wrong"].iter().any(|name| shown.contains(&format!("{name}-secret"))),
        "{shown}"
    );
}

#[tokio::test]
async fn a_pair_switches_over_tls_with_client_certificates() {
    let (files, authority) = (tempfile::tempdir().unwrap(), Authority::new());
    authority.write(files.path(), "ca");
    authority.sign(files.path(), "node", &["127.0.0.1"], Good::Now);
    let dir = files.path().display();
    let Pair { east, west } = &Pair::unpaired(&format!(
        "--tls-port {{tls-port}} --tls-cert-file {dir}/node.crt --tls-key-file {dir}/node.key --tls-ca-cert-file {dir}/ca.crt"
    ))
    .await;
    let url = |cluster: &Cluster| format!("rediss://127.0.0.1:{}", cluster.tls_port(0));
    let plaintext = format!("standby start {}", url(east).replace("rediss", "redis"));
    assert_has(&refusal(west, &plaintext).await, "use rediss://");
    let client = format!("--tls-ca-cert {dir}/ca.crt --tls-cert {dir}/node.crt --tls-key {dir}/node.key");
    run_weir(west, 0, &format!("standby start {} --url {} {client}", url(east), url(west)), 0).await;
    script(&mut plain(east, 0).await, "SET k east => OK").await;
    run_weir(west, 0, "standby promote", 0).await;
    script(&mut plain(west, 0).await, "SET k west GET => east").await;
    script_eventually(&mut plain(east, 0).await, "GET k => west").await;
}
