//! Serves the client ports of a node that is not a member yet: `WEIR PEERPORT`, `WEIR INIT` and logging in.

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Notify, oneshot};
use weir_admin::Plan;
use weir_cluster::acl::directory::Directory;
use weir_cluster::admission::Refusal;
use weir_config::Config;
use weir_config::descriptors::Budget;
use weir_env::time::{sleep, timeout};
use weir_env::{BoxStream, Listener};
use weir_resp::{Decoder, Encoder, Limits, Proto};

/// The maximum number of connections per port. Further connections wait in the listen queue.
const CONNECTIONS_MAX: usize = 256;
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Long enough for an operator to read a plan and confirm it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

const PROTECTED: &[u8] =
    b"-DENIED this node is in protected mode and accepts only loopback clients: set requirepass, \
    or start it with --protected-mode no\r\n";
const NO_CLUSTER: &str = "this node is not a member of a cluster yet; to create a new one, run `weir init`";
const JOINING: &str = "this node is joining its cluster; use another node";

/// A listener for clients.
pub struct ClientPort<'a> {
    /// The socket, which the server takes over afterwards.
    pub listener: &'a dyn Listener,
    /// Set if the port requires TLS.
    pub tls: Option<&'a weir_tls::Server>,
}

/// A pending `WEIR INIT`. Dropping it replies that the cluster already exists.
pub(crate) struct InitRequest {
    dry_run: bool,
    reply: oneshot::Sender<Result<Plan, Refusal>>,
}

impl InitRequest {
    pub(crate) fn is_dry_run(&self) -> bool {
        self.dry_run
    }

    pub(crate) fn reply(self, reply: Result<Plan, Refusal>) {
        // The client may have left.
        let _ = self.reply.send(reply);
    }
}

pub(crate) struct Lobby<'a> {
    config: &'a Config,
    users: Directory,
    opened: Notify,
    cluster_exists: Cell<bool>,
    requests: RefCell<Vec<InitRequest>>,
}

struct Session {
    from: SocketAddr,
    logged_in: bool,
    proto: Proto,
    closing: bool,
    output: Vec<u8>,
}

impl Session {
    fn out(&mut self) -> Encoder<'_> {
        Encoder::new(self.proto, &mut self.output)
    }
}

impl<'a> Lobby<'a> {
    pub(crate) fn new(config: &'a Config) -> Self {
        let users = Directory::new(config.requirepass.get());
        Lobby {
            config,
            users,
            opened: Notify::new(),
            cluster_exists: Cell::new(false),
            requests: RefCell::default(),
        }
    }

    /// Starts accepting connections.
    pub(crate) fn open(&self) {
        self.opened.notify_one();
    }

    pub(crate) fn set_cluster_exists(&self, exists: bool) {
        self.cluster_exists.set(exists);
    }

    pub(crate) fn take_requests(&self) -> Vec<InitRequest> {
        self.requests.take()
    }

