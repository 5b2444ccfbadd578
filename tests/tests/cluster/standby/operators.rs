//! Operator commands, and new nodes, in a cluster that is part of a pair.

use super::takeover::stalled_switchover;
use super::*;

const LINK_RULES: &str = "on >link-secret +weir ~*";

async fn cluster_id(cluster: &Cluster) -> String {
    let status = cluster.weir(0, "status --json").await.unwrap().json().unwrap();
    status["cluster_id"].as_str().unwrap().to_owned()
}

/// The URL of a new user who may run only operator commands.
async fn link_user(cluster: &Cluster, password: &str, name: &str) -> String {
    let commands = format!("AUTH {password} => OK\n ACL SETUSER {name} {LINK_RULES} => OK");
    script(&mut connect(cluster, 0).await, &commands).await;
    format!("redis://{name}:link-secret@{}", cluster.address(0))
}

/// Starts a new node with the cluster's own settings, which must be refused.
async fn assert_cannot_join(cluster: &mut Cluster) {
    let node = cluster.add(0);
    cluster.spawn(node).unwrap();
    assert_has(&cluster.wait_exit(node).await.unwrap().1, "the nodes share no credential");
}

#[tokio::test]
async fn a_standby_admits_nodes_with_its_own_password_until_that_user_s_password_changes() {
    let (east, mut west) = tokio::join!(
        start(1, "--shards 1 --requirepass east-secret"),
        start(3, "--shards 1 --requirepass west-secret")
    );
    let (east_url, west_url) =
        (link_user(&east, "east-secret", "to-east").await, link_user(&west, "west-secret", "to-west").await);
    west.operate(0, &format!("standby start {east_url} --url {west_url}")).await.unwrap();
    let mut client = connect(&west, 0).await;
    script_eventually(&mut client, "AUTH east-secret => OK").await;
    assert_has(&ask(&mut client, "AUTH west-secret").await, "WRONGPASS");

    west.kill(2).await.unwrap();
    west.wipe(2).unwrap();
    west.set_arguments(2, "--replace");
    west.start_node(2).await.unwrap();

    // The replacement knows of the old password only from the map that it was sent.
    west.operate(0, &format!("standby promote --url {west_url}")).await.unwrap();
    script(&mut client, "ACL SETUSER default -keys => OK").await;
    west.join(2, "").await.unwrap();

    script(&mut client, "ACL SETUSER default resetpass >new-secret => OK").await;
    assert_cannot_join(&mut west).await;
}

#[tokio::test]
async fn an_old_primary_admits_nodes_with_its_own_password_after_a_switchover() {
    let (mut east, west) = tokio::join!(
        start(1, "--shards 1 --requirepass east-secret"),
        start(1, "--shards 1 --requirepass west-secret")
    );
    let east_url = link_user(&east, "east-secret", "to-east").await;
    west.operate(0, &format!("standby start {east_url}")).await.unwrap();
    west.operate(0, "standby promote").await.unwrap();
    script_eventually(&mut connect(&east, 0).await, "AUTH west-secret => OK").await;
    east.join(0, "").await.unwrap();
}

#[tokio::test]
async fn pairing_does_not_revive_a_revoked_password() {
    let (east, mut west) = tokio::join!(
        start(1, "--shards 1 --requirepass east-secret"),
        start(1, "--shards 1 --requirepass west-secret")
    );
    let west_url = link_user(&west, "west-secret", "to-west").await;
    let mut client = connect(&west, 0).await;
    script(&mut client, "AUTH west-secret => OK\n ACL SETUSER default resetpass >new-secret => OK").await;
    west.operate(0, &format!("standby start {} --url {west_url}", east.url(0))).await.unwrap();
    script_eventually(&mut client, "AUTH east-secret => OK").await;
    assert_cannot_join(&mut west).await;
}

#[tokio::test]
async fn the_permission_for_the_status_covers_only_the_status_of_the_pair() {
    let Pair { east, west } = &Pair::start("").await;
    script(&mut connect(east, 0).await, "ACL SETUSER viewer on >secret +weir|status ~* => OK").await;
    for cluster in [east, west] {
        let mut viewer = connect(cluster, 0).await;
        script_eventually(&mut viewer, "AUTH viewer secret => OK").await;
        let url = format!("redis://viewer:secret@{}", cluster.address(0));
        let output = cluster.weir(0, &format!("standby status --url {url}")).await.unwrap();
        assert_has(&output.to_string(), "OTHER CLUSTER");
        for action in ["STOP", "PROMOTE", "ABORT", "VERIFY", "START STATUS", "CALL STATUS"] {
            assert_has(&ask(&mut viewer, &format!("WEIR STANDBY {action}")).await, "NOPERM");
        }
    }
}

#[tokio::test]
async fn commands_that_write_name_the_primary() {
    let Pair { east, west } = &Pair::start("").await;
    let setup = "
        XGROUP CREATE s g 0 MKSTREAM                        => OK
        XGROUP CREATECONSUMER s g c                         => 1
        ACL SETUSER writer on >secret ~* +@all -weir -acl   => OK";
    script(&mut plain(east, 0).await, setup).await;
    let mut standby = plain(west, 0).await;
    ask_until(&mut standby, "XINFO CONSUMERS s g", |reply| reply.contains("name, c")).await;
    script_eventually(&mut standby, "AUTH writer secret => OK").await;
    let backup = east.dir.path().join("backup").display().to_string();
    run_weir(east, 0, &format!("backup create {backup}"), 0).await;

    let primary = format!("the primary is cluster {}", cluster_id(east).await);
    for command in [
        "publish s f=v".to_owned(),
        "publish s f=v --create --db 1".to_owned(),
        format!("publish s f=v --url redis://127.0.0.1:{}", west.plain_port(0)),
        "retention s --max-length 5 --yes".to_owned(),
        "consumers s g --delete c".to_owned(),
        format!("import {}", east.url(0)),
        format!("backup restore {backup} --yes"),
    ] {
        assert_has(&refusal(west, &command).await, &primary);
    }
    run_weir(west, 0, &format!("import {} --dry-run", east.url(0)), 0).await;
    let without_status = format!("publish s f=v --url redis://writer:secret@{}", west.address(0));
    assert_has(&refusal(west, &without_status).await, "pass the --url of one of the primary's nodes");
}

#[tokio::test]
async fn publish_waits_for_the_result_of_a_switchover() {
    let pair = Pair::start("").await;
    stalled_switchover(&pair, "1").await;
    let publish = pair.east.spawn_weir(0, "publish s f=v --create").unwrap();
    let mut observer = connect(&pair.east, 0).await;
    // The second attempt shows that the first refusal did not end the command.
    let is_retried =
        |stats: &str| stats.contains("cmdstat_xadd:") && !stats.contains("cmdstat_xadd:calls=1,");
    ask_until(&mut observer, "INFO commandstats", is_retried).await;

    run_weir(&pair.east, 0, "standby abort", 0).await;
    let output = publish.finish().await.unwrap();
    assert!(output.success(), "{output}");
    script(&mut plain(&pair.east, 0).await, "XLEN s => 1").await;
}
