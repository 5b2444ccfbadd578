//! Runs snow's handshakes over a stream, with ring's ciphers and the node's random source.

use std::sync::Arc;

use curve25519_dalek::MontgomeryPoint;
use serde::Serialize;
use serde::de::DeserializeOwned;
use snow::params::{CipherChoice, DHChoice, HashChoice};
use snow::resolvers::{CryptoResolver, RingResolver};
use snow::types::{Cipher, Dh, Hash, Random};
use snow::{Builder, HandshakeState};
use weir_env::Rng;

use crate::encrypted::Encrypted;
use crate::error::Error;
use crate::wire::{BoxIo, HANDSHAKE_BYTES_MAX, Mode, read_frame, write_frame};

/// The X25519 public key for a secret key, which may be any 32 random bytes.
pub fn public_key(secret_key: &[u8; 32]) -> [u8; 32] {
    MontgomeryPoint::mul_base_clamped(*secret_key).to_bytes()
}

pub(crate) fn builder<'a>(mode: Mode, rng: &Arc<dyn Rng>) -> Result<Builder<'a>, snow::Error> {
    let pattern = match mode {
        Mode::Member => "Noise_IK_25519_AESGCM_SHA256",
        Mode::Admission => "Noise_NN_25519_AESGCM_SHA256",
    };
    Builder::with_resolver(pattern.parse()?, Box::new(Primitives(rng.clone()))).prologue(mode.preamble())
}

/// A handshake in progress. In both patterns each side sends one message.
pub(crate) struct Handshake {
    mode: Mode,
    io: BoxIo,
    pub(crate) state: Box<HandshakeState>,
}

impl Handshake {
    pub(crate) fn new(mode: Mode, io: BoxIo, state: HandshakeState) -> Self {
        Self { mode, io, state: Box::new(state) }
    }

    pub(crate) async fn send(&mut self, payload: &impl Serialize) -> Result<(), Error> {
        let mut message = vec![0; HANDSHAKE_BYTES_MAX];
        let length = self.state.write_message(&postcard::to_vec(payload)?, &mut message)?;
        let preamble: &[u8] = if self.state.is_initiator() { self.mode.preamble() } else { &[] };
        write_frame(&mut self.io, preamble, &message[..length]).await
    }

    pub(crate) async fn receive<T: DeserializeOwned>(&mut self) -> Result<T, Error> {
        let message = read_frame(&mut self.io).await?;
        let mut payload = vec![0; message.len()];
        let length = self.state.read_message(&message, &mut payload)?;
        Ok(postcard::from_bytes(&payload[..length])?)
    }

    pub(crate) fn finish(self) -> Result<Encrypted, Error> {
        Ok(Encrypted::new(self.io, self.state.into_transport_mode()?))
    }
}

struct Primitives(Arc<dyn Rng>);

impl CryptoResolver for Primitives {
    fn resolve_rng(&self) -> Option<Box<dyn Random>> {
        Some(Box::new(Primitives(self.0.clone())))
    }

    fn resolve_dh(&self, choice: &DHChoice) -> Option<Box<dyn Dh>> {
        (*choice == DHChoice::Curve25519).then(|| Box::<X25519>::default() as _)
    }

    fn resolve_hash(&self, choice: &HashChoice) -> Option<Box<dyn Hash>> {
        RingResolver.resolve_hash(choice)
    }

    fn resolve_cipher(&self, choice: &CipherChoice) -> Option<Box<dyn Cipher>> {
        RingResolver.resolve_cipher(choice)
    }
}

impl Random for Primitives {
    fn try_fill_bytes(&mut self, out: &mut [u8]) -> Result<(), snow::Error> {
        self.0.fill(out);
        Ok(())
    }
}

/// ring has no static X25519 keys, and snow's own adapter would build a second version of curve25519-dalek.
#[derive(Default)]
struct X25519 {
    secret: [u8; 32],
    public: [u8; 32],
}

impl Dh for X25519 {
    fn name(&self) -> &'static str {
        "25519"
    }

    fn pub_len(&self) -> usize {
        self.public.len()
    }

    fn priv_len(&self) -> usize {
        self.secret.len()
    }

    fn set(&mut self, secret: &[u8]) {
        self.secret.copy_from_slice(secret);
        self.public = public_key(&self.secret);
    }

    fn generate(&mut self, rng: &mut dyn Random) -> Result<(), snow::Error> {
        rng.try_fill_bytes(&mut self.secret)?;
        self.public = public_key(&self.secret);
        Ok(())
    }

    fn pubkey(&self) -> &[u8] {
        &self.public
    }

    fn privkey(&self) -> &[u8] {
        &self.secret
    }

    fn dh(&self, public: &[u8], out: &mut [u8]) -> Result<(), snow::Error> {
        let shared = MontgomeryPoint(*public.first_chunk().ok_or(snow::Error::Dh)?).mul_clamped(self.secret);
        // A point of low order gives a result that anybody can predict.
        if shared == MontgomeryPoint([0; 32]) {
            return Err(snow::Error::Dh);
        }
        *out.first_chunk_mut().ok_or(snow::Error::Dh)? = shared.to_bytes();
        Ok(())
    }
}
