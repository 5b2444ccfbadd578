//! Observes the nodes from outside: resource use, leaders and terms.

use crate::{MIB, MINUTE};
use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_harness::process::Cluster;
use weir_harness::testing::{http_get, metric_in};

const ADMIN_PORT_OFFSET: u16 = 20_000;
const META: &str = "meta";

/// The highest use among the nodes.
#[derive(Default)]
pub(crate) struct Sample {
    pub(crate) disk_mib: u64,
    pub(crate) memory_mib: u64,
}

pub(crate) async fn sample(cluster: &Cluster) -> Result<Sample> {
    let mut sample = Sample::default();
    for node in 0..cluster.len() {
        let resident = metric_in(&metrics(cluster, node).await?, "weir_memory_resident_bytes", &[]);
        sample.memory_mib = sample.memory_mib.max(resident.context("no memory metric")? as u64 / MIB);
        let df = std::process::Command::new("df")
            .args(["-m", "--output=used"])
            .arg(cluster.data(node))
            .output()?;
        let used =
            String::from_utf8(df.stdout)?.split_whitespace().last().context("df printed nothing")?.parse()?;
        sample.disk_mib = sample.disk_mib.max(used);
    }
    Ok(sample)
}

async fn metrics(cluster: &Cluster, node: usize) -> Result<String> {
    // In a task, so that a panic of the test helper fails the run with a report.
    let page = tokio::spawn(http_get(cluster.port(node) + ADMIN_PORT_OFFSET, "/metrics")).await;
    Ok(page.with_context(|| format!("no metrics from {}", cluster.address(node)))?.1)
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Leadership {
    term: u64,
    leader: Option<usize>,
}

/// The newest term of each Raft group, by its `shard` label.
async fn groups(cluster: &Cluster) -> Result<BTreeMap<String, Leadership>> {
    let mut groups = BTreeMap::<String, Leadership>::new();
    for node in 0..cluster.len() {
        let page = metrics(cluster, node).await?;
        let terms =
            page.lines().filter_map(|line| line.strip_prefix("weir_raft_term{shard=\"")?.split_once("\"} "));
        for (group, term) in terms {
            let leads = metric_in(&page, "weir_raft_is_leader", &[group]) == Some(1.0);
            let known = groups.entry(group.to_owned()).or_default();
            *known = Leadership { term: term.parse()?, leader: leads.then_some(node) }.max(*known);
        }
    }
    Ok(groups)
}

/// Waits until every group has a leader and every node leads a shard.
pub(crate) async fn wait_balanced(cluster: &Cluster) -> Result<()> {
    let deadline = Instant::now() + MINUTE;
    loop {
        let groups = groups(cluster).await?;
        let leads = |node| groups.iter().any(|(name, group)| name != META && group.leader == Some(node));
        if groups.values().all(|group| group.leader.is_some()) && (0..cluster.len()).all(leads) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "leadership was not spread over all nodes within a minute");
        sleep(Duration::from_millis(250)).await;
    }
}

/// Detects elections by comparing terms.
pub(crate) struct Monitor {
    started: Instant,
    groups: BTreeMap<String, Leadership>,
}

impl Monitor {
    pub(crate) async fn new(cluster: &Cluster) -> Result<Self> {
        wait_balanced(cluster).await?;
        Ok(Self { started: Instant::now(), groups: groups(cluster).await? })
    }

    /// Describes the elections since the last call, except in groups that the `restarted` node led.
    pub(crate) async fn elections(
        &mut self,
        cluster: &Cluster,
        restarted: Option<usize>,
    ) -> Result<Vec<String>> {
        let before = std::mem::replace(&mut self.groups, groups(cluster).await?);
        let second = self.started.elapsed().as_secs();
        let unexpected = before.iter().filter_map(|(name, old)| {
            let term = self.groups.get(name)?.term;
            let expected = restarted.is_some() && old.leader == restarted;
            (term != old.term && !expected)
                .then(|| format!("shard {name}: term {} to {term} at {second} s", old.term))
        });
        Ok(unexpected.collect())
    }
}
