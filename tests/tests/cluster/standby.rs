//! Two clusters as a primary and its standby, driven by `weir standby`.

mod access;
mod contents;
mod following;
mod health;
mod late;
mod operators;
mod quotas;
mod receipts;
mod resources;
mod takeover;
mod time;

use serde_json::Value as Json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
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
        Pair::with_shards([2, 3], arguments).await
    }

    async fn with_shards(shards: [u32; 2], arguments: &str) -> Pair {
        let [east, west] = shards.map(|shards| format!("{PLAIN} --shards {shards} {arguments}"));
        Pair { east: start(1, &east).await, west: start(1, &west).await }
    }

    /// As [`Pair::start`], with a link that can be cut or held.
    async fn behind_a_link(arguments: &str) -> (Pair, Link) {
        Pair::unpaired(arguments).await.link().await
    }

    async fn link(self) -> (Pair, Link) {
        let mut link = Link::default();
        link.set_cut(false);
        link.addresses = [link.listen(&self.east, 0).await, link.listen(&self.west, 1).await];
        run_weir(&self.west, 0, &link.start_command(0), 0).await;
        (self, link)
    }
}

/// Proxies in front of east and west.
#[derive(Default)]
struct Link {
    addresses: [String; 2],
    /// The link is cut once it has delivered this many bytes.
    bytes_left: Arc<AtomicU64>,
    /// East is node 0, and west node 1.
    gates: Gates,
    proxies: JoinSet<()>,
}

impl Link {
    async fn listen(&mut self, cluster: &Cluster, side: usize) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, server) = (listener.local_addr().unwrap(), cluster.address(0).parse().unwrap());
        let (bytes_left, gates) = (self.bytes_left.clone(), self.gates.clone());
        let rule = move |bytes: usize| {
            let spend = |left: u64| Some(left.saturating_sub(bytes as u64));
            match bytes_left.try_update(Relaxed, Relaxed, spend) {
                Ok(0) => Action::Close,
                _ => Action::DeliverAt(Instant::now()),
            }
        };
        let rules = move || [rule.clone(), rule.clone()];
        self.proxies.spawn(async move {
            proxy::serve_gated(&listener, server, 64, &gates, (1 - side, side), rules).await
        });
        address.to_string()
    }

    fn set_cut(&self, is_cut: bool) {
        self.bytes_left.store(if is_cut { 0 } else { u64::MAX }, Relaxed);
    }

    /// Returns when the link has delivered `bytes`, and is cut.
    async fn deliver_only(&self, bytes: u64) {
        self.bytes_left.store(bytes, Relaxed);
        wait_until("the link has delivered its bytes", async || self.bytes_left.load(Relaxed) == 0).await;
    }

    fn start_command(&self, primary: usize) -> String {
        let (primary, standby) = (&self.addresses[primary], &self.addresses[1 - primary]);
        format!("standby start redis://{primary} --advertise {standby} --no-discovery --yes")
    }
}

async fn status(cluster: &Cluster) -> Json {
    serde_json::from_str(&cluster.weir(0, "standby status --json").await.unwrap().stdout).unwrap()
}

/// Waits until the standby reports a moment after this call. The primary must have the real time.
async fn caught_up(standby: &Cluster) {
    let now_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    let has_arrived = async || status(standby).await["arrived_ms"].as_u64().is_some_and(|ms| ms > now_ms);
    wait_until("the standby has caught up", has_arrived).await;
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
