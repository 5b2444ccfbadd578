//! What the status, INFO, ROLE and the probes say about a pair that is not well.

use super::takeover::stalled_switchover;
use super::*;

async fn readiness(cluster: &Cluster) -> String {
    http_get(cluster.port(0) + 20_000, "/readyz").await.0
}

#[tokio::test]
async fn an_outdated_login_is_reported_on_both_sides_stops_a_switchover_and_can_be_updated_on_either() {
    let Pair { east, west } = &Pair::unpaired("--requirepass admin").await;
    let url = |cluster: &Cluster, user: &str, password: &str| {
        format!("redis://{user}:{password}@{}", cluster.address(0))
    };
    let set_password = async |cluster: &Cluster, user: &str, password: &str| {
        let commands =
            format!("AUTH admin => OK\n ACL SETUSER {user} on resetpass >{password} +weir ~* => OK");
        script(&mut connect(cluster, 0).await, &commands).await;
    };
    let start = async |on: &Cluster, password: &str| {
        let (east_url, west_url) = (url(east, "to-east", password), url(west, "to-west", password));
        let (other, own) =
            if on.port(0) == west.port(0) { (east_url, west_url) } else { (west_url, east_url) };
        on.operate(0, &format!("standby start {other} --url {own}")).await.unwrap();
    };
    let all_report = async |cause: &str| {
        for cluster in [east, west] {
            let reports =
                async || status(cluster).await["error"].as_str().unwrap_or("nothing").contains(cause);
            wait_until(&format!("the status reports {cause}"), reports).await;
        }
    };
    set_password(east, "to-east", "first").await;
    set_password(west, "to-west", "first").await;
    start(west, "first").await;

    set_password(west, "to-west", "second").await;
    assert_has(&refusal(west, "standby promote").await, "rejects the user or password");
    all_report("rejects the user or password").await;
    set_password(east, "to-east", "second").await;
    start(east, "second").await;
    all_report("nothing").await;

    set_password(east, "to-east", "third").await;
    set_password(west, "to-west", "third").await;
    west.operate(0, "standby promote --force").await.unwrap();
    start(west, "third").await;
    wait_for_role(east, "replaced").await;
}

#[tokio::test]
async fn starting_again_as_another_user_leaves_the_standby_s_administrator_alone() {
    let (east, west) =
        tokio::join!(start(1, "--requirepass east-secret"), start(1, "--requirepass west-secret"));
    let mut primary = connect(&east, 0).await;
    script(&mut primary, "AUTH east-secret => OK\n ACL SETUSER link on >link-secret +weir ~* => OK").await;
    let follow = format!("standby start {}", east.url(0));
    run_weir(&west, 0, &follow, 0).await;
    run_weir(&west, 0, &format!("{follow} --url redis://link:link-secret@{}", west.address(0)), 0).await;
    script(&mut primary, "ACL SETUSER ann on >ann-secret => OK").await;
    script_eventually(&mut connect(&west, 0).await, "AUTH ann ann-secret => OK").await;
    script(&mut connect(&west, 0).await, "AUTH west-secret => OK").await;
}

#[tokio::test]
async fn info_role_and_readiness_follow_the_first_copy_and_the_link() {
    let Pair { mut east, west } = Pair::with_shards([1, 1], "--batch-bytes-max 4096").await;
    script(&mut plain(&east, 0).await, "SETRANGE k 999999 x => 1000000").await;
    script(&mut plain(&west, 0).await, "CONFIG SET maxmemory 100kb => OK").await;
    run_weir(&west, 0, &format!("standby start {} --no-wait", east.url(0)), 0).await;
    let mut standby = plain(&west, 0).await;
    wait_until("the copy is stuck", async || status(&west).await["error"].to_string().contains("maxmemory"))
        .await;
    assert_has(&ask(&mut standby, "INFO replication").await, "master_link_status:down");
    assert_has(&ask(&mut standby, "ROLE").await, " connect,");
    assert_has(&readiness(&west).await, "503");
    let export = format!("export {}/early.rdb", west.dir.path().display());
    assert_has(&run_weir(&west, 0, &export, 0).await.stderr, "has no complete copy of its primary yet");

    script(&mut standby, "CONFIG SET maxmemory 0 => OK").await;
    ask_until(&mut standby, "ROLE", |role| role.contains(" connected,")).await;
    assert_has(&ask(&mut standby, "INFO replication").await, "master_link_status:up");
    east.kill(0).await.unwrap();
    ask_until(&mut standby, "ROLE", |role| role.contains(" connect,")).await;
    assert_has(&readiness(&west).await, "200");
}

#[tokio::test]
async fn an_abort_on_the_primary_cancels_a_switchover_that_it_has_not_heard_of() {
    let (Pair { mut east, west }, link) = Pair::behind_a_link("").await;
    // The primary is put back to before it heard of the switchover, which is as if the link had failed in time.
    east.pause(0).unwrap();
    let copy = east.copy_data(0).unwrap();
    east.resume(0).unwrap();
    let mut pair = Pair { east, west };
    stalled_switchover(&pair, "1").await;
    link.set_cut(true);
    pair.east.kill(0).await.unwrap();
    pair.east.restore_data(0, &copy).unwrap();
    pair.east.start_node(0).await.unwrap();
    assert_eq!(
        [&status(&pair.east).await["role"], &status(&pair.west).await["role"]],
        ["primary", "promoting"]
    );

    assert_has(&run_weir(&pair.east, 0, "standby abort --force --yes", 0).await.stderr, "is cancelled");
    link.set_cut(false);
    wait_for_role(&pair.west, "standby").await;
    script(&mut plain(&pair.east, 0).await, "SET k v => OK").await;
}

#[tokio::test]
async fn an_abort_does_not_overlook_a_forced_promotion() {
    let (Pair { east, west }, link) = &Pair::behind_a_link("").await;
    link.set_cut(true);
    wait_until("the link is down", async || status(east).await["error"].is_string()).await;
    assert_has(&ask(&mut plain(west, 0).await, "WEIR STANDBY PROMOTE FORCE").await, "primary");
    link.set_cut(false);
    assert_has(&refusal(east, "standby abort --force --yes").await, "taken over by force");
    script_eventually(&mut plain(west, 0).await, "SET k v => OK").await;
}
