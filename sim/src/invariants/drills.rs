//! Drills: short command sequences on a fresh key, with the replies that they must get whatever faults occur.
//!
//! They cover rules that a random workload rarely reaches. In a command, `KEY` stands for the drill's key, and `; `
//! separates commands that run atomically. A reply is written as its values, separated by spaces.

use rand::{RngExt, rngs::StdRng};

use self::Step::{Await, Follow, Read, Require, Script, Select, Unfollow, Wake, Write};
use super::blocked_readers_wake;
use crate::world::pick;

pub(crate) const SKIPPED_ENTRIES_STAY: &str = "skipped_entries_stay";
pub(crate) const DELETED_RETRIES_LEAVE: &str = "deleted_retries_leave";
pub(crate) const RETURNS_SKIP_BACKOFF: &str = "returns_skip_backoff";
pub(crate) const RATES_ARE_REFUNDED: &str = "rates_are_refunded";
pub(crate) const NEW_JOBS_GET_TURNS: &str = "new_jobs_get_turns";
pub(crate) const JOINT_RETRIES_ARE_FREE: &str = "joint_retries_are_free";
pub(crate) const TASKS_ARE_HONORED: &str = "tasks_are_honored";
pub(crate) const RECORDS_OUTLAST_RERUNS: &str = "records_outlast_reruns";
pub(crate) const PROMOTED_JOBS_RUN: &str = "promoted_jobs_run";
pub(crate) const TIMERS_ARE_REPLACED: &str = "timers_are_replaced";
pub(crate) const EXPIRY_PAUSES_PER_DATABASE: &str = "expiry_pauses_per_database";
pub(crate) const ESTIMATES_ARE_KEPT: &str = "estimates_are_kept";
pub(crate) const SMALL_CAPS_HOLD: &str = "small_caps_hold";
pub(crate) const MEMBER_RANGES_SPAN_SCORES: &str = "member_ranges_span_scores";

/// No other client uses this database.
pub(crate) const FOLLOWED_DATABASE: u8 = 4;

const CREATE: &str = "XGROUP CREATE KEY g 0 MKSTREAM; XADD KEY 1 f a; XADD KEY 2 f b";
const REQUIRE_LEVEL_10: &str = "return redis.call('XTAKE', KEYS[1], 'g', 'c', 'RETRIES', 'ALTERNATE')";
const NEXT: &str = "XREADGROUP GROUP g c COUNT 1 STREAMS KEY >";

#[derive(Debug, Clone, Copy)]
pub(crate) enum Step {
    /// Commands that run once, and the reply of the last one.
    Write(&'static str, &'static str),
    /// A Lua script that runs once on the drill's key, and its reply.
    Script(&'static str, &'static str),
    Read(&'static str, &'static str),
    /// A read whose reply shows that the shard has the rules that the drill expects. Otherwise the drill is abandoned.
    Require(&'static str, &'static str),
    /// A read that is repeated until background work has produced the reply.
    Await(&'static str, &'static str),
    /// A write, and what it must deliver to a reader that is blocked in group `g`.
    Wake(&'static str, &'static str),
    /// Selects a database, or with `None` the one in which the drill started.
    Select(Option<u8>),
    /// Opens an import that follows [`FOLLOWED_DATABASE`] on every shard.
    Follow,
    Unfollow,
}

/// The drills of one invariant.
#[derive(Clone, Copy)]
pub(crate) struct Kind {
    pub(crate) invariant: &'static str,
    pub(crate) steps: fn(&mut StdRng) -> Vec<Step>,
    /// The most drills in one run.
    pub(crate) rounds_max: usize,
}

/// The drills that run during the faults.
pub(crate) const KINDS: [Kind; 8] = [
    Kind { invariant: ESTIMATES_ARE_KEPT, steps: merge_hyperloglogs, rounds_max: 1 },
    Kind { invariant: SMALL_CAPS_HOLD, steps: cap_stream, rounds_max: 1 },
    Kind { invariant: MEMBER_RANGES_SPAN_SCORES, steps: range_by_member, rounds_max: 3 },
    Kind { invariant: SKIPPED_ENTRIES_STAY, steps: skip_entries, rounds_max: 3 },
    Kind { invariant: DELETED_RETRIES_LEAVE, steps: delete_retry, rounds_max: 3 },
    Kind { invariant: RETURNS_SKIP_BACKOFF, steps: return_job, rounds_max: 2 },
    Kind { invariant: TIMERS_ARE_REPLACED, steps: replace_timer, rounds_max: 3 },
    // Slots cannot move while an import is open.
    Kind { invariant: EXPIRY_PAUSES_PER_DATABASE, steps: follow_database, rounds_max: 1 },
];

