//! RATE and KEYRATE while leaders are killed.
//!
//! The readers acknowledge nothing, so the pending list has the server's time of every delivery, even if its reply was lost.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep_until};
use weir_harness::client::ClusterClient;
use weir_harness::connection::{show, words};

use super::Keys;
use super::stream::{KEYED, create_group, field, items, key_name};
use crate::benchmarks::queue::nodes::Nodes;
use crate::load::{target::Target, wire::PATIENCE};
use crate::report::figures::Figures;
use crate::system::monitor::Monitor;

const STREAM: &str = "rates";
const KEYS: usize = 20;
const PER_SECOND: usize = 1000;
const READERS: usize = 2;
/// The time per kill, and before the first. A multiple of all windows.
const PHASE_MS: usize = 12_000;
/// A kill falls inside a window.
const KILL_AFTER: Duration = Duration::from_millis(500);

/// The limit of one group, which allows [`PER_SECOND`] in total.
struct Limit {
    option: &'static str,
    /// The number of windows that the server keeps: one, or one per key.
    lanes: usize,
    window_ms: usize,
}

/// The long windows outlast a failover, so a new leader that forgot them would exceed the rate.
const LIMITS: [Limit; 4] = [
    Limit { option: "RATE", lanes: 1, window_ms: 200 },
    Limit { option: "RATE", lanes: 1, window_ms: 3000 },
    Limit { option: "KEYRATE", lanes: KEYS, window_ms: 200 },
    Limit { option: "KEYRATE", lanes: KEYS, window_ms: 3000 },
];

impl Limit {
    fn count(&self) -> usize {
        PER_SECOND * self.window_ms / 1000 / self.lanes
    }

    fn text(&self) -> String {
        format!("{} {} {}", self.option, self.count(), self.window_ms)
    }

    fn group(&self) -> String {
        self.text().replace(' ', "-")
    }

    /// Returns whether the limit was kept.
    fn report(&self, pending: &[weir_resp::Value], total_ms: usize, figures: &mut Figures) -> Result<bool> {
        let mut lanes = vec![Vec::<usize>::new(); self.lanes];
        for row in pending {
            let [id, _, time, _] = items(row)? else { bail!("unexpected pending entry {}", show(row)) };
            let number: usize = show(id).trim_start_matches("1-").parse()?;
            lanes[number % self.lanes].push(show(time).parse()?);
        }
        let fullest = lanes.iter_mut().map(|times| fullest_window(times, self.window_ms)).max().unwrap_or(0);
        figures.at_most(
            format!("{}: fullest window", self.text()),
            fullest as f64,
            "entries",
            self.count() as f64,
        );
        let first = *lanes.iter().flatten().min().context("nothing was delivered")?;
        for (what, ms) in [("before the first kill", PHASE_MS), ("including the failovers", total_ms)] {
            let used = lanes.iter().flatten().filter(|time| **time < first + ms).count();
            let share = 100.0 * used as f64 / (PER_SECOND * ms / 1000) as f64;
            figures.at_least(format!("{}: used {what}", self.text()), share, "%", 95.0);
        }
        Ok(fullest <= self.count())
    }
}

pub(super) async fn measure(
    options: &Keys,
    nodes: &mut Nodes,
    monitor: &Monitor,
    figures: &mut Figures,
) -> Result<()> {
    let total_ms = PHASE_MS * (options.kills as usize + 1);
    let mut client = nodes.open(STREAM).await?;
    let add = |number| (format!("XADD {STREAM} 1-{number} k {}", key_name(number % KEYS)), None);
    client.load(2 * PER_SECOND * total_ms / 1000, monitor, add).await?;
    for limit in &LIMITS {
        let keys = if limit.lanes > 1 { format!("{KEYED} PERKEY 1000000") } else { String::new() };
        create_group(&mut client, &limit.group(), &format!("{} {keys}", limit.text())).await?;
    }

    monitor.begin(format!("reading for {} s", total_ms / 1000));
    let seeds = nodes.cluster.addresses();
    let readers = LIMITS.iter().flat_map(|limit| [limit; READERS]).map(|limit| read(&seeds, limit, monitor));
    tokio::select! {
        failed = try_join_all(readers) => drop(failed?),
        done = kill_leaders(nodes, options.kills, monitor) => done?,
    }

    let info = nodes.open(STREAM).await?.call(&format!("XINFO STREAM {STREAM} FULL COUNT 0")).await?;
    let (groups, mut kept) = (items(field(&info, "groups")?)?, true);
    for limit in &LIMITS {
        let group =
            groups.iter().find(|group| field(group, "name").is_ok_and(|name| show(name) == limit.group()));
        kept &= limit.report(
            items(field(group.context("a group is missing")?, "pending")?)?,
            total_ms,
            figures,
        )?;
    }
    ensure!(kept, "a rate was exceeded");
    Ok(())
}

/// Returns only with an error.
async fn read(seeds: &[String], limit: &Limit, monitor: &Monitor) -> Result<()> {
    let mut client = ClusterClient::new(seeds, PATIENCE);
    let read = words(&format!("XREADGROUP GROUP {} c COUNT 100 BLOCK 0 STREAMS {STREAM} >", limit.group()));
    loop {
        let reply = client.insist(STREAM, &read, PATIENCE).await.map_err(|error| anyhow!(error))?;
        if let Ok([stream]) = items(&reply) {
            monitor.count(items(field(stream, STREAM)?)?.len() as u64);
        }
    }
}

async fn kill_leaders(nodes: &mut Nodes, kills: u32, monitor: &Monitor) -> Result<()> {
    let (began, phase) = (Instant::now() + KILL_AFTER, Duration::from_millis(PHASE_MS as u64));
    let cluster = &mut nodes.cluster;
    for kill in 1..=kills {
        sleep_until(began + phase * kill).await;
        let address = Target::cluster(&cluster.addresses()).await?.address_of(STREAM);
        let leader = cluster.node_at(&address).context("the leader is no node of the cluster")?;
        eprintln!("  kill {kill} of {kills}: {address}");
        cluster.kill(leader).await?;
        // Another node has to take over.
        sleep_until(began + phase * kill + phase / 4).await;
        cluster.start_node(leader).await?;
        monitor.watch(cluster.pids()?);
    }
    sleep_until(began + phase * (kills + 1)).await;
    Ok(())
}

/// The most deliveries in any `window_ms`. Both ends count, because the times are rounded down.
fn fullest_window(times: &mut [usize], window_ms: usize) -> usize {
    times.sort_unstable();
    let from = |first: usize| times[first..].partition_point(|time| *time <= times[first] + window_ms);
    (0..times.len()).map(from).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::fullest_window;

    #[test]
    fn the_window_slides() {
        assert_eq!(fullest_window(&mut [0, 0, 101, 101, 202], 100), 2);
        assert_eq!(fullest_window(&mut [199, 0, 99, 101], 100), 3);
    }
}
