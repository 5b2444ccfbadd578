//! Switchovers, aborts and forced promotions, and how clients follow them.

use super::*;
use weir_client::{Client, Options};

#[tokio::test]
async fn a_rust_client_with_seeds_of_both_clusters_loses_no_write_in_switchovers() {
    let Pair { east, west } = &Pair::start("").await;
    let client = Client::connect([west.address(0), east.address(0)]).await.unwrap();
    let (mut acknowledged, is_done) = (Vec::new(), AtomicBool::new(false));
    let write = async {
        while !is_done.load(Relaxed) {
            acknowledged.push(client.xadd("s").field("f", "v").await.unwrap().to_string());
        }
    };
    let switch = async {
        for (new, old) in [(west, east), (east, west), (west, east)] {
            run_weir(new, 0, "standby promote", 0).await;
            assert_has(&run_weir(new, 0, "standby promote", 0).await.stderr, "already the primary");
            assert_read_only(old, "SET k v").await;
            let connection = &mut plain(new, 0).await;
            let before = ask(connection, "XLEN s").await;
            ask_until(connection, "XLEN s", |length| length != before).await;
        }
        is_done.store(true, Relaxed);
    };
    tokio::join!(write, switch);
    let entries = ask_value(&mut plain(west, 0).await, "XRANGE s - +").await;
    let stored = entries.items().iter().map(|entry| weir_harness::connection::show(&entry.items()[0]));
    assert_eq!(Vec::from_iter(stored), acknowledged);
    script_eventually(&mut plain(east, 0).await, &format!("XLEN s => {}", acknowledged.len())).await;
}

#[tokio::test]
async fn a_rust_client_on_plain_ports_reads_from_the_primary() {
    let Pair { east, west } = &Pair::start("").await;
    let seeds = format!("127.0.0.1:{},127.0.0.1:{}", west.plain_port(0), east.plain_port(0));
    for (database, primary, standby) in [(0, east, west), (1, west, east)] {
        let client = Client::connect_url(&format!("redis://{seeds}/{database}")).await.unwrap();
        let uses = async |cluster: &Cluster| {
            let info: String = client.raw("INFO").arg("server").is_read().query().await.unwrap();
            info.contains(&format!("tcp_port:{}", cluster.plain_port(0)))
        };
        assert!(uses(primary).await);
        run_weir(standby, 0, "standby promote", 0).await;
        wait_until("the client has left the old primary", async || uses(standby).await).await;
        client.xadd("s").field("f", "v").await.unwrap();
    }
}

#[tokio::test]
async fn a_rust_client_without_a_slot_map_does_not_fall_back_to_the_standby_until_it_is_promoted() {
    let Pair { mut east, west } = Pair::start("").await;
    let seeds = format!("127.0.0.1:{},127.0.0.1:{}", west.plain_port(0), east.plain_port(0));
    let open = async |database| Client::connect_url(&format!("redis://{seeds}/{database}")).await.unwrap();
    let on_client_ports =
        Client::connect_with([west.address(0), east.address(0)], Options::default().discovery(false));
    let clients = [open(0).await, open(1).await, on_client_ports.await.unwrap()];
    east.kill(0).await.unwrap();
    for client in &clients {
        let read = tokio::time::timeout(std::time::Duration::from_secs(2), client.xlen("s")).await;
        assert!(!matches!(read, Ok(Ok(_))), "the standby served a read");
    }
    west.operate(0, "standby promote --force").await.unwrap();
    for client in &clients {
        assert_eq!(client.xlen("s").await.unwrap(), 0);
    }
}

#[tokio::test]
async fn a_primary_that_yields_to_a_cluster_of_another_pair_can_be_forced_back() {
    let (pair, link) = Pair::behind_a_link("").await;
    stalled_switchover(&pair, "1").await;
    link.set_cut(true);
    ask(&mut plain(&pair.west, 0).await, "WEIR STANDBY ABORT").await;
    pair.west.operate(0, "standby stop").await.unwrap();
    let third = start(1, "").await;
    run_weir(&third, 0, &format!("standby start {} --no-wait", pair.west.url(0)), 0).await;
    link.set_cut(false);
    assert_has(&refusal(&pair.east, "standby abort").await, "in another pair");
    pair.east.operate(0, "standby abort --force").await.unwrap();
    script(&mut plain(&pair.east, 0).await, "DEL last => 1").await;
}