/// Runs after the faults, when a read that times out proves a missed wake-up.
pub(crate) const WAKE: Kind =
    Kind { invariant: blocked_readers_wake::NAME, steps: wake_reader, rounds_max: 1 };

/// Runs after [`WAKE`], when a cluster that upgrades has had time to reach format level 9.
pub(crate) const REFUND: Kind = Kind { invariant: RATES_ARE_REFUNDED, steps: refund_rate, rounds_max: 1 };

/// Runs after [`REFUND`], and needs format level 10.
pub(crate) const ALTERNATE: Kind = Kind { invariant: NEW_JOBS_GET_TURNS, steps: postpone_job, rounds_max: 1 };

/// Likewise.
pub(crate) const JOINT: Kind =
    Kind { invariant: JOINT_RETRIES_ARE_FREE, steps: fail_together, rounds_max: 1 };

/// Likewise.
pub(crate) const TASKS: Kind = Kind { invariant: TASKS_ARE_HONORED, steps: report_task, rounds_max: 1 };

/// Likewise.
pub(crate) const RERUN: Kind = Kind { invariant: RECORDS_OUTLAST_RERUNS, steps: rerun_job, rounds_max: 1 };

/// Likewise.
pub(crate) const PROMOTE: Kind = Kind { invariant: PROMOTED_JOBS_RUN, steps: promote_job, rounds_max: 1 };

/// Whether `reply` is as `expected`. After a leading `... `, the expected values may be anywhere in the reply.
pub(crate) fn matches(expected: &str, reply: &str) -> bool {
    match expected.strip_prefix("... ") {
        Some(part) => format!(" {reply} ").contains(&format!(" {part} ")),
        None => expected == reply,
    }
}

fn merge_hyperloglogs(_: &mut StdRng) -> Vec<Step> {
    vec![
        Write("PFADD KEY a b c; PFADD KEY:other c d", "1"),
        Write("PFMERGE KEY KEY:other", "OK"),
        Read("PFCOUNT KEY", "4"),
        Write("PFADD KEY a d", "0"),
    ]
}

fn cap_stream(_: &mut StdRng) -> Vec<Step> {
    vec![Write("XADD KEY 1 f a; XADD KEY 2 f b; XADD KEY 3 f c", "3-0"), Write("XTRIM KEY MAXLEN ~ 1", "2")]
}

fn range_by_member(_: &mut StdRng) -> Vec<Step> {
    vec![
        Write("ZADD KEY 1 a 2 b 2 c 3 d 4 e", "5"),
        Require("ZLEXCOUNT KEY [b (e", "3"),
        Write("ZRANGESTORE KEY:part KEY [d (a BYLEX REV LIMIT 0 2; ZRANGEBYLEX KEY:part - +", "c d"),
        Write("ZREMRANGEBYLEX KEY (b [d", "2"),
        Read("ZREVRANGEBYLEX KEY [e (a", "e b"),
        Write("ZREMRANGEBYLEX KEY [b [b", "1"),
        Read("ZRANGE KEY 0 -1", "a e"),
    ]
}

fn skip_entries(rng: &mut StdRng) -> Vec<Step> {
    let skips: [&[Step]; 4] = [
        &[Write("XGROUP SETID KEY g $", "OK")],
        &[Write("XGROUP DESTROY KEY g", "1"), Write("XGROUP CREATE KEY g $", "OK")],
        &[Write("XGROUP DESTROY KEY g; XGROUP CREATE KEY g 0", "OK"), Write("XGROUP SETID KEY g $", "OK")],
        &[Write("XREADGROUP GROUP g c STREAMS KEY >", "... 2-0"), Write("XGROUP DELCONSUMER KEY g c", "2")],
    ];
    let finishes = [
        Write("XADD KEY 3 f c; XREADGROUP GROUP g c STREAMS KEY >; XACK KEY g 3", "1"),
        Write("XADD KEY 3 f c; XREADGROUP GROUP g c NOACK STREAMS KEY >", "KEY 3-0 f c"),
    ];
    let mut steps = vec![Write(CREATE, "2-0"), Write("XCFGSET KEY RETAIN-UNACKED yes", "OK")];
    steps.extend_from_slice(skips[rng.random_range(0..skips.len())]);
    steps.extend([
        *pick(rng, &finishes),
        Await("XRANGE KEY 3 +", ""),
        Read("XINFO POLICY KEY", "skipped 2"),
        Write("XGROUP SETID KEY g 0; XREADGROUP GROUP g c NOACK STREAMS KEY >", "KEY 1-0 f a 2-0 f b"),
        Await("XLEN KEY", "0"),
    ]);
    steps
}

