//! Both handshakes over in-memory streams.

use std::io::Cursor;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex, split};
use weir_env::Env;

use crate::admission::{self, Grant};
use crate::authenticator::{Admins, Authenticator, Credentials};
use crate::encrypted::{Encrypted, RECORDS_PER_KEY};
use crate::error::Error;
use crate::member::{self, Rejection};
use crate::noise::{Handshake, builder, public_key};
use crate::pake::{Exchange, Side};
use crate::wire::{BoxIo, Mode, read_frame, write_frame};

const REMOTE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

/// An empty secret or password is not set.
fn node(key: u8, secret: &str, password: &str) -> Authenticator {
    let set = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let own = Credentials {
        secret_key: [key; 32],
        cluster_secret: set(secret),
        user: "default".to_owned(),
        password_hash: set(password),
        hosts: Vec::new(),
    };
    Authenticator::new(Env::system().rng, own)
}

fn admins(passwords: &str) -> Admins {
    let hashes = passwords.split_whitespace().map(str::to_owned).collect();
    Admins { passwords: [(b"default".to_vec(), hashes)].into(), anonymous: passwords.is_empty() }
}

fn seed(secret: &str, passwords: &str) -> Authenticator {
    let seed = node(2, secret, "");
    seed.set_admins(admins(passwords));
    seed
}

/// Records what the dialer and the acceptor send.
#[derive(Default)]
struct Wire([Arc<Mutex<Vec<u8>>>; 2]);

impl Wire {
    fn open(&self) -> (BoxIo, BoxIo) {
        let ((dialer, near), (far, acceptor)) = (duplex(1000), duplex(1000));
        let (near, far) = (split(near), split(far));
        tokio::spawn(record(near.0, far.1, self.0[0].clone()));
        tokio::spawn(record(far.0, near.1, self.0[1].clone()));
        (Box::new(dialer), Box::new(acceptor))
    }

    fn shows(&self, secret: &[u8]) -> bool {
        self.0.iter().any(|sent| sent.lock().windows(secret.len()).any(|window| window == secret))
    }

    fn replay(&self, side: usize) -> BoxIo {
        input(self.0[side].lock().clone())
    }
}

async fn record(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, log: Arc<Mutex<Vec<u8>>>) {
    let mut buffer = [0; 777];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        log.lock().extend(&buffer[..length]);
        let _ = to.write_all(&buffer[..length]).await;
    }
    let _ = to.shutdown().await;
}

fn input(bytes: Vec<u8>) -> BoxIo {
    Box::new(tokio::io::join(Cursor::new(bytes), tokio::io::sink()))
}

async fn admit(seed: &Authenticator, mut io: BoxIo) -> Result<(Encrypted, Grant), Error> {
    assert_eq!(Mode::read(&mut io).await?, Mode::Admission);
    admission::accept(seed, io, REMOTE, None).await
}

async fn join(
    wire: &Wire,
    new: &Authenticator,
    seed: &Authenticator,
) -> (Result<(), Error>, Result<Grant, Error>) {
    let (dialer, acceptor) = wire.open();
    let (dialed, accepted) = tokio::join!(admission::connect(new, dialer, false), admit(seed, acceptor));
    (dialed.map(drop), accepted.map(|(_, grant)| grant))
}

/// Dials node 2 with the secret key `key`.
async fn dial_member(io: BoxIo, key: u8) -> Result<Encrypted, Error> {
    member::connect(&node(key, "", ""), io, &public_key(&[2; 32]), "the cluster ID".to_owned(), 1).await
}

/// Accepts node 1 with the secret key `key`.
async fn accept_member(mut io: BoxIo, key: u8) -> Result<Encrypted, Error> {
    assert_eq!(Mode::read(&mut io).await?, Mode::Member);
    let check = |_, key| (key == public_key(&[1; 32])).then_some(()).ok_or(Rejection::NotMember);
    Ok(member::accept(&node(key, "", ""), io, check).await?.0)
}

