//! The clients of a run. Those of one zone share a host.
//!
//! [`producer`] appends at the specified rate, consumers of the client library process the entries, [`probes`] measure
//! gaps, WAIT and throughput, and [`read_back`] reads every stream at the end. All of them record in the [`ledger`].

pub(crate) mod ledger;
mod probes;
mod producer;
mod read_back;

use std::{
    cell::Cell,
    rc::Rc,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use tokio::{task::spawn_local, time::sleep};
use weir_client::{Options, Worker};
use weir_env::Env;
use weir_resp::ErrorKind;

use self::ledger::{Ledger, SetupError};
use super::spec::{Port, Spec};
use crate::{
    workload::{
        client::{Client, plain_address},
        keys_of_every_shard, words,
    },
    world::{disk::medium::lock, net::Grid},
};

/// How long a client retries a command.
const RETRY_MAX: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(10);
const GROUP: &str = "workers";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// The cluster bootstraps, and the throughput test runs.
    Setup,
    /// The gap probes connect.
    WarmUp,
    Load,
    /// The producers have stopped. The gap probes continue until every shard has recovered.
    Settle,
    ReadBack,
}

/// What all clients share.
#[derive(Clone)]
pub(crate) struct Clients {
    pub(crate) phase: Rc<Cell<Phase>>,
    /// Hosts whose clients are ready.
    pub(crate) ready: Rc<Cell<usize>>,
    /// Active writers of the throughput test.
    pub(crate) writers: Rc<Cell<usize>>,
    pub(crate) streams: Rc<Vec<String>>,
    /// The standby has become the primary.
    pub(crate) is_promoted: Rc<Cell<bool>>,
    ledger: Arc<Mutex<Ledger>>,
    /// The address of every node, including those that join later.
    nodes: Rc<Vec<String>>,
    grid: Grid,
    spec: Rc<Spec>,
    /// One key of each initial shard.
    shard_keys: Rc<Vec<String>>,
    seed: u64,
}

impl Clients {
    pub(crate) fn new(spec: &Spec, nodes: Vec<String>, grid: Grid, seed: u64) -> Self {
        Self {
            phase: Rc::new(Cell::new(Phase::Setup)),
            ready: Rc::default(),
            writers: Rc::default(),
            streams: Rc::new(stream_keys(spec)),
            is_promoted: Rc::default(),
            ledger: Arc::default(),
            nodes: Rc::new(nodes),
            grid,
            spec: Rc::new(spec.clone()),
            shard_keys: Rc::new(keys_of_every_shard("w", spec.shards, 1)),
            seed,
        }
    }