/// Leaves the first of two jobs in flight, in a group that has room for one and a back-off of an hour.
fn full_group() -> Vec<Step> {
    vec![
        Write(CREATE, "2-0"),
        Write(
            "XGROUP POLICY KEY g MAXPENDING 1 MAXDELIVER 5 BACKOFF 3600000; XREADGROUP GROUP g c STREAMS KEY >",
            "KEY 1-0 f a",
        ),
    ]
}

fn fail_job(rng: &mut StdRng) -> Step {
    *pick(rng, &[Write("XNACK KEY g FAIL IDS 1 1-0", "1"), Write("XNACK KEY g FATAL IDS 1 1-0", "1")])
}

fn delete_retry(rng: &mut StdRng) -> Vec<Step> {
    let deletions =
        [Write("XDEL KEY 1", "1"), Write("XTRIM KEY MINID 2", "1"), Write("XADD KEY MAXLEN 2 3 f c", "3-0")];
    let steps = vec![
        fail_job(rng),
        *pick(rng, &deletions),
        Write(NEXT, "KEY 2-0 f b"),
        Read("XINFO POLICY KEY g", "... dropped 1"),
    ];
    [full_group(), steps].concat()
}

fn return_job(rng: &mut StdRng) -> Vec<Step> {
    let returned = [Write("XNACK KEY g SILENT IDS 1 1-0", "1"), Write(NEXT, "KEY 1-0 f a")];
    [full_group(), returned.repeat(rng.random_range(1..=2)), vec![fail_job(rng), Write(NEXT, "nil")]].concat()
}

fn refund_rate(_: &mut StdRng) -> Vec<Step> {
    // A step of the clock between these two commands would forfeit the refund.
    const TAKE_AND_RETURN: &str = "local receipt = redis.call('XTAKE', KEYS[1], 'g', 'c')[1][4] \
        return redis.call('XSETTLE', KEYS[1], 'g', 'UNSTARTED', 'DELAY', 3600000, 'RECEIPTS', 1, receipt)";
    vec![
        Write(CREATE, "2-0"),
        Write("XGROUP POLICY KEY g ACKWAIT 3600000 RATE 1 3600000; XADD KEY 3 f c", "3-0"),
        Script(TAKE_AND_RETURN, "ok"),
        Write("XREADGROUP GROUP g c STREAMS KEY >", "KEY 2-0 f b"),
    ]
}

fn postpone_job(rng: &mut StdRng) -> Vec<Step> {
    // Each job is due again at once. Retries get at most two turns in a row, so the second job starts by the fourth take.
    const TAKE_FOUR: &str = "for _ = 1, 4 do \
        local job = redis.call('XTAKE', KEYS[1], 'g', 'c', 'RETRIES', 'ALTERNATE')[1] \
        redis.call('XSETTLE', KEYS[1], 'g', 'SILENT', 'RECEIPTS', 1, job[4]) end \
        return 'ok'";
    // Both jobs are retries by now, so each gets one of the next two deliveries.
    const TAKE_TWO: &str = "local ids = {} for at = 1, 2 do \
        local job = redis.call('XTAKE', KEYS[1], 'g', 'c', 'RETRIES', 'ALTERNATE')[1] \
        redis.call('XSETTLE', KEYS[1], 'g', 'SILENT', 'RECEIPTS', 1, job[4]) ids[at] = job[2] end \
        table.sort(ids) return ids";
    let policies = [
        Write("XGROUP POLICY KEY g ACKWAIT 3600000", "OK"),
        // In lower case, because `KEY` is replaced wherever it occurs.
        Write("XGROUP POLICY KEY g ACKWAIT 3600000 keyfield absent", "OK"),
    ];
    vec![
        Write("XGROUP CREATE KEY g 0 MKSTREAM", "OK"),
        *pick(rng, &policies),
        Write("XADD KEY 1 f a; XADD KEY 2 f b", "2-0"),
        Script(TAKE_FOUR, "ok"),
        Read("XINFO POLICY KEY g", "... waiting 2"),
        Script(TAKE_TWO, "1-0 2-0"),
    ]
}

