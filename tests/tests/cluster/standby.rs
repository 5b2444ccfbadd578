//! Two clusters as a primary and its standby, driven by `weir standby`.

mod access;
mod following;
mod late;
mod operators;
mod takeover;

use serde_json::Value as Json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::Instant;
use weir_harness::gate::Gates;
use weir_harness::process::Cluster;
use weir_harness::proxy::{self, Action};
use weir_harness::testing::*;

struct Pair {
    east: TestCluster,
    west: TestCluster,
}

impl Pair {
    /// West follows east. Both have one node with a plain port, and their numbers of shards differ.
    async fn start(arguments: &str) -> Pair {
        let pair = Pair::unpaired(arguments).await;
        run_weir(&pair.west, 0, &format!("standby start {}", pair.east.url(0)), 0).await;
        pair
    }

    async fn unpaired(arguments: &str) -> Pair {
        let east = start(1, &format!("{PLAIN} --shards 2 {arguments}")).await;
        Pair { east, west: start(1, &format!("{PLAIN} --shards 3 {arguments}")).await }
    }

    /// As [`Pair::start`], with a link that can be cut or held.
    async fn behind_a_link(arguments: &str) -> (Pair, Link) {
        let (pair, mut link) = (Pair::unpaired(arguments).await, Link::default());
        link.addresses = [link.listen(&pair.east, 0).await, link.listen(&pair.west, 1).await];
        run_weir(&pair.west, 0, &link.start_command(0), 0).await;
        (pair, link)
    }
}

/// Proxies in front of east and west.
#[derive(Default)]
struct Link {
    addresses: [String; 2],
    is_cut: Arc<AtomicBool>,
    /// East is node 0, and west node 1.
    gates: Gates,
    proxies: JoinSet<()>,
}

impl Link {
    async fn listen(&mut self, cluster: &Cluster, side: usize) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, server) = (listener.local_addr().unwrap(), cluster.address(0).parse().unwrap());
        let (is_cut, gates) = (self.is_cut.clone(), self.gates.clone());
        let rule =
            move |_| if is_cut.load(Relaxed) { Action::Close } else { Action::DeliverAt(Instant::now()) };
        let rules = move || [rule.clone(), rule.clone()];
        self.proxies.spawn(async move {
            proxy::serve_gated(&listener, server, 64, &gates, (1 - side, side), rules).await
        });
        address.to_string()
    }

    fn set_cut(&self, is_cut: bool) {
        self.is_cut.store(is_cut, Relaxed);
    }

    fn start_command(&self, primary: usize) -> String {
        let (primary, standby) = (&self.addresses[primary], &self.addresses[1 - primary]);
        format!("standby start redis://{primary} --advertise {standby} --no-discovery --yes")
    }
}

async fn status(cluster: &Cluster) -> Json {
    serde_json::from_str(&cluster.weir(0, "standby status --json").await.unwrap().stdout).unwrap()
}

async fn wait_for_role(cluster: &Cluster, role: &str) {
    let has_role = async || {
        let status = status(cluster).await;
        status["role"] == role && status["settled"] != false
    };
    wait_until(&format!("the cluster is {role}"), has_role).await;
}

async fn assert_read_only(cluster: &Cluster, command: &str) {
    let reply = ask(&mut plain(cluster, 0).await, command).await;
    assert!(reply.starts_with('-') && reply.contains("READONLY"), "{command}: {reply}");
}

/// The standard error of a command that must fail.
async fn refusal(cluster: &Cluster, command: &str) -> String {
    let output = cluster.weir(0, command).await.unwrap();
    assert!(matches!(output.code, Some(1..)), "weir {command}: {output}");
    output.stderr
}
