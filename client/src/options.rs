//! Client configuration.

use crate::duration::bounded;
use crate::observe::Observer;
use crate::tls::Tls;
use std::sync::Arc;
use std::time::Duration;
use weir_env::Env;

/// Configuration for [`Client::connect_with`](crate::Client::connect_with).
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use weir_client::Options;
/// let options = Options::default().timeout(Duration::from_secs(3)).user("app", "secret").name("billing");
/// ```
#[derive(Clone)]
pub struct Options {
    pub(crate) timeout: Duration,
    pub(crate) attempt_timeout: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) refresh_every: Duration,
    pub(crate) backoff_min: Duration,
    pub(crate) backoff_max: Duration,
    pub(crate) in_flight_max: usize,
    pub(crate) blocking_max: usize,
    pub(crate) user: Option<(Option<String>, String)>,
    pub(crate) name: Option<String>,
    pub(crate) database: u8,
    discovery: bool,
    pub(crate) tls: Option<Tls>,
    pub(crate) observer: Arc<dyn Observer>,
    pub(crate) env: Env,
    /// Whether `env` was replaced, in which case the client must not write to stderr or start a thread.
    pub(crate) custom_env: bool,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            timeout: Duration::from_secs(10),
            attempt_timeout: Duration::from_secs(2),
            connect_timeout: Duration::from_secs(1),
            refresh_every: Duration::from_secs(30),
            backoff_min: Duration::from_millis(10),
            backoff_max: Duration::from_millis(500),
            in_flight_max: 4096,
            blocking_max: 1024,
            user: None,
            name: None,
            database: 0,
            discovery: true,
            tls: None,
            observer: Arc::new(crate::observe::Silent),
            env: Env::system(),
            custom_env: false,
        }
    }
}

impl Options {
    /// Sets the time limit for a call, including all retries.
    ///
    /// A blocking read may take its `BLOCK` time in addition.
    ///
    /// The default is 10 seconds. A Weir server may wait up to two elections for a leader, and then
    /// replies `UNKNOWN` to a write that makes no progress for 5 seconds (`write-timeout-ms`).
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = bounded(timeout);
        self
    }

    /// Sets how long a read or idempotent write waits for a reply before it is retried.
    ///
    /// The limit doubles after each attempt that times out. The default is 2 seconds.
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.attempt_timeout = bounded(timeout);
        self
    }

    /// Sets the time limit for opening a connection, including the handshake.
    ///
    /// The default is 1 second.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = bounded(timeout);
        self
    }

    /// Sets the interval between periodic refreshes of the slot map.
    ///
    /// Redirects and failures also trigger a refresh, and so does a new node, for which the client checks
    /// every second. The default is 30 seconds.
    pub fn refresh_every(mut self, every: Duration) -> Self {
        self.refresh_every = bounded(every);
        self
    }

    /// Sets the delay between retries.
    ///
    /// The delay doubles from `min` up to `max`, and random jitter shortens it by up to half. The
    /// default is 10 ms to 500 ms.
    pub fn backoff(mut self, min: Duration, max: Duration) -> Self {
        self.backoff_min = bounded(min);
        self.backoff_max = bounded(max.max(min));
        self
    }

    /// Sets the maximum number of calls in flight on the shared connection to each node.
    ///
    /// Further calls wait. The default is 4,096.
    pub fn in_flight_max(mut self, calls: usize) -> Self {
        self.in_flight_max = calls.max(1);
        self
    }

    /// Sets the maximum number of connections per node for blocking reads and [watches](crate::Client::watch).
    ///
    /// Further calls wait for a free connection. The default is 1,024.
    pub fn blocking_max(mut self, connections: usize) -> Self {
        self.blocking_max = connections.max(1);
        self
    }

    /// Authenticates every connection with this user name and password.
    pub fn user(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        self.user = Some((Some(user.into()), password.into()));
        self
    }

    /// Authenticates every connection as the default user.
    pub fn password(mut self, password: impl Into<String>) -> Self {
        self.user = Some((None, password.into()));
        self
    }

    /// Sets the connection name that `CLIENT LIST` shows. It must be printable ASCII without spaces.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Selects a database on every connection. The default is 0.
    ///
    /// For any other database, connect to Weir's plain ports or to a standalone Redis. The keys of a command may
    /// then be in different slots, and [`discovery`](Self::discovery) is off, so pass the address of every node.
    pub fn database(mut self, database: u8) -> Self {
        self.database = database;
        self
    }

    /// Sets whether the client reads the slot map to find nodes and leaders. The default is `true`.
    ///
    /// Without it, the client uses the first address that accepts a connection, follows redirects, and switches to
    /// another address after a failure. This suits a list of Weir's plain ports, each of which serves all keys.
    pub fn discovery(mut self, enabled: bool) -> Self {
        self.discovery = enabled;
        self
    }

    pub(crate) fn discovers(&self) -> bool {
        self.discovery && self.is_sharded()
    }

    /// Returns `true` if the keys of a command must share a slot. Other databases are not sharded.
    pub(crate) fn is_sharded(&self) -> bool {
        self.database == 0
    }

    /// Enables TLS on all connections.
    ///
    /// The addresses that you connect to, and those that the cluster advertises, must be TLS ports.
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Installs an [`Observer`] for metrics and traces.
    pub fn observer(mut self, observer: impl Observer + 'static) -> Self {
        self.observer = Arc::new(observer);
        self
    }

    /// Replaces the network, clock, random number generator and task spawner, for use in a simulator.
    ///
    /// The default uses the operating system and the current Tokio runtime. The [`env`](mod@crate::env) module has
    /// the traits. With a replacement, workers start no thread, so their handlers must not block the runtime.
    pub fn env(mut self, env: Env) -> Self {
        self.env = env;
        self.custom_env = true;
        self
    }
}

impl std::fmt::Debug for Options {
    /// Formats the options, omitting the password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Options")
            .field("timeout", &self.timeout)
            .field("attempt_timeout", &self.attempt_timeout)
            .field("connect_timeout", &self.connect_timeout)
            .field("user", &self.user.as_ref().map(|(user, _)| user))
            .field("name", &self.name)
            .field("database", &self.database)
            .finish_non_exhaustive()
    }
}
