//! The meta leader's part: reads the current map, has a change planned, and commits it.

use crate::context::{Cluster, no_meta_leader};
use crate::departure::is_removal_due;
use crate::draft::Draft;
use crate::groups::group_name;
use crate::resharding::{self, Planner};
use crate::survey::Survey;
use crate::usage::Usage;
use crate::{capacity, operations, upgrade};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use weir_admin::{Operation, Plan};
use weir_cluster::admission::{Admission, JoinReply, JoinRequest, Location, Refusal};
use weir_cluster::identity::draw_hex;
use weir_cluster::level::Feature;
use weir_cluster::map::membership::{Change, Edit, Floor, NodeState};
use weir_cluster::map::{ClusterMap, MetaCommand, encode_map};
use weir_env::time::timeout;
use weir_raft::{NodeId, Nonce};
use weir_store::GroupId;

const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Coordinator {
    pub(crate) cluster: Arc<Cluster>,
    /// Serializes changes. Concurrent ones would be planned for the same version, and only one would apply.
    pub(crate) turn: Mutex<()>,
}

impl Coordinator {
    /// Reads the map linearizably. Fails unless this node leads the meta group.
    pub(crate) async fn current(&self) -> Result<Arc<ClusterMap>, Refusal> {
        let meta = &self.cluster.meta;
        let read = async {
            meta.applied().reached(meta.read_index().await.ok()?).await;
            Some(self.cluster.map()).filter(|map| map.epoch > 0)
        };
        timeout!(self.cluster.patience(COMMIT_TIMEOUT), read).await.ok().flatten().ok_or_else(no_meta_leader)
    }

    async fn changeable(&self) -> Result<Arc<ClusterMap>, Refusal> {
        let map = self.current().await?;
        map.level().require(Feature::Membership).map_err(Refusal::Invalid)?;
        Ok(map)
    }

    pub(crate) async fn operate(
        &self,
        operation: Operation,
        dry_run: bool,
        usage: &Usage,
    ) -> Result<Plan, Refusal> {
        let _turn = self.turn.lock().await;
        let finalizes = matches!(operation, Operation::Finalize { .. });
        let map = if finalizes { self.current().await? } else { self.changeable().await? };
        if resharding::handles(&operation) {
            map.level().require(Feature::DataMovement).map_err(Refusal::Invalid)?;
        }
        let survey = Survey::take(&self.cluster, &map, None).await;
        let env = &self.cluster.env;
        let draw_hex = &|| draw_hex(&*env.rng);
        let planner = Planner { map: &map, survey: &survey, usage, now_ms: env.clock.wall_ms(), draw_hex };
        let mut draft = weir_env::in_place(|| match &operation {
            Operation::Drain(name) => operations::evacuate(&map, &survey, usage, name, NodeState::Draining),
            Operation::Remove(name) => operations::evacuate(&map, &survey, usage, name, NodeState::Removing),
            Operation::Undrain(name) => operations::undrain(&map, &survey, usage, name),
            Operation::NoLead(name) => operations::set_no_lead(&map, name, true),
            Operation::Lead(name) => operations::set_no_lead(&map, name, false),
            Operation::Rebalance { replicas } => operations::rebalance(&map, &survey, usage, *replicas),
            Operation::Finalize { without } => upgrade::plan(&map, &survey, without),
            Operation::Reshard { shards, replicas, options } => planner.reshard(*shards, *replicas, options),
            Operation::MoveSlots { slots, to, options } => planner.move_slots(slots, *to, options),
            Operation::CancelMigrations { task } => Ok(planner.cancel(task.as_deref())),
        })?;
        let mut plan = Plan { nodes: capacity::node_changes(&map, &draft.map, usage), ..draft.plan() };
        if resharding::handles(&operation) {
            planner.describe(&draft, &mut plan);
        }
        if dry_run || !plan.changes {
            return Ok(plan);
        }
        resharding::check_consent(&operation, &plan)?;
        if finalizes {
            upgrade::prepare_all(&self.cluster, &survey, &mut draft).await?;
        }
        Ok(Plan { epoch: self.commit(draft).await?.epoch, ..plan })
    }

