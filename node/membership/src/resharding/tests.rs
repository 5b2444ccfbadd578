use super::*;
use crate::fixtures::{cluster, settle, survey};
use crate::operations::{evacuate, rebalance};
use crate::usage::Capacity;
use weir_admin::Resources;
use weir_cluster::map::membership::NodeState;
use weir_raft::NodeId;

const MB: u64 = 1 << 20;

/// A cluster whose migrations end when the test says so.
struct World {
    map: ClusterMap,
    usage: Usage,
    dead: Vec<NodeId>,
}

impl World {
    fn new(nodes: usize, shards: usize, slots: impl IntoIterator<Item = (u16, u64)>) -> World {
        let usage =
            Usage { shards: (0..4096).collect(), slots: slots.into_iter().collect(), ..Usage::default() };
        World { map: cluster(&vec![""; nodes], 3, shards), usage, dead: Vec::new() }
    }

    /// Plans, and records the draft.
    fn run(&mut self, plan: impl Fn(&Planner<'_>) -> Result<Draft, Refusal>) -> Result<Plan, Refusal> {
        let survey = &survey(&self.map, &self.dead);
        let planner =
            Planner { map: &self.map, survey, usage: &self.usage, now_ms: 1, draw_hex: &|| "id".into() };
        let draft = plan(&planner)?;
        let mut plan = draft.plan();
        planner.describe(&draft, &mut plan);
        self.map = draft.map;
        Ok(plan)
    }

    fn reshard(&mut self, shards: u32) -> Result<Plan, Refusal> {
        self.run(|planner| planner.reshard(shards, None, &MoveOptions::default()))
    }

    fn move_slots(&mut self, slots: (u16, u16), to: Option<u32>) -> Result<Plan, Refusal> {
        self.run(|planner| planner.move_slots(&[slots], to, &MoveOptions::default()))
    }

    fn cancel(&mut self) -> Plan {
        self.run(|planner| Ok(planner.cancel(None))).unwrap()
    }

    fn end_migration(&mut self, moved: bool) {
        let migration = self.map.resharding.queue.remove(0);
        let slots = SlotSet::new(migration.ranges);
        for shard in self.map.shards.iter_mut().filter(|_| moved) {
            let own = SlotSet::new(shard.slots.clone());
            let own = if shard.id == migration.to { own.with(&slots) } else { own.without(&slots) };
            shard.slots = own.ranges().to_vec();
        }
    }

    fn finish(&mut self) {
        while let Some(migration) = self.map.migration() {
            self.end_migration(!migration.cancelled);
        }
        let goals = self.map.groups().map(|group| (group, self.map.goal(group))).collect();
        settle(&mut self.map, &goals);
        self.map = crate::operations::conclude(&self.map).map;
    }

    fn go_to(&mut self, shards: u32) -> Plan {
        let plan = self.reshard(shards).unwrap();
        self.finish();
        assert_eq!(self.map.shards.len(), shards as usize);
        assert_eq!(self.slot_counts().iter().sum::<u64>(), 16384);
        assert!(!self.slot_counts().contains(&0), "{:?}", self.slot_counts());
        plan
    }

    /// Reports the present data of each node, under a memory limit.
    fn limit_memory(&mut self, limit: impl Fn(NodeId) -> u64) {
        for (node, data_bytes) in self.map.nodes.iter().map(|node| node.number).zip(self.node_bytes()) {
            let resources = Resources {
                data_bytes,
                memory_limit_bytes: Some(limit(node)),
                disk_free_bytes: 1 << 40,
                disk_capacity_bytes: 1 << 40,
                ..Resources::default()
            };
            self.usage.nodes.insert(node, Capacity { resources: Some(resources), replicas_max: None });
        }
    }

    fn rebalance(&mut self) -> Plan {
        let plan = self.run(|planner| rebalance(planner.map, planner.survey, planner.usage, None)).unwrap();
        self.finish();
        plan
    }

    fn node_bytes(&self) -> Vec<u64> {
        let held = |node| self.map.shards.iter().filter(move |shard| shard.replicas.contains(&node));
        let bytes = |node| held(node).map(|shard| self.usage.bytes(&shard.slots)).sum();
        self.map.nodes.iter().map(|node| bytes(node.number)).collect()
    }

    fn ids(&self) -> Vec<u32> {
        self.map.shards.iter().map(|shard| shard.id.0).collect()
    }

    fn slot_counts(&self) -> Vec<u64> {
        self.map.shards.iter().map(|shard| SlotSet::new(shard.slots.clone()).len() as u64).collect()
    }

    fn sizes(&self) -> Vec<u64> {
        self.map.shards.iter().map(|shard| self.usage.bytes(&shard.slots)).collect()
    }

    fn ranges(&self) -> usize {
        self.map.shards.iter().map(|shard| shard.slots.len()).sum()
    }

    fn per_node(&self, counts: impl Fn(&[NodeId], NodeId) -> bool) -> Vec<u64> {
        let count =
            |node| self.map.shards.iter().filter(|shard| counts(&shard.replicas, node)).count() as u64;
        self.map.nodes.iter().map(|node| count(node.number)).collect()
    }
}

fn spread(values: &[u64]) -> u64 {
    values.iter().max().unwrap() - values.iter().min().unwrap()
}

fn moved_bytes(plan: &Plan) -> u64 {
    plan.migrations.iter().filter_map(|migration| migration.bytes).sum()
}

#[track_caller]
fn assert_refused(result: Result<Plan, Refusal>, reason: &str) {
    let text = result.expect_err(reason).to_string();
    assert!(text.contains(reason), "{text}");
}

#[test]
fn a_tiny_cluster_is_balanced_by_slots_in_one_migration_per_shard() {
    let mut world = World::new(3, 3, [(7, MB)]);
    let plan = world.go_to(6);
    assert_eq!((plan.migrations.len(), plan.added_shards.len(), plan.steps.len()), (3, 3, 0));
    assert!(spread(&world.slot_counts()) <= 2 && world.ranges() == 6, "{:?}", world.map.shards);

    let plan = world.go_to(3);
    assert_eq!((plan.migrations.len(), plan.removed_shards), (3, vec![3, 4, 5]));
    assert_eq!(world.ranges(), 3);
    assert_eq!(world.go_to(4).added_shards[0].shard, 6, "a number is never reused");
    world.go_to(1);
    assert_eq!(world.ranges(), 1);
}

#[test]
fn skewed_data_is_balanced_by_bytes_and_only_the_surplus_moves() {
    let mut world = World::new(3, 2, (0..4000).map(|slot| (slot, MB)));
    let plan = world.go_to(4);
    assert!(world.sizes().iter().all(|size| (780 * MB..1150 * MB).contains(size)), "{:?}", world.sizes());
    assert!(moved_bytes(&plan) <= 3000 * MB && world.ranges() <= 6, "{plan:?}");
}

#[test]
fn shrinking_retires_the_smallest_shard() {
    let mut world = World::new(3, 3, [(0, 100 * MB), (6000, 5 * MB), (16000, 90 * MB)]);
    assert_eq!(moved_bytes(&world.go_to(2)), 5 * MB);
    assert_eq!(world.ids(), [0, 2]);
}

#[test]
fn a_slot_larger_than_a_share_stays_where_it_is_and_alone() {
    let mut world =
        World::new(3, 2, (0..16384).map(|slot| (slot, if slot == 5000 { 90_000 * MB } else { MB })));
    let plan = world.go_to(4);
    assert_eq!(pairs(&world.map.shards[0].slots), [(5000, 5000)]);
    assert!(spread(&world.slot_counts()[1..]) < 300 && moved_bytes(&plan) < 11_000 * MB, "{plan:?}");
}

#[test]
fn the_same_number_of_shards_moves_slots_only_if_it_is_worth_it() {
    let skewed =
        |extra: u64| World::new(3, 3, (0..16384).map(|slot| (slot, 1000 + extra * u64::from(slot < 5000))));
    assert!(!skewed(150).go_to(3).changes);
    let mut world = skewed(2000);
    assert_eq!(world.go_to(3).migrations.len(), 2);
    assert!(spread(&world.sizes()) < world.sizes()[0] / 5, "{:?}", world.sizes());
}

#[test]
fn any_data_ends_nearly_balanced_in_few_ranges_and_a_second_run_moves_nothing() {
    let mut state = 1u64;
    let mut random = |below: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % below
    };
    for round in 0..40 {
        let streams = [1, 2, 6, 30, 300, 20_000][round % 6];
        let slots: Vec<_> =
            (0..streams).map(|_| (random(16384) as u16, (5 + random(10).pow(3)) * MB)).collect();
        let mut world = World::new(3, 1 + random(8) as usize, slots);
        let (total, largest) =
            (world.sizes().iter().sum::<u64>(), *world.usage.slots.values().max().unwrap());
        let (before, shards) = (world.map.shards.len(), 1 + random(12));
        world.go_to(shards as u32);
        let limit = total * 14 / 10 / shards + largest;
        assert!(world.sizes().iter().all(|size| *size <= limit), "round {round}: {:?}", world.sizes());
        assert!(world.ranges() <= 4 * (before + shards as usize), "round {round}: {}", world.ranges());
        assert_eq!(world.go_to(shards as u32).migrations, [], "round {round}");
    }
}

