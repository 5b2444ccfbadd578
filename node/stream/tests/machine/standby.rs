//! A standby's shard: it equals its primary after each round, through breaks, and changes nothing by itself.

use crate::cold::Disk;
use crate::delivery::{any_workload, start_runs, with_receipts};
use crate::support::*;
use crate::transfer::{contents, large_edit};
use proptest::prelude::*;
use weir_stream::transfer::*;
use weir_stream::*;

const FOLLOWING: ShardRole = ShardRole { epoch: 1, mode: Mode::Following, version_min: 0, stamp_min_ms: 0 };

struct Pair {
    primary: Shard,
    standby: Shard,
    /// The open feed, the number of its next step, and the state that it has delivered.
    feed: Option<(u64, u64, Slice)>,
    weight_max: usize,
    proof: Proof,
    /// Whether the shards are at format level 8.
    has_history: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Proof {
    Versions,
    Contents,
    Nothing,
}

fn standby_step(step: impl Into<StandbyStep>) -> Command {
    Command::Transfer(Transfer::Standby(step.into()))
}

impl Pair {
    fn new(weight_max: usize) -> Pair {
        let (mut primary, mut standby) = (Shard::new(), Shard::new());
        primary.run(Command::correct_rules());
        assert_eq!(standby.step(Transfer::Standby(StandbyStep::SetRole(FOLLOWING))), "OK");
        Pair { primary, standby, feed: None, weight_max, proof: Proof::Versions, has_history: false }
    }

    fn at_level_8(weight_max: usize) -> Pair {
        let mut pair = Pair { has_history: true, ..Pair::new(weight_max) };
        for shard in [&mut pair.primary, &mut pair.standby] {
            shard.run(Command::switch_rules(Rules::Level8));
        }
        assert_eq!(pair.primary.run(standby_step(HistoryStep::BeginEpoch { id: 7, term: 1 })), "OK");
        pair
    }

    /// Continues from a snapshot, unless that would bring cold blocks back into memory.
    fn log(&mut self, step: StandbyStep) -> String {
        match self.standby.machine.stats().cold_bytes {
            0 => self.standby.step(Transfer::Standby(step)),
            _ => self.standby.run(Command::Transfer(Transfer::Standby(step))),
        }
    }

    /// The chunks of the next round. Without a feed, it opens one and compares the two sides.
    fn chunks(&mut self) -> Vec<Vec<Fragment>> {
        let (all, now) = (SlotSet::all(), self.primary.machine.served());
        if let Some((_, _, sent)) = &mut self.feed {
            let chunks = now.updates_since(sent, &all, self.weight_max).map(Result::unwrap).collect();
            *sent = now;
            return chunks;
        }
        let open = StandbyStep::Open { epoch: FOLLOWING.epoch, ranges: all.ranges().to_vec() };
        self.feed = Some((self.log(open).parse().unwrap(), 0, now));
        let (mut inventory, mut unequal) = (self.standby.machine.inventory(&all), self.primary.keys());
        match self.proof {
            Proof::Versions => inventory.skip(&unequal.skip_equal(&inventory.fingerprints())),
            Proof::Contents => inventory.use_contents(),
            Proof::Nothing => {}
        }
        let (proof, weight_max) = (self.proof, self.weight_max);
        let changes = |page| -> Vec<_> {
            match proof {
                Proof::Contents => {
                    unequal.changes_by_contents(&page, weight_max).map(Result::unwrap).collect()
                }
                _ => unequal
                    .changes_from(&page, proof == Proof::Versions, weight_max)
                    .map(Result::unwrap)
                    .collect(),
            }
        };
        inventory.pages(self.weight_max).flat_map(changes).collect()
    }

    fn apply(&mut self, fragments: Vec<Fragment>, ends_round: bool) {
        let (feed, next, _) = self.feed.as_mut().unwrap();
        let source = Arrival { version: self.primary.machine.last_version(), ..Arrival::default() };
        let (mark, primary_ms, received_ms) =
            (self.primary.machine.mark(), self.primary.now_ms, self.standby.now_ms);
        let provenance = Provenance { mark, primary_ms, received_ms, ..Provenance::default() };
        let end = ends_round.then(|| Box::new(RoundEnd { arrival: source, provenance }));
        let step = match self.has_history {
            true => StandbyStep::Stage { feed: *feed, sequence: *next, fragments, frees_disk: false, end },
            false => StandbyStep::Apply { feed: *feed, sequence: *next, fragments, source, ends_round },
        };
        *next += 1;
        for _ in 0..2 {
            assert_eq!(self.log(step.clone()), "OK");
        }
    }

