//! The parts of a node that is not a member yet.

use crate::join::repair::Repair;
use weir_cluster::bootstrap::Introduction;
use weir_cluster::identity::DataDir;
use weir_cluster::key::Key;
use weir_config::Config;
use weir_env::Env;
use weir_raft::Peers;

/// A node that serves its peer port but belongs to no cluster.
pub struct Candidate<'a> {
    /// Its environment, with the plain network.
    pub env: &'a Env,
    /// Its settings.
    pub config: &'a Config,
    /// Its data directory. Unless it is being repaired, it holds an empty WAL.
    pub dir: &'a DataDir,
    /// What it shows to peers.
    pub introduction: &'a Introduction,
    /// Its public key.
    pub key: Key,
    /// Its connections to peer ports.
    pub peers: &'a Peers,
    /// Secures connections to client ports that require TLS.
    pub dialer: Option<weir_tls::Dialer>,
    /// Set if the directory still holds the files of a damaged node.
    pub repair: Option<&'a Repair>,
}
