//! Warnings, most urgent first. Each names the next step. The codes are listed in `docs/operations.md`.

use super::sickness;
use super::survey::Survey;
use crate::groups::lasting;
use crate::placement::zone_warnings;
use std::collections::BTreeMap;
use weir_admin::{GroupStatus, NodeState, NodeStatus, Status, Warning, advised_shards};
use weir_cluster::ShardId;
use weir_cluster::ids::META;
use weir_cluster::level::{Feature, Level};
use weir_store::GroupId;

const ADD_NODES: &str = "add nodes with `weir start --join HOST:PORT`";

pub(super) fn all(survey: &Survey, status: &Status) -> Vec<Warning> {
    let mut list = List { survey, status, warnings: Vec::new() };
    list.availability();
    list.checksums();
    list.warnings.extend(sickness::warnings(survey));
    status.nodes.iter().for_each(|node| list.liveness(node));
    list.refusals();
    list.redundancy();
    status.nodes.iter().for_each(|node| list.usage(node));
    list.empty_shards();
    list.upgrade();
    list.credentials();
    list.warnings
}

struct List<'a> {
    survey: &'a Survey,
    status: &'a Status,
    warnings: Vec<Warning>,
}

impl List<'_> {
    fn add(&mut self, code: &str, message: String) {
        self.warnings.push(Warning { code: code.to_owned(), message });
    }

    /// Names the matching groups, as in "shards 0, 2 and the metadata group".
    fn groups(&self, matches: impl Fn(GroupId, &GroupStatus) -> bool) -> Option<String> {
        let shards = self
            .status
            .shards
            .iter()
            .filter_map(|group| group.shard.filter(|n| matches(ShardId(*n).group(), group)));
        let numbers: Vec<_> = shards.map(|shard| shard.to_string()).collect();
        let noun = if numbers.len() == 1 { "shard" } else { "shards" };
        let mut parts =
            Vec::from_iter((!numbers.is_empty()).then(|| format!("{noun} {}", numbers.join(", "))));
        parts.extend(matches(META, &self.status.metadata).then(|| "the metadata group".to_owned()));
        (!parts.is_empty()).then(|| parts.join(" and "))
    }

    fn nodes(&self, matches: impl Fn(&NodeStatus) -> bool) -> Option<String> {
        let names: Vec<_> =
            self.status.nodes.iter().filter(|node| matches(node)).map(|node| &*node.name).collect();
        (!names.is_empty()).then(|| names.join(", "))
    }

    fn availability(&mut self) {
        let (survey, me) = (self.survey, &self.status.reported_by);
        if survey.is_map_stale() {
            self.add(
                "stale-map",
                format!("{me} has an outdated cluster map: run `weir status` at another node"),
            );
        }
        if let Some(groups) = self.groups(|id, _| !survey.has_majority(id)) {
            let message = format!(
                "{me} reaches no majority of {groups}: start the nodes that are down, or repair the network. \
                 Only if they are lost for good, see `weir recover --help`"
            );
            self.add("no-quorum", message);
        }
        if let Some(groups) = self.groups(|id, group| group.leader.is_none() && survey.has_majority(id)) {
            let message = format!(
                "no leader for {groups}: run `weir status --wait`, and check the nodes' logs if it lasts"
            );
            self.add("no-leader", message);
        }
    }

    fn checksums(&mut self) {
        let alarms = self.survey.reports.values().flatten().flat_map(|report| &report.vitals.alarms);
        for message in alarms.collect::<BTreeMap<_, _>>().into_values() {
            self.add("checksum-mismatch", message.clone());
        }
    }

    fn liveness(&mut self, node: &NodeStatus) {
        let name = &node.name;
        let lags = |group: &GroupStatus| group.voters().any(|voter| voter.node == *name && !voter.caught_up);
        let number = self.survey.map.node_by_name(name).map_or(0, |entry| entry.number);
        // A symptom already explains why such a node is behind or gives no report.
        let (is_sick, is_calling) =
            (self.survey.health.symptoms.contains_key(&number), self.survey.only_calling.contains(&number));
        if self.survey.is_disabled(number) && node.up
            || is_calling && (is_sick || self.survey.is_disabled(self.survey.me))
        {
            return;
        }
        if let Some(error) = &node.error {
            self.add("node-down", format!("{name} is down ({error}): {}", self.remedy_for_down(node)));
        } else if let Some(groups) = self.groups(|_, group| group.leader.is_some() && lags(group)) {
            let message = format!(
                "{name} is behind in {groups}: run `weir status --wait`, and check its log, disk and network \
                 if it lasts"
            );
            self.add("replica-behind", message);
        }
    }

    fn remedy_for_down(&self, node: &NodeStatus) -> String {
        let name = &node.name;
        let seed = self.status.node(&self.status.reported_by).map_or("HOST:PORT", |node| &node.address);
        let replace = format!("`weir start --name {name} --dir DIR --join {seed} --replace`");
        if !self.survey.map.groups().all(|group| self.survey.has_majority(group)) {
            "start it again with `weir start` and its data, because --replace needs a majority".to_owned()
        } else if node.state == NodeState::Removing {
            "it is being removed, which `weir status --wait` follows".to_owned()
        } else if self.survey.map.level().has(Feature::Membership) {
            let repair = if self.awaits_repair(node) {
                ". Otherwise, its replicas are rebuilt after auto-repair-delay-ms where there is room"
            } else {
                ""
            };
            format!("start it again, replace it with {replace}, or run `weir node remove {name}`{repair}")
        } else {
            format!(
                "start it again. If its data is lost, run `weir upgrade finalize --without {name}`, then {replace}"
            )
        }
    }

    /// Whether automatic repair will move the replicas of this dead node, as far as is known.
    fn awaits_repair(&self, node: &NodeStatus) -> bool {
        let usable = self.status.nodes.iter().filter(|node| node.up && node.state == NodeState::Active);
        let mut all = self.survey.reports.values().flatten().map(|report| &report.vitals);
        node.replicas > 0
            && usable.count() >= self.survey.map.replication()
            && all.all(|vitals| vitals.repairs && vitals.repair_obstacle.is_none())
    }

    fn refusals(&mut self) {
        let survey = self.survey;
        for node in &survey.map.nodes {
            let (name, Some(report)) = (&node.name, survey.report(node.number)) else { continue };
            if report.is_out_of_memory() {
                let message = format!(
                    "{name} is out of memory, and refuses writes that add data: raise maxmemory, delete data, or \
                     start the workers of its queues"
                );
                self.add("out-of-memory", message);
            } else if let Some(groups) = self.groups(|id, _| survey.is_full_once_moved(node.number, id)) {
                let message = format!(
                    "{name} has no memory left beside the replicas that are moving to it, so writes that add data to \
                     {groups} are refused: raise maxmemory, delete data, or add a node and run `weir rebalance`"
                );
                self.add("out-of-memory", message);
            }
            if report.commits_refused > 0 && (report.is_out_of_memory() || survey.is_disk_full(node.number)) {
                let message = format!(
                    "{name} is full, and has refused {} guarded commits since it started, so jobs that store data \
                     cannot finish: make room, and their workers commit without running them again",
                    report.commits_refused
                );
                self.add("commits-refused", message);
            } else if report.has_waiting_fan_outs {
                let message = format!(
                    "{name} has recently refused commits that submit jobs, because job records fill their share of \
                     its memory. Their workers repeat them as other jobs finish: if a queue does not advance, raise \
                     maxmemory"
                );
                self.add("waiting-fan-outs", message);
            }
            if report.refuses_ids {
                let message = format!(
                    "{name} has refused new jobs, timers or idempotent appends in the last minute, because a stream's \
                     ids are large compared with its free memory: raise maxmemory, or delete other data. Otherwise \
                     find the stream with `weir streams --sort bytes`, and start its workers, or replay or purge its \
                     dead letters. A job's id is freed 100 s after its end, and other ids after IDMP-DURATION"
                );
                self.add("ids-refused", message);
            }
        }
    }

    fn redundancy(&mut self) {
        let (map, wanted) = (&self.survey.map, self.status.replication);
        let usable = map.nodes.iter().filter(|node| node.details.state.takes_replicas()).count();
        if let Some(groups) = self.groups(|id, _| id != META && map.goal(id).len() < wanted) {
            let remedy = if usable < wanted { ADD_NODES } else { "run `weir rebalance`" };
            self.add("missing-replicas", format!("fewer than {wanted} replicas of {groups}: {remedy}"));
        }
        let reports = self.survey.reports.values().flatten();
        let obstacle = reports.filter_map(|report| report.vitals.repair_obstacle.clone()).next();
        let is_current = self.status.nodes.iter().any(|node| !node.up) || !self.status.operations.is_empty();
        if let Some(message) = obstacle.filter(|_| is_current) {
            self.add("repair-blocked", message);
        }
        if wanted == 1 {
            let first = if usable < 3 { format!("{ADD_NODES}, then ") } else { String::new() };
            let message = format!(
                "each shard has one replica, so a lost disk loses data: {first}run `weir rebalance --replicas 3`"
            );
            self.add("single-replica", message);
        }
        for message in zone_warnings(map) {
            self.add("zones", message);
        }
    }

    fn usage(&mut self, node: &NodeStatus) {
        let (name, status) = (&node.name, self.status);
        if node.resources.is_some_and(|resources| resources.damaged_block_files > 0) {
            let message = format!(
                "{name} has a damaged block file, which it repairs from another replica: check its disk. If this \
                 lasts, no replica that is up has the entries: start the missing nodes, or see docs/disk.md"
            );
            self.add("damaged-blocks", message);
        }
        if node.resources.is_some_and(|resources| resources.disk_full) {
            let message = format!(
                "the disk of {name} is full: delete data, enlarge the volume, or run `weir node drain {name}`"
            );
            self.add("disk-full", message);
        } else if node.headroom_bytes.is_some_and(|bytes| bytes < 0) {
            let message = format!(
                "{name} has no room to take over replicas: give it more memory or disk, or add a node and run \
                 `weir rebalance`"
            );
            self.add("low-headroom", message);
        }
        // With fewer replicas than nodes, some nodes are spares however the replicas are placed.
        let idle = node.replicas == 0 && status.nodes.iter().any(|other| other.replicas > 1);
        match node.state {
            NodeState::Active if node.up && idle && status.operations.is_empty() => {
                let (shards, nodes) = (status.shards.len(), status.active_nodes());
                let grow = if status.replication == 1 && status.nodes.len() >= 3 {
                    " --replicas 3"
                } else if advised_shards(shards, nodes, status.replication) > shards {
                    " --shards auto"
                } else {
                    ""
                };
                self.add("idle-node", format!("{name} holds no replicas: run `weir rebalance{grow}`"));
            }
            NodeState::Drained if node.up => {
                let message =
                    format!("{name} is drained: run `weir node remove {name}` or `weir node undrain {name}`");
                self.add("drained-node", message);
            }
            _ => {}
        }
    }

    fn empty_shards(&mut self) {
        let map = &self.survey.map;
        let unused = |shard: ShardId| map.is_idle(shard) && !map.resharding.retiring.contains(&shard);
        if let Some(groups) = self.groups(|id, _| ShardId::of(id).is_some_and(unused)) {
            let all = lasting(map).count();
            let used = lasting(map).filter(|shard| !unused(shard.id)).count();
            let message = format!(
                "no slots in {groups}: run `weir rebalance --shards {all}` to fill, or `--shards {used}` to remove"
            );
            self.add("empty-shard", message);
        }
    }

    fn upgrade(&mut self) {
        let level = self.survey.map.level();
        if level >= Level::NEWEST {
            return;
        }
        let old = self.nodes(|node| node.level_max.is_some_and(|max| max < Level::NEWEST.0));
        let first = old.map_or_else(String::new, |old| format!("restart {old} with the new binary, then "));
        let effect = match level.has(Feature::PeerAuthentication) {
            true => "",
            false => ", where membership is fixed and only tls-cluster authenticates peers",
        };
        let message = format!(
            "the cluster is still at format level {level}{effect}: {first}run `weir upgrade finalize`"
        );
        self.add("not-finalized", message);
    }

    fn credentials(&mut self) {
        let mut affected: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for node in &self.survey.map.nodes {
            if let Some(text) =
                self.survey.report(node.number).and_then(|r| r.vitals.credential_warning.as_ref())
            {
                affected.entry(text).or_default().push(&node.name);
            }
        }
        for (text, names) in affected {
            self.add("no-peer-credential", format!("{}: {text}", names.join(", ")));
        }
    }
}
