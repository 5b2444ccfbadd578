//! What a leader that lacks memory decides about job records.

use super::*;
use SettleAction::{Done, Renew};

const MIB: u64 = 1 << 20;

/// A node with 64 MiB, of which other shards use `used_bytes`.
fn budget(used_bytes: u64) -> Budget {
    Budget {
        memory: MemoryLimit { bytes_max: 64 * MIB, bytes_elsewhere: used_bytes, evicts: true },
        reserve_bytes: 12 * MIB,
        bookkeeping_elsewhere: 0,
        index_bytes_elsewhere: 0,
        replayed_elsewhere: 0,
        promised_elsewhere: 0,
        ended_elsewhere: 0,
        results_elsewhere: 0,
        bookkeeping_cap: i64::MAX,
        pool_cap: u64::MAX,
        left_on_followers: u64::MAX,
        groups: 1,
        concurrent_groups: 1,
    }
}

/// Submits and takes a job. Returns the command that settles it with a note of 100 kB.
fn start(shard: &mut Shard, job: &str, action: SettleAction) -> Command {
    shard.wait_ms(1);
    shard.run(xsubmit(submitting(job)));
    with_result(settling(action, &shard.receipts::<1>("a")), &"x".repeat(100_000))
}

fn finish(shard: &mut Shard, jobs: std::ops::Range<u32>) {
    for job in jobs {
        let done = start(shard, &job.to_string(), Done);
        assert_eq!(shard.run(done), "[ok]");
    }
}

/// Does the leader's work until none is left.
fn shrink(shard: &mut Shard, budget: Budget) {
    while let Some(command) = budget.shrink_records(&shard.machine, shard.now_ms, &|_, _| true).pop() {
        assert!(shard.run(command).parse::<u64>().unwrap() > 0);
    }
}

#[test]
fn the_oldest_results_go_first_but_inputs_stay_and_ids_last_100_seconds() {
    let mut shard = Shard::for_records();
    finish(&mut shard, 0..40);
    let (when, relation) = (Some(ExpireWhen::In(900_000)), Some(JobRelation::After(words("0"))));
    shard.run(xsubmit(Xsubmit { when, relation, ..submitting("dependent") }));
    let shrunk = |shard: &Shard| ["0", "1", "39"].map(|job| shard.record_fields(job, "state shrunk"));
    shrink(&mut shard, budget(40 * MIB));
    assert_eq!(shrunk(&shard), ["done 0"; 3]);

    shard.wait_ms(99_000);
    shrink(&mut shard, budget(70 * MIB));
    assert_eq!(shrunk(&shard), ["done 0", "done 1", "done 0"]);
    assert!(shard.machine.bookkeeping().result_bytes <= MIB);

    shard.wait_ms(3000);
    finish(&mut shard, 40..42);
    shrink(&mut shard, budget(70 * MIB));
    assert_eq!(shrunk(&shard)[..2], ["done 0", "nil"]);
    assert_eq!(shard.record_fields("40", "shrunk"), "0");
}

#[test]
fn a_small_queue_keeps_its_results_while_a_large_one_shrinks() {
    let mut shard = Shard::for_records();
    finish(&mut shard, 0..20);
    shrink(
        &mut shard,
        Budget { ended_elsewhere: 50 * MIB, results_elsewhere: 50 * MIB, groups: 2, ..budget(53 * MIB) },
    );
    assert_eq!(shard.record_fields("0", "shrunk"), "0");
}

#[test]
fn beyond_the_reserve_results_wait_only_for_older_ones_to_shrink() {
    let (mut shard, full) = (Shard::for_records(), budget(90 * MIB));
    let progress = start(&mut shard, "running", Renew);
    assert!(!full.try_commit(&progress, &mut shard.machine));
    assert!(budget(65 * MIB).try_commit(&progress, &mut shard.machine));

    finish(&mut shard, 0..30);
    let done = start(&mut shard, "last", Done);
    assert!(!full.try_commit(&done, &mut shard.machine));
    shrink(&mut shard, full);
    assert!(full.try_commit(&done, &mut shard.machine));
}

#[test]
fn beyond_the_reserve_a_batch_of_results_is_stored() {
    let mut shard = Shard::for_records();
    (0..20).for_each(|job| _ = shard.run(xsubmit(submitting(&job.to_string()))));
    let settle = Box::new(settling(Done, &shard.receipts::<20>("a")));
    let notes = vec![(key("result"), key(&"x".repeat(1000))); 20];
    assert!(budget(90 * MIB).try_commit(&Command::XsettleNoting { settle, notes }, &mut shard.machine));
    assert_eq!(shard.record_fields("19", "state"), "done");
}

