//! The handshake for bootstrap and join: an anonymous Noise channel, to which both sides bind proof of a credential.
//!
//! | Sender | Noise | Payload |
//! |---|---|---|
//! | dialer | `e` | the name of the user whose password it has |
//! | acceptor | `e, ee` | a SPAKE2 message for each secret that it accepts |
//! | dialer | transport | for each, a SPAKE2 message and a proof |
//! | acceptor | transport | the verdict, with its own proof |

use std::net::IpAddr;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use weir_env::Certificate;

use crate::authenticator::{Admins, Authenticator};
use crate::encrypted::Encrypted;
use crate::error::Error;
use crate::noise::{Handshake, builder};
use crate::pake::{Exchange, Side};
use crate::wire::{BoxIo, Mode, read_frame, write_frame};

/// Only a user's newest passwords count. This bounds the work and the guesses per connection.
const PASSWORDS_MAX: usize = 16;

/// The right of a connection to make the calls of a future member.
#[derive(Clone)]
pub struct Grant {
    admins: Arc<Admins>,
    /// The caller is on another machine and has proved nothing.
    remote_anonymous: bool,
}

impl Grant {
    /// Whether the administrators' passwords are still those of the handshake.
    pub fn is_current(&self, auth: &Authenticator) -> bool {
        auth.admins().is_some_and(|admins| Arc::ptr_eq(&admins, &self.admins))
    }

    /// Whether protected mode limits the caller to bootstrap, in which only the listed addresses are believed.
    pub fn is_bootstrap_only(&self, auth: &Authenticator) -> bool {
        self.remote_anonymous && auth.is_protected()
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
enum SecretKind {
    Cluster,
    Password,
}

#[derive(Serialize, Deserialize)]
struct Challenge {
    kind: SecretKind,
    message: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
struct Response {
    message: Vec<u8>,
    proof: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
enum Verdict {
    Refused,
    /// A secret matched. Holds the acceptor's proof of it.
    Proven(Vec<u8>),
    /// The dialer's certificate is enough, or the acceptor has no credential.
    Waived,
}

/// Connects to a node whose key is not known. `certified` says that TLS has already authenticated its host.
///
/// # Errors
/// Either side failed to prove a credential that the other requires.
pub async fn connect(auth: &Authenticator, io: BoxIo, certified: bool) -> Result<Encrypted, Error> {
    let own = &auth.own;
    let mut handshake =
        Handshake::new(Mode::Admission, io, builder(Mode::Admission, &auth.rng)?.build_initiator()?);
    handshake.send(&own.user).await?;
    let challenges = handshake.receive::<Option<Vec<Challenge>>>().await?.ok_or(Error::Starting)?;
    let channel = handshake.state.get_handshake_hash().to_vec();
    let mut stream = handshake.finish()?;

    // A member also uses this handshake, to reach one that has missed its join. Its `requirepass` may be outdated.
    let admins = auth.admins();
    let current = admins.as_ref().and_then(|admins| admins.hashes(&own.user).last());
    let password_hash = current.or(own.password_hash.as_ref());
    let mut keys = Vec::new();
    let respond = |challenge: &Challenge| {
        let secret = match challenge.kind {
            SecretKind::Cluster => own.cluster_secret.as_ref()?,
            SecretKind::Password => password_hash?,
        };
        let (exchange, message) = Exchange::start(Side::Dialer, secret, &*auth.rng);
        let key = exchange.finish(&challenge.message, &channel)?;
        let proof = key.prove(Side::Dialer);
        keys.push(key);
        Some(Response { message, proof })
    };
    let responses: Vec<_> = challenges.iter().take(1 + PASSWORDS_MAX).map(respond).collect();
    send(&mut stream, &responses).await?;

    let has_credential = own.cluster_secret.is_some()
        || own.password_hash.is_some()
        || admins.is_some_and(|admins| !admins.anonymous);
    match receive(&mut stream).await? {
        Verdict::Proven(proof) if keys.iter().any(|key| key.verify(Side::Acceptor, &proof)) => Ok(stream),
        Verdict::Waived if certified || !has_credential => Ok(stream),
        Verdict::Waived => Err(Error::Unprotected),
        Verdict::Proven(_) | Verdict::Refused => Err(Error::NoSharedCredential),
    }
}

/// Accepts a connection after its preamble. With `tls-cluster`, `certificate` is the caller's.
///
/// # Errors
/// This node has a credential and the caller proved none, its address has failed too often, or the users are not loaded yet.
pub async fn accept(
    auth: &Authenticator,
    io: BoxIo,
    from: IpAddr,
    certificate: Option<&dyn Certificate>,
) -> Result<(Encrypted, Grant), Error> {
    let mut handshake =
        Handshake::new(Mode::Admission, io, builder(Mode::Admission, &auth.rng)?.build_responder()?);
    let user: String = handshake.receive().await?;
    let Some(admins) = auth.admins() else {
        handshake.send(&None::<Vec<Challenge>>).await?;
        return Err(Error::Starting);
    };
    auth.throttle.wait_turn(from).await?;
    let (exchanges, challenges) = challenge(auth, &admins, &user);
    handshake.send(&Some(challenges)).await?;
    let channel = handshake.state.get_handshake_hash().to_vec();
    let mut stream = handshake.finish()?;

    let responses: Vec<Option<Response>> = receive(&mut stream).await?;
    let proof = exchanges.into_iter().zip(responses).find_map(|(exchange, response)| {
        let Response { message, proof } = response?;
        let key = exchange.finish(&message, &channel)?;
        key.verify(Side::Dialer, &proof).then(|| key.prove(Side::Acceptor))
    });
    let remote_anonymous = proof.is_none() && certificate.is_none() && !from.to_canonical().is_loopback();
    let verdict = match (proof, certificate) {
        (Some(proof), _) => Verdict::Proven(proof),
        (None, Some(certificate)) if auth.is_node_certificate(certificate) => Verdict::Waived,
        (None, None) if admins.anonymous && auth.own.cluster_secret.is_none() => Verdict::Waived,
        (None, _) => Verdict::Refused,
    };
    send(&mut stream, &verdict).await?;
    match verdict {
        Verdict::Refused => Err(Error::NoSharedCredential),
        Verdict::Proven(_) | Verdict::Waived => {
            auth.throttle.succeeded(from);
            Ok((stream, Grant { admins, remote_anonymous }))
        }
    }
}

fn challenge(auth: &Authenticator, admins: &Admins, user: &str) -> (Vec<Exchange>, Vec<Challenge>) {
    let passwords =
        admins.hashes(user).iter().rev().take(PASSWORDS_MAX).map(|hash| (SecretKind::Password, hash));
    let secrets = auth.own.cluster_secret.iter().map(|secret| (SecretKind::Cluster, secret)).chain(passwords);
    let started = secrets.map(|(kind, secret)| {
        let (exchange, message) = Exchange::start(Side::Acceptor, secret, &*auth.rng);
        (exchange, Challenge { kind, message })
    });
    started.unzip()
}

async fn send(stream: &mut Encrypted, message: &impl Serialize) -> Result<(), Error> {
    write_frame(stream, &[], &postcard::to_vec(message)?).await
}

async fn receive<T: DeserializeOwned>(stream: &mut Encrypted) -> Result<T, Error> {
    Ok(postcard::from_bytes(&read_frame(stream).await?)?)
}
