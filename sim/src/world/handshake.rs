//! The time that the reply to a TCP SYN takes.
//!
//! A connect in turmoil returns as soon as the SYN arrives, half a round trip early. Adding the way back requires the
//! caller's host, which turmoil does not reveal. Each host has its own runtime, so the runtime identifies it.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::runtime::{Handle, Id};

use crate::world::disk::medium::lock;

/// The one-way delays of the links that have their own times. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Handshakes(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    hosts: HashMap<Id, String>,
    one_way: BTreeMap<String, BTreeMap<String, Duration>>,
}

impl Handshakes {
    /// Records that the current runtime belongs to `host`.
    pub(super) fn enter(&self, host: &str) {
        let hosts = &mut lock(&self.0).hosts;
        hosts.retain(|_, known| known != host);
        hosts.insert(Handle::current().id(), host.to_owned());
    }

    pub(super) fn set_one_way(&self, a: &str, b: &str, delay: Duration) {
        let one_way = &mut lock(&self.0).one_way;
        for (from, to) in [(a, b), (b, a)] {
            one_way.entry(from.to_owned()).or_default().insert(to.to_owned(), delay);
        }
    }

    /// The delay between the current host and `host`, if that link has its own time.
    pub(super) fn one_way_to(&self, host: &str) -> Option<Duration> {
        let inner = lock(&self.0);
        let caller = inner.hosts.get(&Handle::current().id())?;
        inner.one_way.get(caller)?.get(host).copied()
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, rc::Rc};

    use tokio::time::Instant;

    use crate::world::{LinkTime, World, net::dial, trace::Trace};

    #[test]
    fn accepted_and_refused_connects_take_one_round_trip() {
        for killed in [false, true] {
            let mut world = World::new(1, Trace::default());
            let node = world.add_node("n1", |env| async move {
                let listener = env.net.bind("0.0.0.0:1".parse().unwrap()).await.unwrap();
                let _connection = listener.accept().await.unwrap();
                std::future::pending::<std::io::Result<()>>().await
            });
            let outcome = Rc::new(Cell::new(None));
            let (slot, grid) = (outcome.clone(), world.grid.clone());
            world.add_client("c1", async move {
                let began = Instant::now();
                let refused = dial(&grid, "n1:1").await.is_err();
                slot.set(Some((refused, began.elapsed().as_millis())));
                Ok(())
            });
            world.set_link_times(vec![LinkTime { a: "n1".into(), b: "c1".into(), ms: 40.0, jitter_ms: 0.0 }]);
            if killed {
                world.kill(node);
            }
            for _ in 0..200 {
                world.step().unwrap();
            }
            let (refused, ms) = outcome.get().unwrap();
            assert_eq!(refused, killed);
            assert!((79..=82).contains(&ms), "{ms} ms");
        }
    }
}