    /// Delivers a whole round, and returns its size in bytes.
    fn round(&mut self) -> usize {
        let chunks = self.chunks();
        let bytes = chunks.iter().map(|chunk| encode(chunk).len()).sum();
        chunks.into_iter().for_each(|chunk| self.apply(chunk, false));
        self.apply(Vec::new(), true);
        assert_eq!(contents(&self.standby.keys()), contents(&self.primary.keys()));
        assert_eq!(self.standby.keys().digests(), self.primary.keys().digests());
        bytes
    }

    /// Delivers some chunks of a round, and loses the feed. At level 8 the standby is then as it was. Before, each slot
    /// is as it was, or as on the primary.
    fn broken_round(&mut self, count: usize) {
        let before = self.standby.machine.clone();
        self.chunks().into_iter().take(count).for_each(|chunk| self.apply(chunk, false));
        self.feed = None;
        if self.has_history {
            return assert_eq!(contents(&self.standby.keys()), contents(&before.served()));
        }
        let fragments = self.primary.keys().chunks(usize::MAX).flat_map(Result::unwrap).collect::<Vec<_>>();
        for slot in fragments.iter().map(|one| one.database().slot_of(&one.key)) {
            let slots = SlotSet::new(vec![SlotRange { first: slot, last: slot }]);
            let [old, new, shown] = [&before, &self.primary.machine, &self.standby.machine]
                .map(|machine| contents(&machine.slice(&slots)));
            assert!(shown == old || shown == new, "slot {slot:?} is half updated");
        }
    }
}

#[derive(Debug, Clone)]
enum Step {
    Write(Command),
    Round,
    Break(usize),
    Evict { on_standby: bool, extent_bytes: u64 },
}

fn any_step(command: impl Strategy<Value = Command>) -> impl Strategy<Value = Step> {
    prop_oneof![
        40 => command.prop_map(Step::Write),
        2 => Just(Step::Round),
        2 => (0..12usize).prop_map(Step::Break),
        2 => (any::<bool>(), 0..600u64).prop_map(|(on_standby, extent_bytes)| Step::Evict { on_standby, extent_bytes }),
    ]
}

fn play(pair: &mut Pair, steps: Vec<Step>) {
    let disk = Disk::default();
    for step in steps {
        pair.primary.wait_ms(37);
        match step {
            // The reply may refer to cold blocks, so it is not shown.
            Step::Write(command) => {
                let command = with_receipts(command, &pair.primary.machine);
                drop(pair.primary.machine.apply(Stamp { now_ms: pair.primary.now_ms }, &command, true))
            }
            Step::Round => drop(pair.round()),
            Step::Break(count) => pair.broken_round(count),
            Step::Evict { on_standby: true, extent_bytes } => {
                disk.evict(&mut pair.standby.machine, extent_bytes)
            }
            Step::Evict { extent_bytes, .. } => disk.evict(&mut pair.primary.machine, extent_bytes),
        }
    }
    pair.round();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn a_standby_equals_its_primary_through_breaks_and_then_behaves_the_same(
        (steps, later) in any_workload(|command| (
            prop::collection::vec(any_step(command.clone()), 1..250),
            prop::collection::vec(command, 0..30),
        )),
        weight_max in 1..1000usize,
        proof in prop::sample::select(&[Proof::Versions, Proof::Contents, Proof::Nothing]),
        has_history in prop::bool::weighted(0.7),
    ) {
        let mut pair = Pair { proof, ..if has_history { Pair::at_level_8(weight_max) } else { Pair::new(weight_max) } };
        pair.primary.run(Command::Configure(Settings { stream_node_max_entries: 3, stream_node_max_bytes: 0 }));
        play(&mut pair, steps);
        let Pair { mut primary, mut standby, .. } = pair;
        for shard in [&mut primary, &mut standby] {
            shard.machine = through_a_snapshot(&shard.machine, 4096);
        }
        standby.step(Transfer::Standby(StandbyStep::SetRole(ShardRole { epoch: 2, ..ShardRole::default() })));
        standby.now_ms = primary.now_ms;
        standby.run(Command::Configure(primary.machine.settings()));
        // Settings and rules belong to a cluster, and are not replicated to its standby.
        standby.run(Command::switch_rules(primary.machine.rules()));
        for command in later {
            let command = with_receipts(command, &primary.machine);
            prop_assert_eq!(standby.run(command.clone()), primary.run(command));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 8, ..ProptestConfig::default() })]

