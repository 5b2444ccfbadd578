//! The databases and slots that one command of a connection can use.

use crate::node::Node;
use crate::session::Session;
use weir_cluster::level::Feature;

/// Whether the connection forwards its commands, and the cluster's format level supports numbered databases.
pub(crate) fn has_databases(node: &Node, session: &Session) -> bool {
    session.forwards && node.topology.map().level().has(Feature::Databases)
}

/// Whether the connection forwards its commands, and the cluster has only one shard. The keys of a command may then be in
/// different slots.
pub(crate) fn one_shard(node: &Node, session: &Session) -> bool {
    session.forwards && node.topology.map().shards.len() == 1
}
