//! Finds the addresses under which a joining node is reached.

use crate::join::candidate::Candidate;
use std::net::IpAddr;
use std::time::Duration;
use weir_cluster::admission::{Location, Refusal};
use weir_cluster::bootstrap::ask;
use weir_config::address::{bound_host, bracketed, is_loopback, unbracketed};
use weir_env::Env;
use weir_env::time::timeout;

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The local address from which this machine reaches `address`.
pub(crate) async fn local_ip(env: &Env, address: &str) -> Option<IpAddr> {
    let stream = timeout!(PROBE_TIMEOUT, env.net.connect(address)).await.ok()?.ok()?;
    Some(stream.local_addr().ok()?.ip().to_canonical())
}

/// The location to register with the member at the peer address `seed`.
pub(crate) async fn location(candidate: &Candidate<'_>, seed: &str) -> Result<Location, Refusal> {
    let config = candidate.config;
    let local = local_ip(candidate.env, seed).await;
    let local = local.ok_or_else(|| Refusal::Unavailable(format!("cannot connect to {seed}")))?;
    let advertised = config.advertise_is_set.then(|| config.advertise.clone());
    let derived = advertised.or_else(|| bound_host(&config.bind)).unwrap_or_else(|| local.to_string());
    let (peer_host, host) = match config.me() {
        Some(me) if me.host == derived || is_current(candidate, &me.host).await => {
            (me.host.clone(), config.advertise.clone())
        }
        _ => (bracketed(&derived), derived),
    };
    if is_loopback(&peer_host) && !local.is_loopback() {
        return Err(Refusal::Invalid(format!(
            "other machines cannot reach it at {peer_host}; set --bind, and --advertise if it is set, to an address \
             such as {local}"
        )));
    }
    let (port, peer_port) = (config.effective_advertise_port(), config.effective_peer_port());
    Ok(Location { host, port, peer_host, peer_port, zone: config.zone.clone() })
}

/// Whether the node's own entry in `--cluster` means this machine, and not the one that it replaces.
async fn is_current(candidate: &Candidate<'_>, host: &str) -> bool {
    let config = candidate.config;
    let overridden = config.advertise_is_set && !config.join.is_empty();
    // Trust a host name without probing it, because DNS may need some time to point to a new machine.
    if unbracketed(host).parse::<IpAddr>().is_err() && !overridden {
        return true;
    }
    let reply =
        ask(candidate.peers, &format!("{host}:{}", config.effective_peer_port()), PROBE_TIMEOUT).await;
    match reply {
        Ok(hello) => hello.key == Some(candidate.key),
        // The members accept this node's credential, so a refusal means that the node reached itself. It may
        // refuse its own credential because it does not know `join-user` yet.
        Err(error) => matches!(error, weir_raft::Error::Refused { .. }),
    }
}
