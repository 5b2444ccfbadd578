//! Runs the unmodified client library with the simulator's network, clocks and randomness. Leaders die and replies are
//! lost while it appends and consumes. Every entry must be stored once and in order, and must be processed. A second
//! worker uses receipts, so its results must also be stored once.

use std::{cell::Cell, collections::BTreeSet, rc::Rc, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rand::RngExt;
use weir_client::{Client, EntryId, Options, Worker};
use weir_env::{Env, time::sleep};

use crate::{
    cluster::{Cluster, ClusterConfig},
    world::{Loss, World, disk::SimDisk, trace::Trace},
};

const CLIENT: &str = "c";
const GUARDED_GROUP: &str = "guarded";
const RESULTS: &str = "{s}:results";
const ENTRIES: usize = 300;
/// Simulated time within which all must be done.
const WITHIN: Duration = Duration::from_secs(120);

/// Starts a worker that appends the ID of each entry to [`RESULTS`] as it acknowledges the entry.
async fn start_guarded_worker(client: &Client) -> Result<Worker, weir_client::Error> {
    for (subcommand, options) in [("CREATE", &["0"][..]), ("POLICY", &["ACKWAIT", "1s"])] {
        client.raw("XGROUP").arg(subcommand).key("s").arg(GUARDED_GROUP).args(options).query::<()>().await?;
    }
    let writer = client.clone();
    let worker = client.worker("s", GUARDED_GROUP, "w").concurrency(4).run(move |delivery| {
        let result = writer.xadd(RESULTS).field("id", delivery.entry.id).call();
        async move {
            sleep(Duration::from_millis(5)).await;
            delivery.attach(result)
        }
    });
    worker.await
}

/// The program on the client's host.
async fn produce_and_work(env: Env, nodes: Vec<String>, done: Rc<Cell<bool>>) -> turmoil::Result {
    let options = Options::default().timeout(Duration::from_secs(30)).env(env);
    let client = Client::connect_with(nodes, options).await?;
    let handled = Arc::new(Mutex::new(BTreeSet::new()));
    let noted = handled.clone();
    let worker =
        client.worker("s", "g", "w").concurrency(4).lease(Duration::from_secs(3)).run(move |delivery| {
            let noted = noted.clone();
            async move {
                sleep(Duration::from_millis(5)).await;
                noted.lock().insert(delivery.entry.get_str("n").map(str::to_owned));
                Ok::<(), String>(())
            }
        });
    let worker = worker.await?;
    let guarded_worker = start_guarded_worker(&client).await?;
    let producer = client.producer("s").entries_max(20).open().await?;
    let mut sent = Vec::new();
    for n in 0..ENTRIES {
        sent.push(producer.send([("n", n.to_string())]).await?);
        sleep(Duration::from_millis(20)).await;
    }
    let mut ids = Vec::new();
    for appended in sent {
        ids.push(appended.await?);
    }
    while handled.lock().len() < ENTRIES {
        sleep(Duration::from_millis(50)).await;
    }
    worker.stop().await?;
    let entries = client.xrange("s", EntryId::MIN, EntryId::MAX).await?;
    let numbers: Vec<_> =
        entries.iter().map(|entry| entry.get_str("n").unwrap_or_default().to_owned()).collect();
    assert_eq!(numbers, (0..ENTRIES).map(|n| n.to_string()).collect::<Vec<_>>());
    assert_eq!(entries.iter().map(|entry| entry.id).collect::<Vec<_>>(), ids);
    assert_eq!(client.xpending("s", "g").await?.count, 0);
    while client.xlen(RESULTS).await? < ENTRIES as u64 {
        sleep(Duration::from_millis(50)).await;
    }
    guarded_worker.stop().await?;
    let results = client.xrange(RESULTS, EntryId::MIN, EntryId::MAX).await?;
    let mut finished: Vec<EntryId> =
        results.iter().map(|one| one.get_str("id").unwrap().parse().unwrap()).collect();
    finished.sort_unstable();
    assert_eq!(finished, ids);
    assert_eq!(client.xpending("s", GUARDED_GROUP).await?.count, 0);
    done.set(true);
    Ok(())
}

/// While the client works, the leader in turn loses its replies, is killed, and loses power.
fn run(seed: u64) -> Result<(), String> {
    let mut world = World::new(seed, Trace::new(false));
    let disk = SimDisk::new(world.derived_seed());
    let env = world.bare_env(disk);
    let config = ClusterConfig::new(3, 3);
    let mut cluster = Cluster::new(world, &config);
    let done = Rc::new(Cell::new(false));
    let nodes = (0..cluster.nodes()).map(|node| cluster.address(node)).collect();
    cluster.world.add_client(CLIENT, produce_and_work(env, nodes, done.clone()));
    let shard = u32::from(weir_client::key_slot("s")) * config.shards / u32::from(weir_client::SLOTS);
    let (mut next_fault, mut over, mut faults) = (Duration::from_secs(3), None, 0);
    while !done.get() {
        let now = cluster.world.now();
        if now > WITHIN {
            return Err(format!("not done within {WITHIN:?} and {faults} faults: {}", cluster.progress()));
        }
        match over {
            Some((node, cut, at)) if now >= at => {
                match cut {
                    Some(cut) => cluster.world.mend(cut),
                    None => cluster.world.start(node),
                }
                over = None;
                next_fault = now + Duration::from_millis(cluster.world.rng.random_range(200..1000));
            }
            None if now >= next_fault && faults < 5 => {
                if let Some(node) = cluster.leader_of(shard) {
                    let cut = match faults % 3 {
                        // The client's requests arrive, but the replies are lost.
                        0 => {
                            let name = cluster.world.nodes[node].name.clone();
                            let answers = BTreeSet::from([(name, CLIENT.to_owned())]);
                            Some(cluster.world.cut(answers, Loss::Lost))
                        }
                        1 => {
                            cluster.world.kill(node);
                            None
                        }
                        _ => {
                            cluster.world.power_off(node);
                            None
                        }
                    };
                    let lasts_ms = cluster.world.rng.random_range(300..3000);
                    over = Some((node, cut, now + Duration::from_millis(lasts_ms)));
                    faults += 1;
                }
            }
            _ => {}
        }
        let ends = cluster.step().map_err(|violation| violation.text)?;
        if let Some((node, end)) = ends.first() {
            return Err(format!("n{} ended by itself: {end}", node + 1));
        }
    }
    if faults == 0 { Err("nothing went wrong meanwhile".to_owned()) } else { Ok(()) }
}

/// A run is only reproducible alone in its process, so this test starts the test binary again for each seed.
#[test]
fn entries_are_appended_once_and_processed_despite_faults() {
    const NAME: &str = "runner::client_library::entries_are_appended_once_and_processed_despite_faults";
    const SEED_VARIABLE: &str = "WEIR_SIM_CLIENT_SEED";

    if let Ok(seed) = std::env::var(SEED_VARIABLE) {
        assert_eq!(run(seed.parse().unwrap()), Ok(()));
        return;
    }
    for seed in ["1", "2", "3"] {
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        let output = child.args(["--exact", NAME]).env(SEED_VARIABLE, seed).output().unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() && stdout.contains(" 1 passed"),
            "{SEED_VARIABLE}={seed}: {stdout}{stderr}"
        );
    }
}
