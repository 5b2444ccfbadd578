//! A connection to the cluster that survives failovers.

use crate::connection::{Connection, Connector, Failure};
use crate::session::POLL;
use crate::terminal::{note, printable};
use futures_util::future::join_all;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use weir_admin::Status;
use weir_env::time::{Instant, sleep, timeout};
use weir_resp::{ErrorKind, Value, encode_command};

/// For requests whose work is bounded by the size of a batch.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// For requests that read a key of any size.
pub(super) const LONG_TIMEOUT: Duration = Duration::from_secs(600);
/// A request is repeated for this long after its first failure, which covers several elections.
const RETRY_FOR: Duration = Duration::from_secs(30);
/// Shorter failures, such as a leader's handover, are not reported.
const QUIET_FOR: Duration = Duration::from_secs(2);
/// A leader that cannot be reached this quickly is reached through another node.
const DIRECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Enough for a status report, which itself waits for nodes that do not reply.
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);

/// How to reach one cluster.
pub(super) struct Route {
    pub(super) connector: Connector,
    pub(super) cluster_id: String,
    /// `--url`, then the members.
    pub(super) addresses: Vec<String>,
    /// Whether any link got a `READONLY` reply that has not been explained to the operator yet.
    pub(super) saw_read_only: AtomicBool,
}

/// The node that a link prefers, to save a hop. Any other node forwards its requests.
#[derive(Clone)]
pub(super) enum Prefer {
    Any,
    LeaderOf(u32),
    Node(String),
}

pub(super) struct Link {
    route: Arc<Route>,
    prefer: Prefer,
    /// The position in `route.addresses` of the node to connect to.
    next: usize,
    connection: Option<Connection>,
}

/// An encoded command.
pub(super) struct Request(Vec<u8>);

impl Request {
    /// `words` is the start of the command, separated by spaces.
    pub(super) fn new<'a>(words: &'a str, rest: impl IntoIterator<Item = &'a [u8]>) -> Request {
        let args: Vec<&[u8]> = words.split_terminator(' ').map(str::as_bytes).chain(rest).collect();
        let mut bytes = Vec::with_capacity(args.iter().map(|arg| arg.len() + 16).sum());
        encode_command(&args, &mut bytes);
        Request(bytes)
    }
}

impl Link {
    pub(super) fn new(route: Arc<Route>, prefer: Prefer) -> Link {
        Link { route, prefer, next: 0, connection: None }
    }

    pub(super) fn route(&self) -> Arc<Route> {
        self.route.clone()
    }

    /// Sends a request that is safe to repeat, and repeats it on other nodes after transient failures.
    pub(super) async fn call(&mut self, request: &Request, limit: Duration) -> Result<Value, Failure> {
        let (mut failing_since, mut reported) = (None, false);
        loop {
            let failure = match self.attempt(request, limit).await {
                Err(failure) if failure.is_transient() => failure,
                result => return result,
            };
            let failing = failing_since.get_or_insert_with(Instant::now).elapsed();
            if failing > RETRY_FOR {
                return Err(failure);
            }
            if failing > QUIET_FOR && !std::mem::replace(&mut reported, true) {
                note(&format!("retrying: {}", printable(failure.to_string().as_bytes())));
            }
            self.next = (self.next + 1) % self.route.addresses.len();
            sleep(POLL).await;
        }
    }

    async fn attempt(&mut self, request: &Request, limit: Duration) -> Result<Value, Failure> {
        // Taken out, so that a cancelled call leaves no unread reply behind.
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let reply = connection.request(&request.0, limit).await;
        if matches!(reply, Err(Failure::Reply(ErrorKind::ReadOnly, _))) {
            self.route.saw_read_only.store(true, Ordering::Relaxed);
        }
        if !reply.as_ref().is_err_and(Failure::is_transient) {
            self.connection = Some(connection);
        }
        reply
    }

    async fn connect(&self) -> Result<Connection, Failure> {
        let address = &self.route.addresses[self.next];
        let (connection, status) = match self.route.connect(address).await {
            // An advertised address may not work from here. That says nothing about the others.
            Err(failure) if self.next > 0 => return Err(Failure::Unavailable(failure.to_string())),
            result => result?,
        };
        let preferred = match &self.prefer {
            Prefer::Any => None,
            Prefer::Node(name) => Some(name),
            Prefer::LeaderOf(shard) => {
                status.shards.iter().find(|group| group.shard == Some(*shard)).and_then(|g| g.leader.as_ref())
            }
        };
        let other = preferred.filter(|name| **name != status.reported_by).and_then(|name| status.node(name));
        if let Some(node) = other.filter(|node| node.up)
            && let Ok(Ok((direct, _))) =
                timeout(DIRECT_TIMEOUT, self.route.connect(address_of(&self.route.connector, node))).await
        {
            return Ok(direct);
        }
        Ok(connection)
    }
}

impl Route {
    /// Whether the node replies, either to this process or to any member that does.
    pub(super) async fn is_up(&self, name: &str) -> bool {
        let probes = self.addresses.iter().map(|address| timeout(PROBE_TIMEOUT, self.connect(address)));
        let mut reports = join_all(probes).await.into_iter().flatten().flatten();
        reports.any(|(_, status)| status.node(name).is_some_and(|node| node.up))
    }

    /// Through a tunnel, an advertised address may lead to a different cluster.
    async fn connect(&self, address: &str) -> Result<(Connection, Status), Failure> {
        let mut connection = self.connector.connect(address).await?;
        let reply = connection.call(&["WEIR", "STATUS"], REQUEST_TIMEOUT).await?;
        match serde_json::from_slice::<Status>(&reply) {
            Ok(status) if status.cluster_id == self.cluster_id => Ok((connection, status)),
            _ => Err(Failure::Unavailable(format!("{address} now belongs to another cluster: check --url"))),
        }
    }
}

pub(crate) fn address_of<'a>(connector: &Connector, node: &'a weir_admin::NodeStatus) -> &'a String {
    node.tls_address.as_ref().filter(|_| connector.endpoint.tls.is_some()).unwrap_or(&node.address)
}
