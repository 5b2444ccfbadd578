//! The state that all calls share: the connections and the slot map, which a background task refreshes.

use crate::command::{Cmd, Unit};
use crate::connection::{Connection, OpenError};
use crate::contacts::Contacts;
use crate::error::Error;
use crate::keyless;
use crate::nodes::Nodes;
use crate::options::Options;
use crate::topology::{Topology, is_client_port, is_read_only_map, is_standalone, is_standby};
use crate::writes::{METADATA, Writes};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::{Mutex, RwLock};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use weir_env::Env;
use weir_env::time::{Instant, sleep, timeout, timeout_at};
use weir_resp::Value;

/// How long to wait for one node's slot map before also asking the next node.
const NEXT_NODE_AFTER: Duration = Duration::from_millis(250);
/// The minimum interval between slot map refreshes.
const MAP_PAUSE: Duration = Duration::from_millis(100);
/// How often to check for new nodes. An idle client must learn of them before the nodes that it knows are removed.
const DISCOVER_EVERY: Duration = Duration::from_secs(1);

/// How long to wait for the map of a primary once that of a standby has arrived.
const PRIMARY_WAIT: Duration = Duration::from_secs(1);

/// The addresses that gave no slot map, with the reasons.
type Failures = Vec<(Arc<str>, OpenError)>;

struct Fetched {
    map: Topology,
    /// Those before the map arrived.
    failures: Failures,
    /// Whether a read-only cluster replied first.
    met_standby: bool,
}

pub(crate) struct Router {
    pub(crate) options: Options,
    pub(crate) nodes: Nodes,
    pub(crate) topology: RwLock<Topology>,
    /// Whether the server has accepted `MULTI` from this user.
    pub(crate) multi_allowed: AtomicBool,
    pub(crate) writes: Arc<Writes>,
    seeds: Vec<Arc<str>>,
    contacts: Mutex<Contacts>,
    map_wanted: Arc<Notify>,
}

impl Router {
    /// Fetches the slot map and starts the task that refreshes it.
    pub(crate) async fn connect(seeds: Vec<Arc<str>>, options: Options) -> Result<Arc<Router>, Error> {
        if seeds.is_empty() {
            return Err(Error::Unreachable { tried: Vec::new() });
        }
        let inner = Arc::new(Router {
            nodes: Nodes::new(options.clone())?,
            topology: RwLock::new(Topology::empty()),
            multi_allowed: AtomicBool::new(false),
            writes: Arc::default(),
            contacts: Mutex::new(Contacts::new(&seeds)),
            seeds,
            map_wanted: Arc::default(),
            options,
        });
        inner.first_map().await?;
        inner.start_refreshing();
        Ok(inner)
    }

    /// Returns a copy without connections, for another runtime. Call [`Router::start_refreshing`] there.
    pub(crate) fn fork(&self) -> Arc<Router> {
        let topology = self.topology.read().clone();
        let contacts = self.contacts.lock().clone();
        Arc::new(Router {
            options: self.options.clone(),
            nodes: self.nodes.fork(),
            topology: RwLock::new(topology),
            multi_allowed: AtomicBool::new(self.multi_allowed.load(Ordering::Relaxed)),
            writes: self.writes.clone(),
            seeds: self.seeds.clone(),
            contacts: Mutex::new(contacts),
            map_wanted: Arc::default(),
        })
    }

    /// Starts the task that refreshes the slot map, on the current runtime.
    pub(crate) fn start_refreshing(self: &Arc<Self>) {
        let (client, spawn) = (Arc::downgrade(self), &self.options.env.spawn);
        if self.options.discovers() {
            let keeper = keep_map(client, self.map_wanted.clone(), self.options.refresh_every);
            spawn.spawn("weir-client map", Box::pin(keeper));
        } else if self.seeds.len() > 1 {
            spawn.spawn("weir-client map", Box::pin(async move { keep_discovering(&client).await }));
        }
    }

