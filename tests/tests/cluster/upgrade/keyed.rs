//! A backlog with ordering keys that release 0.1.2 has written: its upgrade under load, and the replay of its logs.

use super::finalize_twice;
use super::release::{LEVEL_7, release_binary};
use super::rolling::{restart_with, start_release};
use crate::backup::archive::archived;
use anyhow::Result;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;
use weir_client::{Client, Delivery, GroupStart, Policy};
use weir_harness::connection::{Connection, show};
use weir_harness::process::weir_binary;
use weir_harness::testing::*;

const KEYS: usize = 200;
const ENTRIES: usize = 20_000;
/// Before the upgrade, three restarts, and the finalize. The rest of the backlog follows at level 8.
const PHASES: usize = 5;
const ENTRIES_PER_PHASE: usize = ENTRIES / (PHASES + 1);
/// One entry in this many fails at its first attempt.
const FAILS_EVERY: usize = 7;

/// What the handlers have seen. Entry `n` has the key `n % KEYS`.
#[derive(Default)]
struct Audit {
    /// The number of each key's entries that were handled.
    handled: Vec<usize>,
    failures: usize,
    /// Entries that were handled again before the next one of their key, as after a lost acknowledgement.
    repeats: usize,
    out_of_order: Vec<usize>,
}

impl Audit {
    /// Returns whether the attempt succeeds.
    fn attempt(&mut self, n: usize, deliveries: u64) -> bool {
        let (handled, succeeds) =
            (&mut self.handled[n % KEYS], !n.is_multiple_of(FAILS_EVERY) || deliveries > 1);
        match handled.checked_sub(n / KEYS) {
            Some(0) if succeeds => *handled += 1,
            Some(0) => self.failures += 1,
            Some(1) => self.repeats += 1,
            _ => self.out_of_order.push(n),
        }
        succeeds
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: run by `just test-long`"]
async fn a_keyed_backlog_of_level_7_keeps_its_order_through_the_upgrade_and_the_finalize() -> Result<()> {
    let (old, new) = (release_binary(&LEVEL_7)?, weir_binary()?);
    let mut cluster = start_release(&old).await?;
    let client = Client::connect(cluster.addresses()).await?;
    client.xgroup_create("s", "g", GroupStart::First).await?;
    client.xgroup_set_policy("s", "g", &Policy::default().ack_wait(PATIENCE / 2).key_field("k")).await?;
    let producer = client.producer("s").open().await?;
    for n in 0..ENTRIES {
        drop(producer.send([("k", (n % KEYS).to_string()), ("n", n.to_string())]).await?);
    }
    producer.close().await?;

    // Each phase gets its share of the backlog, so that some is left for level 8 on a machine of any speed.
    let permits = Arc::new(Semaphore::new(0));
    let audit = Arc::new(Mutex::new(Audit { handled: vec![0; KEYS], ..Audit::default() }));
    let mut workers = Vec::new();
    for name in ["ann", "bob"] {
        let (permits, audit) = (permits.clone(), audit.clone());
        let handler = move |delivery: Delivery| {
            let (permits, audit) = (permits.clone(), audit.clone());
            async move {
                permits.acquire().await.expect("open").forget();
                tokio::time::sleep(Duration::from_millis(10)).await;
                let n = delivery.entry.get_str("n").and_then(|n| n.parse().ok()).expect("a number");
                audit.lock().unwrap().attempt(n, delivery.deliveries).then_some(()).ok_or("a first attempt")
            }
        };
        workers.push(client.worker("s", "g", name).concurrency(8).run(handler).await?);
    }
    let handled = || audit.lock().unwrap().handled.iter().sum::<usize>();
    for phase in 0..PHASES {
        permits.add_permits(ENTRIES_PER_PHASE);
        match phase {
            0 => {}
            1..=3 => restart_with(&mut cluster, phase - 1, &new).await?,
            _ => finalize_twice(&cluster).await?,
        }
        wait_within(4 * PATIENCE, "the phase is handled", async || permits.available_permits() == 0).await;
        // Replicas of both versions have the same state.
        cluster.wait_healthy(0).await?;
        cluster.operate(0, "verify").await?;
        println!("phase {phase}: {} entries handled", handled());
    }
    permits.add_permits(2 * ENTRIES);
    let is_over = async || handled() == ENTRIES || !audit.lock().unwrap().out_of_order.is_empty();
    wait_within(4 * PATIENCE, "the backlog is handled", is_over).await;
    for worker in workers {
        worker.stop().await?;
    }
    let Audit { handled, failures, repeats, out_of_order } = std::mem::take(&mut *audit.lock().unwrap());
    println!("{ENTRIES} entries of {KEYS} keys: {failures} failed attempts, {repeats} repeats");
    assert_eq!((out_of_order, handled), (Vec::new(), vec![ENTRIES / KEYS; KEYS]));
    let group = &client.xinfo_groups("s").await?[0];
    assert_eq!((group.pending, group.lag), (0, Some(0)));
    cluster.operate(0, "verify").await?;
    cluster.assert_all_run()
}

/// Starts a cluster of one node with the binary of a release.
async fn start_single(binary: &Path) -> Result<TestCluster> {
    let mut cluster = prepare(1, &format!("--shards 1 {PLAIN}"));
    cluster.set_binary(0, binary);
    cluster.start_all().await?;
    Ok(cluster)
}

async fn read(client: &mut Connection, key: &str, count: usize) -> Vec<String> {
    let reply = ask_value(client, &format!("XREADGROUP GROUP g ann COUNT {count} STREAMS {key} >")).await;
    let entries = reply.items().iter().flat_map(|stream| stream.items()[1].items());
    entries.map(|entry| show(&entry.items()[0])).collect()
}

/// Logs reads whose results depend on the scheduler: they choose among retries, old keys, new keys and paused keys.
async fn write_history(client: &mut Connection) {
    for n in 1..=2000 {
        ask(client, &format!("XADD s {n}-1 k old{}", n * n % 61)).await;
    }
    let policy = "ACKWAIT 1h MAXDELIVER 2 DEADLETTER {s}dead KEYFIELD k PERKEY 3 KEYRATE 900 1h";
    script(client, &format!("XGROUP CREATE s g 0 => OK\nXGROUP POLICY s g {policy} => OK")).await;
    ask_until(client, "XINFO FLOW s g", |flow| flow.contains("indexing, 0")).await;
    let mut deliveries = 0;
    for step in 0..300 {
        ask(client, &format!("XADD s {}-1 k new{}", 3000 + step, step / 2)).await;
        for id in read(client, "s", 1 + step % 7).await {
            deliveries += 1;
            match deliveries % 50 {
                0 => continue,
                n if n % 3 == 0 => ask(client, &format!("XNACK s g FAIL IDS 1 {id}")).await,
                _ => ask(client, &format!("XACK s g {id}")).await,
            };
        }
        let verb = if step % 3 == 0 { "PAUSE" } else { "RESUME" };
        script(client, &format!("XGROUP {verb} s g KEY old{} => OK", step % 61)).await;
    }
    let policy = ask_until(client, "XINFO POLICY s g", |policy| policy.contains("exhausted, 0")).await;
    println!("{deliveries} deliveries: {policy}");
}

async fn visible_state(client: &mut Connection) -> Vec<String> {
    let mut replies = Vec::new();
    for command in ["XINFO STREAM s FULL COUNT 0", "XINFO POLICY s g", "XINFO FLOW s g", "XRANGE {s}dead - +"]
    {
        replies.push(ask(client, command).await);
    }
    replies
}

/// The order in which a copy of the group delivers its backlog. It depends on the turns, which no command shows.
async fn future_order(client: &mut Connection) -> Vec<String> {
    script(client, "COPY s {s}copy REPLACE => 1").await;
    let mut order = Vec::new();
    while let Some(id) = read(client, "{s}copy", 1).await.pop() {
        ask(client, &format!("XACK {{s}}copy g {id}")).await;
        order.push(id);
    }
    order
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn the_wal_and_the_archive_of_level_7_replay_to_the_same_keyed_group() -> Result<()> {
    let (old, new) = (release_binary(&LEVEL_7)?, weir_binary()?);
    let mut source = start_single(&old).await?;
    let archive = source.dir.path().join("archive");
    let client = &mut plain(&source, 0).await;
    ask(client, &format!("WEIR BACKUP START file://{}", archive.display())).await;
    archived(client).await;
    write_history(client).await;
    let (state, order) = (visible_state(client).await, future_order(client).await);
    println!("{} further deliveries", order.len());
    assert!(order.len() > 500 && !order.is_sorted_by_key(|id| (id.len(), id)));
    archived(client).await;
    source.kill(0).await?;

    let (mut at_level_7, at_level_8) = (start_single(&old).await?, start(1, PLAIN).await);
    at_level_7.terminate(0).await?;
    at_level_7.set_binary(0, &new);
    at_level_7.start_node(0).await?;
    for target in [&at_level_7, &at_level_8] {
        run_weir(target, 0, &format!("backup restore {} --yes", archive.display()), 0).await;
    }
    source.set_binary(0, &new);
    source.start_node(0).await?;
    for (name, cluster) in [("WAL", &source), ("archive", &at_level_7), ("archive at level 8", &at_level_8)] {
        assert!(visible_state(&mut plain(cluster, 0).await).await == state, "{name}: another state");
    }
    for (name, cluster) in [("WAL", &source), ("archive", &at_level_7)] {
        assert!(future_order(&mut plain(cluster, 0).await).await == order, "{name}: another order");
    }
    // Level 8 takes turns differently, and delivers the same entries.
    let (mut before, mut after) = (order, future_order(&mut plain(&at_level_8, 0).await).await);
    before.sort();
    after.sort();
    assert!(before == after, "level 8 delivers other entries");
    Ok(())
}
