//! The client handle and the state that its calls share.

use crate::call::Limits;
use crate::command::{Cmd, Unit};
use crate::connection::OpenError;
use crate::contacts::Contacts;
use crate::error::Error;
use crate::nodes::Nodes;
use crate::options::Options;
use crate::reply::FromValue;
use crate::topology::{Topology, is_standalone};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::{Mutex, RwLock};
use std::future::IntoFuture;
use std::marker::PhantomData;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use weir_env::time::{Instant, sleep, timeout, timeout_at};
use weir_env::{BoxFuture, Env};
use weir_resp::Value;

/// How long to wait for one node's slot map before also asking the next node.
const NEXT_NODE_AFTER: Duration = Duration::from_millis(250);
/// The minimum interval between slot map refreshes.
const MAP_PAUSE: Duration = Duration::from_millis(100);
/// How often to check for new nodes. An idle client must learn of them before the nodes that it knows are removed.
const DISCOVER_EVERY: Duration = Duration::from_secs(1);

/// The addresses that gave no slot map, with the reasons.
type Failures = Vec<(Arc<str>, OpenError)>;

/// A handle to a cluster.
///
/// Cloning is cheap: clones share the connections and the slot map.
///
/// Methods are named after the commands they send. Each returns a [`Call`] or a builder, which does
/// nothing until it is awaited. Keys, fields, values and names can be any `AsRef<[u8]>`. Use
/// [`Client::raw`] for commands that have no method.
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> Result<(), weir_client::Error> {
/// let client = weir_client::Client::connect(["127.0.0.1:7001", "127.0.0.1:7002"]).await?;
/// let id = client.xadd("orders").maxlen_approx(100_000).field("item", "tea").field("count", "2").await?;
/// let entries = client.xrange("orders", id, id).await?;
/// assert_eq!(entries[0].get_str("item"), Some("tea"));
/// # Ok(())
/// # }
/// ```
///
/// # Retries
///
/// The client follows `MOVED` and `ASK` redirects. If a command was certainly not applied (for example
/// after `TRYAGAIN`, `CLUSTERDOWN` or a failure to connect), it is retried with exponential backoff and
/// jitter until [`Options::timeout`] elapses.
///
/// If a reply is lost, a read is retried. A write fails immediately with [`Error::Unknown`], unless it
/// is documented or marked as idempotent.
///
/// # Cancel safety
///
/// Dropping a call's future stops waiting for the reply. A command that was already sent may still be
/// applied.
#[derive(Clone)]
pub struct Client {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) options: Options,
    pub(crate) nodes: Nodes,
    pub(crate) topology: RwLock<Topology>,
    seeds: Vec<Arc<str>>,
    contacts: Mutex<Contacts>,
    map_wanted: Arc<Notify>,
}

impl Client {
    /// Connects to a cluster with the default [`Options`].
    ///
    /// Each address has the form `host:port`, or is a [URL](Client::connect_url). One reachable node is enough; the
    /// client discovers the others, and keeps working when all of these addresses have left the cluster.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unreachable`] if `addrs` is empty or no node provides a slot map within
    /// [`Options::timeout`]. Fails without waiting if every address gives a permanent error, such as
    /// [`Error::Auth`], [`Error::Tls`] or [`Error::Protocol`].
    pub async fn connect<A: Into<String>>(addrs: impl IntoIterator<Item = A>) -> Result<Client, Error> {
        Client::connect_with(addrs, Options::default()).await
    }

    /// Connects to `redis://[user:password@]host[:port][,host[:port]...][/database]`.
    ///
    /// The default port is 6379. Percent-encode the user and password, and put an IPv6 address in brackets.
    /// `rediss://` enables TLS, and trusts the file that `SSL_CERT_FILE` names or else the system's CA certificates.
    /// For a database other than 0, see [`Options::database`]. To add options, pass the URL to
    /// [`Client::connect_with`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), weir_client::Error> {
    /// let client = weir_client::Client::connect_url("rediss://app:p%40ss@n1.example:7001,n2.example:7001").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`], without quoting the URL, if it is malformed. See also [`Client::connect`].
    pub async fn connect_url(url: impl AsRef<str>) -> Result<Client, Error> {
        Client::connect([url.as_ref()]).await
    }

