//! Listens on the nodes' client ports in their place. A node's own listeners get their connections through pipes.
//!
//! The sockets therefore outlive a node, and several nodes can share the plain port, as behind a load balancer.

use async_trait::async_trait;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use weir_env::{Addressed, BoxStream, Env, Listener, Net};

/// The buffer of a pipe, in each direction.
const PIPE_BYTES: usize = 256 << 10;
/// The connections that may wait for the relay or for a node. Further ones wait in the kernel, or are closed.
const BACKLOG: usize = 1024;
/// The pause after a failed accept. If the process is out of file descriptors, an immediate retry would fail too.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// A client's connection.
pub(super) struct Accepted {
    pub(super) stream: BoxStream,
    pub(super) listener: SocketAddr,
    pub(super) peer: SocketAddr,
}

/// Takes the connections that a listener has yet to accept, with the address of each client.
type Backlog = mpsc::Sender<(BoxStream, SocketAddr)>;

pub(super) struct Ports {
    /// The runtime that never freezes.
    runtime: Handle,
    accepted: mpsc::Sender<Accepted>,
    open: tokio::sync::Mutex<BTreeSet<SocketAddr>>,
    /// The nodes' listeners, by node and address.
    listeners: Mutex<BTreeMap<(usize, SocketAddr), Backlog>>,
}

impl Ports {
    /// Also returns the connections of all ports.
    pub(super) fn new() -> (Arc<Ports>, mpsc::Receiver<Accepted>) {
        let (accepted, connections) = mpsc::channel(BACKLOG);
        let ports = Ports {
            runtime: Handle::current(),
            accepted,
            open: Default::default(),
            listeners: Mutex::default(),
        };
        (Arc::new(ports), connections)
    }

    /// Connects to `node` in the name of `peer`, if the node listens at `addr`.
    pub(super) fn connect(&self, node: usize, addr: SocketAddr, peer: SocketAddr) -> Option<DuplexStream> {
        let (near, far) = tokio::io::duplex(PIPE_BYTES);
        let stream = Box::new(Addressed { inner: far, peer_addr: peer, local_addr: addr });
        self.listeners.lock().get(&(node, addr))?.try_send((stream, peer)).ok()?;
        Some(near)
    }

    /// An address at which `node` listens on `port`.
    pub(super) fn address(&self, node: usize, port: u16) -> Option<SocketAddr> {
        self.listeners
            .lock()
            .keys()
            .find(|(owner, addr)| *owner == node && addr.port() == port)
            .map(|(_, addr)| *addr)
    }

    /// Gives `node` no more connections, until it listens again.
    pub(super) fn close(&self, node: usize) {
        self.listeners.lock().retain(|(owner, _), _| *owner != node);
    }

    async fn listen(&self, node: usize, addr: SocketAddr) -> io::Result<Box<dyn Listener>> {
        let mut open = self.open.lock().await;
        if !open.contains(&addr) {
            // A socket belongs to the runtime that has opened it.
            let socket = self.runtime.spawn(async move { Env::system().net.bind(addr).await }).await??;
            self.runtime.spawn(accept(socket, addr, self.accepted.clone()));
            open.insert(addr);
        }
        let (sender, connections) = mpsc::channel(BACKLOG);
        self.listeners.lock().insert((node, addr), sender);
        Ok(Box::new(PipeListener { addr, connections: connections.into() }))
    }
}

async fn accept(socket: Box<dyn Listener>, listener: SocketAddr, accepted: mpsc::Sender<Accepted>) {
    loop {
        match socket.accept().await {
            Ok((stream, peer)) => {
                if accepted.send(Accepted { stream, listener, peer }).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a client connection");
                weir_env::time::sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

/// The network of one node.
pub(super) struct NodeNet {
    pub(super) inner: Arc<dyn Net>,
    pub(super) ports: Arc<Ports>,
    pub(super) node: usize,
    /// The ports whose connections are relayed.
    pub(super) relayed: [u16; 2],
}

#[async_trait]
impl Net for NodeNet {
    async fn bind(&self, addr: SocketAddr) -> io::Result<Box<dyn Listener>> {
        match self.relayed.contains(&addr.port()) {
            true => self.ports.listen(self.node, addr).await,
            false => self.inner.bind(addr).await,
        }
    }

    async fn connect(&self, addr: &str) -> io::Result<BoxStream> {
        self.inner.connect(addr).await
    }

    async fn resolve(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        self.inner.resolve(host).await
    }
}

struct PipeListener {
    addr: SocketAddr,
    connections: tokio::sync::Mutex<mpsc::Receiver<(BoxStream, SocketAddr)>>,
}

#[async_trait]
impl Listener for PipeListener {
    async fn accept(&self) -> io::Result<(BoxStream, SocketAddr)> {
        match self.connections.lock().await.recv().await {
            Some(connection) => Ok(connection),
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }
}
