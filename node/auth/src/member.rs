//! The handshake between members: Noise IK, in one round trip.
//!
//! The first message can be replayed, so it carries no request. Whoever replays it can neither read the reply nor
//! write a record, because the session keys depend on a fresh key of the accepting side.

use serde::{Deserialize, Serialize};

use crate::authenticator::Authenticator;
use crate::encrypted::Encrypted;
use crate::error::Error;
use crate::noise::{Handshake, builder};
use crate::wire::{BoxIo, Mode};

/// Who a caller says it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// Its cluster.
    pub cluster_id: String,
    /// Its number in Raft.
    pub number: u64,
    /// Its configured hosts. After a move, the cluster map does not have them yet.
    pub hosts: Vec<String>,
}

/// Why a caller is turned away.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// It is not a member, as far as this node knows.
    NotMember,
    /// It has left the cluster.
    Removed,
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::NotMember => Error::NotMember,
            Rejection::Removed => Error::Removed,
        }
    }
}

/// Connects to the owner of `peer_key`, as node `number` of a cluster.
///
/// # Errors
/// [`Error::NotMember`] and [`Error::Removed`] can only come from the owner of `peer_key`.
pub async fn connect(
    auth: &Authenticator,
    io: BoxIo,
    peer_key: &[u8; 32],
    cluster_id: String,
    number: u64,
) -> Result<Encrypted, Error> {
    let state = builder(Mode::Member, &auth.rng)?
        .local_private_key(&auth.own.secret_key)?
        .remote_public_key(peer_key)?
        .build_initiator()?;
    let mut handshake = Handshake::new(Mode::Member, io, state);
    handshake.send(&Claim { cluster_id, number, hosts: auth.own.hosts.clone() }).await?;
    handshake.receive::<Result<(), Rejection>>().await??;
    handshake.finish()
}

/// Accepts a connection after its preamble. `check` gets the caller's claim and public key.
///
/// # Errors
/// The handshake failed, or `check` rejected the caller.
pub async fn accept<T>(
    auth: &Authenticator,
    io: BoxIo,
    check: impl FnOnce(Claim, [u8; 32]) -> Result<T, Rejection>,
) -> Result<(Encrypted, T), Error> {
    let state =
        builder(Mode::Member, &auth.rng)?.local_private_key(&auth.own.secret_key)?.build_responder()?;
    let mut handshake = Handshake::new(Mode::Member, io, state);
    let claim = handshake.receive().await?;
    let key =
        handshake.state.get_remote_static().and_then(|key| key.try_into().ok()).ok_or(Error::Invalid)?;
    let checked = check(claim, key);
    let verdict = checked.as_ref().map(|_| ()).map_err(|rejection| *rejection);
    handshake.send(&verdict).await?;
    let caller = checked?;
    Ok((handshake.finish()?, caller))
}
