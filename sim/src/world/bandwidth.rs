//! Limited bandwidth between nodes. The connections of a directed link take turns, one chunk at a time.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::time::{Sleep, sleep};

use crate::world::{TICK, disk::medium::lock};

/// Most bytes that a connection sends in one turn.
const CHUNK_BYTES: usize = 16 << 10;

/// The limited links of a world, by source and destination.
#[derive(Clone, Default)]
pub(crate) struct Bandwidth(Arc<Mutex<BTreeMap<(IpAddr, IpAddr), SharedLink>>>);

type SharedLink = Arc<Mutex<Link>>;

impl Bandwidth {
    /// Limits the connections that are opened from now on.
    pub(crate) fn limit(&self, from: IpAddr, to: IpAddr, bytes_per_s: u64) {
        let link = Link { bytes_per_s, busy_until: Duration::ZERO };
        lock(&self.0).insert((from, to), Arc::new(Mutex::new(link)));
    }

    /// A throttle for one connection, if its link is limited.
    pub(crate) fn throttle(&self, from: IpAddr, to: IpAddr) -> Option<Throttle> {
        Some(Throttle { link: lock(&self.0).get(&(from, to))?.clone(), turn: None })
    }
}

struct Link {
    bytes_per_s: u64,
    busy_until: Duration,
}

impl Link {
    /// Queues `bytes` and returns the time until the last of them is sent.
    fn reserve(&mut self, now: Duration, bytes: usize) -> Duration {
        let takes = Duration::from_nanos(bytes as u64 * 1_000_000_000 / self.bytes_per_s);
        self.busy_until = self.busy_until.max(now) + takes;
        self.busy_until - now
    }
}

/// Paces the writes of one connection.
pub(crate) struct Throttle {
    link: SharedLink,
    /// Bytes reserved on the link, and the wait for them.
    turn: Option<(usize, Pin<Box<Sleep>>)>,
}

impl Throttle {
    /// Waits for the connection's turn and returns how many of `wanted` bytes it may write.
    pub(crate) fn poll_turn(&mut self, cx: &mut Context<'_>, now: Duration, wanted: usize) -> Poll<usize> {
        let (bytes, timer) = match &mut self.turn {
            Some(turn) => turn,
            None => {
                let bytes = wanted.min(CHUNK_BYTES);
                // Timers round up to a tick; waking a tick early keeps the link busy.
                let wait = lock(&self.link).reserve(now, bytes).saturating_sub(TICK);
                if wait.is_zero() {
                    return Poll::Ready(bytes);
                }
                self.turn.insert((bytes, Box::pin(sleep(wait))))
            }
        };
        ready!(timer.as_mut().poll(cx));
        let bytes = wanted.min(*bytes);
        self.turn = None;
        Poll::Ready(bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, rc::Rc};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::world::{World, conditions::Conditions, trace::Trace};

    #[test]
    fn two_connections_share_the_bandwidth_of_their_link() {
        let mut world = World::new(1, Trace::default());
        let received = Rc::new(Cell::new(0));
        let count = received.clone();
        world.add_node("n1", move |env| {
            let count = count.clone();
            async move {
                let listener = env.net.bind("0.0.0.0:1".parse().unwrap()).await.unwrap();
                let receive = async || {
                    let (mut stream, _) = listener.accept().await.unwrap();
                    let bytes = stream.read_to_end(&mut Vec::new()).await.unwrap();
                    count.set(count.get() + bytes);
                };
                tokio::join!(receive(), receive());
                std::io::Result::Ok(())
            }
        });
        world.add_node("n2", |env| async move {
            let send = async || {
                env.net.connect("n1:1").await.unwrap().write_all(&vec![0; 500_000]).await.unwrap();
            };
            tokio::join!(send(), send());
            std::future::pending::<std::io::Result<()>>().await
        });
        let link_bytes_per_s = Some(1_000_000);
        world.impose(&Conditions {
            link_bytes_per_s,
            round_trip_ms: 200,
            lookup_ms: 600,
            ..Conditions::default()
        });
        while received.get() < 1_000_000 && world.now() < Duration::from_secs(5) {
            world.step().unwrap();
        }
        // The total of the DNS lookup, the handshake, one second of data, and the latency of its last bytes.
        assert!((1890..1950).contains(&world.now().as_millis()), "{:?}", world.now());
    }
}