    #[test]
    fn large_values_reach_a_standby_through_breaks(steps in prop::collection::vec(any_step(large_edit()), 1..60)) {
        play(&mut Pair { proof: Proof::Contents, ..Pair::at_level_8(40_000) }, steps);
    }
}

proptest! {
    #[test]
    fn no_command_changes_a_read_only_shard(
        (before, after) in any_workload(|command| (
            prop::collection::vec(command.clone(), 0..40),
            prop::collection::vec(command, 1..40),
        )),
        mode in prop_oneof![Just(Mode::Following), Just(Mode::Fenced(1))],
    ) {
        let mut shard = Shard::new();
        before.into_iter().for_each(|command| drop(shard.run(command)));
        shard.step(Transfer::Standby(StandbyStep::SetRole(ShardRole { mode, ..FOLLOWING })));
        let expected = contents(&shard.keys());
        for command in after {
            shard.wait_ms(60_000);
            shard.run(with_receipts(command, &shard.machine));
        }
        prop_assert_eq!(contents(&shard.keys()), expected);
        prop_assert_eq!(shard.machine.next_due_ms(), None);
        prop_assert!(shard.run(set("k", "v")).starts_with("!READONLY"));
    }
}

#[test]
fn a_small_change_of_a_large_key_is_a_small_round() {
    let mut pair = Pair::new(1 << 20);
    let overwrite = |offset| Command::EditString {
        key: key("big"),
        edit: StringEdit::SetRange { offset, value: "y".into() },
    };
    pair.primary.run(set("big", &"x".repeat(1_000_000)));
    pair.primary.run(xgroup_create("s", "g", "0-0"));
    pair.primary.append("s", 1..20_050, "f v");
    pair.primary.run(xreadgroup("g", "c", "s", ">"));
    assert!(pair.round() > 1_200_000);
    for command in [overwrite(500_000), xack("s", "g", "9000-1"), xadd("s", "*", "f v")] {
        pair.primary.run(command);
        let bytes = pair.round();
        assert!((1..500).contains(&bytes), "{bytes}");
    }
    assert_eq!(pair.round(), 0);
}

#[test]
fn after_a_break_only_changed_keys_and_blocks_are_sent() {
    let mut pair = Pair::new(1 << 20);
    (0..5000).for_each(|n| drop(pair.primary.run(set(&format!("k{n}"), &format!("{n:0100}")))));
    pair.primary.append("s", 1..20_000, &format!("f {:0100}", 0));
    let whole = pair.round();
    pair.feed = None;
    assert_eq!(pair.round(), 0);

    pair.feed = None;
    for command in [set("k7", "new"), del("k8"), xadd("s", "*", "f v"), xtrim("s", minid("50-1"))] {
        pair.primary.run(command);
    }
    let bytes = pair.round();
    assert!(bytes < whole / 10, "{bytes} of {whole}");
}

#[test]
fn a_new_role_ends_the_feed_and_discards_its_unfinished_round() {
    let mut pair = Pair::new(1);
    pair.primary.run(exec(vec![set("{t}a", "1"), set("{t}b", "1")]));
    let mut chunks = pair.chunks();
    pair.apply(chunks.remove(0), false);
    let promoted = ShardRole { epoch: 2, mode: Mode::Writable, version_min: 1 << 32, stamp_min_ms: 0 };
    for role in [promoted, FOLLOWING] {
        pair.standby.step(Transfer::Standby(StandbyStep::SetRole(role)));
    }
    let late = StandbyStep::Apply {
        feed: 1,
        sequence: 1,
        fragments: chunks.remove(0),
        source: Arrival::default(),
        ends_round: true,
    };
    assert_eq!(pair.standby.step(Transfer::Standby(late)), "!ERR the feed has ended");
    assert_eq!((pair.standby.machine.stats().memory_bytes, pair.standby.machine.role()), (0, promoted));
    assert_eq!(pair.standby.run(set("k", "v")), "OK");
    assert!(pair.standby.machine.last_version() > 1 << 32);
}

