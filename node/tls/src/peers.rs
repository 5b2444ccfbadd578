//! Mutual TLS between nodes.
//!
//! An authority often signs clients' certificates too, so the caller's name must be checked as well: against a fixed
//! list in the TLS handshake, or afterwards by the protocol above.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use weir_env::{BoxStream, Clock, Listener, Net};

use crate::{ClientAuth, Dialer, Error, Material, Server, Trust};

/// A net whose connections are secured both ways.
#[derive(Clone)]
pub struct PeerNet {
    below: Arc<dyn Net>,
    server: Server,
    dialer: Dialer,
}

impl PeerNet {
    /// Adds TLS to the network `below`. `hosts` are the hosts of all nodes.
    ///
    /// # Errors
    /// A certificate, key or authority is missing, or they do not fit together.
    pub fn new(
        below: Arc<dyn Net>,
        clock: Arc<dyn Clock>,
        material: &Material,
        hosts: Vec<String>,
    ) -> Result<PeerNet, Error> {
        let server = Server::new(clock.clone(), material, ClientAuth::Named, hosts)?;
        Ok(PeerNet { below, server, dialer: Dialer::new(clock, material, Trust::Checked)? })
    }

    /// Accepts every certificate of a trusted authority. The user of an accepted connection must check
    /// [`weir_env::Stream::peer_certificate`], or require another credential.
    ///
    /// # Errors
    /// As [`PeerNet::new`].
    pub fn for_any_host(
        below: Arc<dyn Net>,
        clock: Arc<dyn Clock>,
        material: &Material,
    ) -> Result<PeerNet, Error> {
        let server = Server::new(clock.clone(), material, ClientAuth::Yes, Vec::new())?;
        Ok(PeerNet { below, server, dialer: Dialer::new(clock, material, Trust::Checked)? })
    }

    /// Replaces the certificates for new connections.
    ///
    /// # Errors
    /// As [`PeerNet::new`]; the old material stays in use.
    pub fn renew(&self, material: &Material) -> Result<(), Error> {
        self.dialer.renew(material)?;
        self.server.renew(material)
    }

    /// A listener whose connections are secured.
    pub fn listener(&self, below: Box<dyn Listener>) -> Box<dyn Listener> {
        self.server.listener(below)
    }
}

#[async_trait]
impl Net for PeerNet {
    async fn bind(&self, addr: SocketAddr) -> io::Result<Box<dyn Listener>> {
        Ok(self.listener(self.below.bind(addr).await?))
    }

    async fn connect(&self, addr: &str) -> io::Result<BoxStream> {
        let stream = self.below.connect(addr).await?;
        let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
        Ok(self.dialer.connect(stream, host).await?)
    }
}
