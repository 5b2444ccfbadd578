//! Bootstrap, restart and rejected starts of real nodes in this process.

#![expect(clippy::disallowed_types, reason = "a test occupies a port")]

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;
use weir_config::{Config, Sources};
use weir_env::Env;
use weir_env::time::{sleep, timeout};
use weir_harness::ports::free_ports;
use weir_harness::testing::wait_within;
use weir_server::runtime::{RunningNode, start_node};

pub(crate) struct Place {
    dir: tempfile::TempDir,
    pub(crate) ports: Vec<u16>,
}

impl Place {
    pub(crate) fn new() -> Self {
        weir_harness::resources::admit();
        let first = free_ports(3);
        Place { dir: tempfile::tempdir().unwrap(), ports: (first..first + 3).collect() }
    }

    pub(crate) fn config(&self, number: usize, more: &[(&str, &str)]) -> Config {
        let list: Vec<String> =
            self.ports.iter().enumerate().map(|(i, port)| format!("n{}=127.0.0.1:{port}", i + 1)).collect();
        let mut flags: std::collections::BTreeMap<String, String> = [
            ("name", format!("n{number}")),
            ("dir", self.path(number).display().to_string()),
            ("port", self.ports[number - 1].to_string()),
            ("cluster", list.join(",")),
            ("wal-segment-bytes", "1mb".to_owned()),
        ]
        .into_iter()
        .map(|(k, v)| (k.to_owned(), v))
        .collect();
        flags.extend(more.iter().map(|(k, v)| (k.to_string(), v.to_string())));
        Config::load(&Sources { flags, ..Sources::default() }).unwrap()
    }

    fn path(&self, number: usize) -> std::path::PathBuf {
        self.dir.path().join(format!("n{number}"))
    }

    async fn start(&self, number: usize) -> RunningNode {
        start_node(Env::system(), self.config(number, &[])).await.unwrap()
    }

    async fn refused(&self, number: usize, more: &[(&str, &str)]) -> String {
        let started =
            timeout(Duration::from_secs(60), start_node(Env::system(), self.config(number, more))).await;
        let text = started.expect("a refusal comes soon").err().expect("must be refused").to_string();
        assert!(!text.contains('\n'), "{text}");
        text
    }

    async fn start_all(&self) -> Vec<RunningNode> {
        let nodes = [1, 2, 3].map(|n| self.start(n));
        let nodes = futures_util::future::join_all(nodes).await;
        for node in &nodes {
            timeout(Duration::from_secs(60), node.ready()).await.expect("every slot is served");
        }
        nodes
    }
}

/// Waits until each node leads a shard.
async fn spread(nodes: &[RunningNode]) {
    let all_led = async {
        loop {
            let view = nodes[0].node().topology.view();
            let leaders: BTreeSet<_> =
                view.map.shards.iter().filter_map(|s| view.live_leader(s.id)).map(|n| n.number).collect();
            if leaders.len() == 3 {
                return;
            }
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(60), all_led).await.expect("one leader a node");
}

fn wipe(dir: &Path) {
    std::fs::remove_dir_all(dir).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_bootstrap_restart_and_reject_a_wiped_node() {
    let place = Place::new();
    let nodes = place.start_all().await;
    spread(&nodes).await;
    let maps: Vec<_> = nodes.iter().map(|n| n.node().topology.map()).collect();
    assert!(maps.windows(2).all(|w| w[0] == w[1]));
    assert_eq!(maps[0].cluster_id.len(), 40);
    let ids: Vec<String> = nodes.iter().map(|n| n.node().identity.id.clone()).collect();

    // One node shuts down cleanly. Another node takes over its shards at once, and returns them later.
    nodes[1].shutdown().await;
    assert_eq!(nodes[1].stopped().await, Ok(()));
    let served = async || nodes[0].node().topology.view().all_served();
    wait_within(Duration::from_secs(30), "the others serve everything", served).await;
    drop(nodes);
    // The first and third nodes keep running in this process, and n2 restarts and rejoins them.
    let again = place.start(2).await;
    timeout(Duration::from_secs(30), again.ready()).await.expect("it is back");
    assert_eq!(again.node().identity.id, ids[1]);
    spread(std::slice::from_ref(&again)).await;
    again.shutdown().await;
    drop(again);

    let elsewhere = start_node(Env::system(), place.config(2, &[("advertise", "localhost")])).await.unwrap();
    let told =
        async || maps[0].node(2).map(|n| &n.host) != elsewhere.node().topology.map().node(2).map(|n| &n.host);
    wait_within(Duration::from_secs(30), "the map takes the new address", told).await;
    elsewhere.shutdown().await;
    drop(elsewhere);

    let text = place.refused(2, &[("durability", "os")]).await;
    assert!(text.contains("--durability os does not match the cluster"), "{text}");
    wipe(&place.path(2));
    let text = place.refused(2, &[]).await;
    assert!(text.starts_with("n2 lost its data and cannot rejoin as n2"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_different_member_lists_do_not_bootstrap() {
    let place = Place::new();
    let other = format!("n1=127.0.0.1:{},n2=127.0.0.1:{}", place.ports[0], place.ports[1]);
    let wrong = [("cluster", other.as_str())];
    let (first, second) = tokio::join!(place.refused(1, &[]), place.refused(2, &wrong));
    for text in [first, second] {
        assert!(text.contains("were started with different --cluster lists"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_start_up_error_names_a_port_that_stays_in_use() {
    let place = Place::new();
    let _taken = TcpListener::bind(("127.0.0.1", place.ports[0] + 10_000)).unwrap();
    let text = place.refused(1, &[]).await;
    assert!(text.contains(&format!("peer port 127.0.0.1:{} is in use", place.ports[0] + 10_000)), "{text}");
}
