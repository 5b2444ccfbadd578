//! What the admin port knows before and after its node has joined a cluster.

use crate::net::tls::Tls;
use crate::node::Node;
use std::sync::{Arc, OnceLock};
use weir_config::descriptors::Budget;
use weir_config::{Config, TlsAuthClients};
use weir_console::Transport;

/// The default limit on open connections. Further ones wait to be accepted, but a node's listener closes idle
/// connections before this limit is reached.
pub(super) const CONNECTIONS_MAX: usize = 64;

/// The state behind the admin port. The default has neither TLS nor a console.
#[derive(Clone, Default)]
pub struct Site {
    node: Arc<OnceLock<Arc<Node>>>,
    config: Option<Arc<Config>>,
    tls: Option<Arc<Tls>>,
}

impl Site {
    pub(crate) fn new(config: Arc<Config>, tls: Option<Arc<Tls>>) -> Self {
        Self { node: Arc::default(), config: Some(config), tls }
    }

    /// Serves this node's probes, metrics and data from now on.
    pub fn open(&self, node: &Arc<Node>) {
        let _ = self.node.set(node.clone());
    }

    pub(super) fn node(&self) -> Option<&Arc<Node>> {
        self.node.get()
    }

    pub(super) fn has_console(&self) -> bool {
        self.config.as_ref().is_some_and(|config| config.console)
    }

    /// The number of connections that stay open at once.
    pub(super) fn connections_max(&self) -> usize {
        self.config.as_ref().map_or(CONNECTIONS_MAX, |config| Budget::of(config).admin)
    }

    /// The TLS settings of the client ports, which HTTPS shares.
    pub(super) fn tls(&self) -> Option<&weir_tls::Server> {
        self.tls.as_deref()?.clients()
    }

    /// Plaintext from the `local` machine crosses no network, but it would bypass a required client certificate.
    pub(super) fn plaintext(&self, local: bool) -> Transport {
        let certificates =
            self.config.as_ref().is_some_and(|config| config.tls_auth_clients == TlsAuthClients::Yes);
        match self.tls().is_some() && (certificates || !local) {
            true => Transport::NeedsTls,
            false => Transport::Accepted,
        }
    }
}
