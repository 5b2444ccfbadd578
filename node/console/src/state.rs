//! What the console needs from the server, and the state that its requests share.

use crate::error::ApiError;
use crate::tokens::Tokens;
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::DuplexStream;
use tokio::sync::Semaphore;
use weir_admin::{ChartPoint, Name, Removals, Sample};
use weir_cluster::acl::check::{Checked, Denied};
use weir_cluster::acl::directory::Directory;
use weir_command::table::Row;
use weir_env::{BoxFuture, Env};

/// The node that serves the console.
pub trait Backend: Send + Sync {
    /// Opens a connection that behaves like one to the plain port, logged in as `user` if there is one.
    fn connect(&self, peer: &Peer, user: Option<Arc<Checked>>) -> DuplexStream;

    /// The cluster's users.
    fn users(&self) -> &Directory;

    /// Adds a command that the console did not send, because the user may not run it, to ACL LOG.
    fn log_denial(&self, peer: &Peer, user: &Checked, denial: (Denied, &'static Row, &[Bytes]));

    /// Whether protected mode refuses clients from other machines.
    fn is_protected(&self) -> bool;

    /// Whether the operator has configured `host` as a name of this node.
    fn has_host_name(&self, host: &str) -> bool;

    /// The node's name.
    fn name(&self) -> &str;

    /// Runs the checks of `weir doctor` as `user`, on one database and key or on the `streams` worst streams, and returns
    /// its JSON. The nodes are checked only if the user `sees_cluster`.
    fn diagnose(
        &self,
        _peer: &Peer,
        _user: &Arc<Checked>,
        _sees_cluster: bool,
        _only: Option<(u8, Name)>,
        _streams: usize,
    ) -> Option<BoxFuture<'static, String>> {
        None
    }

    /// The last hour of a database, stream and group, oldest first. `None` asks for the totals, if `user` may see them.
    fn history(&self, _user: &Checked, _series: Option<(u8, Name, Option<Name>)>) -> Vec<Sample> {
        Vec::new()
    }

    /// Like [`Backend::history`], with the jobs that ended without an acknowledgement.
    #[doc(hidden)]
    fn chart(&self, user: &Checked, series: Option<(u8, Name, Option<Name>)>) -> Vec<ChartPoint> {
        let point = |sample| ChartPoint { sample, removals: Removals::default() };
        self.history(user, series).into_iter().map(point).collect()
    }
}

/// The HTTP connection of a request.
#[derive(Debug, Clone, Copy)]
pub struct Peer {
    /// The caller's address.
    pub addr: SocketAddr,
    /// The address that it connected to.
    pub local_addr: SocketAddr,
    /// How the connection is protected.
    pub transport: Transport,
}

/// A connection's encryption, relative to the node's TLS settings for clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// TLS, or plaintext on a node without TLS.
    Accepted,
    /// Plaintext that the console must refuse.
    NeedsTls,
}

impl Peer {
    /// Whether the caller is on the node's machine.
    pub fn is_local(&self) -> bool {
        self.addr.ip().to_canonical().is_loopback()
    }
}

/// A node's console. Clones share their state.
#[derive(Clone)]
pub struct Console {
    pub(crate) env: Env,
    pub(crate) tokens: Arc<Tokens>,
    /// One permit per API request in progress.
    pub(crate) requests: Arc<Semaphore>,
    backend: Arc<dyn Fn() -> Option<Arc<dyn Backend>> + Send + Sync>,
}

impl Console {
    /// `backend` returns `None` until the node has joined its cluster. API requests beyond `requests_max` at a time are
    /// refused at once, so that they cannot occupy the connections that probes need.
    pub fn new(
        env: Env,
        requests_max: usize,
        backend: impl Fn() -> Option<Arc<dyn Backend>> + Send + Sync + 'static,
    ) -> Self {
        let requests = Arc::new(Semaphore::new(requests_max));
        Self { env, tokens: Arc::default(), requests, backend: Arc::new(backend) }
    }

    pub(crate) fn backend(&self) -> Result<Arc<dyn Backend>, ApiError> {
        (self.backend)().ok_or_else(|| {
            ApiError::unavailable("this node is waiting for its cluster; its log says what is missing")
        })
    }
}
