//! Connects standby replication to the cluster map, the TLS settings and the choice of a plain port.

use super::metadata::MetadataClient;
use crate::net::tls::Tls;
use std::sync::Arc;
use weir_cluster::map::pairing::PairingChange;
use weir_cluster::map::{ClusterMap, MetaCommand};
use weir_env::BoxFuture;
use weir_env::time::Instant;
use weir_standby::PlainPort;

pub(crate) struct StandbyHost {
    pub(crate) metadata: Arc<MetadataClient>,
    pub(crate) tls: Option<Arc<Tls>>,
    pub(crate) plain_port: Box<dyn Fn() -> Option<PlainPort> + Send + Sync>,
}

impl weir_standby::Host for StandbyHost {
    fn propose(&self, change: PairingChange) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let (base, until) = (change.pairing.version, Instant::now() + self.metadata.timeout());
            let is_decided = |map: &ClusterMap| map.pairing.version != base;
            let command = MetaCommand::ChangePairing(Box::new(change));
            // An unknown outcome is reported as transient too, because every change of the pairing is safe to propose
            // again.
            let failed = |_| "TRYAGAIN the metadata group has no leader: start the stopped nodes".to_owned();
            self.metadata.propose_until_seen(&command, until, is_decided).await.map_err(failed)
        })
    }

    fn catch_up(&self) -> BoxFuture<'_, bool> {
        Box::pin(self.metadata.catch_up())
    }

    fn dialer(&self) -> Option<weir_tls::Dialer> {
        self.tls.as_ref()?.dialer()
    }

    fn plain_port(&self) -> Option<PlainPort> {
        (self.plain_port)()
    }
}
