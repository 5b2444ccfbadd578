//! The operator of a variant with a standby: pairs the clusters, and promotes the standby when the primary is lost.

use std::{cell::Cell, rc::Rc, time::Duration};

use tokio::time::sleep;
use weir_admin::{ClusterAccess, StandbyStart, StandbyStatus};
use weir_checker::reply::Fate;
use weir_cluster::map::ClusterMap;

use super::audit::MajorityLoss;
use crate::{
    cluster::Cluster,
    workload::{client::Client, words},
    world::clock::EPOCH_MS,
};

const POLL: Duration = Duration::from_millis(50);

/// What the run and the operator's task share.
#[derive(Default)]
pub(super) struct StandbyOperator {
    /// The first copy is complete, or there is no standby.
    pub(super) is_following: Cell<bool>,
    /// Since when a shard of the primary has had no leader.
    down_since: Cell<Option<Duration>>,
    is_promoting: Cell<bool>,
    /// After the promotion: the moment up to which data had arrived.
    pub(super) arrived: Cell<Option<Duration>>,
}

impl StandbyOperator {
    /// `client` connects to the standby.
    pub(super) async fn run(self: Rc<Self>, mut client: Client, primary: Vec<String>) {
        let mut insist = async |arguments: &[&str]| loop {
            let command = words(&[&["WEIR", "STANDBY"], arguments].concat());
            if let Fate::Done(reply) = client.attempt("", &command).await
                && let Some(Ok(status)) =
                    reply.bytes().map(|json| serde_json::from_slice::<StandbyStatus>(json))
            {
                return status;
            }
            sleep(POLL).await;
        };
        let primary = ClusterAccess { addresses: primary, ..ClusterAccess::default() };
        let request = serde_json::to_string(&StandbyStart { primary, ..StandbyStart::default() });
        insist(&["START", &request.expect("plain data")]).await;
        while !self.is_following.get() {
            self.is_following.set(insist(&["STATUS"]).await.lag_ms.is_some());
            sleep(POLL).await;
        }
        while !self.is_promoting.get() {
            sleep(POLL).await;
        }
        let arrived_ms = insist(&["PROMOTE", "FORCE"]).await.lost_after_ms;
        self.arrived.set(arrived_ms.map(|ms| Duration::from_millis(ms.saturating_sub(EPOCH_MS))));
    }

    pub(super) async fn until_following(&self) {
        while !self.is_following.get() {
            sleep(POLL).await;
        }
    }

    /// Starts the promotion once the primary with this `map` has been unavailable for `patience`.
    pub(super) fn watch(&self, cluster: &Cluster, map: &ClusterMap, patience: Duration) {
        let serves = |shard| {
            cluster
                .side(0)
                .filter_map(|node| cluster.node(node)?.shards.get(shard))
                .any(|replica| replica.serving())
        };
        let now = cluster.world.now();
        let is_down = !map.shards.iter().all(|shard| serves(shard.id));
        self.down_since.set(self.down_since.get().or(Some(now)).filter(|_| is_down));
        if self.down_since.get().is_some_and(|since| now >= since + patience) {
            self.is_promoting.set(true);
        }
    }

    /// The appends that the promotion may have lost.
    pub(super) fn loss(&self, streams: usize) -> Option<MajorityLoss> {
        let (streams, synced_until) = ((0..streams).collect(), self.arrived.get()?);
        Some(MajorityLoss { streams, synced_until, replies_until: Duration::MAX, disks_lost: usize::MAX })
    }
}