    /// Starts the next move of automatic repair, if there is one.
    pub(crate) async fn repair(&self, overdue: &BTreeSet<NodeId>, usage: &Usage) -> Result<(), Refusal> {
        let _turn = self.turn.lock().await;
        let map = self.changeable().await?;
        let survey = Survey::take(&self.cluster, &map, None).await;
        let fit = self.cluster.fit_nodes();
        let draft = weir_env::in_place(|| operations::repair(&map, &survey, usage, overdue, &fit))?;
        if !draft.edits.is_empty() {
            weir_env::mark!("a replica is rebuilt automatically");
        }
        self.commit(draft).await.map(drop)
    }

    pub(crate) async fn join(&self, request: JoinRequest) -> JoinReply {
        let _turn = self.turn.lock().await;
        let map = self.changeable().await?;
        let number = |map: &ClusterMap| map.node_by_name(&request.name).map(|node| node.number);
        let survey = Survey::take(&self.cluster, &map, number(&map)).await;
        let draft = operations::admit(&map, &survey, &request)?;
        let number = number(&draft.map).expect("an admitted node is in the map");
        Ok(Admission { number, map: encode_map(&*self.commit(draft).await?) })
    }

    pub(crate) async fn relocate(&self, number: NodeId, location: Location) -> Result<(), Refusal> {
        let _turn = self.turn.lock().await;
        let map = self.changeable().await?;
        let Some(node) = map.node(number).filter(|node| Location::of(node) != location) else {
            return Ok(());
        };
        let mut draft = Draft::new(&map, format!("{} has a new address or zone", node.name));
        draft.edit(Edit::put(location.assign(node.clone())));
        self.commit(draft).await.map(drop)
    }

    pub(crate) async fn settle(&self, group: GroupId, version: u64, floor: Floor) -> Result<(), Refusal> {
        let _turn = self.turn.lock().await;
        let map = self.changeable().await?;
        let Some(moving) = map.moving(group).filter(|moving| moving.version == version) else {
            return Ok(());
        };
        let names: Vec<_> = moving.goal.iter().map(|node| map.name_of(*node)).collect();
        let mut draft = Draft::new(&map, format!("{} is now on {}", group_name(group), names.join(", ")));
        draft.edit(Edit::Settle(group.0, floor));
        self.commit(draft).await.map(drop)
    }

    /// Ends the finished replacements and removals. Does nothing if a node's removal was not yet due in `awaited`,
    /// because that node's clients have not had their time.
    pub(crate) async fn conclude(&self, awaited: &ClusterMap) -> Result<(), Refusal> {
        let _turn = self.turn.lock().await;
        let map = self.changeable().await?;
        let is_newly_due = |node| is_removal_due(&map, node) && !is_removal_due(awaited, node);
        if map.nodes.iter().any(|node| is_newly_due(node.number)) {
            return Ok(());
        }
        self.commit(operations::conclude(&map)).await.map(drop)
    }

    /// Returns a map that includes the change.
    async fn commit(&self, Draft { map, edits, summary, .. }: Draft) -> Result<Arc<ClusterMap>, Refusal> {
        if edits.is_empty() {
            return Ok(Arc::new(map));
        }
        let (id, base) = (self.cluster.env.rng.u64(), map.membership.version);
        let command = MetaCommand::ChangeMembership(Change { id, base, edits });
        // The draft's map has the edits, so a finalize is checked against the level that it sets.
        let payload = command.encode_at(map.level()).map_err(Refusal::Invalid)?;
        self.cluster.meta.propose(Nonce(id), payload.into()).await.map_err(|_| no_meta_leader())?;
        let map =
            self.cluster.map_at(base + 1, COMMIT_TIMEOUT).await.filter(|map| map.membership.recent.has(id));
        let unknown = "the metadata group did not confirm the change: it is safe to run the command again";
        let map = map.ok_or_else(|| Refusal::Unknown(unknown.to_owned()))?;
        tracing::info!(change = ?summary, epoch = map.epoch, "membership changed");
        Ok(map)
    }
}