fn fail_together(rng: &mut StdRng) -> Vec<Step> {
    // Removing the consumer ends its attempts without a result, as a crash does.
    const TAKE_AND_CRASH: &str = "redis.call('XTAKE', KEYS[1], 'g', 'c', 'COUNT', 2, 'TOGETHER', 2) \
        return redis.call('XGROUP', 'DELCONSUMER', KEYS[1], 'g', 'c')";
    const FAIL_ALONE: &str = "local job = redis.call('XTAKE', KEYS[1], 'g', 'c', 'TOGETHER', 2)[1] \
        return redis.call('XSETTLE', KEYS[1], 'g', 'FAIL', 'RECEIPTS', 1, job[4])";
    const FAIL_BATCH: &str = "local jobs = redis.call('XTAKE', KEYS[1], 'g', 'c', 'COUNT', 2, 'TOGETHER', 1) \
        return redis.call('XSETTLE', KEYS[1], 'g', 'FAIL', 'TOGETHER', 2, 'RECEIPTS', 2, jobs[1][4], jobs[2][4])";
    let policies = [
        Write("XGROUP POLICY KEY g ACKWAIT 3600000 BACKOFF 0 MAXDELIVER 2", "OK"),
        Write("XGROUP POLICY KEY g ACKWAIT 3600000 BACKOFF 0 MAXDELIVER 2 keyfield f", "OK"),
    ];
    let (failure, rounds) = *pick(rng, &[(Script(TAKE_AND_CRASH, "2"), 2), (Script(FAIL_BATCH, "ok ok"), 3)]);
    let mut steps = vec![
        Write("XGROUP CREATE KEY g 0 MKSTREAM", "OK"),
        *pick(rng, &policies),
        Write("XADD KEY 1 f a; XADD KEY 2 f b", "2-0"),
    ];
    steps.extend([failure].repeat(rounds));
    steps.extend([
        Read("XINFO POLICY KEY g", "... waiting 2 exhausted 0"),
        Script(FAIL_ALONE, "ok"),
        Read("XINFO POLICY KEY g", "... waiting 1 exhausted 1"),
    ]);
    steps
}

fn report_task(rng: &mut StdRng) -> Vec<Step> {
    const SET_ASIDE: &str = "local job = redis.call('XTAKE', KEYS[1], 'g', 'c', 'TASKS', 1, 'bill')[1] \
        return redis.call('XSETTLE', KEYS[1], 'g', 'UNSTARTED', 'TASK', 'mail', 'RECEIPTS', 1, job[4])";
    const TAKE_OTHERS: &str = "return redis.call('XTAKE', KEYS[1], 'g', 'c', 'TASKS', 1, 'bill') and 1 or 0";
    const FAIL_FOR_GOOD: &str = "local job = redis.call('XTAKE', KEYS[1], 'g', 'c', 'TASKS', 2, 'bill', 'mail')[1] \
        return redis.call('XSETTLE', KEYS[1], 'g', 'FAIL', 'ATTEMPTS', 1, 'RECEIPTS', 1, job[4])";
    let policies = [
        Write("XGROUP POLICY KEY g ACKWAIT 3600000 MAXDELIVER 5", "OK"),
        Write("XGROUP POLICY KEY g ACKWAIT 3600000 MAXDELIVER 5 keyfield f", "OK"),
    ];
    vec![
        Write("XGROUP CREATE KEY g 0 MKSTREAM", "OK"),
        *pick(rng, &policies),
        Write("XADD KEY 1 f a", "1-0"),
        Script(SET_ASIDE, "ok"),
        Script(TAKE_OTHERS, "0"),
        Script(FAIL_FOR_GOOD, "ok"),
        Read("XINFO POLICY KEY g", "... waiting 0 exhausted 1"),
    ]
}