async fn members(wire: &Wire, keys: [u8; 2]) -> Result<(Encrypted, Encrypted), Error> {
    let (dialer, acceptor) = wire.open();
    tokio::try_join!(dial_member(dialer, keys[0]), accept_member(acceptor, keys[1]))
}

#[tokio::test]
async fn each_member_must_own_its_pinned_key() {
    let wire = Wire::default();
    assert!(members(&wire, [1, 2]).await.is_ok());
    assert!(matches!(members(&wire, [9, 2]).await, Err(Error::NotMember)));
    assert!(matches!(members(&wire, [1, 9]).await, Err(Error::Invalid)));
}

#[tokio::test]
async fn data_survives_partial_writes_and_a_key_change() {
    let (mut dialed, mut accepted) = members(&Wire::default(), [1, 2]).await.unwrap();
    let sent: Vec<u8> = (0..RECORDS_PER_KEY * 4).map(|n| (n % 251) as u8).collect();
    let (small, large) = sent.split_at(RECORDS_PER_KEY as usize);
    let write = async {
        for part in small.chunks(1).chain([large]) {
            dialed.write_all(part).await?;
        }
        dialed.shutdown().await
    };
    let mut received = Vec::new();
    tokio::try_join!(write, accepted.read_to_end(&mut received)).unwrap();
    assert!(received == sent);
}

#[tokio::test]
async fn a_recorded_member_session_reveals_nothing_and_cannot_be_replayed() {
    let wire = Wire::default();
    let (mut dialed, mut accepted) = members(&wire, [1, 2]).await.unwrap();
    write_frame(&mut dialed, &[], b"FLUSHALL").await.unwrap();
    assert_eq!(read_frame(&mut accepted).await.unwrap(), b"FLUSHALL");
    for secret in [&b"FLUSHALL"[..], b"the cluster ID", &[1; 32], &[2; 32]] {
        assert!(!wire.shows(secret));
    }
    let mut replayed = accept_member(wire.replay(0), 2).await.unwrap();
    assert_eq!(replayed.read_u8().await.unwrap_err().kind(), std::io::ErrorKind::InvalidData);
    assert!(matches!(dial_member(wire.replay(1), 1).await, Err(Error::Invalid)));
}

#[tokio::test]
async fn a_recorded_admission_reveals_nothing_and_cannot_be_replayed() {
    let (wire, new, seed) =
        (Wire::default(), node(1, "the secret", "the hash"), seed("the secret", "the hash"));
    assert!(matches!(join(&wire, &new, &seed).await, (Ok(()), Ok(_))));
    assert!(!wire.shows(b"the secret") && !wire.shows(b"the hash"));
    assert!(admit(&seed, wire.replay(0)).await.is_err());
    assert!(admission::connect(&new, wire.replay(1), false).await.is_err());
}

#[tokio::test]
async fn admission_needs_one_shared_credential_if_either_side_has_any() {
    for (new, old, expected) in [
        (("", ""), ("", ""), (true, true)),
        (("s", ""), ("s", "p"), (true, true)),
        (("", "p"), ("s", "o p q"), (true, true)),
        (("wrong", "p"), ("s", "p"), (true, true)),
        (("wrong", ""), ("s", ""), (false, false)),
        (("", "wrong"), ("", "p"), (false, false)),
        (("p", "s"), ("s", "p"), (false, false)),
        (("", ""), ("s", ""), (false, false)),
        (("", ""), ("", "p"), (false, false)),
        (("s", ""), ("", ""), (false, true)),
        (("", "p"), ("", ""), (false, true)),
    ] {
        let (dialed, accepted) = join(&Wire::default(), &node(1, new.0, new.1), &seed(old.0, old.1)).await;
        assert_eq!((dialed.is_ok(), accepted.is_ok()), expected, "{new:?} joins {old:?}");
    }
}