#[test]
fn promised_ids_stop_new_jobs_before_the_node_is_full_but_not_repeats() {
    let mut shard = Shard::for_records();
    for job in 0..1000 {
        shard.run(xsubmit(submitting(&job.to_string())));
        shard.run(on_records(RecordCommand::Cancel(words(&job.to_string()))));
    }
    let used_bytes = 64 * MIB - shard.machine.stats().memory_bytes - 10_000;
    let short = Budget { promised_elsewhere: 40 * MIB, ..budget(used_bytes) };
    let refusals = ["new", "7"].map(|job| short.exceeded_share(&xsubmit(submitting(job)), &shard.machine, 0));
    assert_eq!(refusals, [Some(Shortage::JobIds), None]);
}

#[test]
fn other_writes_do_not_share_the_exemptions_of_repeats_and_notes() {
    let mut shard = Shard::for_records();
    let (done, repeat) = (start(&mut shard, "a", Done), xsubmit(submitting("a")));
    assert!(done.is_commit() && shard.machine.only_repeats_jobs(&repeat));
    assert!(!exec(vec![done, xadd("s", "*", "k x")]).is_commit());
    assert!(!shard.machine.only_repeats_jobs(&exec(vec![Command::Del { keys: words("s") }, repeat])));
}

fn at_level_10() -> Shard {
    let mut shard = Shard::for_records();
    shard.run(Command::switch_rules(Rules::Level10));
    shard
}

/// Adds jobs that are cancelled at once.
fn end_jobs(shard: &mut Shard, count: u32) {
    for job in 0..count {
        let id = format!("ended {job}");
        let cancel = on_records(RecordCommand::Cancel(vec![key(&id)]));
        shard.machine.apply(
            Stamp { now_ms: shard.now_ms },
            &exec(vec![xsubmit(submitting(&id)), cancel]),
            false,
        );
    }
}

#[test]
fn results_move_to_disk_instead_of_shrinking() {
    let mut shard = at_level_10();
    finish(&mut shard, 0..40);
    shard.wait_ms(200_000);
    shrink(&mut shard, budget(70 * MIB));
    assert_eq!(shard.record_fields("0", "shrunk"), "0");
    while let Some(command) =
        budget(0).shrink_records_for_disk(&shard.machine, shard.now_ms, &|_, _| true).pop()
    {
        shard.run(command);
    }
    assert_eq!(["0", "39"].map(|job| shard.record_fields(job, "state shrunk")), ["done 1", "done 0"]);
}

#[test]
fn ids_outlast_the_index_of_another_queue_but_make_room_for_data() {
    let mut shard = at_level_10();
    end_jobs(&mut shard, 10_000);
    shard.wait_ms(120_000);
    let indexed =
        Budget { bookkeeping_elsewhere: 54 * MIB, index_bytes_elsewhere: 54 * MIB, ..budget(54 * MIB) };
    assert_eq!(indexed.free_bytes(&shard.machine) / MIB, 0);
    shrink(&mut shard, indexed);
    assert_eq!(shard.job_totals("ended"), "10000");
    shrink(&mut shard, budget(54 * MIB));
    assert!(shard.machine.bookkeeping().ended_bytes <= MIB);
}

#[test]
fn ids_make_room_for_data_on_a_follower_but_not_for_its_bookkeeping() {
    let mut shard = at_level_10();
    end_jobs(&mut shard, 10_000);
    shard.wait_ms(120_000);
    let indexed = budget(0).capped(0, u64::MAX);
    shrink(&mut shard, indexed);
    assert_eq!(shard.job_totals("ended"), "10000");
    shrink(&mut shard, Budget { left_on_followers: 0, ..indexed });
    assert!(shard.machine.bookkeeping().ended_bytes <= MIB);
}

#[test]
fn beyond_the_reserve_a_result_that_a_dependent_awaits_is_stored() {
    let (mut shard, full) = (at_level_10(), budget(90 * MIB));
    for (job, bytes) in [("a", 100_000), ("b", 30_000), ("c", 40_000), ("d", 10), ("e", 100)] {
        shard.run(xsubmit(submitting(job)));
        let (when, relation) = (Some(ExpireWhen::In(900_000)), Some(JobRelation::After(words(job))));
        shard.run(xsubmit(Xsubmit { when, relation, ..submitting(&format!("after {job}")) }));
        let settle = settling(Done, &shard.receipts::<1>("a"));
        let (done, data) = (with_result(settle.clone(), &"x".repeat(bytes)), set("other", &"x".repeat(5000)));
        let guarded = with_result(Xsettle { guard: true, ..settle }, "1");
        assert!(!full.try_commit(&exec(vec![guarded, data]), &mut shard.machine));
        assert!(full.try_commit(&done, &mut shard.machine), "{bytes} bytes");
    }
}

