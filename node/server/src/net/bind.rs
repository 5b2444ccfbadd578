//! Opens one port on all configured addresses.

use async_trait::async_trait;
use futures_util::future::select_all;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use weir_cluster::Error;
use weir_config::address::{accepts, parse_bind};
use weir_env::time::{Instant, sleep};
use weir_env::{BoxStream, Env, Listener};

/// A port in use is retried for this long, because the previous process may still be exiting.
const PORT_PATIENCE: Duration = Duration::from_secs(5);
const PORT_RETRY: Duration = Duration::from_millis(100);

/// A port to open, with the names that error messages need.
pub(super) struct Port<'a> {
    pub(super) number: u16,
    pub(super) role: &'static str,
    /// The setting that changes `number`.
    pub(super) key: &'static str,
    pub(super) hosts: &'a str,
    /// The setting that changes `hosts`.
    pub(super) hosts_key: &'static str,
}

impl Port<'_> {
    /// Listens on every host. Of the addresses of a name, at least one must belong to this machine.
    pub(super) async fn bind(&self, env: &Env) -> Result<Box<dyn Listener>, Error> {
        let invalid = |what| Error::Listen(format!("--{} {what}", self.hosts_key));
        let mut entries = parse_bind(self.hosts).map_err(invalid)?;
        // Wildcards go first: the addresses that they include cannot be bound again.
        entries.sort_by_key(|entry| (entry.host != "::", entry.host != "0.0.0.0"));
        let mut bound = Vec::new();
        for entry in entries {
            match self.bind_host(env, &entry.host, &mut bound).await {
                Err(error) if entry.optional => tracing::warn!(%error, "skipping an optional address"),
                result => result?,
            }
        }
        let mut listeners: Vec<_> = bound.into_iter().map(|(_, listener)| listener).collect();
        match listeners.len() {
            0 => Err(invalid(format!("{}: none of these addresses is available", self.hosts))),
            1 => Ok(listeners.remove(0)),
            _ => Ok(Box::new(Merged { listeners, turn: AtomicUsize::new(0) })),
        }
    }

    async fn bind_host(
        &self,
        env: &Env,
        host: &str,
        bound: &mut Vec<(IpAddr, Box<dyn Listener>)>,
    ) -> Result<(), Error> {
        let Port { role, key, hosts_key, .. } = self;
        let unresolved = |cause: io::Error| {
            Error::Listen(format!(
                "--{hosts_key} {host} is not an address to listen on, such as 127.0.0.1 or 0.0.0.0: {cause}"
            ))
        };
        let ips = match host.parse() {
            Ok(ip) => vec![ip],
            Err(_) => env.net.resolve(host).await.map_err(unresolved)?,
        };
        let mut result = Err(unresolved(io::ErrorKind::NotFound.into()));
        for ip in ips {
            if bound.iter().any(|(other, _)| accepts(*other, ip)) {
                result = Ok(());
                continue;
            }
            let addr = SocketAddr::new(ip, self.number);
            match bind_with_retry(env, addr).await {
                Ok(listener) => {
                    bound.push((ip, listener));
                    result = Ok(());
                }
                Err(e) if e.kind() == io::ErrorKind::AddrInUse => {
                    return Err(Error::Listen(format!(
                        "{role} port {addr} is in use by another process: stop that process, or \
                         choose another --{key} (by default, peers use --port + 10000 and admin --port + \
                         20000)"
                    )));
                }
                Err(e) => {
                    let text =
                        format!("cannot listen on {role} port {addr}: {e}; check --{hosts_key} and --{key}");
                    result = result.map_err(|_| Error::Listen(text));
                }
            }
        }
        result
    }
}

async fn bind_with_retry(env: &Env, addr: SocketAddr) -> io::Result<Box<dyn Listener>> {
    let deadline = Instant::now() + PORT_PATIENCE;
    loop {
        match env.net.bind(addr).await {
            Err(e) if e.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                sleep(PORT_RETRY).await
            }
            result => return result,
        }
    }
}

/// Several listeners as one. They take turns at being polled first, so that a busy one cannot starve the others.
struct Merged {
    listeners: Vec<Box<dyn Listener>>,
    turn: AtomicUsize,
}

#[async_trait]
impl Listener for Merged {
    async fn accept(&self) -> io::Result<(BoxStream, SocketAddr)> {
        let mut accepts: Vec<_> = self.listeners.iter().map(|listener| listener.accept()).collect();
        accepts.rotate_left(self.turn.fetch_add(1, Relaxed) % self.listeners.len());
        select_all(accepts).await.0
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listeners[0].local_addr()
    }
}