#[test]
fn the_most_shards_each_get_slots() {
    let mut world = World::new(3, 1, []);
    assert!(world.go_to(SHARDS_MAX).ends_cross_slot_commands);
    assert!(spread(&world.slot_counts()) <= 2);
    assert_refused(world.move_slots((0, 0), None), "at most 1024 shards");
    assert_refused(world.reshard(SHARDS_MAX + 1), "choose 1 to 1024");
    assert_refused(world.reshard(0), "choose 1 to 1024");
}

#[test]
fn replicas_and_leaders_are_even_for_the_final_shards() {
    let mut world = World::new(7, 3, []);
    for shards in [7, 12, 5] {
        let plan = world.go_to(shards);
        let transient: Vec<_> =
            plan.added_shards.iter().map(|new| new.shard).chain(plan.removed_shards).collect();
        assert!(plan.steps.iter().filter_map(|step| step.shard).all(|shard| !transient.contains(&shard)));
        assert!(spread(&world.per_node(|set, node| set.contains(&node))) <= 1);
        assert!(spread(&world.per_node(|set, node| set[0] == node)) <= 1);
    }
}

#[test]
fn a_new_shard_never_starts_with_a_move() {
    for zones in [&["", "", "", "", ""][..], &["a", "a", "b", "b", "c", "c", "c"], &["a", "a", "a", "b"]] {
        for (before, after) in (1..6).flat_map(|before| (before + 1..12).map(move |after| (before, after))) {
            let mut world = World::new(3, before, []);
            world.map = cluster(zones, 3, before);
            world.reshard(after as u32).ok();
            for shard in &world.map.shards[before..] {
                assert!(world.map.moving(shard.id.group()).is_none(), "{zones:?}, {before} to {after}");
            }
        }
    }
}

