//! The client handle.

use crate::call::Limits;
use crate::command::{Cmd, Repeat, Unit};
use crate::duration::bounded;
use crate::error::Error;
use crate::io_thread::IoThread;
use crate::options::Options;
use crate::reply::FromValue;
use crate::router::Router;
use crate::writes::adopting;
use std::{marker::PhantomData, sync::Arc, time::Duration};
use weir_env::{BoxFuture, Env, time::Instant};
use weir_resp::{ErrorKind, Value};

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
/// is documented or marked as idempotent. Before it sends anything else that writes to the same slot, the
/// client makes sure that the lost write can no longer take effect. That needs format level 10.
///
/// # Cancel safety
///
/// Dropping a call's future stops waiting for the reply. A command that was already sent may still be
/// applied, but not after a later write of this client to the same slot.
#[derive(Clone)]
pub struct Client {
    pub(crate) inner: Arc<Router>,
    pub(crate) io_thread: IoThread,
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
        Ok(Client { inner: Router::connect(seeds, options).await?, io_thread: IoThread::default() })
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
        self.inner.run(unit, limits(unit, timeout)).await
    }
}

fn limits(unit: &Unit, timeout: Duration) -> Limits {
    Limits { deadline: Instant::now() + timeout + unit.block.unwrap_or_default(), not_after: None }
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
        self.timeout = Some(bounded(timeout));
        self
    }
}

impl<T: FromValue + Send + 'static> Call<T> {
    /// Runs the call, and also returns the kind of the error reply that ended it. For Weir's own tools.
    ///
    /// If an earlier attempt may have been applied, the error is [`Error::Unknown`], which has that reply only as text.
    #[doc(hidden)]
    pub fn with_rejection(self) -> BoxFuture<'static, (Result<T, Error>, Option<ErrorKind>)> {
        Box::pin(self.send())
    }

    async fn send(self) -> (Result<T, Error>, Option<ErrorKind>) {
        let Call { client, cmd, timeout, .. } = self;
        let mut unit = cmd.unit();
        if ["WAIT", "WAITAOF"].iter().any(|name| cmd.name.eq_ignore_ascii_case(name)) {
            unit = adopting(&client.inner.writes.slot_ranges(), unit);
        } else if unit.repeat != Repeat::Read && matches!(client.inner.slot_of(&unit), Ok(None)) {
            client.inner.writes.note_unknown_slots();
        }
        let limits = limits(&unit, timeout.unwrap_or(client.inner.options.timeout));
        let (result, rejection) = client.inner.run_with_rejection(&unit, limits).await;
        let decoded = result.and_then(|mut values| {
            let value = values.pop().unwrap_or(Value::Null);
            T::from_value(value).map_err(|got| Error::unexpected(cmd.name, &got))
        });
        (decoded, rejection)
    }
}

impl<T: FromValue + Send + 'static> IntoFuture for Call<T> {
    type Output = Result<T, Error>;
    type IntoFuture = BoxFuture<'static, Result<T, Error>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.send().await.0 })
    }
}

impl<T> std::fmt::Debug for Call<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Call").field("command", &self.cmd.name).finish_non_exhaustive()
    }
}
