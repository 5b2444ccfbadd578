//! Keeps this node's entry in the cluster map up to date.

use super::metadata::MetadataClient;
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::level::Feature;
use weir_cluster::map::MetaCommand;
use weir_env::time::timeout;

const RETRY: Duration = Duration::from_secs(1);

/// Updates the cluster map if the TLS port differs from the stored value, or at format level 1 the client `host`.
/// Retries until that is applied. From level 2 on, the membership service updates the other addresses.
pub(crate) async fn update(metadata: Arc<MetadataClient>, host: String, tls_port: u16) {
    loop {
        let map = metadata.topology.map();
        let Some(me) = map.node(metadata.topology.view().me) else { return };
        let stored_tls_port = map.tls_ports.get(&me.number).copied().unwrap_or(0);
        let command = if me.host != host && !map.level().has(Feature::Membership) {
            MetaCommand::MoveNode {
                number: me.number,
                host: host.clone(),
                peer_host: me.peer_host.clone(),
                port: me.port,
            }
        } else if stored_tls_port != tls_port {
            MetaCommand::SetTlsPort { number: me.number, tls_port }
        } else {
            return;
        };
        // The outcome does not matter, because the loop repeats until the map has the change.
        let _ = metadata.change_map(&command).await;
        let mut changed = metadata.topology.changed();
        let _ = timeout!(RETRY, changed.changed()).await;
    }
}
