//! Proxies between nodes that delay, hold and break connections. A stall stands in for a lost packet.

use super::network::{PORT, pair};
use anyhow::{Context, Result};
use rand::{Rng, SeedableRng, rngs::StdRng};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{net::IpAddr, ops::Range};
use tokio::{net::TcpListener, sync::watch, time::Instant};
use weir_harness::gate::Gates;
use weir_harness::proxy::{Action, serve_gated};

const PEER_PORT: u16 = PORT + 10_000;
/// Chunks in flight per connection and direction.
const CHUNKS_MAX: usize = 1024;

/// The faults that the proxies inject.
#[derive(Debug, Clone)]
pub struct Weather {
    /// The delay of each chunk.
    pub late_ms: Range<u64>,
    /// The probability that a chunk stalls.
    pub stalls: f64,
    /// Milliseconds that a stall takes.
    pub stall_ms: Range<u64>,
    /// The probability that a chunk breaks its connection.
    pub breaks: f64,
}

impl Weather {
    /// No fault.
    pub const CALM: Weather = Weather { late_ms: 0..1, stalls: 0.0, stall_ms: 0..1, breaks: 0.0 };
}

#[derive(Debug)]
struct Shared {
    gates: Gates,
    weather: Mutex<Weather>,
    /// Changes to close every connection.
    epoch: watch::Sender<u64>,
}

/// The proxies of all pairs of nodes.
#[derive(Debug)]
pub struct Proxies(Arc<Shared>);

impl Proxies {
    /// Listens at the address of every pair.
    ///
    /// # Errors
    /// An address cannot be bound.
    pub async fn start(nodes: usize, seed: u64) -> Result<Proxies> {
        let shared = Arc::new(Shared {
            gates: Gates::default(),
            weather: Mutex::new(Weather::CALM),
            epoch: watch::channel(0).0,
        });
        for from in 0..nodes {
            for to in (0..nodes).filter(|&to| to != from) {
                let at = pair(from, to);
                let listener =
                    TcpListener::bind((at.as_str(), PEER_PORT)).await.with_context(|| at.clone())?;
                let rng = StdRng::seed_from_u64(seed ^ ((from as u64) << 8 | to as u64));
                let server = super::network::address(to).parse()?;
                tokio::spawn(accept(listener, server, (from, to), shared.clone(), rng));
            }
        }
        Ok(Proxies(shared))
    }

    /// Changes the faults of all connections.
    pub fn set(&self, weather: Weather) {
        *self.0.weather.lock().expect("weather") = weather;
    }

    /// The gates of all connections.
    pub fn gates(&self) -> &Gates {
        &self.0.gates
    }

    /// Breaks every connection, and holds no later one.
    pub fn break_all(&self) {
        self.0.gates.open();
        self.0.epoch.send_modify(|epoch| *epoch += 1);
    }
}

async fn accept(
    listener: TcpListener,
    to: IpAddr,
    nodes: (usize, usize),
    shared: Arc<Shared>,
    mut rng: StdRng,
) {
    let mut epoch = shared.epoch.subscribe();
    let mut rules = || [(); 2].map(|()| rule(shared.clone(), StdRng::seed_from_u64(rng.random())));
    loop {
        tokio::select! {
            () = serve_gated(&listener, (to, PEER_PORT).into(), CHUNKS_MAX, &shared.gates, nodes, &mut rules) => return,
            _ = epoch.changed() => {}
        }
    }
}

fn rule(shared: Arc<Shared>, mut rng: StdRng) -> impl FnMut(usize) -> Action {
    move |bytes| {
        let weather = shared.weather.lock().expect("weather").clone();
        if bytes == 0 || rng.random_bool(weather.breaks) {
            return Action::Close;
        }
        let mut late = rng.random_range(weather.late_ms);
        if rng.random_bool(weather.stalls) {
            late += rng.random_range(weather.stall_ms);
        }
        Action::DeliverAt(Instant::now() + Duration::from_millis(late))
    }
}