#[test]
fn a_repeat_follows_the_running_work_and_another_goal_is_refused() {
    let mut world = World::new(3, 4, []);
    let first = world.reshard(2).unwrap();
    let again = world.reshard(2).unwrap();
    assert!(!again.changes && again.migrations == first.migrations);
    assert_refused(world.reshard(4), "weir rebalance --cancel");
    assert_refused(world.move_slots((0, 0), Some(3)), "is being removed");
    assert_refused(world.move_slots((0, 16383), Some(0)), "already moving to shard 1");
}

#[test]
fn cancelling_keeps_what_has_moved_and_removes_new_shards_that_stay_empty() {
    for (committed, remaining) in [(false, 4), (true, 5)] {
        let mut world = World::new(3, 3, []);
        let order: Vec<_> = world.reshard(6).unwrap().migrations.iter().map(|m| m.destination).collect();
        world.end_migration(true);
        assert_eq!(world.cancel().cancelled_tasks, ["id"]);
        assert!(!world.cancel().changes);
        world.end_migration(committed);
        world.finish();
        let mut expected: Vec<_> = [0, 1, 2].into_iter().chain(order).take(remaining).collect();
        expected.sort_unstable();
        assert_eq!((world.ids(), world.map.resharding.retiring.len()), (expected, 0));
    }
    let mut world = World::new(3, 3, []);
    world.reshard(1).unwrap();
    assert_eq!(world.cancel().removed_shards, [0; 0]);
    world.finish();
    assert_eq!(world.ids(), [0, 1, 2]);
}