    /// Returns the slot that routes a unit. All calls to a database that is not sharded share one route.
    pub(crate) fn slot_of(&self, unit: &Unit) -> Result<Option<u16>, Error> {
        if self.options.is_sharded() { unit.slot() } else { Ok(Some(0)) }
    }

    /// The slots to which a unit without keys may write.
    pub(crate) fn guess_written_slots(&self, unit: &Unit) -> Vec<u16> {
        let mut slots = keyless::written_slots(&unit.frame);
        if !self.options.is_sharded() {
            slots.iter_mut().filter(|slot| **slot != METADATA).for_each(|slot| *slot = 0);
            slots.dedup();
        }
        slots
    }

    /// Picks the slot's leader if it is known, otherwise a random node. Skips `avoid` if possible.
    pub(crate) fn choose(&self, slot: Option<u16>, avoid: Option<&Arc<str>>) -> Arc<str> {
        let topology = self.topology.read();
        if let Some(owner) = slot.and_then(|slot| topology.owner(slot))
            && Some(&owner) != avoid
        {
            return owner;
        }
        let known: Vec<&Arc<str>> = if topology.nodes().is_empty() { &self.seeds } else { topology.nodes() }
            .iter()
            .filter(|addr| Some(*addr) != avoid)
            .collect();
        match known.as_slice() {
            [] => avoid.unwrap_or(&self.seeds[0]).clone(),
            known => known[self.below(known.len())].clone(),
        }
    }

    /// Records a node that served a slot as its leader, since the slot map may be stale.
    pub(crate) fn served(&self, slot: u16, addr: &Arc<str>) {
        let owner = self.topology.read().owner(slot);
        if owner.as_ref() != Some(addr) {
            self.topology.write().moved(slot, addr);
        }
    }

    /// Whether calls must avoid a connection, because it leads from the primary to a standby, whose reads are stale.
    pub(crate) fn must_avoid(&self, connection: &Connection) -> bool {
        connection.was_standby() && self.seeds.len() > 1 && !self.topology.read().is_read_only
    }

    fn below(&self, end: usize) -> usize {
        usize::try_from(self.options.env.rng.u64() % (end.max(1) as u64)).unwrap_or(0)
    }

    /// Returns the delay after the given number of failed attempts.
    pub(crate) fn backoff(&self, attempts: u32) -> Duration {
        jittered(&self.options.env, self.options.backoff_min, self.options.backoff_max, attempts)
    }

    /// Requests a background refresh of the slot map.
    pub(crate) fn ask_for_map(&self) {
        self.map_wanted.notify_one();
    }

