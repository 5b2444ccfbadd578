//! Append latency with a slow link between the nodes, for a client next to the leader.
//!
//! The nodes listen on 127.0.0.1 but know each other as 127.0.0.2, where relays delay their traffic. Clients connect
//! directly. All streams are on one shard, and the load is an open loop.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use tempfile::TempDir;
use tokio::{net::TcpListener, sync::oneshot, time::Instant};
use weir_harness::ports::free_ports;
use weir_harness::process::{Cluster, Host};
use weir_harness::proxy::{Action, serve};

use crate::benchmarks::floor;
use crate::compare::take_turns;
use crate::kind::Kind;
use crate::load::keys::{self, STREAMS};
use crate::load::open::{self, Schedule};
use crate::load::target::Target;
use crate::plan::Plan;
use crate::report::Report;
use crate::report::verdict::{Bound, Verdict};
use crate::servers::{fleet::Fleet, weir};

const ROUND_TRIP: Duration = Duration::from_millis(80);
/// Appends per second.
const RATE: u32 = 100;
const RELAY_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
const RELAY_CHUNKS_MAX: usize = 4096;
/// Distance from a node's client port to its peer port.
const PEER_OFFSET: u16 = 10_000;
/// Duration of the measurements of the round trip and of a sync.
const PROBE: Duration = Duration::from_millis(500);

/// Compares the median latency with the measured round trip plus one measured sync.
pub(crate) async fn measure(plan: &Plan, fleet: &Fleet<'_>, report: &mut Report) -> Result<()> {
    let mut probe = None;
    let round_trip_ms = floor::round_trip_ms(PROBE, |echo| {
        Ok(probe.insert(Relay::start((RELAY_HOST, 0).into(), echo)?).address)
    })?;
    let sync_ms = floor::sync_ms(plan, weir::NODES.into(), PROBE)?;
    report.figure("slow link: round trip p50", round_trip_ms, "ms", "64 B through a relay");
    report.figure("slow link: fdatasync p50", sync_ms, "ms", "3 writers at once");

    let kinds = fleet.lineup(&[], report);
    let clusters = try_join_all(kinds.iter().map(|kind| DelayedCluster::start(*kind, plan))).await?;
    let work = format!("XADD, {} ms between nodes", ROUND_TRIP.as_millis());
    let (load, keys) = (format!("{RATE}/s"), keys::on_one_shard(STREAMS));
    let what = format!("{work}, {load}");
    let rounds = take_turns(&kinds, plan, &what, async |kind, _| {
        let delayed = clusters.iter().find(|delayed| delayed.kind == kind).context("not started")?;
        let target = Target::balanced(&delayed.seeds, delayed.leaders).await?;
        let schedule = Schedule::new(RATE, STREAMS, plan.round);
        let measured = open::run(&target, &keys, schedule, plan.round).await?.measured;
        let fastest = Duration::from_micros(measured.latency_us.min());
        ensure!(
            fastest >= ROUND_TRIP,
            "an append took {fastest:?}, so it was not replicated through the relays"
        );
        Ok(measured)
    })
    .await?;
    report.add_rows(&work, &load, &rounds);
    let ratios = rounds.of_weir(|measured| measured.quantile_ms(0.5) / (round_trip_ms + sync_ms));
    report.verdicts.push(Verdict::of_ratios(what, "round trip + sync", "p50", Bound::AtMost(1.2), ratios));
    Ok(())
}

struct DelayedCluster {
    kind: Kind,
    seeds: Vec<String>,
    leaders: usize,
    _nodes: Cluster,
    _relays: Vec<Relay>,
    _dir: TempDir,
}

impl DelayedCluster {
    async fn start(kind: Kind, plan: &Plan) -> Result<DelayedCluster> {
        let dir = tempfile::tempdir_in(&plan.dir)?;
        let mut options = weir::options(kind, plan, dir.path())?;
        options.arguments.extend(["--advertise", "127.0.0.1"].map(str::to_owned));
        let leaders = weir::leaders(&options.arguments);
        let first = free_ports(weir::NODES);
        let (mut seeds, mut relays) = (Vec::new(), Vec::new());
        for port in first..first + weir::NODES {
            // `--cluster` lists client ports, so those are relayed too.
            for port in [port, port + PEER_OFFSET] {
                let node = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
                relays.push(Relay::start((RELAY_HOST, port).into(), node)?);
            }
            seeds.push(format!("127.0.0.1:{port}"));
            options.hosts.push(Host {
                name: RELAY_HOST.to_string(),
                port,
                data: dir.path().join(port.to_string()),
                through: Vec::new(),
                variables: Vec::new(),
            });
        }
        let nodes = Cluster::start(options).await?;
        Ok(DelayedCluster { kind, seeds, leaders, _nodes: nodes, _relays: relays, _dir: dir })
    }
}

/// A delaying proxy on its own thread, so that it does not compete with the load generator. Stops when dropped.
struct Relay {
    address: SocketAddr,
    _stop: oneshot::Sender<()>,
}

impl Relay {
    fn start(from: SocketAddr, to: SocketAddr) -> Result<Relay> {
        let listener = std::net::TcpListener::bind(from)?;
        listener.set_nonblocking(true)?;
        let (address, (_stop, stopped)) = (listener.local_addr()?, oneshot::channel());
        let rules = || [|_| Action::DeliverAt(Instant::now() + ROUND_TRIP / 2); 2];
        let relay = async move {
            let listener = TcpListener::from_std(listener).expect("the runtime has an IO driver");
            tokio::select! {
                () = serve(&listener, to, RELAY_CHUNKS_MAX, rules) => {}
                _ = stopped => {}
            }
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        std::thread::spawn(move || runtime.block_on(relay));
        Ok(Relay { address, _stop })
    }
}