    pub(crate) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        lock(&self.ledger)
    }

    /// Runs the clients of the `host`th client zone.
    pub(crate) async fn run(self, env: Env, host: usize) -> turmoil::Result {
        match self.start(env, host).await {
            Ok(_workers) => {
                self.ready.set(self.ready.get() + 1);
                std::future::pending().await
            }
            Err(error) => {
                self.ledger().setup_error = Some(error);
                Ok(())
            }
        }
    }

    async fn start(&self, env: Env, host: usize) -> Result<Vec<Worker>, SetupError> {
        let mut first = self.patient_client(host as u64);
        for key in self.shard_keys.iter() {
            // Waits until the cluster has formed.
            first.insist(key, &words(&["XLEN", key])).await?;
        }
        drop(first);
        let options = Options::default().env(env).timeout(RETRY_MAX).attempt_timeout(Duration::from_secs(1));
        let mut seeds =
            [&self.nodes[..self.spec.initial_nodes], &self.nodes[self.spec.standby_nodes()]].concat();
        if self.spec.port == Port::Plain {
            seeds = seeds.iter().map(|seed| plain_address(seed)).collect();
        }
        let library = weir_client::Client::connect_with(seeds, options).await?;
        let mut workers = Vec::new();
        for number in self.on_host(host, self.spec.consumers) {
            for stream in self.streams_of(number, self.spec.consumers) {
                workers.push(self.consumer(&library, stream, number).await?);
            }
        }
        for number in self.on_host(host, self.spec.producers) {
            let sinks = self.open_producer(&library, number).await?;
            spawn_local(self.clone().produce(sinks, number));
        }
        self.spawn_probes(host);
        Ok(workers)
    }

    /// Which of `count` clients run on `host`.
    fn on_host(&self, host: usize, count: usize) -> impl Iterator<Item = usize> + use<> {
        (host..count).step_by(self.spec.client_zones.len())
    }

    /// The streams of the `number`th of `count` clients. Every stream has a client, and every client a stream.
    fn streams_of(&self, number: usize, count: usize) -> Vec<usize> {
        let streams = self.streams.len();
        if streams <= count { vec![number % streams] } else { (number..streams).step_by(count).collect() }
    }

    /// A RESP client of the load. `id` varies its random choices.
    fn client(&self, id: u64) -> Client {
        let mut client = self.client_of(&self.nodes, id);
        if self.spec.port == Port::Plain {
            client.set_plain();
        }
        client
    }

    fn client_of(&self, nodes: &[String], id: u64) -> Client {
        let seed = self.seed ^ id.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut client = Client::new(nodes.to_vec(), self.grid.clone(), seed);
        client.patience = self.spec.reply_timeout;
        client.never_stray();
        client.avoid_silent_nodes();
        client
    }

    /// A client that is not part of the load, so that a short `answer-ms` must not stop it.
    pub(crate) fn patient_client(&self, id: u64) -> Client {
        let (first, second) = self.nodes.split_at(self.spec.standby_nodes().start);
        self.patient(self.client_of(if self.is_promoted.get() { second } else { first }, id))
    }

    pub(crate) fn standby_client(&self) -> Client {
        self.patient(self.client_of(&self.nodes[self.spec.standby_nodes()], 0))
    }

    fn patient(&self, mut client: Client) -> Client {
        let slowest_ms = self.spec.links.rtt_ms_max() + self.spec.sync.at(1.0);
        client.patience = Duration::from_secs(2) + Duration::from_secs_f64(4.0 * slowest_ms / 1000.0);
        client
    }

    async fn reach(&self, phase: Phase) {
        while self.phase.get() < phase {
            sleep(Duration::from_millis(1)).await;
        }
    }

    async fn consumer(
        &self,
        library: &weir_client::Client,
        stream: usize,
        number: usize,
    ) -> Result<Worker, weir_client::Error> {
        let (ledger, work) = (self.ledger.clone(), self.spec.work);
        let worker =
            library.worker(&self.streams[stream], GROUP, format!("c{number}")).lease(self.spec.lease);
        worker
            .run(move |delivery| {
                let ledger = ledger.clone();
                async move {
                    let append = delivery.entry.get_str("n").and_then(|n| n.parse().ok());
                    let append: usize = append.ok_or("the entry has no number")?;
                    *lock(&ledger).deliveries.entry((append, delivery.entry.id)).or_default() += 1;
                    sleep(work).await;
                    lock(&ledger).handled.insert(append);
                    Ok::<(), &str>(())
                }
            })
            .await
    }
}

/// Stream keys that are spread evenly over the initial shards.
fn stream_keys(spec: &Spec) -> Vec<String> {
    let shards = spec.shards as usize;
    let mut keys = keys_of_every_shard("s", spec.shards, spec.streams.div_ceil(shards));
    keys.sort_by_key(|key| weir_client::key_slot(key));
    let per_shard = keys.len() / shards;
    (0..spec.streams).map(|stream| keys[stream % shards * per_shard + stream / shards].clone()).collect()
}

/// Whether a client tries another node after this error, which for `READONLY` may be in the other cluster.
fn is_passing(error: &str) -> bool {
    weir_checker::reply::is_passing(error) || ErrorKind::of(error) == ErrorKind::ReadOnly
}

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}