#[test]
fn a_staged_database_counts_and_is_stored_only_for_its_changes() {
    let mut pair = Pair::at_level_8(10_000);
    let write = |pair: &mut Pair, keys, value: &str| {
        let sets = (0..keys)
            .map(|n| set(&format!("k{n}"), &value.repeat(1000)).in_database(Database::new(1).unwrap()));
        sets.for_each(|command| drop(pair.primary.run(command)));
    };
    let snapshot_bytes = |machine: &Machine| {
        let (mut snapshot, mut bytes) = (machine.snapshot(), Vec::new());
        while snapshot.next_chunk(usize::MAX, &mut bytes) {}
        bytes.len()
    };
    write(&mut pair, 200, "a");
    pair.round();
    let before = pair.standby.machine.clone();
    write(&mut pair, 50, "b");
    pair.broken_round(usize::MAX);
    let machine = &pair.standby.machine;
    assert_eq!(machine.stats().memory_bytes, before.stats().memory_bytes);
    assert!((50_000..80_000).contains(&machine.superseded_bytes()), "{}", machine.superseded_bytes());
    assert!((50_000..60_000).contains(&(snapshot_bytes(machine) - snapshot_bytes(&before))));
    pair.round();
    assert_eq!(pair.standby.machine.superseded_bytes(), 0);
}

#[test]
fn a_clone_retains_only_what_has_changed_since() {
    let mut shard = Shard::new();
    (0..100).for_each(|n| drop(shard.run(set(&format!("k{n}"), &"a".repeat(1000)))));
    shard.append("s", 1..10_000, &format!("f {:0100}", 0));
    let old = shard.keys();
    (0..10).for_each(|n| drop(shard.run(set(&format!("k{n}"), "b"))));
    shard.run(xadd("s", "*", "f v"));
    assert!(
        (10_000..20_000).contains(&old.bytes_not_in(&shard.keys())),
        "{}",
        old.bytes_not_in(&shard.keys())
    );
    shard.run(xtrim("s", maxlen(1)));
    assert!(old.bytes_not_in(&shard.keys()) > 1_000_000);
}

#[test]
fn a_primary_knows_whether_it_descends_from_a_state_that_it_sent() {
    let Pair { primary: mut shard, .. } = Pair::at_level_8(1);
    let write = |shard: &mut Shard, count| {
        shard.wait_ms(10);
        (0..count).for_each(|_| drop(shard.run(set("k", "v"))));
        shard.machine.mark()
    };
    let (early, copy) = (write(&mut shard, 1).unwrap(), shard.machine.clone());
    let late = write(&mut shard, 1).unwrap();
    let relations = |shard: &Shard| [early, late].map(|mark| shard.machine.relation_to(mark));
    assert_eq!(relations(&shard), [Relation::Descendant; 2]);
    let databases = [1, 2].map(|number| Database::new(number).unwrap());
    shard.run(Command::SwapDatabases(databases[0], databases[1]));
    assert_eq!(relations(&shard), [Relation::Rearranged; 2]);

    // The copy gets a new leader, and then overtakes the lost state.
    shard.machine = copy;
    shard.run(standby_step(HistoryStep::EndEpoch { term: 2, end: shard.machine.point() }));
    assert_eq!(write(&mut shard, 10), None);
    assert_eq!(relations(&shard), [Relation::Descendant, Relation::RolledBack]);

    let mut destination = Shard::new();
    destination.run(Command::switch_rules(Rules::Level8));
    destination.step(Transfer::Standby(shard.machine.history_of(SlotSet::all().ranges()).unwrap().into()));
    assert_eq!(relations(&destination), [Relation::Descendant, Relation::RolledBack]);
}

#[test]
fn a_standby_has_the_time_of_its_primary_and_hides_expired_keys_by_it() {
    let mut pair = Pair::at_level_8(1000);
    pair.standby.wait_ms(600_000);
    pair.primary.run(set("lock", "v"));
    pair.primary.run(pexpire("lock", 1000));
    pair.round();
    let standby = &mut pair.standby;
    let read =
        |standby: &mut Shard| standby.run(Command::Exec(vec![Op::Query(Query::Get { key: key("lock") })]));
    standby.wait_ms(1000 - 1);
    assert_eq!(read(standby), "[v]");
    standby.wait_ms(1);
    assert_eq!((read(standby), standby.machine.stats().keys), ("[nil]".to_owned(), 1));
    assert_eq!(standby.machine.last_stamp_ms(), pair.primary.now_ms);
}

#[test]
fn the_links_of_runs_reach_the_standby() {
    let mut pair = Pair::at_level_8(4096);
    pair.standby.run(Command::switch_rules(Rules::Level9));
    let failure = Command::Xnack(xnack("s", "g", NackMode::Fail, "1000000-0"));
    for (command, links) in [(start_runs(), 3), (xack("s", "g", "1000000-1"), 2), (failure, 1)] {
        pair.primary.run(command);
        pair.round();
        let fragments = Vec::from_iter(pair.standby.keys().chunks(usize::MAX).flat_map(Result::unwrap));
        assert_eq!(format!("{fragments:?}").matches("Follows").count(), links);
    }
}