    /// Connects to a cluster with the given options.
    ///
    /// The user, password and database of a [URL](Client::connect_url) replace those in `options`, and several URLs
    /// must agree on them. [`Options::tls`] applies whatever the scheme.
    ///
    /// # Errors
    ///
    /// See [`Client::connect`].
    pub async fn connect_with<A: Into<String>>(
        addrs: impl IntoIterator<Item = A>,
        options: Options,
    ) -> Result<Client, Error> {
        let (seeds, options) = crate::url::resolve(addrs.into_iter().map(Into::into), options)?;
        if seeds.is_empty() {
            return Err(Error::Unreachable { tried: Vec::new() });
        }
        let inner = Arc::new(Inner {
            nodes: Nodes::new(options.clone())?,
            topology: RwLock::new(Topology::empty()),
            contacts: Mutex::new(Contacts::new(&seeds)),
            seeds,
            map_wanted: Arc::default(),
            options,
        });
        inner.first_map().await?;
        if inner.options.discovers() {
            let keeper =
                keep_map(Arc::downgrade(&inner), inner.map_wanted.clone(), inner.options.refresh_every);
            inner.options.env.spawn.spawn("weir-client map", Box::pin(keeper));
        }
        Ok(Client { inner })
    }

    /// Returns the addresses of all nodes in the cached slot map.
    pub fn nodes(&self) -> Vec<String> {
        self.inner.topology.read().nodes().iter().map(|addr| addr.to_string()).collect()
    }

    /// Returns the address of the leader for `key` according to the cached slot map, if it has one.
    pub fn leader_of(&self, key: impl AsRef<[u8]>) -> Option<String> {
        self.inner.topology.read().owner(crate::key_slot(key)).map(|addr| addr.to_string())
    }

    /// Returns the options that this client was created with.
    pub fn options(&self) -> &Options {
        &self.inner.options
    }

    pub(crate) fn env(&self) -> &Env {
        &self.inner.options.env
    }

    pub(crate) fn call<T>(&self, cmd: Cmd) -> Call<T> {
        Call { client: self.clone(), cmd, timeout: None, reply: PhantomData }
    }

    /// Runs one unit within `timeout`.
    pub(crate) async fn run(&self, unit: &Unit, timeout: Duration) -> Result<Vec<Value>, Error> {
        let deadline = Instant::now() + timeout + unit.block.unwrap_or_default();
        self.inner.run(unit, Limits { deadline, not_after: None }).await
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("nodes", &self.nodes()).finish_non_exhaustive()
    }
}

/// A command that is sent when awaited and resolves to `Result<T, Error>`.
#[must_use = "a call does nothing until it is awaited"]
pub struct Call<T> {
    client: Client,
    pub(crate) cmd: Cmd,
    timeout: Option<Duration>,
    reply: PhantomData<fn() -> T>,
}

impl<T> Call<T> {
    /// Overrides [`Options::timeout`] for this call.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }
}

impl<T: FromValue + Send + 'static> IntoFuture for Call<T> {
    type Output = Result<T, Error>;
    type IntoFuture = BoxFuture<'static, Result<T, Error>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let Call { client, cmd, timeout, .. } = self;
            let timeout = timeout.unwrap_or(client.inner.options.timeout);
            let mut values = client.run(&cmd.unit(), timeout).await?;
            let value = values.pop().unwrap_or(Value::Null);
            T::from_value(value).map_err(|got| Error::unexpected(cmd.name, &got))
        })
    }
}

impl<T> std::fmt::Debug for Call<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Call").field("command", &self.cmd.name).finish_non_exhaustive()
    }
}

