//! XTAKE with SUSPECTS, and the dead letter of an expired lease.

use super::*;
use crate::transfer::migrate;
use SettleAction::*;

/// An empty queue at format level 9. The field `k` is its ordering key if `per_key` is given.
fn queue(per_key: Option<u64>, has_priorities: bool) -> Shard {
    let limits = LimitsChange { key_field: per_key.map(|_| key("k")), per_key, ..Default::default() };
    let selection =
        SelectionChange { priority_field: has_priorities.then(|| key("p")), ..Default::default() };
    Shard::with_options(Rules::Level9, ack_wait(LEASE_MS), limits, selection)
}

/// Queues without an index, with one lane per level, and with one lane per job.
fn queues() -> [Shard; 3] {
    [queue(None, false), queue(None, true), queue(Some(1), true)]
}

fn add(shard: &mut Shard, number: u64) {
    shard.run(xadd("s", &format!("{number}-0"), &format!("k {number}")));
}

/// Takes `count` jobs, and lets their leases expire.
fn crash(shard: &mut Shard, count: u64) {
    assert_eq!(shard.jobs(xtake("g", "crashed", count, None)).len() as u64, count);
    shard.wait_ms(LEASE_MS + 1);
    shard.run(crate::delivery::sweep(key("s"), u32::MAX));
    shard.lead(0);
}

fn limited(suspects: u64, token: Option<&str>) -> Command {
    with_suspects(xtake("g", "a", 10, token), Some(suspects))
}

/// Asserts the ID, the attempt and the mark of each job, and returns their receipts.
#[track_caller]
fn assert_takes(shard: &mut Shard, take: Command, expected: &[&str]) -> Vec<JobReceipt> {
    let jobs = shard.jobs(take);
    assert_eq!(Vec::from_iter(jobs.iter().map(|job| values(job, "id attempt suspect"))), expected);
    jobs.iter().map(receipt_of).collect()
}

/// Whether a take with SUSPECTS 0 stays blocked, needs no log entry, and has no timer that is due.
fn is_idle(shard: &Shard) -> bool {
    let (take, now_ms) = (limited(0, None), shard.now_ms);
    let awaited = take.awaits().unwrap();
    let is_idle = shard.machine.ready(now_ms, &key("s"), &awaited) == Ready::Nothing;
    assert_eq!(shard.machine.is_empty_poll(now_ms, &take), is_idle);
    let retry_ms = shard.machine.awaited_retry_ms(Database::ZERO, &key("s"), &awaited);
    assert!(!is_idle || retry_ms.is_none_or(|at_ms| at_ms > now_ms));
    is_idle
}

#[test]
fn thousands_of_suspects_hide_neither_a_new_job_nor_a_retry() {
    for mut shard in queues() {
        (1..=9000).for_each(|number| add(&mut shard, number));
        crash(&mut shard, 9000);
        add(&mut shard, 9001);
        let taken = assert_takes(&mut shard, limited(2, None), &["1-0 2 1", "2-0 2 1", "9001-0 1 0"]);
        shard.run(xsettle(Xsettle { delay_ms: Some(9), ..settling(Fail, &taken[2..]) }));
        assert!(is_idle(&shard));
        let awaited = Awaited::OrdinaryEntries(key("g"));
        assert_eq!(
            shard.machine.awaited_retry_ms(Database::ZERO, &key("s"), &awaited),
            Some(shard.now_ms + 10)
        );
        shard.wait_ms(10);
        assert!(!is_idle(&shard));
        assert_takes(&mut shard, limited(1, None), &["3-0 2 1", "9001-0 2 0"]);

        add(&mut shard, 9002);
        assert!(!is_idle(&shard));
        assert_takes(&mut shard, limited(0, None), &["9002-0 1 0"]);
        assert_takes(&mut shard, xtake("g", "a", 1, None), &["4-0 2"]);
    }
}

#[test]
fn a_skipped_suspect_keeps_its_place_in_its_key_and_uses_no_rate() {
    for (per_key, expected) in [(1, &["3-0 1 0"][..]), (2, &["2-0 1 0", "3-0 1 0"][..])] {
        let mut shard = queue(Some(per_key), false);
        add(&mut shard, 1);
        crash(&mut shard, 1);
        shard.run(xadd("s", "2-0", "k 1"));
        add(&mut shard, 3);
        let rate = Some(Rate { count: per_key + 1, window_ms: 60_000 });
        shard.run(set_limits(LimitsChange { rate, ..Default::default() }));
        assert_takes(&mut shard, limited(0, None), expected);
        assert!(is_idle(&shard));
        assert_takes(&mut shard, limited(1, None), &["1-0 2 1"]);
    }
}

