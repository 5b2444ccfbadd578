//! Accepts client connections, up to `maxclients`.

use super::connection::Connection;
use crate::client::Kind;
use crate::client::stalls::{QUIET, Stalls};
use crate::node::Node;
use crate::session::{Session, Written};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::sync::Semaphore;
use weir_cluster::acl::check::Checked;
use weir_config::descriptors::Budget;
use weir_env::time::Instant;
use weir_env::{Addressed, BoxFuture, BoxStream, Listener};
use weir_shard::backlog::Backlog;

/// The pause after a failed accept. If the process is out of file descriptors, an immediate retry would fail too.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// The buffer size of an in-process connection, in each direction.
const PIPE_BYTES: usize = 256 * 1024;

const TOO_MANY: &str = "-ERR max number of clients reached\r\n";

/// Redis' exact text for protected mode, which its users know and can look up.
const PROTECTED: &str = "-DENIED Redis is running in protected mode because protected mode is enabled and no password \
     is set for the default user. In this mode connections are only accepted from the loopback interface. If you want \
     to connect from external computers to Redis you may adopt one of the following solutions: 1) Just disable \
     protected mode sending the command 'CONFIG SET protected-mode no' from the loopback interface by connecting to \
     Redis from the same host the server is running, however MAKE SURE Redis is not publicly accessible from internet \
     if you do so. Use CONFIG REWRITE to make this change permanent. 2) Alternatively you can just disable the \
     protected mode by editing the Redis configuration file, and setting the protected mode option to 'no', and then \
     restarting the server. 3) If you started the server manually just for testing, restart it with the \
     '--protected-mode no' option. 4) Set up an authentication password for the default user. NOTE: You only need to \
     do one of the above things in order for the server to start accepting connections from the outside.\r\n";

/// Accepts connections until the future is dropped. Accepted connections stay open after that;
/// [`crate::client::Clients::kill_all`] closes them.
pub async fn serve(node: Arc<Node>, listener: Box<dyn Listener>, kind: Kind) {
    let start = |stream, mut session: Session| -> BoxFuture<'static, ()> {
        session.written = Written::since(&node.topology.map());
        session.set_zero((kind == Kind::Whole).then(|| node.plain_database()));
        Box::pin(Connection::new(node.clone(), stream, session).serve())
    };
    accept(&node, listener, kind, &start).await;
}

/// Returns the task that serves an admitted connection. The task must remove the client from the registry.
type Start<'a> = &'a (dyn Fn(BoxStream, Session) -> BoxFuture<'static, ()> + Sync);

/// Applies TLS, protected mode and `maxclients` to each new connection.
pub(super) async fn accept(node: &Arc<Node>, listener: Box<dyn Listener>, kind: Kind, start: Start<'_>) {
    let encrypted = kind == Kind::Tls || kind == Kind::Whole && node.config.plain_port_tls;
    let tls = node.tls.as_ref().and_then(|tls| tls.clients()).filter(|_| encrypted);
    let refusals = Arc::new(Semaphore::new(Budget::of(&node.config).refusals));
    let mut backlog = AcceptBacklog::new(&node.clients.stalls);
    loop {
        let accepted = tokio::select! {
            biased;
            accepted = listener.accept() => accepted,
            () = backlog.emptied() => continue,
        };
        let (stream, addr) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a client connection");
                weir_env::time::sleep(ACCEPT_RETRY).await;
                continue;
            }
        };
        // This only fails on a broken connection, which the first read reports.
        let _ = stream.set_keepalive(Duration::from_secs(node.settings.tcp_keepalive.size() as u64));
        let stream = match tls {
            Some(tls) => tls.accept(stream),
            None => stream,
        };
        let start = |stream, session: Session| {
            session.client.set_checked_stalls(backlog.stalls_before_connect());
            start(stream, session)
        };
        let Err((stream, why)) = admit(node, stream, addr, kind, &start) else { continue };
        node.metrics.connections_rejected.inc();
        // A refused connection also holds a file descriptor, so their number is limited. Over TLS the error has to wait for
        // the client's handshake, so at the limit the connection is closed without a reply.
        let permit = match encrypted {
            true => refusals.clone().try_acquire_owned().ok(),
            false => refusals.clone().acquire_owned().await.ok(),
        };
        if let Some(permit) = permit {
            let refusal = async move {
                refuse(stream, why).await;
                drop(permit);
            };
            node.env.spawn.spawn("refused client", Box::pin(refusal));
        }
    }
}