    /// Fetches the initial slot map, retrying until the deadline.
    async fn first_map(self: &Arc<Self>) -> Result<(), Error> {
        let deadline = Instant::now() + self.options.timeout;
        let mut tried = Vec::new();
        let mut round = 0;
        loop {
            match timeout_at(deadline, self.refresh()).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(failures)) => {
                    let hopeless = failures.iter().all(|(_, error)| matches!(error, OpenError::Never(_)));
                    if hopeless && let Some((_, OpenError::Never(error))) = failures.first() {
                        return Err(error.clone());
                    }
                    let text = |error: OpenError| match error {
                        OpenError::Later(why) => why,
                        OpenError::Never(error) => error.to_string(),
                    };
                    tried = failures.into_iter().map(|(addr, e)| (addr.to_string(), text(e))).collect();
                }
                Err(_) if tried.is_empty() => {
                    tried = self
                        .seeds
                        .iter()
                        .map(|a| (a.to_string(), "timed out waiting for a reply".into()))
                        .collect();
                }
                Err(_) => {}
            }
            round += 1;
            let pause = self.backoff(round);
            if Instant::now() + pause >= deadline {
                return Err(Error::Unreachable { tried });
            }
            sleep(pause).await;
        }
    }

    async fn refresh(&self) -> Result<(), Failures> {
        let map = self.fetch_map().await?.map;
        self.contacts.lock().update(&map);
        self.use_map(map);
        Ok(())
    }

    /// Refreshes the slot map only if a node has appeared or failed, or after a switchover. Otherwise the reply, which
    /// may come from an isolated node, must not replace routes that work.
    async fn discover(&self) -> Result<(), Failures> {
        if self.topology.read().ids().is_empty() {
            return self.leave_standby().await;
        }
        let Fetched { map, failures, met_standby } = self.fetch_map().await?;
        let appeared = self.contacts.lock().update(&map);
        let switched = {
            let current = self.topology.read();
            current.is_read_only != map.is_read_only || met_standby && current.is_of_other_cluster(&map)
        };
        if appeared
            || switched
            || failures.iter().any(|(addr, _)| self.topology.read().nodes().contains(addr))
        {
            self.use_map(map);
        }
        Ok(())
    }

    /// Without a slot map, changes servers only if the current one is a standby.
    async fn leave_standby(&self) -> Result<(), Failures> {
        if self.seeds.len() > 1 {
            let current = self.ask_map(self.choose(Some(0), None)).await.map_err(|failure| vec![failure])?;
            match current.is_read_only {
                true => self.use_map(self.fetch_map().await?.map),
                false => self.topology.write().is_read_only = false,
            }
        }
        Ok(())
    }

    fn use_map(&self, map: Topology) {
        self.options.observer.map_refreshed(map.nodes().len());
        *self.topology.write() = map;
    }

    /// Returns the recently known nodes in random order, followed by the other seeds.
    fn candidates(&self) -> Vec<Arc<str>> {
        if !self.options.discovers() {
            return self.seeds.clone();
        }
        let mut addrs = self.topology.read().nodes().to_vec();
        addrs.extend(self.contacts.lock().addrs().cloned());
        addrs.sort();
        addrs.dedup();
        for i in (1..addrs.len()).rev() {
            addrs.swap(i, self.below(i + 1));
        }
        for seed in &self.seeds {
            if !addrs.contains(seed) {
                addrs.push(seed.clone());
            }
        }
        addrs
    }

    /// Asks the candidates with staggered starts. Returns the first slot map. A map
    /// that seems to be another cluster's is the last resort, unless this cluster is read-only and the other is a seed.
    /// The client never leaves a cluster for a standby, whose reads would be stale.
    async fn fetch_map(&self) -> Result<Fetched, Failures> {
        let addrs = self.candidates();
        self.nodes.retain(&addrs);
        let mut addrs = addrs.into_iter();
        let mut asked = FuturesUnordered::new();
        let (mut failures, mut foreign, mut read_only) = (Vec::new(), None, None::<(Topology, Instant)>);
        loop {
            if read_only.is_some()
                && let Some((_, map)) = foreign.take_if(|(addr, _)| self.seeds.contains(addr))
            {
                return Ok(Fetched { map, failures, met_standby: true });
            } else if let Some(addr) = addrs.next() {
                asked.push(async move { self.ask_map(addr.clone()).await.map(|map| (addr, map)) });
            } else if asked.is_empty()
                || read_only.as_ref().is_some_and(|(_, at)| at.elapsed() > PRIMARY_WAIT)
            {
                let met_standby = read_only.is_some();
                let last_resort = read_only.map(|(map, _)| map).or_else(|| foreign.map(|(_, map)| map));
                let Some(map) = last_resort else { return Err(failures) };
                return Ok(Fetched { map, failures, met_standby });
            }
            match timeout(NEXT_NODE_AFTER, asked.next()).await {
                Ok(Some(Ok((_, map)))) if map.is_read_only => {
                    let current = self.topology.read();
                    let is_other = current.is_of_other_cluster(&map) || current.is_of_other_server(&map);
                    if current.is_read_only || !is_other {
                        read_only.get_or_insert_with(|| (map, Instant::now()));
                    }
                }
                Ok(Some(Ok((addr, map)))) if self.contacts.lock().is_foreign(&addr, &map) => {
                    foreign = Some((addr, map))
                }
                Ok(Some(Ok((_, map)))) => {
                    return Ok(Fetched { map, failures, met_standby: read_only.is_some() });
                }
                Ok(Some(Err(failure))) => failures.push(failure),
                Ok(None) | Err(_) => {}
            }
        }
    }

    async fn ask_map(&self, addr: Arc<str>) -> Result<Topology, (Arc<str>, OpenError)> {
        let asked = async {
            let connection = self.nodes.shared(&addr).await?;
            if !self.options.discovers() {
                return Ok(self.standalone(&connection).await?.with_nodes(&self.seeds));
            }
            match self.ask(&connection, "CLUSTER SLOTS").await? {
                Some(reply) if is_standalone(&reply) => self.standalone(&connection).await,
                Some(Value::Error(text)) => {
                    Err(OpenError::Later(String::from_utf8_lossy(&text).into_owned()))
                }
                Some(value) => match Topology::parse(&value, &addr) {
                    Some(map) if map.serves_nothing() => {
                        Err(OpenError::Later("node reports no leader for any slot".into()))
                    }
                    Some(map) => Ok(map),
                    None => Err(OpenError::Never(Error::unexpected("CLUSTER SLOTS", &value))),
                },
                None => Err(OpenError::Later("no reply".into())),
            }
        };
        asked.await.map_err(|error| (addr, error))
    }

    /// The map of a server that has none. Its role matters only if there is another seed to turn to.
    async fn standalone(&self, connection: &Connection) -> Result<Topology, OpenError> {
        let mut map = Topology::single(connection.addr());
        if self.seeds.len() > 1 {
            let hello = self.ask(connection, "HELLO").await?.unwrap_or(Value::Null);
            map.is_read_only = if is_client_port(&hello) {
                self.ask(connection, "CLUSTER SLOTS").await?.is_some_and(|slots| is_read_only_map(&slots))
            } else {
                is_standby(&hello)
            };
        }
        Ok(map)
    }

    async fn ask(&self, connection: &Connection, command: &'static str) -> Result<Option<Value>, OpenError> {
        let (unit, until) = (Cmd::read(command).unit(), Instant::now() + self.options.attempt_timeout);
        match connection.call(unit.frame, unit.replies, None, until).await {
            Ok(mut replies) => Ok(replies.pop()),
            Err(broken) => {
                self.nodes.set_aside(connection).await;
                Err(OpenError::Later(broken.to_string()))
            }
        }
    }
}