#[test]
fn slots_of_several_shards_move_to_a_new_one_once() {
    let mut world = World::new(3, 3, []);
    let plan = world.move_slots((5000, 6000), None).unwrap();
    let moves: Vec<_> = plan.migrations.iter().map(|m| (m.source, m.destination, m.slots[0])).collect();
    assert_eq!(moves, [(0, 3, (5000, 5460)), (1, 3, (5461, 6000))]);
    for _ in 0..2 {
        assert!(!world.move_slots((5000, 6000), None).unwrap().changes);
        world.finish();
    }
    assert_refused(world.move_slots((1, 1), Some(9)), "does not exist");
}

#[test]
fn a_plan_needs_leaders_nodes_space_and_descriptors() {
    let limited = |memory: u64, disk: u64, replicas_max| {
        let mut world = World::new(3, 2, [(0, 100 * MB), (1, 100 * MB)]);
        let (memory_limit_bytes, disk_free_bytes) = (Some(memory * MB), disk * MB);
        let resources =
            Resources { data_bytes: 200 * MB, memory_limit_bytes, disk_free_bytes, ..Resources::default() };
        world
            .usage
            .nodes
            .insert(2, Capacity { resources: Some(resources), replicas_max: Some(replicas_max) });
        world
    };
    assert_refused(limited(299, 999, 9).reshard(3), "n2 needs 100 MiB of memory");
    assert_refused(limited(999, 99, 9).reshard(3), "n2 needs 100 MiB of disk space");
    assert_refused(limited(999, 999, 2).reshard(3), "ulimit -n");
    limited(300, 100, 3).go_to(3);

    let mut world = World::new(3, 2, []);
    world.dead = vec![3];
    assert_refused(world.reshard(3), "need 3 active nodes that are up");
    world.dead = vec![2, 3];
    assert_refused(world.reshard(1), "has no leader");
}

#[test]
fn a_retiring_shard_does_not_hold_up_a_drain() {
    let mut world = World::new(4, 3, []);
    world.reshard(1).unwrap();
    let state = NodeState::Draining;
    let map = evacuate(&world.map, &survey(&world.map, &[]), &world.usage, "n2", state).unwrap().map;
    assert!(map.groups().all(|group| !map.goal(group).contains(&2) && map.goal(group).len() == 3));
}

/// A cluster whose first `founders` nodes hold three replicas of each shard, with these sizes in MiB.
fn sized_world(nodes: usize, founders: usize, sizes: &[u64]) -> World {
    let mut world = World::new(founders, sizes.len(), []);
    world.map = cluster(&vec![""; nodes], founders, sizes.len());
    world.map.membership.replication = 3;
    world.map.shards.iter_mut().for_each(|shard| shard.replicas.truncate(3));
    let slots = world.map.shards.iter().map(|shard| shard.slots[0].first.0);
    world.usage.slots = slots.zip(sizes.iter().map(|size| size * MB)).collect();
    world.limit_memory(|_| 64 * MB);
    world
}

#[test]
fn a_rebalance_never_puts_two_large_shards_on_one_node() {
    for large in [[0, 3], [1, 4], [2, 5]] {
        let mut world =
            sized_world(9, 6, &[0, 1, 2, 3, 4, 5].map(|shard| 42 * u64::from(large.contains(&shard))));
        assert_eq!(world.rebalance().warnings.iter().find(|warning| warning.contains("full")), None);
        assert_eq!(world.node_bytes().into_iter().max(), Some(42 * MB));
        assert!(!world.per_node(|set, node| set.contains(&node)).contains(&0));
    }
}

