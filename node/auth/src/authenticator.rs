//! What a node can prove, and which proofs it currently accepts.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use weir_env::{Certificate, Rng};

use crate::throttle::Throttle;

/// A certificate with this DNS name belongs to a node, even if its host is not a member yet.
pub const NODE_CERTIFICATE_NAME: &str = "weir-node";

/// A node's own secrets, and the names that go with them.
#[derive(Clone)]
pub struct Credentials {
    /// Its secret key.
    pub secret_key: [u8; 32],
    /// `cluster-secret`.
    pub cluster_secret: Option<String>,
    /// `join-user`.
    pub user: String,
    /// The hash of `requirepass`, in the form that the ACL stores.
    pub password_hash: Option<String>,
    /// The hosts that it is configured to be reached at.
    pub hosts: Vec<String>,
}

/// The users who may add a node.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Admins {
    /// Password hashes by user name, oldest first.
    pub passwords: BTreeMap<Vec<u8>, Vec<String>>,
    /// A client is an administrator without logging in.
    pub anonymous: bool,
}

impl Admins {
    /// Falls back to the default user, who is the only one during bootstrap, whatever `join-user` says.
    pub(crate) fn hashes(&self, user: &str) -> &[String] {
        let hashes = self.passwords.get(user.as_bytes()).or_else(|| self.passwords.get(&b"default"[..]));
        hashes.map_or(&[], Vec::as_slice)
    }
}

/// The state behind a node's handshakes.
pub struct Authenticator {
    pub(crate) rng: Arc<dyn Rng>,
    pub(crate) own: Credentials,
    pub(crate) throttle: Throttle,
    admins: RwLock<Option<Arc<Admins>>>,
    member_hosts: RwLock<Vec<String>>,
    protected_mode: RwLock<Box<dyn Fn() -> bool + Send + Sync>>,
}

impl Authenticator {
    /// Admits nobody until [`Authenticator::set_admins`] is called. Protected mode is on.
    pub fn new(rng: Arc<dyn Rng>, own: Credentials) -> Self {
        Self {
            rng,
            own,
            throttle: Throttle::default(),
            admins: RwLock::default(),
            member_hosts: RwLock::default(),
            protected_mode: RwLock::new(Box::new(|| true)),
        }
    }

    /// The user whose password this node is configured with.
    #[doc(hidden)]
    pub fn own_user(&self) -> &str {
        &self.own.user
    }

    /// Replaces the accepted passwords. A change revokes earlier admissions, but does not affect members.
    pub fn set_admins(&self, admins: Admins) {
        let mut current = self.admins.write();
        if current.as_deref() != Some(&admins) {
            *current = Some(Arc::new(admins));
        }
    }

    /// Replaces the hosts whose certificates count as a credential.
    pub fn set_member_hosts(&self, hosts: Vec<String>) {
        *self.member_hosts.write() = hosts;
    }

    /// Sets how to read the `protected-mode` setting.
    pub fn set_protected_mode(&self, is_on: impl Fn() -> bool + Send + Sync + 'static) {
        *self.protected_mode.write() = Box::new(is_on);
    }

    /// Whether a certificate belongs to a node, and not to a client of the same authority.
    pub fn is_node_certificate(&self, certificate: &dyn Certificate) -> bool {
        certificate.names(NODE_CERTIFICATE_NAME)
            || self.member_hosts.read().iter().any(|host| certificate.names(host))
    }

    pub(crate) fn admins(&self) -> Option<Arc<Admins>> {
        self.admins.read().clone()
    }

    pub(crate) fn is_protected(&self) -> bool {
        self.protected_mode.read()()
    }
}