/// Doubles `min` for each retry, up to `max`, then subtracts random jitter of up to 50%.
pub(crate) fn jittered(env: &Env, min: Duration, max: Duration, attempts: u32) -> Duration {
    let full = min.saturating_mul(1 << attempts.saturating_sub(1).min(16)).min(max);
    let half_us = u64::try_from((full / 2).as_micros()).unwrap_or(u64::MAX);
    full - Duration::from_micros(env.rng.u64() % half_us.saturating_add(1))
}

/// Refreshes the slot map periodically and on request, until the client is dropped.
async fn keep_map(client: Weak<Router>, wanted: Arc<Notify>, every: Duration) {
    loop {
        tokio::select! {
            biased;
            _ = timeout(every, wanted.notified()) => {}
            () = keep_discovering(&client) => {}
        }
        let Some(inner) = client.upgrade() else { return };
        if let Err(failures) = inner.refresh().await {
            tracing::debug!(target: "weir_client", ?failures, "failed to refresh the slot map");
        }
        drop(inner);
        sleep(MAP_PAUSE).await;
    }
}

/// Checks for new nodes until the client is dropped.
async fn keep_discovering(client: &Weak<Router>) {
    loop {
        sleep(DISCOVER_EVERY).await;
        let Some(inner) = client.upgrade() else { return };
        if let Err(failures) = inner.discover().await {
            tracing::debug!(target: "weir_client", ?failures, "failed to check for new nodes");
        }
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        // Wakes the refresh task, which then exits.
        self.map_wanted.notify_one();
    }
}