#[test]
fn a_removal_uses_the_nodes_with_room_and_warns_about_the_others() {
    let remove = |world: &mut World| {
        world.run(|p| evacuate(p.map, p.survey, p.usage, "n1", NodeState::Removing)).unwrap().warnings
    };
    // By the number of replicas, shard 0 would go to n4 or n5, which hold shard 3.
    let mut world = sized_world(7, 7, &[40, 0, 0, 40, 0, 0, 0]);
    assert_eq!(remove(&mut world), [""; 0]);
    world.finish();
    assert_eq!(world.node_bytes().into_iter().max(), Some(40 * MB));

    let warnings = remove(&mut sized_world(4, 4, &[19; 4]));
    assert_eq!(warnings.len(), 3);
    assert!(warnings[0].starts_with("n2 needs 19 MiB of memory for its new replicas, but has 7 MiB free"));

    let mut world = sized_world(4, 4, &[1; 4]);
    world.usage.shards.remove(&2);
    assert!(remove(&mut world)[0].starts_with("the size of shard 2 is unknown"));
}

#[test]
fn a_larger_node_gets_more() {
    let mut world = sized_world(6, 6, &[2; 30]);
    world.limit_memory(|node| if node == 1 { 128 * MB } else { 64 * MB });
    world.rebalance();
    let bytes = world.node_bytes();
    assert!(bytes[1..].iter().all(|other| other * 3 < bytes[0] * 2), "{bytes:?}");
}

#[test]
fn the_nodes_of_a_busy_shard_get_fewer_others() {
    let mut world = sized_world(9, 9, &[2; 18]);
    world.usage.commands.insert(0, 600_000);
    world.rebalance();
    let counts = world.per_node(|set, node| set.contains(&node));
    let (busy, idle): (Vec<_>, Vec<_>) =
        (1..).zip(counts).partition(|(node, _)| world.map.shards[0].replicas.contains(node));
    assert!(busy.iter().all(|(_, few)| idle.iter().all(|(_, more)| few < more)), "{busy:?}, {idle:?}");
}

#[test]
fn three_full_nodes_become_nine_with_even_shares_that_stay_put() {
    let mut world = World::new(9, 3, (0..16384).map(|slot| (slot, 4096)));
    world.limit_memory(|_| 65 * MB);
    // The commands move with their slots.
    world.usage.commands = (0..16384).map(|slot| (slot, 100)).collect();
    world.go_to(9);
    assert!(world.node_bytes().iter().all(|bytes| *bytes < 24 * MB), "{:?}", world.node_bytes());
    world.usage.slots.range_mut(..2000).for_each(|(_, bytes)| *bytes += 400);
    world.limit_memory(|_| 65 * MB);
    assert!(!world.rebalance().changes && !world.go_to(9).changes);
}

#[test]
fn any_sizes_are_placed_without_overfilling_a_node_and_a_second_run_moves_nothing() {
    let mut state = 7u64;
    let mut random = |below: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % below
    };
    for round in 0..200 {
        let (founders, added) = (3 + random(5) as usize, random(6) as usize);
        let sizes = Vec::from_iter((0..1 + random(20)).map(|_| 5 + random(5).pow(3)));
        let mut world = sized_world(founders + added, founders, &sizes);
        let fullest = world.node_bytes().into_iter().max().unwrap();
        // In even rounds, there is room for any move.
        let limit = if round % 2 == 0 { fullest * 4 } else { fullest + 1 };
        world.limit_memory(|_| limit);
        assert!(world.rebalance().warnings.iter().all(|warning| !warning.contains("full")), "round {round}");
        assert!(world.node_bytes().iter().all(|bytes| *bytes <= limit), "round {round}");
        world.limit_memory(|_| limit);
        assert!(round % 2 == 1 || !world.rebalance().changes, "round {round}");
    }
}

#[test]
fn entries_on_disk_count_with_their_compressed_size() {
    let mut world = sized_world(4, 3, &[500, 500, 500]);
    world.usage.evictable = world.usage.slots.clone();
    let report = |world: &mut World, block_file_bytes| {
        let (cold_bytes, disk_free_bytes) = (1500 * MB, 200 * MB);
        let resources = Resources { cold_bytes, block_file_bytes, disk_free_bytes, ..Resources::default() };
        world.usage.nodes.values_mut().for_each(|node| node.resources = Some(resources));
    };
    report(&mut world, 1500 * MB);
    assert!(world.rebalance().warnings[0].starts_with("n4 gets no replica"));
    report(&mut world, 180 * MB);
    assert_eq!(world.rebalance().steps.len(), 2);
}
