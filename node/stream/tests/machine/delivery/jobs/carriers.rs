//! Which copies of a group keep its receipts, and the bytes that carry them.

use super::*;
use crate::dump::{dump, restore};
use crate::transfer::migrate;
use SettleAction::*;

/// Has 1-0 running under the token `t`, 2-0 done and then replayed, and 3-0 failed. Returns their receipts.
fn busy() -> (Shard, [JobReceipt; 3]) {
    let mut shard = Shard::with_queue(3);
    let jobs = shard.jobs(xtake("g", "a", 3, Some("t")));
    let receipts @ [_, done, failed] = [0, 1, 2].map(|at| receipt_of(&jobs[at]));
    shard.settle(Done, &[done]);
    shard.run(exec(vec![
        failure(Fail, failed, "why"),
        xdel("s", "2-0"),
        replay("g", "2-0", "k held"),
        set_jitter(7),
    ]));
    (shard, receipts)
}

fn rename(from: &str, to: &str) -> Command {
    Command::Rename { from: key(from), to: key(to), only_if_absent: false }
}

/// Asserts that the state of [`busy`] is there, apart from the receipts.
#[track_caller]
fn assert_has_jobs(shard: &mut Shard) {
    assert_eq!(shard.entry("3-0", "state error"), "retrying why");
    assert_eq!(shard.counters("g")("jitter"), 7);
    assert_eq!(shard.take_due("receipt fields"), "2-0:1024000003 [k held]");
}

#[test]
fn receipts_travel_with_their_group() {
    let carriers: [fn(&mut Shard); 3] = [
        |shard| shard.machine = through_a_snapshot(&shard.machine, 7),
        |shard| *shard = migrate(shard, vec![Vec::new()], 1),
        |shard| _ = shard.run(exec(vec![rename("s", "t"), rename("t", "s")])),
    ];
    for carry in carriers {
        let (mut shard, receipts) = busy();
        carry(&mut shard);
        shard.run(Command::switch_rules(Rules::Level8));
        assert_has_jobs(&mut shard);
        assert_eq!(receipt_of(&shard.jobs(xtake("g", "a", 3, Some("t")))[0]), receipts[0]);
        assert_eq!(shard.settle(Done, &receipts), "[ok repeat stale]");
    }
}

#[test]
fn tables_that_span_many_records_arrive_whole() {
    let mut shard = Shard::with_queue(900);
    for n in 0..300 {
        let jobs = shard.jobs(xtake("g", &n.to_string(), 3, Some("t")));
        shard.settle(Done, &[receipt_of(&jobs[0])]);
        shard.run(failure(Fail, receipt_of(&jobs[1]), "why"));
    }
    (0..300).for_each(|n| assert_eq!(shard.run(replay("g", &format!("{}-0", 3 * n + 1), "k held")), "1"));
    let before = shard.changes();
    shard.machine = through_a_snapshot(&shard.machine, 4096);
    assert!(migrate(&mut shard, vec![Vec::new()], 20_000).changes() == before);
}

#[test]
fn a_copy_keeps_the_jobs_but_only_the_original_keeps_the_receipts() {
    let (mut shard, receipts) = busy();
    shard.run(Command::Copy { from: key("s"), to: key("t"), replace: false });
    assert_eq!(shard.settle(Done, &receipts), "[ok repeat stale]");
    shard.run(rename("t", "s"));
    receipts.into_iter().for_each(|receipt| shard.assert_stale(receipt, "COPY"));
    assert_has_jobs(&mut shard);
    assert_eq!(shard.run(xtake("g", "a", 3, Some("t"))), "nil-array");
    assert_eq!(through_a_snapshot(&shard.machine, 4096).stats(), shard.machine.stats());
}

#[test]
fn a_dump_has_no_job_state() {
    let (mut shard, receipts) = busy();
    assert_eq!(shard.run(restore("s", &dump(&shard.machine, &key("s")).unwrap())), "OK");
    receipts.into_iter().for_each(|receipt| shard.assert_stale(receipt, "RESTORE"));
    assert_eq!([shard.entry("1-0", "state owner"), shard.entry("3-0", "error")], ["running a", "nil"]);
}

#[test]
fn the_receipts_of_a_lost_tail_are_stale_and_new_fences_are_higher() {
    let mut shard = Shard::with_queue(2);
    let backup = shard.machine.clone();
    let lost: [_; 2] = shard.receipts("a");
    shard.machine = backup;
    shard.wait_ms(1);
    let new: [_; 2] = shard.receipts("a");
    assert!(new[0].fence > lost[1].fence);
    lost.into_iter().for_each(|receipt| shard.assert_stale(receipt, "the restore"));
}

#[test]
fn the_commands_have_fixed_bytes_and_are_readable_from_level_8() {
    let receipts = [JobReceipt { id: id("7-8"), fence: 9 }];
    let settle =
        Xsettle { guard: true, delay_ms: Some(6), error: Some(key("e")), ..settling(Silent, &receipts) };
    for (command, expected) in [
        (xtake("g", "c", 2, Some("t")), &b"\x36\x01g\x01c\x01\x02\0\x01\x01s\0\0\x01\x01t\0"[..]),
        (xsettle(settle), b"\x37\x01s\x01g\x01\x03\x01\x06\x01\x01e\x01\x07\x08\x09\0"),
        (replay("g", "7-8", "f v"), b"\x34\x13\x01s\x01g\x07\x08\x02\x01f\x01v"),
    ] {
        let bytes = Batch { stamp: Stamp { now_ms: 5 }, commands: vec![command] }.encode();
        assert_eq!(bytes, [&[17, 5, 1], expected].concat());
        assert!(Batch::is_readable_at(&bytes, 8) && !Batch::is_readable_at(&bytes, 7));
    }
}

#[test]
fn the_stored_rows_have_fixed_bytes() {
    let (id, fence) = (id("7-8"), 9);
    let header = JobsHeader { last_fence: fence, jitter_percent: 6, trim_checked: id };
    let take = LastTake { token: key("t"), receipts: vec![JobReceipt { id, fence }] };
    for (row, expected) in [
        (JobRow::Header(Some(header)), &[0, 1, 9, 6, 7, 8][..]),
        (JobRow::Lease(id, Some(Lease { fence, consumer: 6 })), &[1, 7, 8, 1, 9, 6]),
        (JobRow::Error(id, Some(key("e"))), &[2, 7, 8, 1, 1, b'e']),
        (JobRow::Payload(id, Some(words("f v"))), &[3, 7, 8, 1, 2, 1, b'f', 1, b'v']),
        (JobRow::LastTake(6, Some(take)), &[4, 6, 1, 1, b't', 1, 7, 8, 9]),
        (JobRow::Settled([36, 7, 8], true), &[5, 36, 7, 8, 1]),
        (JobRow::Expiry([99, 36, 0], false), &[6, 99, 36, 0, 0]),
    ] {
        assert_eq!(postcard::to_vec(&row).unwrap(), expected, "{row:?}");
    }
}