#[tokio::test]
async fn only_a_current_password_is_accepted() {
    let (wire, old, seed) = (Wire::default(), node(1, "", "old"), node(2, "", "old"));
    assert!(matches!(join(&wire, &old, &seed).await, (Err(Error::Starting), Err(_))));
    seed.set_admins(admins("old"));
    let grant = join(&wire, &old, &seed).await.1.unwrap();
    seed.set_admins(admins("old"));
    assert!(grant.is_current(&seed) && !grant.is_bootstrap_only(&seed));
    seed.set_admins(admins("new"));
    assert!(!grant.is_current(&seed));
    assert!(matches!(join(&wire, &old, &seed).await, (Err(Error::NoSharedCredential), Err(_))));
    assert!(matches!(join(&wire, &node(1, "", "new"), &seed).await, (Ok(()), Ok(_))));
    old.set_admins(admins("new"));
    assert!(matches!(join(&wire, &old, &seed).await, (Ok(()), Ok(_))), "a member follows the rotation");
}

#[tokio::test]
async fn protected_mode_limits_a_remote_node_without_a_credential_to_bootstrap() {
    let seed = seed("", "");
    let grant = join(&Wire::default(), &node(1, "", ""), &seed).await.1.unwrap();
    assert!(grant.is_bootstrap_only(&seed));
    seed.set_protected_mode(|| false);
    assert!(!grant.is_bootstrap_only(&seed));
}

#[tokio::test]
async fn a_relay_between_two_channels_is_not_admitted() {
    let (new, seed) = (node(1, "s", ""), seed("s", ""));
    let ((dialer, mut near), (far, acceptor)) = (Wire::default().open(), Wire::default().open());
    let relay = async {
        let mode = Mode::read(&mut near).await?;
        let mut near = Handshake::new(mode, near, builder(mode, &new.rng)?.build_responder()?);
        let mut far = Handshake::new(mode, far, builder(mode, &new.rng)?.build_initiator()?);
        far.send(&near.receive::<String>().await?).await?;
        near.send(&far.receive::<Option<Vec<(u8, Vec<u8>)>>>().await?).await?;
        let (mut near, mut far) = (near.finish()?, far.finish()?);
        write_frame(&mut far, &[], &read_frame(&mut near).await?).await?;
        write_frame(&mut near, &[], &read_frame(&mut far).await?).await
    };
    let results = tokio::join!(admission::connect(&new, dialer, false), relay, admit(&seed, acceptor));
    assert!(matches!(results, (Err(Error::NoSharedCredential), Ok(()), Err(Error::NoSharedCredential))));
}

#[test]
fn a_proof_cannot_be_reflected() {
    let rng = Env::system().rng;
    let [(acceptor, a), (dialer, b)] =
        [Side::Acceptor, Side::Dialer].map(|side| Exchange::start(side, "s", &*rng));
    let (acceptor, dialer) =
        (acceptor.finish(&b, b"channel").unwrap(), dialer.finish(&a, b"channel").unwrap());
    let proof = dialer.prove(Side::Dialer);
    assert!(acceptor.verify(Side::Dialer, &proof) && !dialer.verify(Side::Acceptor, &proof));
}

#[tokio::test]
async fn malformed_and_oversized_handshakes_are_errors() {
    let seed = seed("s", "");
    for length in (0..130_u16).chain([4096, u16::MAX]) {
        for byte in [0, 0xff] {
            let frame = [&length.to_be_bytes()[..], &vec![byte; length.into()]].concat();
            let after = |mode: Mode| input([&mode.preamble()[..], &frame].concat());
            assert!(admit(&seed, after(Mode::Admission)).await.is_err());
            assert!(accept_member(after(Mode::Member), 2).await.is_err());
        }
    }
    assert!(matches!(read_frame(&mut input(vec![0xff; 2])).await, Err(Error::Invalid)), "before reading it");
}