impl Inner {
    /// Returns the slot that routes a unit. All calls to a database that is not sharded share one route.
    pub(crate) fn slot_of(&self, unit: &Unit) -> Result<Option<u16>, Error> {
        if self.options.is_sharded() { unit.slot() } else { Ok(Some(0)) }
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
        let (map, _) = self.fetch_map().await?;
        self.contacts.lock().update(&map);
        self.use_map(map);
        Ok(())
    }

    /// Refreshes the slot map only if a node has appeared or failed. Otherwise the reply, which may come from
    /// an isolated node, must not replace routes that work.
    async fn discover(&self) -> Result<(), Failures> {
        if self.topology.read().ids().is_empty() {
            return Ok(());
        }
        let (map, failures) = self.fetch_map().await?;
        let appeared = self.contacts.lock().update(&map);
        if appeared || failures.iter().any(|(addr, _)| self.topology.read().nodes().contains(addr)) {
            self.use_map(map);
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

    /// Asks the candidates with staggered starts. Returns the first slot map and the failures before it. A map
    /// that seems to be another cluster's is the last resort.
    async fn fetch_map(&self) -> Result<(Topology, Failures), Failures> {
        let addrs = self.candidates();
        self.nodes.retain(&addrs);
        let mut addrs = addrs.into_iter();
        let mut asked = FuturesUnordered::new();
        let (mut failures, mut foreign) = (Vec::new(), None);
        loop {
            if let Some(addr) = addrs.next() {
                asked.push(async move { self.ask_map(addr.clone()).await.map(|map| (addr, map)) });
            } else if asked.is_empty() {
                let Some(map) = foreign else { return Err(failures) };
                return Ok((map, failures));
            }
            match timeout(NEXT_NODE_AFTER, asked.next()).await {
                Ok(Some(Ok((addr, map)))) if self.contacts.lock().is_foreign(&addr, &map) => {
                    foreign = Some(map)
                }
                Ok(Some(Ok((_, map)))) => return Ok((map, failures)),
                Ok(Some(Err(failure))) => failures.push(failure),
                Ok(None) | Err(_) => {}
            }
        }
    }

    async fn ask_map(&self, addr: Arc<str>) -> Result<Topology, (Arc<str>, OpenError)> {
        let asked = async {
            let connection = self.nodes.shared(&addr).await?;
            if !self.options.discovers() {
                return Ok(Topology::single(&addr).with_nodes(&self.seeds));
            }
            let unit = Cmd::read("CLUSTER SLOTS").unit();
            let until = Instant::now() + self.options.attempt_timeout;
            let mut replies = match connection.call(unit.frame, unit.replies, None, until).await {
                Ok(replies) => replies,
                Err(broken) => {
                    self.nodes.set_aside(&connection).await;
                    return Err(OpenError::Later(broken.to_string()));
                }
            };
            match replies.pop() {
                Some(reply) if is_standalone(&reply) => Ok(Topology::single(&addr)),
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
}

/// Doubles `min` for each retry, up to `max`, then subtracts random jitter of up to 50%.
pub(crate) fn jittered(env: &Env, min: Duration, max: Duration, attempts: u32) -> Duration {
    let full = min.saturating_mul(1 << attempts.saturating_sub(1).min(16)).min(max);
    let half_us = u64::try_from((full / 2).as_micros()).unwrap_or(u64::MAX);
    full - Duration::from_micros(env.rng.u64() % half_us.saturating_add(1))
}

/// Refreshes the slot map periodically and on request, until the client is dropped.
async fn keep_map(client: Weak<Inner>, wanted: Arc<Notify>, every: Duration) {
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
async fn keep_discovering(client: &Weak<Inner>) {
    loop {
        sleep(DISCOVER_EVERY).await;
        let Some(inner) = client.upgrade() else { return };
        if let Err(failures) = inner.discover().await {
            tracing::debug!(target: "weir_client", ?failures, "failed to check for new nodes");
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        // The keeper of the map looks around and ends.
        self.map_wanted.notify_one();
    }
}
