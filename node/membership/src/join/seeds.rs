//! The nodes that a candidate asks, and the discovery of their peer ports.

use crate::join::candidate::Candidate;
use std::time::Duration;
use weir_cluster::bootstrap::{CALL_TIMEOUT, Hello, ask};
use weir_cluster::identity::Phase;
use weir_config::address::unbracketed;
use weir_config::{Member, PEER_PORT_OFFSET, Seed};
use weir_env::BoxStream;
use weir_env::time::{Instant, sleep, timeout};
use weir_resp::{Connection, Value};

/// A seed that does not reply is asked for its peer port this often.
const DISCOVER_EVERY: Duration = Duration::from_millis(500);
const RETRY: Duration = Duration::from_millis(100);
const DISCOVER_TIMEOUT: Duration = Duration::from_secs(2);
const REPLY_BYTES_MAX: usize = 4096;

/// A node from `--join`, from `--cluster` or from the stored contacts.
pub(crate) struct Target {
    /// Its entry in `--cluster`.
    pub(crate) listed: Option<Member>,
    /// Its client address. Unknown for a stored contact.
    client: Option<Seed>,
    /// Its peer address, which is a guess until it has replied.
    pub(crate) address: String,
    discovered: Option<Instant>,
    /// Its reply in the last round.
    pub(crate) reply: Option<Result<Hello, weir_raft::Error>>,
}

impl Target {
    /// All targets, in order of preference.
    pub(crate) fn all(candidate: &Candidate<'_>) -> Vec<Target> {
        let config = candidate.config;
        let at = |address| Target { listed: None, client: None, address, discovered: None, reply: None };
        let of = |seed: Seed, listed| {
            let address = format!("{}:{}", seed.host, seed.port.saturating_add(PEER_PORT_OFFSET));
            Target { listed, client: Some(seed), ..at(address) }
        };
        let mut targets: Vec<_> = config.join.iter().map(|seed| of(seed.clone(), None)).collect();
        for member in config.cluster.iter().filter(|member| member.name != config.name) {
            targets.push(of(Seed { host: member.host.clone(), port: member.port }, Some(member.clone())));
        }
        let contacts = match candidate.repair {
            Some(repair) => repair.contacts.clone(),
            None => candidate.dir.read(|stored| stored.local.contacts.clone()),
        };
        for contact in contacts {
            if contact.name != config.name && !targets.iter().any(|known| known.address == contact.address) {
                targets.push(at(contact.address));
            }
        }
        targets
    }

    /// Asks the node who it is.
    ///
    /// A listed node is tried on its default peer port first, because during an ordinary bootstrap its client port does
    /// not reply yet.
    pub(crate) async fn poll(&mut self, candidate: &Candidate<'_>) {
        if self.listed.is_none() && self.discovered.is_none() {
            self.discover(candidate).await;
        }
        let mut reply = ask(candidate.peers, &self.address, CALL_TIMEOUT).await;
        let expected = |hello: &Hello| self.listed.as_ref().is_none_or(|m| m.name == hello.identity.name);
        let due = reply.is_ok() || self.discovered.is_none_or(|at| at.elapsed() >= DISCOVER_EVERY);
        if !reply.as_ref().is_ok_and(expected) && due {
            // A node that has just come up accepts the connection to its client port, but does not reply on it.
            let (address, was_down) = (self.address.clone(), reply.is_err() && !self.rejects());
            let comes_up = async {
                while ask(candidate.peers, &address, CALL_TIMEOUT).await.is_err() {
                    sleep(RETRY).await;
                }
            };
            let ask_again = tokio::select! {
                biased;
                moved = self.discover(candidate) => moved,
                () = comes_up, if was_down => true,
            };
            if ask_again {
                reply = ask(candidate.peers, &self.address, CALL_TIMEOUT).await;
            }
        }
        self.reply = Some(reply);
    }

    /// Returns whether the peer address has changed.
    async fn discover(&mut self, candidate: &Candidate<'_>) -> bool {
        let Some(seed) = &self.client else { return false };
        let port = timeout!(DISCOVER_TIMEOUT, peer_port(candidate, seed)).await;
        self.discovered = Some(Instant::now());
        let Ok(Some(port)) = port else { return false };
        std::mem::replace(&mut self.address, format!("{}:{port}", seed.host)) != self.address
    }

    pub(crate) fn hello(&self) -> Option<&Hello> {
        self.reply.as_ref()?.as_ref().ok()
    }

    /// The ID of the cluster that it is a member of.
    pub(crate) fn cluster_id(&self) -> Option<&str> {
        let identity = &self.hello()?.identity;
        (identity.phase == Phase::Member).then(|| identity.cluster_id())
    }

    /// Whether it and the candidate do not accept each other's credentials.
    pub(crate) fn rejects(&self) -> bool {
        matches!(self.reply, Some(Err(weir_raft::Error::Refused { .. })))
    }

    /// Its address as the operator wrote it, and its state.
    pub(crate) fn describe(&self) -> String {
        let name = self.client.as_ref().map_or_else(|| self.address.clone(), Seed::to_string);
        match (&self.reply, self.cluster_id()) {
            (Some(Err(error)), _) => format!("{name}: {error}"),
            (_, Some(_)) => format!("{name}: belongs to another cluster than this data directory"),
            _ => format!("{name}: not a member of a cluster"),
        }
    }
}

async fn peer_port(candidate: &Candidate<'_>, seed: &Seed) -> Option<u16> {
    let (net, address) = (&candidate.env.net, seed.to_string());
    if let Some(port) = request_peer_port(net.connect(&address).await.ok()?).await {
        return Some(port);
    }
    let dialer = candidate.dialer.as_ref()?;
    let stream = dialer.connect(net.connect(&address).await.ok()?, unbracketed(&seed.host)).await.ok()?;
    request_peer_port(stream).await
}

async fn request_peer_port(stream: BoxStream) -> Option<u16> {
    let mut connection = Connection::new(stream).reply_bytes_max(REPLY_BYTES_MAX);
    connection.send(&["WEIR", "PEERPORT"]).await.ok()?;
    let Value::Int(port) = connection.receive().await.ok()? else { return None };
    port.try_into().ok()
}
