//! The job state of a group is bounded, counts as memory, and is freed.

use super::*;
use SettleAction::*;

impl Shard {
    fn memory(&self) -> u64 {
        assert_eq!(through_a_snapshot(&self.machine, 4096).stats(), self.machine.stats());
        self.machine.stats().memory_bytes
    }

    /// Takes the entries `1-0` to `1000-0` and returns them with SILENT, `rounds` times. Returns all receipts.
    fn settle_rounds(&mut self, rounds: usize, lacks_memory: bool) -> Vec<JobReceipt> {
        let round = |_| {
            self.wait_ms(1);
            // Building and parsing the replies would take most of the time.
            let (stamp, first) = (Stamp { now_ms: self.now_ms }, self.now_ms * 1024);
            let receipts = Vec::from_iter(
                (0..1000).map(|n| JobReceipt { id: EntryId::new(n + 1, 0), fence: first + n }),
            );
            let settle = xsettle(Xsettle { lacks_memory, ..settling(Silent, &receipts) });
            self.machine.apply(stamp, &exec(vec![xtake("g", "a", 1000, None), settle]), false);
            receipts
        };
        (0..rounds).flat_map(round).collect()
    }
}

#[test]
fn a_settled_receipt_is_remembered_for_idmp_duration() {
    for (duration_s, window_ms) in [(None, 100_000), (Some(3), 3000)] {
        let mut shard = Shard::with_queue(1);
        shard.run(Command::Xcfgset { key: key("s"), duration_s, maxsize: None });
        let [receipt] = shard.receipts("a");
        shard.settle(Done, &[receipt]);
        for (passed_ms, guarded, plain) in [(window_ms - 1, "!SETTLED", "[repeat]"), (1, "!STALE", "[stale]")]
        {
            shard.lead(passed_ms);
            assert_eq!(code(&shard.run(guard(Done, &[receipt]))), guarded);
            assert_eq!(shard.settle(Done, &[receipt]), plain);
        }
    }
}

#[test]
fn a_group_remembers_its_last_250_000_settled_receipts() {
    let mut shard = Shard::with_queue(1000);
    let receipts = shard.settle_rounds(251, false);
    assert_eq!(shard.settle(Silent, &receipts[999..=1000]), "[stale repeat]");
}

#[test]
fn above_maxmemory_the_settled_receipts_shrink_to_1024() {
    let mut shard = Shard::with_queue(1000);
    shard.settle_rounds(3, false);
    let before = shard.memory();
    let receipts = shard.settle_rounds(3, true);
    assert_eq!(shard.settle(Silent, &receipts[3000 - 1025..][..2]), "[stale repeat]");
    assert!(shard.memory() < before);
}

#[test]
fn finishing_jobs_together_has_the_same_result_as_one_at_a_time() {
    for (lacks_memory, remembered) in [(false, 3000), (true, 1024)] {
        let [single, batches @ ..] = [1, 7, 1500, 3000].map(|batch| {
            let mut shard = Shard::with_queue(3001);
            let jobs = ["a", "b"].map(|consumer| shard.jobs(xtake("g", consumer, 1500, Some("token"))));
            let receipts = Vec::from_iter(jobs.iter().flatten().map(receipt_of));
            shard.wait_ms(5);
            for some in receipts.chunks(batch) {
                let reply = shard.run(xsettle(Xsettle { lacks_memory, ..settling(Done, some) }));
                assert_eq!(reply.matches("ok").count(), some.len());
            }
            let again = shard.settle(Done, &receipts);
            assert_eq!(again.matches("repeat").count(), remembered);
            assert_eq!(shard.machine.stats().pending, 0);
            let [last] = shard.receipts("a");
            assert_eq!(shard.settle(Done, &[last, last]), "[ok repeat]");
            (again, shard.memory())
        });
        assert!(batches.iter().all(|batch| *batch == single));
    }
}

#[test]
fn a_failure_succeeds_without_its_error_text_if_maxmemory_leaves_no_room_for_it() {
    for (room, error) in [(None, "why"), (Some(0), "nil"), (Some(2), "nil"), (Some(1 << 20), "why")] {
        let mut shard = Shard::with_queue(1);
        let [first] = shard.receipts("a");
        shard.run(failure(Silent, first, "outdated"));
        let [second] = shard.receipts("a");
        let mut transaction = exec(vec![failure(Fail, second, "why")]);
        transaction.note_memory(&|| room);
        assert_eq!([shard.run(transaction.clone()), shard.run(transaction)], ["[[ok]]", "[[repeat]]"]);
        assert_eq!(shard.entry("1-0", "state error"), format!("retrying {error}"));
    }
}

#[test]
fn payloads_tokens_and_errors_count_as_memory_and_an_idle_group_frees_them_all() {
    let (mut shard, long) = (Shard::with_queue(1), "x".repeat(1000));
    let finish = |shard: &mut Shard| {
        let [receipt] = shard.receipts("a");
        shard.settle(Done, &[receipt]);
        shard.run(xgroup("s", "g", GroupChange::DelConsumer { consumer: key("a") }));
        let remembering = shard.memory();
        shard.lead(120_000);
        assert!(shard.memory() < remembering);
        assert_eq!(shard.machine.next_sweep_ms(), None);
        shard.memory()
    };
    let idle = finish(&mut shard);
    shard.run(replay("g", "1-0", &format!("f {long}")));
    assert!(shard.memory() > idle + 1000);
    let receipt = receipt_of(&shard.jobs(xtake("g", "a", 1, Some(&long)))[0]);
    assert!(shard.memory() > idle + 2000);
    shard.run(failure(Silent, receipt, &long));
    assert!((2000..3000).contains(&(shard.memory() - idle)), "the error is kept, and the token is freed");
    assert_eq!(finish(&mut shard), idle);
}

#[test]
fn a_destroyed_group_leaves_no_job_state() {
    let [with, without] = [xtake("g", "a", 9, Some("t")), xreadgroup("g", "a", "s", ">")].map(|read| {
        let mut shard = Shard::with_queue(9);
        shard.run(exec(vec![read, xgroup("s", "g", GroupChange::Destroy)]));
        shard.memory()
    });
    assert_eq!(with, without);
}

#[test]
fn a_group_that_issues_no_receipts_has_no_job_state() {
    let mut shard = Shard::with_queue(2);
    shard.read("a");
    shard.run(exec(vec![xack("s", "g", "1-0"), Command::Xnack(xnack("s", "g", NackMode::Fail, "2-0"))]));
    shard.run(exec(vec![set_jitter(0), xtake("g", "a", 1, Some("t"))]));
    shard.settle(Done, &[JobReceipt { id: id("2-0"), fence: 1 }]);
    assert!(!shard.changes().iter().any(|change| matches!(change, transfer::Change::Jobs { .. })));
}
