//! The entry points of this crate: operator requests, peer calls and the background work.

use crate::context::{Cluster, Context, Handler};
use crate::coordinator::Coordinator;
use crate::departure;
use crate::intake::Intake;
use crate::messages::{Request, decode, encode};
use crate::status::Reporter;
use crate::usage::Usage;
use crate::{gossip, operations, reconcile, resharding, survey, upgrade};
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use weir_admin::{Operation, Plan};
use weir_cluster::admission::{JoinReply, Location, Refusal};
use weir_cluster::health::Symptom;
use weir_cluster::level::Feature;
use weir_cluster::map::ClusterMap;
use weir_cluster::map::membership::Edit;
use weir_cluster::rpc::Rpc;
use weir_config::settings::Setting;
use weir_env::BoxFuture;
use weir_env::time::{Instant, sleep, sleep_until, timeout};
use weir_raft::CallFrom;
use weir_store::GroupId;

const RETRY: Duration = Duration::from_millis(200);
/// A drained node or an emptied shard stays this long before it is removed, so that busy clients get `MOVED` and not a closed connection.
const LINGER: Duration = Duration::from_secs(2);
/// How often the meta leader checks for replicas to rebuild.
const REPAIR_POLL: Duration = Duration::from_millis(500);
/// The pause after a repair has found no room.
const REPAIR_RETRY: Duration = Duration::from_secs(3);

/// A node's part in membership changes.
pub struct Service {
    cluster: Arc<Cluster>,
    coordinator: Coordinator,
    intake: Intake,
    location: OnceLock<Location>,
    /// Why the last attempt of automatic repair could move nothing.
    repair_obstacle: Mutex<Option<String>>,
}

impl Service {
    /// Creates the service. No background work starts until [`Service::run`] is called.
    pub fn new(context: Context) -> Arc<Service> {
        Arc::new_cyclic(|service: &Weak<Service>| {
            let cluster = Arc::new(Cluster { context, local: service.clone() });
            let coordinator = Coordinator { cluster: cluster.clone(), turn: Default::default() };
            Service {
                cluster,
                coordinator,
                intake: Intake::default(),
                location: OnceLock::new(),
                repair_obstacle: Mutex::default(),
            }
        })
    }

    /// A running node without files is neither a copy nor down, and the advice for a node that is down could lose its memory.
    fn check_files(&self) -> Result<(), Refusal> {
        let view = self.cluster.topology.view();
        let is_lost = |number| view.is_running(number) && view.symptom(number) == Some(&Symptom::LostFiles);
        match view.map.nodes.iter().find(|node| is_lost(node.number)) {
            None => Ok(()),
            Some(node) => Err(Refusal::Invalid(format!(
                "{} has lost its files and is still running: follow its warning in `weir status` first",
                node.name
            ))),
        }
    }

