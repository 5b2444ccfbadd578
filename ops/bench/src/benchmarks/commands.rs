//! Everyday commands as `redis-benchmark` measures them: three processes of Weir beside redis-server, which take turns at
//! every test.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use weir_harness::connection::Connection;
use weir_harness::ports::PLAIN_OFFSET;
use weir_resp::Value;

use crate::kind::Kind;
use crate::load::{Load, target::Target};
use crate::plan::Plan;
use crate::report::{Report, Table, median};
use crate::servers::{Server, peers::Programs, redis::redis_benchmark, weir};

/// Tests of `redis-benchmark` in an order in which each finds what it needs.
const TESTS: [&str; 13] = [
    "set", "get", "incr", "lpush", "rpush", "lpop", "rpop", "sadd", "hset", "spop", "zadd", "zpopmin", "mset",
];
const LOADS: [Load; 2] = [Load { connections: 50, pipeline: 1 }, Load { connections: 50, pipeline: 16 }];

/// Weir's commands a second over those of each peer.
pub(crate) async fn measure(plan: &Plan, programs: &Programs, report: &mut Report) -> Result<()> {
    let peers = [Kind::RedisMemory, Kind::RedisAlways].into_iter();
    let peers = peers.filter(|kind| plan.against.is_empty() || plan.against.contains(kind));
    let mut servers = Vec::new();
    // With --cluster, redis-benchmark measures time in steps of 250 ms, which is too coarse for these short tests.
    for kind in [weir::one_shard_by_default(plan)].into_iter().chain(peers) {
        servers.push(Server::start(kind, plan, programs).await?);
    }
    let mut columns = Vec::new();
    let mut rows = TESTS.map(|test| (test.to_uppercase(), Vec::new()));
    for load in LOADS.into_iter().filter(|load| plan.loads.contains(load)) {
        let mut rates = vec![vec![Vec::new(); servers.len()]; TESTS.len()];
        for round in 0..plan.rounds {
            eprintln!("  redis-benchmark, {}, round {} of {}", load.name(), round + 1, plan.rounds);
            for (test, rates) in TESTS.iter().zip(&mut rates) {
                // Rotate the order of the servers, so that none is first in every round.
                for turn in 0..servers.len() {
                    let at = (turn + round) % servers.len();
                    rates[at].push(per_second(&servers[at], test, load, plan).await?);
                }
            }
            for server in &servers {
                flush(&server.target().await?).await?;
            }
        }
        for (at, server) in servers.iter().enumerate().skip(1) {
            columns.push(format!("{}{}", server.kind.name(), if load.pipeline > 1 { ", -P 16" } else { "" }));
            for ((_, ratios), rates) in rows.iter_mut().zip(&rates) {
                ratios
                    .push(median(rates[0].iter().zip(&rates[at]).map(|(weir, peer)| weir / peer).collect()));
            }
        }
    }
    let title = "weir over peer, redis-benchmark -c 50".to_owned();
    report.tables.push(Table { title, columns, rows: rows.into() });
    Ok(())
}

async fn per_second(server: &Server, test: &str, load: Load, plan: &Plan) -> Result<f64> {
    let requests = load.pipeline * if plan.rounds == 1 { 1_000 } else { 20_000 };
    let count = match test {
        // Names are drawn, so that some come twice: there are fewer to take away than were added.
        "lpop" | "rpop" | "spop" | "zpopmin" => requests / 2,
        // Ten keys each.
        "mset" => requests / 10,
        _ => requests,
    };
    let address = server.target().await?.address_of("rb");
    let mut port: u16 = address.rsplit(':').next().context("a port")?.parse()?;
    if server.kind.is_weir() && !server.is_sharded() {
        // Without --cluster the keys of MSET have no hash tag, which only the leader's plain port accepts.
        port += PLAIN_OFFSET;
    }
    let what = ["-r", &requests.to_string(), "-t", test];
    let (rate, _) = redis_benchmark(&port.to_string(), server.is_sharded(), load, count, &what)?;
    ensure!(rate > 0.0, "{test} on {}: redis-benchmark measured nothing", server.kind.name());
    Ok(rate)
}

/// Removes all keys; each leader of a cluster has its own.
async fn flush(target: &Target) -> Result<()> {
    let leaders: BTreeSet<String> = match target {
        Target::Cluster(rows) => rows.iter().map(|(_, _, leader)| leader.clone()).collect(),
        _ => BTreeSet::from([target.address_of("rb")]),
    };
    for address in leaders {
        let mut connection = Connection::open(&address, Duration::from_secs(5)).await?;
        let answer = connection.call(&["FLUSHALL"], Duration::from_secs(20)).await?;
        ensure!(!matches!(answer, Value::Error(_)), "FLUSHALL at {address}: {answer:?}");
    }
    Ok(())
}