#[test]
fn a_suspect_stays_one_until_an_attempt_has_a_result() {
    let carriers: [fn(&mut Shard); 3] = [
        |_| {},
        |shard| shard.machine = through_a_snapshot(&shard.machine, 7),
        |shard| shard.machine = migrate(shard, vec![Vec::new()], 1).machine,
    ];
    for carry in carriers {
        for mut shard in queues() {
            (1..=2).for_each(|number| add(&mut shard, number));
            crash(&mut shard, 2);
            let taken = assert_takes(&mut shard, limited(1, Some("t")), &["1-0 2 1"]);
            carry(&mut shard);
            shard.run(Command::switch_rules(Rules::Level9));
            assert_eq!(assert_takes(&mut shard, limited(0, Some("t")), &["1-0 2 1"]), taken);
            assert_eq!(shard.settle(Silent, &taken), "[ok]");
            assert_takes(&mut shard, limited(0, None), &[]);

            let taken = assert_takes(&mut shard, limited(2, None), &["1-0 2 1", "2-0 2 1"]);
            shard.settle(Fail, &taken);
            assert_takes(&mut shard, limited(0, None), &["1-0 3 0", "2-0 3 0"]);
        }
    }
}

#[test]
fn the_letter_of_an_expired_lease_says_so_from_level_9() {
    let expired =
        "LeaseExpired: the worker crashed or stalled or lost its connection\nLast reported error: why";
    for (rules, error, reply) in [(Rules::Level8, "why", "!TRYAGAIN"), (Rules::Level9, expired, "nil-array")]
    {
        let mut shard = Shard::with_queue(1);
        shard.run(Command::switch_rules(rules));
        shard.run(exec(vec![max_deliver(2), dead_letters()]));
        let [receipt] = shard.receipts("a");
        shard.run(failure(Fail, receipt, "why"));
        shard.wait_ms(BACKOFF_MS + 1);
        crash(&mut shard, 1);
        let letter = shard.ask(whole("{s}dead"));
        assert!(letter.contains(&format!("k x dead-error {error} dead-stream")), "{letter}");
        assert_eq!(code(&shard.run(limited(1, None))), reply);
    }
}

#[test]
fn unstarted_suspects_leave_the_rate_to_later_ones() {
    let rate = Some(Rate { count: 1, window_ms: 60_000 });
    let by_group = queues().map(|shard| (shard, LimitsChange { rate, ..Default::default() }, false));
    let by_key = (queue(Some(100), false), LimitsChange { key_rate: rate, ..Default::default() }, true);
    for (mut shard, limits, has_one_key) in by_group.into_iter().chain([by_key]) {
        for number in 1..=20 {
            shard.run(xadd(
                "s",
                &format!("{number}-0"),
                &format!("k {}", if has_one_key { 0 } else { number }),
            ));
        }
        crash(&mut shard, 20);
        shard.run(set_limits(limits));
        for number in 1..20 {
            let taken = assert_takes(&mut shard, limited(1, None), &[&format!("{number}-0 2 1")]);
            shard.wait_ms(1);
            let give_back = xsettle(Xsettle { delay_ms: Some(5000), ..settling(Unstarted, &taken) });
            assert_eq!(shard.run(give_back.clone()), "[ok]");
            assert_eq!(shard.run(give_back), "[repeat]");
        }
        let taken = assert_takes(&mut shard, limited(1, None), &["20-0 2 1"]);
        // A job that returns with SILENT may have run.
        shard.settle(Silent, &taken);
        assert_takes(&mut shard, limited(1, None), &[]);
        shard.wait_ms(60_001);
        assert_takes(&mut shard, limited(0, None), &[]);
        assert_eq!(shard.jobs(limited(20, None)).len(), 1);
    }
}

#[test]
fn a_large_take_is_refunded_in_full() {
    let mut shard = queue(None, false);
    let rate = Some(Rate { count: 1100, window_ms: 60_000 });
    shard.run(set_limits(LimitsChange { rate, ..Default::default() }));
    (1..=2201).for_each(|number| add(&mut shard, number));
    let taken = Vec::from_iter(shard.jobs(xtake("g", "a", 1100, None)).iter().map(receipt_of));
    shard.run(xsettle(Xsettle { delay_ms: Some(5000), ..settling(Unstarted, &taken) }));
    assert_eq!(shard.jobs(xtake("g", "a", 2000, None)).len(), 1100);
}

#[test]
fn unstarted_needs_level_9() {
    let mut shard = Shard::with_queue(1);
    shard.run(Command::switch_rules(Rules::Level8));
    let [receipt] = shard.receipts("a");
    let give_back = xsettle(settling(Unstarted, &[receipt]));
    assert_eq!(give_back.format(), Format::Level9);
    assert_eq!(code(&shard.run(give_back)), "!TRYAGAIN");
    let commit = exec(vec![guard(Unstarted, &[receipt]), xadd("t", "1-0", "f v")]);
    assert_eq!(code(&shard.run(commit)), "!EXECABORT");
    assert!(shard.machine.stream_summary(b"t").is_none());
}

#[test]
fn a_manual_retry_neither_clears_nor_sets_the_mark() {
    let retry = |count| {
        Command::Xnack(Xnack { retry_count: Some(count), ..xnack("s", "g", NackMode::Silent, "1-0") })
    };
    for mut shard in queues() {
        add(&mut shard, 1);
        crash(&mut shard, 1);
        shard.run(retry(1));
        assert_takes(&mut shard, limited(0, None), &[]);
        assert_takes(&mut shard, limited(1, None), &["1-0 2 1"]);
        shard.run(retry(0));
        let taken = assert_takes(&mut shard, limited(1, None), &["1-0 1 1"]);
        shard.settle(Fail, &taken);
        shard.run(retry(0));
        assert_takes(&mut shard, limited(0, None), &["1-0 1 0"]);
    }
}
