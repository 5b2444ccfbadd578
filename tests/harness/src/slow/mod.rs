//! Slow disks, links and name lookups for unmodified node processes, without privileges. Needs Linux and a C compiler.

mod link;

use crate::gate::Gates;
use crate::process::name;
use crate::testing::TestCluster;
use anyhow::{Result, ensure};
use link::Link;
pub use link::Quality;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use tokio::net::TcpListener;

/// Controls the conditions under which a cluster runs.
#[derive(Debug)]
pub struct Conditions {
    /// Each node's directory of settings for `preload.c`.
    dirs: Vec<PathBuf>,
    links: BTreeMap<(usize, usize), Arc<Link>>,
    gates: Gates,
}

impl Conditions {
    /// Applies to the nodes started from now on. Everything is fast at first.
    ///
    /// # Errors
    /// The library does not compile, or a proxy cannot listen.
    pub async fn attach(cluster: &mut TestCluster) -> Result<Self> {
        let root = cluster.dir.path().join("conditions");
        std::fs::create_dir(&root)?;
        std::fs::write(root.join("preload.c"), include_str!("preload.c"))?;
        let flags = "-shared -fPIC -Wall -Wextra -Werror -o preload.so preload.c -ldl";
        ensure!(
            Command::new("cc").args(flags.split(' ')).current_dir(&root).status()?.success(),
            "cc failed"
        );
        let nodes = 0..cluster.len();
        let dirs: Vec<_> = nodes.clone().map(|node| root.join(name(node))).collect();
        for (node, dir) in dirs.iter().enumerate() {
            std::fs::create_dir(dir)?;
            cluster.set_variable(node, "LD_PRELOAD", &root.join("preload.so").to_string_lossy());
            cluster.set_variable(node, "SLOW_DIR", &dir.to_string_lossy());
        }
        let pairs = nodes.clone().flat_map(|from| nodes.clone().map(move |to| (from, to)));
        let links: BTreeMap<_, Arc<Link>> =
            pairs.filter(|(from, to)| from != to).map(|pair| (pair, Arc::default())).collect();
        let gates = Gates::default();
        for (&(from, to), there) in &links {
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            let peer_port = cluster.port(to) + 10_000;
            std::fs::write(
                dirs[from].join(format!("proxy-{peer_port}")),
                listener.local_addr()?.port().to_string(),
            )?;
            let both = [there.clone(), links[&(to, from)].clone()];
            tokio::spawn(link::proxy(listener, peer_port, both, gates.clone(), (from, to)));
        }
        Ok(Self { dirs, links, gates })
    }

    /// The gates of all connections between the nodes.
    pub fn gates(&self) -> &Gates {
        &self.gates
    }

    /// Delays every sync of every node.
    pub fn set_sync_ms(&self, ms: u64) {
        self.set("sync-ms", ms);
    }

    /// Delays every name lookup of every node.
    pub fn set_lookup_ms(&self, ms: u64) {
        self.set("lookup-ms", ms);
    }

    /// Sets every link, in each direction.
    pub fn set_links(&self, quality: Quality) {
        self.links.values().for_each(|link| link.set(quality));
    }

    /// Drops everything between two nodes.
    pub fn cut(&self, a: usize, b: usize) {
        for pair in [(a, b), (b, a)] {
            self.links[&pair].set(Quality { cut: true, ..Quality::default() });
        }
    }

    fn set(&self, setting: &str, value: u64) {
        for dir in &self.dirs {
            std::fs::write(dir.join(setting), value.to_string()).expect("the test's directory is writable");
        }
    }
}
