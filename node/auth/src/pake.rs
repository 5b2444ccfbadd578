//! One SPAKE2 exchange with key confirmation. It lets the other side test one guess, and an observer none.

use rand_core::{CryptoRng, RngCore, impls};
use ring::hmac;
use spake2::{Ed25519Group, Identity, Password, Spake2};
use weir_env::Rng;

#[derive(Clone, Copy)]
pub(crate) enum Side {
    Acceptor,
    Dialer,
}

impl Side {
    fn label(self) -> &'static [u8] {
        match self {
            Side::Acceptor => b"weir acceptor",
            Side::Dialer => b"weir dialer",
        }
    }
}

pub(crate) struct Exchange(Spake2<Ed25519Group>);

impl Exchange {
    /// Also returns the message for the other side.
    pub(crate) fn start(side: Side, secret: &str, rng: &dyn Rng) -> (Exchange, Vec<u8>) {
        let [a, b] = [Side::Acceptor, Side::Dialer].map(|side| Identity::new(side.label()));
        let (state, message) = match side {
            Side::Acceptor => Spake2::start_a_with_rng(&Password::new(secret), &a, &b, EnvRng(rng)),
            Side::Dialer => Spake2::start_b_with_rng(&Password::new(secret), &a, &b, EnvRng(rng)),
        };
        (Exchange(state), message)
    }

    /// Returns `None` for a malformed message. The key depends on `channel`, the Noise handshake hash, so a proof is
    /// worthless on any other connection.
    pub(crate) fn finish(self, message: &[u8], channel: &[u8]) -> Option<SharedKey> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.0.finish(message).ok()?);
        Some(SharedKey(hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&key, channel).as_ref())))
    }
}

/// Equal on both sides only if they used the same secret on the same channel.
pub(crate) struct SharedKey(hmac::Key);

impl SharedKey {
    pub(crate) fn prove(&self, side: Side) -> Vec<u8> {
        hmac::sign(&self.0, side.label()).as_ref().to_vec()
    }

    pub(crate) fn verify(&self, side: Side, proof: &[u8]) -> bool {
        hmac::verify(&self.0, side.label(), proof).is_ok()
    }
}

struct EnvRng<'a>(&'a dyn Rng);

impl CryptoRng for EnvRng<'_> {}

impl RngCore for EnvRng<'_> {
    fn next_u32(&mut self) -> u32 {
        impls::next_u32_via_fill(self)
    }

    fn next_u64(&mut self) -> u64 {
        self.0.u64()
    }

    fn fill_bytes(&mut self, out: &mut [u8]) {
        self.0.fill(out);
    }

    fn try_fill_bytes(&mut self, out: &mut [u8]) -> Result<(), rand_core::Error> {
        self.0.fill(out);
        Ok(())
    }
}
