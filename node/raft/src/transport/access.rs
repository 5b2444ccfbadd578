//! Decides who may use a peer connection, and runs the handshakes that establish who is at its other end.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use weir_auth::admission::{self, Grant};
use weir_auth::member::{self, Claim, Rejection};
use weir_auth::{Authenticator, BoxIo, Error, Mode};
use weir_env::Certificate;
use weir_env::mark;

use crate::NodeId;

/// Bounds a handshake whose bytes trickle in. The watchdog closes a silent one much earlier.
pub(crate) const HANDSHAKE_MAX: Duration = Duration::from_secs(30);

/// Shared by all inbound and outbound connections of a node.
#[derive(Default)]
pub(crate) struct Access(RwLock<State>);

#[derive(Default)]
struct State {
    auth: Option<Arc<Authenticator>>,
    enforcing: bool,
    me: NodeId,
    cluster_id: String,
    keys: BTreeMap<NodeId, [u8; 32]>,
    removed: BTreeSet<NodeId>,
}

/// The other end of an outbound connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Callee {
    /// A member that must prove this key.
    Pinned(NodeId, [u8; 32]),
    /// A node that must prove a credential.
    Stranger,
    /// A node that is dialed with the protocol of format level 1.
    Plaintext(Option<NodeId>),
}

/// The other end of an inbound connection.
#[derive(Clone)]
pub(crate) enum Caller {
    /// It has proved this key, and claims this number.
    Keyed(NodeId, [u8; 32]),
    /// It may bootstrap or join.
    Admitted(Grant),
    /// It speaks the protocol of format level 1.
    Plaintext,
}

/// What is known about an inbound connection before the handshake.
pub(crate) struct Origin {
    pub(crate) ip: IpAddr,
    pub(crate) certificate: Option<Box<dyn Certificate>>,
    /// It starts like the HTTP/2 preface.
    pub(crate) plaintext: bool,
}

impl Access {
    pub(crate) fn authenticator(&self) -> Option<Arc<Authenticator>> {
        self.0.read().auth.clone()
    }

    pub(crate) fn set_authenticator(&self, auth: Authenticator) {
        self.0.write().auth = Some(Arc::new(auth));
    }

    pub(crate) fn set_me(&self, me: NodeId, cluster_id: &str) {
        let mut state = self.0.write();
        (state.me, state.cluster_id) = (me, cluster_id.to_owned());
    }

    pub(crate) fn enforce(&self) {
        self.0.write().enforcing = true;
    }

    pub(crate) fn pin(&self, node: NodeId, key: [u8; 32]) {
        self.0.write().keys.insert(node, key);
    }

    pub(crate) fn remove(&self, nodes: impl Iterator<Item = NodeId>) {
        let mut state = self.0.write();
        for node in nodes {
            state.keys.remove(&node);
            state.removed.insert(node);
        }
    }

    pub(crate) fn unpin_above(&self, last: NodeId) {
        self.0.write().keys.retain(|node, _| *node <= last);
    }

    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.0.read().removed.contains(&node)
    }

    /// How to dial a member, or an address if `node` is `None`.
    pub(crate) fn callee(&self, node: Option<NodeId>) -> Callee {
        let state = self.0.read();
        match node {
            Some(id) => state.keys.get(&id).map_or(Callee::Plaintext(node), |key| Callee::Pinned(id, *key)),
            None if state.auth.is_some() => Callee::Stranger,
            None => Callee::Plaintext(None),
        }
    }

    /// Whether an outbound connection may be opened, or stay open.
    pub(crate) fn may_call(&self, callee: Callee) -> bool {
        let state = self.0.read();
        match callee {
            Callee::Pinned(node, key) => state.is_pinned(node, &key),
            Callee::Stranger => true,
            Callee::Plaintext(node) => {
                !state.enforcing && node.is_none_or(|node| !state.removed.contains(&node))
            }
        }
    }

    /// Whether an inbound connection may be accepted, or stay open.
    pub(crate) fn may_serve(&self, caller: &Caller) -> bool {
        let state = self.0.read();
        match caller {
            Caller::Keyed(node, key) if state.enforcing => state.is_pinned(*node, key),
            Caller::Keyed(node, _) => !state.removed.contains(node),
            Caller::Admitted(grant) => state.auth.as_ref().is_some_and(|auth| grant.is_current(auth)),
            Caller::Plaintext => !state.enforcing,
        }
    }

    /// Runs the dialing side's handshake. `certified` says that TLS has authenticated the host.
    pub(crate) async fn connect(&self, io: BoxIo, callee: Callee, certified: bool) -> Result<BoxIo, Error> {
        let (me, cluster_id) = {
            let state = self.0.read();
            (state.me, state.cluster_id.clone())
        };
        Ok(match (callee, self.authenticator()) {
            (Callee::Plaintext(_), _) => io,
            (Callee::Pinned(_, key), Some(auth)) => {
                Box::new(member::connect(&auth, io, &key, cluster_id, me).await?)
            }
            (Callee::Stranger, Some(auth)) => Box::new(admission::connect(&auth, io, certified).await?),
            (_, None) => return Err(Error::NotMember),
        })
    }

    /// Runs the accepting side's handshake.
    pub(crate) async fn accept(&self, mut io: BoxIo, origin: Origin) -> Result<(BoxIo, Caller), Error> {
        let certificate = origin.certificate.as_deref();
        let auth = self.authenticator();
        let foreign =
            certificate.filter(|shown| auth.as_ref().is_some_and(|auth| !auth.is_node_certificate(*shown)));
        let Some(auth) = auth.filter(|_| !origin.plaintext) else {
            let allowed = foreign.is_none() && self.may_serve(&Caller::Plaintext);
            return if allowed { Ok((io, Caller::Plaintext)) } else { Err(Error::NotMember) };
        };
        let (stream, caller) = match Mode::read(&mut io).await? {
            Mode::Member => member::accept(&auth, io, |claim, key| self.check(&claim, key, foreign)).await?,
            Mode::Admission => {
                let (stream, grant) = admission::accept(&auth, io, origin.ip, certificate).await?;
                (stream, Caller::Admitted(grant))
            }
        };
        Ok((Box::new(stream), caller))
    }

    /// `foreign` is the caller's certificate if it names no known host.
    fn check(
        &self,
        claim: &Claim,
        key: [u8; 32],
        foreign: Option<&dyn Certificate>,
    ) -> Result<Caller, Rejection> {
        let state = self.0.read();
        if claim.cluster_id != state.cluster_id {
            return Err(Rejection::NotMember);
        }
        if state.removed.contains(&claim.number) {
            mark!("removed node is rejected");
            return Err(Rejection::Removed);
        }
        let pinned = state.is_pinned(claim.number, &key);
        let allowed = match foreign {
            // A member that has moved must be able to announce its new host.
            Some(certificate) => pinned && claim.hosts.iter().any(|host| certificate.names(host)),
            // During finalize, the caller may have stored the keys before this node has.
            None => pinned || !state.enforcing,
        };
        allowed.then_some(Caller::Keyed(claim.number, key)).ok_or(Rejection::NotMember)
    }
}

impl State {
    fn is_pinned(&self, node: NodeId, key: &[u8; 32]) -> bool {
        self.keys.get(&node) == Some(key) && !self.removed.contains(&node)
    }
}
