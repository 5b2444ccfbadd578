//! Holds the bytes of proxied connections, separately in each direction, and releases them in parts.
//!
//! A partition loses bytes. A gate only makes them late, so a node can get old replies while it hears no news.
//! [`crate::proxy::serve_gated`] passes its connections through gates.

use rand::{Rng, rngs::StdRng};
use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The longest gap between two parts of a random release.
const GAP_MS_MAX: u64 = 15;

/// One direction of a connection between two nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Direction {
    /// The sender.
    pub from: usize,
    /// The receiver.
    pub to: usize,
    /// Whether the receiver opened the connection, so that this direction carries the replies to its requests.
    pub is_reply: bool,
}

/// The gates of all connections through a set of proxies. Clones share them.
#[derive(Clone, Default)]
pub struct Gates(Arc<Mutex<Registry>>);

#[derive(Default)]
struct Registry {
    gates: Vec<Weak<Gate>>,
    /// A new connection is held in the directions that one of these selects.
    holds: Vec<Box<dyn Fn(Direction) -> bool + Send>>,
}

impl fmt::Debug for Gates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Gates").field(&self.lock().live()).finish()
    }
}

impl Gates {
    /// Holds the selected directions of all connections, including later ones, until [`Gates::open`].
    pub fn hold(&self, select: impl Fn(Direction) -> bool + Send + 'static) {
        let mut registry = self.lock();
        registry.live().iter().filter(|gate| select(gate.direction)).for_each(|gate| gate.hold());
        registry.holds.push(Box::new(select));
    }

    /// Holds each direction of each open connection with this probability.
    pub fn hold_randomly(&self, probability: f64, rng: &mut StdRng) {
        self.lock().live().iter().filter(|_| rng.random_bool(probability)).for_each(|gate| gate.hold());
    }

    /// The bytes that are held in the selected directions at this moment.
    pub fn backlog(&self, select: impl Fn(Direction) -> bool) -> Backlog {
        let gates = self.lock().live().into_iter().filter(|gate| select(gate.direction));
        let held = gates.map(|gate| Held { bytes: gate.held_bytes(), gate });
        Backlog(held.filter(|held| held.bytes > 0).collect())
    }

    /// Releases everything, and holds nothing more.
    pub fn open(&self) {
        let mut registry = self.lock();
        registry.holds.clear();
        registry.live().iter().for_each(|gate| gate.open());
    }

    /// The gates of a new connection: for the client's bytes, and for the server's.
    pub(crate) fn connect(&self, client: usize, server: usize) -> [Arc<Gate>; 2] {
        let mut registry = self.lock();
        registry.gates.retain(|gate| gate.strong_count() > 0);
        [(client, server, false), (server, client, true)].map(|(from, to, is_reply)| {
            let direction = Direction { from, to, is_reply };
            let is_holding = registry.holds.iter().any(|select| select(direction));
            let state = watch::Sender::new(State { is_holding, ..State::default() });
            let gate = Arc::new(Gate { direction, state });
            registry.gates.push(Arc::downgrade(&gate));
            gate
        })
    }

    fn lock(&self) -> MutexGuard<'_, Registry> {
        self.0.lock().expect("no panic under this lock")
    }
}

impl Registry {
    fn live(&self) -> Vec<Arc<Gate>> {
        self.gates.iter().filter_map(Weak::upgrade).collect()
    }
}

/// The bytes that some gates held at one moment. Releasing them leaves later bytes held.
#[derive(Debug)]
pub struct Backlog(Vec<Held>);

#[derive(Debug)]
struct Held {
    gate: Arc<Gate>,
    bytes: usize,
}

impl Backlog {
    /// Releases all of it at once.
    pub fn release(self) {
        self.0.iter().for_each(|held| held.gate.release(held.bytes));
    }

    /// Releases one connection after the other, and waits for `gap` before each chunk that the proxy had read.
    pub async fn release_by_chunk(self, gap: Duration) {
        for mut held in self.0 {
            while held.bytes > 0 {
                sleep(gap).await;
                held.release(held.next_chunk());
            }
        }
    }

    /// Releases random parts of random connections, a few milliseconds apart. A part may end inside a message.
    /// What remains after `limit` stays held.
    pub async fn release_randomly(mut self, limit: Duration, rng: &mut StdRng) {
        let deadline = Instant::now() + limit;
        while !self.0.is_empty() && Instant::now() < deadline {
            let index = rng.random_range(0..self.0.len());
            let held = &mut self.0[index];
            let bytes = match rng.random_range(0..4) {
                0 => held.bytes,
                1 => rng.random_range(1..=held.bytes),
                _ => held.next_chunk(),
            };
            held.release(bytes);
            self.0.retain(|held| held.bytes > 0);
            sleep(Duration::from_millis(rng.random_range(0..=GAP_MS_MAX))).await;
        }
    }
}

impl Held {
    fn next_chunk(&self) -> usize {
        self.gate.state.borrow().held.front().map_or(self.bytes, |&chunk| chunk.min(self.bytes))
    }

    fn release(&mut self, bytes: usize) {
        self.gate.release(bytes);
        self.bytes -= bytes;
    }
}

/// Counts the bytes of one direction of one connection. The proxy keeps the bytes themselves.
#[derive(Debug)]
pub(crate) struct Gate {
    direction: Direction,
    state: watch::Sender<State>,
}

#[derive(Debug, Default)]
struct State {
    is_holding: bool,
    /// The lengths of the held chunks, oldest first.
    held: VecDeque<usize>,
    /// Bytes that may pass and that the proxy has not written yet.
    released: usize,
}

impl Gate {
    /// Notes a chunk that the proxy has read.
    pub(crate) fn arrive(&self, bytes: usize) {
        self.state.send_modify(|state| match state.is_holding {
            true => state.held.push_back(bytes),
            false => state.released += bytes,
        });
    }

    /// Waits until some bytes may pass, and returns how many, up to `bytes_max`.
    pub(crate) async fn pass(&self, bytes_max: usize) -> usize {
        self.wait_until(|state| state.released > 0).await;
        let bytes = self.state.borrow().released.min(bytes_max);
        self.state.send_modify(|state| state.released -= bytes);
        bytes
    }

    /// Waits until the end of the input may pass.
    pub(crate) async fn pass_end(&self) {
        self.wait_until(|state| !state.is_holding).await;
    }

    async fn wait_until(&self, condition: impl FnMut(&State) -> bool) {
        self.state.subscribe().wait_for(condition).await.expect("the gate owns the sender");
    }

    fn hold(&self) {
        self.state.send_modify(|state| state.is_holding = true);
    }

    fn held_bytes(&self) -> usize {
        self.state.borrow().held.iter().sum()
    }

    fn release(&self, mut bytes: usize) {
        self.state.send_modify(|state| {
            while bytes > 0
                && let Some(chunk) = state.held.pop_front()
            {
                let part = chunk.min(bytes);
                state.released += part;
                bytes -= part;
                if part < chunk {
                    state.held.push_front(chunk - part);
                }
            }
        });
    }

    fn open(&self) {
        self.state.send_modify(|state| {
            state.released += state.held.drain(..).sum::<usize>();
            state.is_holding = false;
        });
    }
}