#[tokio::test]
async fn the_sentinels_of_both_clusters_name_the_primary() {
    let Pair { east, west } = &Pair::start("--sentinel-port {tls-port}").await;
    for (primary, standby) in [(east, west), (west, east)] {
        let named =
            format!("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster => [127.0.0.1, {}]", primary.plain_port(0));
        for cluster in [east, west] {
            script_eventually(&mut connect_to(cluster.tls_port(0)).await, &named).await;
        }
        let (mut subscriber, mut idle) = (connect_to(primary.tls_port(0)).await, plain(primary, 0).await);
        ask(&mut subscriber, "SUBSCRIBE +switch-master").await;
        assert_has(&ask(&mut idle, "ROLE").await, "[master");
        run_weir(standby, 0, "standby promote", 0).await;
        assert_has(&receive(&mut subscriber).await, &format!("127.0.0.1 {}]", standby.plain_port(0)));
        assert!(tokio::time::timeout(PATIENCE, idle.receive()).await.unwrap().is_err(), "a client stayed");
        assert_has(&ask(&mut plain(primary, 0).await, "ROLE").await, "[slave");
    }
}

/// Starts a switchover that cannot finish, because the standby has no memory for the primary's last write.
pub(super) async fn stalled_switchover(Pair { east, west }: &Pair, value: &str) {
    let (mut primary, mut standby) = (plain(east, 0).await, plain(west, 0).await);
    script(&mut primary, &format!("SET filler {value} => OK")).await;
    script_eventually(&mut standby, &format!("GET filler => {value}")).await;
    let promoting = async || {
        script(&mut standby, "CONFIG SET maxmemory 0 => OK").await;
        let is_recent = async || status(west).await["lag_ms"].as_u64().is_some_and(|lag| lag < 1000);
        wait_until("the standby has caught up", is_recent).await;
        script(&mut standby, "CONFIG SET maxmemory 1 => OK").await;
        script(&mut primary, &format!("SET last {value} => OK")).await;
        ask(&mut standby, "WEIR STANDBY PROMOTE").await.contains("promoting")
    };
    wait_until("the switchover starts", promoting).await;
    wait_for_role(east, "yielding").await;
    for cluster in [east, west] {
        assert_read_only(cluster, "DEL last").await;
    }
}

#[tokio::test]
async fn an_unfinished_switchover_survives_restarts_and_can_be_aborted_or_finished() {
    let mut pair = Pair::start("").await;
    for (value, aborts_on_primary) in [("1", true), ("2", false)] {
        stalled_switchover(&pair, value).await;
        run_weir(if aborts_on_primary { &pair.east } else { &pair.west }, 0, "standby abort", 0).await;
        script(&mut plain(&pair.east, 0).await, &format!("SET last x GET => {value}")).await;
        wait_for_role(&pair.west, "standby").await;
        script(&mut plain(&pair.west, 0).await, "CONFIG SET maxmemory 0 => OK").await;
    }
    stalled_switchover(&pair, "3").await;
    assert_has(&refusal(&pair.west, "standby promote --timeout 1s").await, "run the command again");
    assert_has(&refusal(&pair.east, "standby stop --yes").await, "a switchover is in progress");
    pair.east.kill(0).await.unwrap();
    pair.east.start_node(0).await.unwrap();
    assert_read_only(&pair.east, "DEL last").await;
    script(&mut plain(&pair.west, 0).await, "CONFIG SET maxmemory 0 => OK").await;
    run_weir(&pair.west, 0, "standby promote", 0).await;
    script(&mut plain(&pair.west, 0).await, "SET last x GET => 3").await;
}

#[tokio::test]
async fn only_force_aborts_without_the_standby() {
    let mut pair = Pair::start("").await;
    stalled_switchover(&pair, "1").await;
    pair.west.kill(0).await.unwrap();
    assert_has(&refusal(&pair.east, "standby abort").await, "use --force");
    assert_read_only(&pair.east, "DEL last").await;
    pair.east.operate(0, "standby abort --force").await.unwrap();
    script(&mut plain(&pair.east, 0).await, "SET last 2 GET => 1").await;

    pair.west.start_node(0).await.unwrap();
    script_eventually(&mut plain(&pair.west, 0).await, "CONFIG SET maxmemory 0 => OK\n GET last => 2").await;
    assert_eq!(status(&pair.west).await["role"], "standby");
}