    /// Plans an operation and, unless `dry_run`, records it in the cluster map. The work continues in the background.
    ///
    /// # Errors
    /// Why it is unsafe or impossible at the moment.
    pub fn operate<'a>(
        &'a self,
        operation: Operation,
        dry_run: bool,
        local: Reporter<'a>,
    ) -> BoxFuture<'a, Result<Plan, Refusal>> {
        Box::pin(async move {
            // A meta leader with an older binary could not even decode the request.
            if resharding::handles(&operation) {
                self.cluster.map().level().require(Feature::DataMovement).map_err(Refusal::Invalid)?;
            }
            match operation {
                Operation::NoLead(_) | Operation::Lead(_) => {
                    self.cluster.map().level().require(Feature::Level10).map_err(Refusal::Invalid)?;
                }
                Operation::CancelMigrations { .. } => {}
                _ => self.check_files()?,
            }
            let until = Instant::now() + self.cluster.config.hold_max();
            let plan: Plan = loop {
                let usage = match operations::needs_usage(&operation) {
                    true => Some(Usage::collect(&local).await),
                    false => None,
                };
                match self
                    .cluster
                    .call_leader(Request::Operate { operation: operation.clone(), dry_run, usage })
                    .await
                {
                    // Retry these errors. Finalize causes one itself, by closing the unauthenticated
                    // connection that carried its request.
                    Err(Refusal::Unavailable(_) | Refusal::Unknown(_)) if Instant::now() < until => {
                        sleep(RETRY).await
                    }
                    result => break result?,
                }
            };
            // The caller's next command should see the change.
            let mut changed = self.cluster.topology.changed();
            let _ =
                timeout!(RETRY * 5, changed.wait_for(|_| self.cluster.topology.map().epoch >= plan.epoch))
                    .await;
            Ok(plan)
        })
    }

    /// While this node leads the meta group, rebuilds the replicas of nodes that have been down for `delay_ms`, unless that
    /// is 0. Never returns.
    pub fn run_repair<'a>(
        &'a self,
        delay_ms: Setting,
        local: impl Fn() -> Reporter<'a> + Send + Sync + 'a,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            loop {
                let obstacle = match self.repair(delay_ms.get().unsigned_abs(), &local).await {
                    Err(Refusal::Invalid(text)) => Some(text),
                    _ => None,
                };
                let previous = std::mem::replace(&mut *self.repair_obstacle.lock(), obstacle.clone());
                if obstacle.is_some() && obstacle != previous {
                    tracing::warn!(reason = obstacle, "cannot rebuild the replicas of a dead node");
                }
                let pause = if obstacle.is_some() { REPAIR_RETRY } else { REPAIR_POLL };
                sleep_until(self.cluster.peers.next_tick(pause)).await;
            }
        })
    }

    async fn repair<'a>(&self, delay_ms: u64, local: &impl Fn() -> Reporter<'a>) -> Result<(), Refusal> {
        if delay_ms == 0 || !self.cluster.meta.status().borrow().ready {
            return Ok(());
        }
        let (map, delay) = (self.cluster.map(), Some(Duration::from_millis(delay_ms)));
        let members = map.nodes.iter().map(|node| node.number);
        let overdue = members.filter(|node| self.cluster.topology.unreachable_for(*node) >= delay).collect();
        if operations::repairable(&map, &overdue, &self.cluster.fit_nodes()).is_empty() {
            return Ok(());
        }
        self.check_files()?;
        self.coordinator.repair(&overdue, &Usage::collect(&local()).await).await
    }

    /// Why automatic repair stands still, with a remedy. Only the meta leader and the destination know.
    pub fn repair_obstacle(&self) -> Option<String> {
        if self.intake.is_blocked(Instant::now()) {
            let name = self.cluster.map().name_of(self.cluster.me());
            return Some(format!(
                "a move off a dead node waits for memory on {name}, whose idle streams are not moving to disk: \
                 raise its maxmemory, or check the leaders and the disk space of its shards"
            ));
        }
        self.repair_obstacle.lock().clone()
    }

    /// Serves [`Rpc::Join`], [`Rpc::Membership`] and [`Rpc::Gossip`]. The caller has been authenticated.
    ///
    /// # Errors
    /// The payload is malformed.
    pub fn serve(&self, rpc: Rpc, from: CallFrom, payload: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            let malformed = |error: Refusal| error.to_string();
            match rpc {
                Rpc::Gossip => {
                    gossip::serve(&self.cluster, &from, &payload).map_err(|error| error.to_string())
                }
                Rpc::Join => {
                    let request = Request::Join(decode(&payload).map_err(malformed)?);
                    let reply: JoinReply = self.cluster.call_leader(request).await;
                    Ok(encode(&reply))
                }
                _ => Ok(self.handle(decode(&payload).map_err(malformed)?).await),
            }
        })
    }

    /// Does the background work. Returns when this node has been removed from the cluster.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let cluster = &*self.cluster;
            let address = || self.location.get().map(|at| format!("{}:{}", at.peer_host, at.peer_port));
            let work = async {
                tokio::join!(
                    reconcile::run_meta(cluster),
                    reconcile::run_shards(cluster),
                    self.conclude(),
                    gossip::expire_provisional_keys(cluster)
                );
                std::future::pending().await
            };
            tokio::select! {
                biased;
                () = gossip::run(cluster, address) => {}
                () = gossip::await_removal(cluster) => {}
                () = work => {}
            }
        })
    }

    /// Tells the peers where this node is, and keeps its entry in the map up to date. Needs format level 2.
    pub fn advertise(self: Arc<Self>, location: Location) -> BoxFuture<'static, ()> {
        let _ = self.location.set(location.clone());
        Box::pin(async move {
            let (me, mut maps) = (self.cluster.me(), self.cluster.maps.subscribe());
            let outdated =
                |map: &Arc<ClusterMap>| map.node(me).is_some_and(|node| Location::of(node) != location);
            while maps.wait_for(outdated).await.is_ok() {
                let _ = self.cluster.call_leader::<()>(Request::Relocate(me, location.clone())).await;
                sleep(RETRY).await;
            }
        })
    }

    async fn conclude(&self) {
        let mut maps = self.cluster.maps.subscribe();
        loop {
            let map = maps.borrow_and_update().clone();
            let edits = operations::conclude(&map).edits;
            if edits.is_empty() {
                let stage = |map: &ClusterMap| {
                    (map.membership.version, map.resharding.queue.len(), map.archive.clone())
                };
                let _ = maps.wait_for(|next| stage(next) != stage(&map)).await;
                continue;
            }
            if edits.iter().any(|edit| matches!(edit, Edit::RemoveNode(_) | Edit::RemoveShard(_))) {
                // Meanwhile the node hands out no jobs. Once removed, it can forward no more commands.
                sleep(LINGER.max(departure::removal_delay(departure::latency(&self.cluster.peers)))).await;
            }
            // Fails on every node but the meta leader.
            if self.coordinator.conclude(&map).await.is_err() {
                sleep(RETRY).await;
            }
        }
    }
}

impl Handler for Service {
    fn handle(&self, request: Request) -> BoxFuture<'_, Bytes> {
        let (context, leader) = (&self.cluster.context, &self.coordinator);
        Box::pin(async move {
            match request {
                Request::Operate { operation, dry_run, usage } => {
                    encode(&leader.operate(operation, dry_run, &usage.unwrap_or_default()).await)
                }
                Request::Join(request) => encode(&leader.join(request).await),
                Request::Relocate(node, location) => encode(&leader.relocate(node, location).await),
                Request::Settle { group, version, floor } => {
                    encode(&leader.settle(GroupId(group), version, floor).await)
                }
                Request::Version => encode(&leader.current().await.map(|map| map.membership.version)),
                Request::Survey { without } => {
                    encode(&Ok::<_, Refusal>(survey::answer(context, without).await))
                }
                Request::Reach { group, version, index, wait_ms } => encode(
                    &self
                        .intake
                        .reach(context, GroupId(group), version, index, Duration::from_millis(wait_ms))
                        .await,
                ),
                Request::Key => encode(&upgrade::key(context)),
                Request::Prepare { level, contacts } => encode(&upgrade::prepare(context, level, &contacts)),
            }
        })
    }
}