    /// Dropping the future closes all connections.
    pub(crate) async fn serve(&self, ports: &[ClientPort<'_>]) -> Infallible {
        self.opened.notified().await;
        let max = (Budget::of(self.config).clients / ports.len().max(1)).clamp(1, CONNECTIONS_MAX);
        join_all(ports.iter().map(|port| self.listen(port, max))).await;
        std::future::pending().await
    }

    async fn listen(&self, port: &ClientPort<'_>, max: usize) {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(_) = connections.next() => {}
                accepted = port.listener.accept(), if connections.len() < max => match (accepted, port.tls) {
                    (Ok((stream, from)), Some(tls)) => connections.push(self.converse(tls.accept(stream), from)),
                    (Ok((stream, from)), None) => connections.push(self.converse(stream, from)),
                    (Err(error), _) => {
                        tracing::warn!(target: "weir_join::lobby", %error, "cannot accept a client connection");
                        sleep(ACCEPT_RETRY).await;
                    }
                },
            }
        }
    }

    async fn converse(&self, mut stream: BoxStream, from: SocketAddr) -> io::Result<()> {
        let logged_in = !self.users.wants_login();
        let denied = logged_in && self.config.protected_mode && !from.ip().to_canonical().is_loopback();
        let mut session =
            Session { from, logged_in, proto: Proto::default(), closing: false, output: Vec::new() };
        let (mut decoder, mut input) = (Decoder::new(Limits::before_login()), BytesMut::new());
        while !session.closing {
            let patience = if session.logged_in && !denied { IDLE_TIMEOUT } else { LOGIN_TIMEOUT };
            match decoder.next(&mut input) {
                Ok(None) => session.closing = timeout!(patience, stream.read_buf(&mut input)).await?? == 0,
                Ok(Some(command)) => self.execute(&mut session, &command, denied).await,
                // A client of the old node may send more than the lobby's limits allow.
                Err(_) => {
                    session.out().error(&self.unavailable("CLUSTERDOWN"));
                    session.closing = true;
                }
            }
            timeout!(patience, stream.write_all(&std::mem::take(&mut session.output))).await??;
            timeout!(patience, stream.flush()).await??;
        }
        timeout!(LOGIN_TIMEOUT, stream.shutdown()).await?
    }

    fn unavailable(&self, code: &str) -> String {
        format!("{code} {}", if self.cluster_exists.get() { JOINING } else { NO_CLUSTER })
    }

    async fn execute(&self, session: &mut Session, command: &[Bytes], denied: bool) {
        let words: Vec<_> =
            command.iter().map(|word| String::from_utf8_lossy(word).to_ascii_uppercase()).collect();
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        match words[..] {
            ["WEIR", "PEERPORT"] => session.out().int(self.config.effective_peer_port().into()),
            // Close the connection instead of returning an error. Clients of the node that is being replaced
            // retry after a closed connection, but give up after a failed handshake.
            [name, ..] if self.cluster_exists.get() && (denied || name == "INFO") => session.closing = true,
            _ if denied => {
                session.output.extend(PROTECTED);
                session.closing = true;
            }
            ["AUTH", _] | ["AUTH", _, _] => {
                if self.log_in(session, &command[1..]) {
                    session.out().simple("OK");
                }
            }
            ["HELLO", ..] => self.hello(session, &words, command),
            ["QUIT"] => {
                session.out().simple("OK");
                session.closing = true;
            }
            ["WEIR", ..] if !session.logged_in => session.out().error("NOAUTH Authentication required."),
            ["WEIR", "INIT"] | ["WEIR", "INIT", "DRYRUN"] => match self.init(words.len() == 3).await {
                Ok(plan) => session.out().bulk(&serde_json::to_vec(&plan).expect("plain data encodes")),
                Err(Refusal::Unavailable(why)) => session.out().error(&format!("TRYAGAIN {why}")),
                Err(why) => session.out().error(&format!("ERR {why}")),
            },
            ["WEIR", "INIT", ..] => session.out().error("ERR syntax error"),
            ["WEIR", ..] => session.out().error(&self.unavailable("TRYAGAIN")),
            ["CLIENT", "SETNAME" | "SETINFO", ..] => session.out().simple("OK"),
            _ => session.out().error(&self.unavailable("CLUSTERDOWN")),
        }
    }

    /// Returns whether the login succeeded. `credentials` is a password, or a user and a password. On failure
    /// it writes the error reply or closes the session.
    fn log_in(&self, session: &mut Session, credentials: &[Bytes]) -> bool {
        let user = match credentials {
            [user, _] if *user != self.config.join_user => &user[..],
            _ => b"default",
        };
        let password = credentials.last().map_or(&[][..], |password| password);
        let outcome = self.users.log_in_from(session.from.ip(), user, password);
        let valid = matches!(outcome, Ok(Some(_)));
        if valid {
            session.logged_in = true;
        } else if self.cluster_exists.get() {
            // The credentials may be valid in the cluster, so close the connection instead of rejecting them.
            session.closing = true;
        } else if let Err(throttled) = outcome {
            session.out().error(&format!("ERR {throttled}"));
        } else {
            session.out().error("WRONGPASS invalid username-password pair or user is disabled.");
        }
        valid
    }

    fn hello(&self, session: &mut Session, words: &[&str], command: &[Bytes]) {
        let proto = match words.get(1) {
            None => session.proto,
            Some(&"2") => Proto::Resp2,
            Some(&"3") => Proto::Resp3,
            Some(_) => return session.out().error("NOPROTO unsupported protocol version"),
        };
        let auth = words.iter().position(|word| *word == "AUTH").and_then(|at| command.get(at + 1..at + 3));
        if auth.is_some_and(|credentials| !self.log_in(session, credentials)) {
            return;
        }
        session.proto = proto;
        let mut out = session.out();
        out.map(3);
        for word in ["server", "redis", "mode", "cluster", "proto"] {
            out.bulk(word.as_bytes());
        }
        out.int(proto.number());
    }

    async fn init(&self, dry_run: bool) -> Result<Plan, Refusal> {
        let (reply, replied) = oneshot::channel();
        let request = (!self.cluster_exists.get()).then_some(InitRequest { dry_run, reply });
        self.requests.borrow_mut().extend(request);
        let summary = "the cluster already exists, and this node is waiting to join it".to_owned();
        replied.await.unwrap_or_else(|_| Ok(Plan { summary, ..Plan::default() }))
    }
}