#[tokio::test]
async fn a_replaced_primary_takes_no_write_after_a_restart_exports_its_own_and_rejoins() {
    let (Pair { mut east, west }, link) = Pair::behind_a_link("").await;
    let mut primary = plain(&east, 0).await;
    script(&mut primary, "XADD s 1-1 f v => 1-1\n SET {s}both v => OK").await;
    script_eventually(&mut plain(&west, 0).await, "GET {s}both => v").await;
    link.set_cut(true);
    script(&mut primary, "SET {s}lost v => OK").await;
    let lost_id = ask(&mut primary, "XADD s * f lost").await;
    east.kill(0).await.unwrap();

    assert_has(&refusal(&west, "standby promote").await, "use --force");
    let asked = refusal(&west, "standby promote --force").await;
    assert!(asked.contains("The standby has every write up to 20") && asked.contains("--yes"), "{asked}");
    west.operate(0, "standby promote --force").await.unwrap();
    let new_id = ask(&mut plain(&west, 0).await, "XADD s * f new").await;
    assert!(new_id > lost_id, "{new_id} after {lost_id}");

    link.set_cut(false);
    east.start_node(0).await.unwrap();
    assert_read_only(&east, "SET k v").await;
    let reports_none =
        async || west.weir(0, "standby status").await.unwrap().stdout.contains("has no standby");
    wait_until("the new primary has heard from the old one", reports_none).await;
    let (file, scratch) = (east.dir.path().join("lost.rdb"), start(1, PLAIN).await);
    run_weir(&east, 0, &format!("export {} --unreplicated", file.display()), 0).await;
    scratch.operate(0, &format!("import {}", file.display())).await.unwrap();
    script(&mut plain(&scratch, 0).await, "DBSIZE => 2\n GET {s}lost => v\n XLEN s => 2").await;

    assert_has(&refusal(&east, link.start_command(1).trim_end_matches("--yes")).await, "--yes");
    run_weir(&east, 0, &link.start_command(1), 0).await;
    let entries = format!("GET {{s}}lost => nil\n XRANGE s - + => [[1-1, [f, v]], [{new_id}, [f, new]]]");
    script(&mut plain(&east, 0).await, &entries).await;
    wait_until("the loss is no longer reported", async || status(&west).await["lost_after_ms"].is_null())
        .await;
    run_weir(&east, 0, "standby promote", 0).await;
}

#[tokio::test]
async fn a_running_primary_is_fenced_when_the_link_returns_and_starts_without_its_standby() {
    let (Pair { mut east, west }, link) = Pair::behind_a_link("").await;
    link.set_cut(true);
    east.kill(0).await.unwrap();
    east.start_node(0).await.unwrap();
    west.operate(0, "standby promote --force").await.unwrap();
    for cluster in [&east, &west] {
        script(&mut plain(cluster, 0).await, "INCR n => 1").await;
    }
    link.set_cut(false);
    wait_for_role(&east, "replaced").await;
    assert_read_only(&east, "INCR n").await;
    script(&mut plain(&west, 0).await, "INCR n => 2").await;
    run_weir(&east, 0, &link.start_command(1), 0).await;
    script(&mut plain(&east, 0).await, "GET n => 2").await;
}

#[tokio::test]
async fn an_old_primary_is_fenced_although_its_successor_has_a_new_standby() {
    let Pair { mut east, west } = Pair::start("").await;
    east.kill(0).await.unwrap();
    for command in ["standby promote --force", "standby stop"] {
        west.operate(0, command).await.unwrap();
    }
    let north = start(1, PLAIN).await;
    run_weir(&north, 0, &format!("standby start {}", west.url(0)), 0).await;

    east.start_node(0).await.unwrap();
    assert_read_only(&east, "SET k east").await;
    run_weir(&east, 0, &format!("export {}/lost.rdb --unreplicated", east.dir.path().display()), 0).await;
    script(&mut plain(&west, 0).await, "SET k west => OK").await;
    script_eventually(&mut plain(&north, 0).await, "GET k => west").await;
}