#[test]
fn a_fan_out_leaves_room_for_other_clients_unless_its_queue_has_stalled() {
    let mut shard = at_level_10();
    shard.run(xsubmit(submitting("split")));
    let guard =
        Command::Xsettle(Box::new(Xsettle { guard: true, ..settling(Done, &shard.receipts::<1>("a")) }));
    let commit = |pages: &str| {
        exec(
            [guard.clone()]
                .into_iter()
                .chain(pages.split(' ').map(|page| xsubmit(submitting(page))))
                .collect(),
        )
    };
    let full = Budget { promised_elsewhere: 400 * MIB, ..budget(65 * MIB) };
    end_jobs(&mut shard, 1000);
    // These records would stay in any case, so their jobs have freed nothing.
    assert_eq!(full.exceeded_share(&commit("a b"), &shard.machine, 0), None);
    end_jobs(&mut shard, 7000);
    let used_bytes = 64 * MIB - shard.machine.stats().memory_bytes - 10_000;
    let short = Budget { promised_elsewhere: 40 * MIB, ..budget(used_bytes) };
    let refusals = ["a", "a b"].map(|pages| short.exceeded_share(&commit(pages), &shard.machine, 0));
    assert_eq!(refusals, [None, Some(Shortage::JobIds)]);
    let full = Budget { promised_elsewhere: 40 * MIB, ..full };
    assert_eq!(full.exceeded_share(&commit("a b"), &shard.machine, 0), Some(Shortage::JobIds));
    shard.wait_ms(110_000);
    shard.run(xadd("s", "*", "k x"));
    for budget in [short, full] {
        assert_eq!(budget.exceeded_share(&commit("a b"), &shard.machine, 0), None);
    }

    // A stream that holds much of the memory never takes the last of it, not even together with writes in flight.
    let heavy = Budget { promised_elsewhere: 1000 * MIB, ..budget(60 * MIB) };
    let refusals = [0, 3 * MIB].map(|ahead| heavy.exceeded_share(&commit("a b"), &shard.machine, ahead));
    assert_eq!(refusals, [None, Some(Shortage::JobIds)]);
}

#[test]
fn dead_flows_make_room_for_new_jobs_but_not_for_the_data_of_others() {
    let mut shard = at_level_10();
    shard.run(dead_letters());
    for flow in 0..40 {
        let pages = Vec::from_iter((0..200).map(|page| key(&format!("{flow}.{page}"))));
        let mut commands =
            Vec::from_iter(pages.iter().map(|id| xsubmit(Xsubmit { id: id.clone(), ..submitting("") })));
        let relation = Some(JobRelation::After(pages.clone()));
        commands.push(xsubmit(Xsubmit { relation, ..submitting(&format!("bind {flow}")) }));
        commands.push(on_records(RecordCommand::Cancel(pages)));
        shard.machine.apply(Stamp { now_ms: shard.now_ms }, &exec(commands), false);
        let fatal = settling(SettleAction::Fatal, &shard.receipts::<1>("a"));
        shard.run(Command::Xsettle(Box::new(fatal)));
        shard.lead(1);
    }
    shard.lead(120_000);
    assert_eq!(shard.job_totals("total-dead"), "40");
    shrink(&mut shard, budget(70 * MIB));
    assert_eq!(shard.job_totals("ended"), "8040");

    shard.run(xsubmit(submitting("split")));
    let guard = Xsettle { guard: true, ..settling(Done, &shard.receipts::<1>("a")) };
    let pages = ["a", "b"].map(|page| xsubmit(submitting(page)));
    let fan_out = exec([Command::Xsettle(Box::new(guard))].into_iter().chain(pages).collect());
    shard.wait_ms(10_000);
    shard.run(xadd("other", "*", "k x"));
    let full = Budget { promised_elsewhere: 40 * MIB, ..budget(70 * MIB) };
    assert_eq!(full.exceeded_share(&fan_out, &shard.machine, 0), None);

    let used_bytes = shard.machine.stats().memory_bytes;
    let memory = MemoryLimit { bytes_max: used_bytes + used_bytes / 10, bytes_elsewhere: 0, evicts: true };
    let (own, job) = (Budget { memory, ..budget(0) }, xsubmit(submitting("new")));
    assert_eq!(own.exceeded_share(&job, &shard.machine, 0), Some(Shortage::JobIds));
    shrink(&mut shard, own);
    assert_eq!(own.exceeded_share(&job, &shard.machine, 0), None);
    assert_eq!(shard.record_fields("39.0", "state"), "cancelled");
}
