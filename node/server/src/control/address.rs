//! Keeps this node's entry in the cluster map up to date.

use super::metadata::MetadataClient;
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::map::MetaCommand;
use weir_config::Config;
use weir_env::time::timeout;

const RETRY: Duration = Duration::from_secs(1);

/// Updates the cluster map if `--advertise` or `--tls-port` differs from the stored value. Retries until that is applied.
pub(crate) async fn update(metadata: Arc<MetadataClient>, config: Arc<Config>) {
    loop {
        let map = metadata.topology.map();
        let Some(me) = map.node(metadata.topology.view().me) else { return };
        let tls_port = map.tls_ports.get(&me.number).copied().unwrap_or(0);
        let command = if me.host != config.advertise {
            MetaCommand::MoveNode {
                number: me.number,
                host: config.advertise.clone(),
                peer_host: me.peer_host.clone(),
                port: me.port,
            }
        } else if tls_port != config.tls_port {
            MetaCommand::SetTlsPort { number: me.number, tls_port: config.tls_port }
        } else {
            return;
        };
        // Tried again until the map says so, whatever became of this try.
        let _ = metadata.change_map(&command).await;
        let mut changed = metadata.topology.changed();
        let _ = timeout(RETRY, changed.changed()).await;
    }
}