fn rerun_job(rng: &mut StdRng) -> Vec<Step> {
    const FINISH_AND_DIE: &str = "local function take() return redis.call('XTAKE', KEYS[1], 'g', 'c')[1][4] end \
        redis.call('XSETTLE', KEYS[1], 'g', 'DONE', 'NOTE', 'result', string.rep('x', 70000), 'RECEIPTS', 1, take()) \
        return redis.call('XSETTLE', KEYS[1], 'g', 'FATAL', 'RECEIPTS', 1, take())";
    const RESULT_LENGTH: &str = "local job = redis.call('XJOB', KEYS[1], 'NOTES', 'IDS', 1, 'page')[1] \
        return #(job[#job][2] or '')";
    let replay = vec![
        Write("XGROUP POLICY KEY g ACKWAIT 3600000 DEADLETTER KEY:dead", "OK"),
        Write("XCFGSET KEY JOBS-BYTES 1", "OK"),
        Write("XSUBMIT KEY g page FIELDS 1 f a; XSUBMIT KEY g bind AFTER 1 page FIELDS 1 f b", "bind added"),
        Script(FINISH_AND_DIE, "ok"),
        Await("XJOB KEY IDS 1 bind", "... state dead"),
        Script(RESULT_LENGTH, "70000"),
    ];
    let rewind = vec![
        Write("XSUBMIT KEY g job FIELDS 1 f a; XGROUP SETID KEY g $", "OK"),
        Write("XCANCEL KEY IDS 1 job", "dropped"),
        Write("XGROUP SETID KEY g 0; XREADGROUP GROUP g c STREAMS KEY >", "nil"),
    ];
    let start = vec![
        Write("XGROUP CREATE KEY g 0 MKSTREAM", "OK"),
        Write("XGROUP POLICY KEY g ACKWAIT 3600000", "OK"),
        Script(REQUIRE_LEVEL_10, "nil"),
    ];
    [start, if rng.random_bool(0.5) { replay } else { rewind }].concat()
}

fn promote_job(rng: &mut StdRng) -> Vec<Step> {
    const FINISH: &str = "local job = redis.call('XTAKE', KEYS[1], 'g', 'c')[1] \
        return redis.call('XSETTLE', KEYS[1], 'g', 'DONE', 'RECEIPTS', 1, job[4])";
    let submissions = [
        Write("XSUBMIT KEY g job IN 3600000 FIELDS 1 f a", "job added"),
        Write("XSUBMIT KEY workers job IN 3600000 FIELDS 1 f a", "job added"),
    ];
    vec![
        Write("XGROUP CREATE KEY g 0 MKSTREAM", "OK"),
        Write("XGROUP POLICY KEY g ACKWAIT 3600000; XCFGSET KEY RETAIN-UNACKED yes", "OK"),
        Script(REQUIRE_LEVEL_10, "nil"),
        *pick(rng, &submissions),
        Write("XPROMOTE KEY job", "1"),
        Await("XJOB KEY IDS 1 job", "... state waiting"),
        Script(FINISH, "ok"),
        Read("XJOB KEY IDS 1 job", "... group g state done"),
    ]
}

fn replace_timer(rng: &mut StdRng) -> Vec<Step> {
    let waiting = [
        Write("XSCHEDULE ADD KEY t IN 3600000 f old", "1"),
        Write("XSCHEDULE ADD KEY t IN 5 f old; XSCHEDULE ADD KEY t REPLACE IN 3600000 f old", "1"),
    ];
    vec![
        *pick(rng, &waiting),
        Write("XSCHEDULE ADD KEY t REPLACE IN 30 f moved", "1"),
        Await("XRANGE KEY - + COUNT 1", "... f moved"),
        Write("XSCHEDULE ADD KEY t REPLACE IN 30 f again", "1"),
        Await("XRANGE KEY - +", "... f again"),
        Write("XSCHEDULE ADD KEY t IN 0 f repeated; XSCHEDULE LEN KEY", "0"),
        Read("XLEN KEY", "2"),
    ]
}

fn follow_database(_: &mut StdRng) -> Vec<Step> {
    vec![
        Follow,
        Select(Some(FOLLOWED_DATABASE)),
        Write("SET KEY held PX 1", "OK"),
        Select(None),
        Write("SET KEY lock PX 20", "OK"),
        Await("GET KEY", "nil"),
        Select(Some(FOLLOWED_DATABASE)),
        Read("GET KEY", "held"),
        Unfollow,
        Await("GET KEY", "nil"),
    ]
}

fn wake_reader(rng: &mut StdRng) -> Vec<Step> {
    let steps = match rng.random_range(0..4u32) {
        0 => vec![Wake("XNACK KEY g SILENT IDS 1 1-0", "KEY 1-0 f a")],
        1 => vec![fail_job(rng), Wake("XDEL KEY 1", "KEY 2-0 f b")],
        _ => vec![
            Write("XGROUP POLICY KEY g DEADLETTER KEY:dead", "OK"),
            Wake("XNACK KEY g FATAL IDS 1 1-0", "KEY 2-0 f b"),
        ],
    };
    [full_group(), steps].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_matches_exactly_or_by_whole_values() {
        assert!(matches("1", "1") && !matches("1", "1 2") && !matches("", "nil"));
        assert!(matches("... dropped 1", "waiting 0 dropped 1 skipped 0"));
        assert!(!matches("... dropped 1", "waiting 0 dropped 10"));
    }
}