/// Tells the connections that waited to be accepted while the node was stalled from those that were made afterwards.
struct AcceptBacklog<'a> {
    stalls: &'a Stalls,
    /// The number of stalls when the backlog was last empty.
    emptied_after: u64,
    /// A later stall, and the time from which an empty backlog shows that all connections from before it were accepted.
    emptying: Option<(u64, Instant)>,
}

impl<'a> AcceptBacklog<'a> {
    fn new(stalls: &'a Stalls) -> Self {
        // The port has been open since before any stall, even if nothing has accepted on it yet.
        AcceptBacklog { stalls, emptied_after: 0, emptying: None }
    }

    /// The number of stalls that had certainly ended when the connection that was just accepted was made.
    fn stalls_before_connect(&self) -> u64 {
        self.emptied_after
    }

    /// Returns shortly after a stall. It must be polled only while no connection is waiting.
    async fn emptied(&mut self) {
        let count = self.stalls.more_than(self.emptied_after).await;
        self.emptying.take_if(|(stall, _)| *stall != count);
        let (_, at) = *self.emptying.get_or_insert_with(|| (count, Instant::now() + QUIET));
        weir_env::time::sleep_until(at).await;
        // The caller may have looked for a connection long before the timer fired. This makes it look again.
        tokio::task::yield_now().await;
        self.emptied_after = count;
    }
}

/// Starts serving a connection, or returns it with the error reply that it should get.
fn admit(
    node: &Arc<Node>,
    stream: BoxStream,
    addr: SocketAddr,
    kind: Kind,
    start: Start<'_>,
) -> Result<(), (BoxStream, &'static str)> {
    let local_addr =
        stream.local_addr().unwrap_or_else(|_| SocketAddr::from(([0, 0, 0, 0], node.config.port)));
    if !addr.ip().to_canonical().is_loopback() && node.is_protected() {
        return Err((stream, PROTECTED));
    }
    let now = node.env.clock.mono();
    let backlog = Backlog::new(node.settings.client_output_buffer_limit.size());
    match node.clients.register(node.settings.maxclients.size(), addr, local_addr, kind, now, backlog) {
        Some(client) => {
            node.metrics.connections_accepted.inc();
            node.env.spawn.spawn("client", start(stream, Session::new(client, &node.acl)));
            Ok(())
        }
        None => Err((stream, TOO_MANY)),
    }
}

/// Opens a connection within the process, on behalf of `addr`. It is admitted even at `maxclients`, so the caller must limit
/// the number of such connections. The caller must also have authenticated `user` and applied protected mode.
pub(crate) fn connect_in_process(
    node: &Arc<Node>,
    name: &'static str,
    kind: Kind,
    addr: SocketAddr,
    local_addr: SocketAddr,
    user: Option<Arc<Checked>>,
) -> DuplexStream {
    let (near, inner) = tokio::io::duplex(PIPE_BYTES);
    let backlog = Backlog::new(node.settings.client_output_buffer_limit.size());
    let now = node.env.clock.mono();
    if let Some(client) = node.clients.register(usize::MAX, addr, local_addr, kind, now, backlog) {
        client.update(|state| state.name = name.into());
        let mut session = Session::new(client, &node.acl);
        if let Some(user) = user {
            session.log_in(user);
        }
        let stream = Box::new(Addressed { inner, peer_addr: addr, local_addr });
        node.env.spawn.spawn("client", Box::pin(Connection::new(node.clone(), stream, session).serve()));
    }
    near
}

/// Sends the error reply `why` and closes the connection. Gives up after a second if the client does not accept the reply.
async fn refuse(mut stream: BoxStream, why: &'static str) {
    let send = async {
        stream.write_all(why.as_bytes()).await?;
        stream.shutdown().await
    };
    let _ = weir_env::time::timeout!(Duration::from_secs(1), send).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stall_before_the_first_accept_counts() {
        let stalls = Stalls::default();
        stalls.tick();
        weir_env::time::sleep(Duration::from_millis(500)).await;
        assert!(stalls.tick());
        let mut backlog = AcceptBacklog::new(&stalls);
        assert_eq!(backlog.stalls_before_connect(), 0);
        backlog.emptied().await;
        assert!(backlog.stalls_before_connect() > 0);
    }
}
