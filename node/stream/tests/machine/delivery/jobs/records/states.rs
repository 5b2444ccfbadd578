//! All commands agree on the state of a job, and validation finds tables that do not.

use super::*;
use crate::delivery::{keyed, set_options, set_policy};
use weir_stream::transfer::{Change, LoadStep, Transfer};

const ENTRY: &str = "1000000-0";

/// The job `a` is running, in a group with ordering keys.
fn with_running_job() -> Shard {
    let mut shard = Shard::with_records();
    shard.run(set_options("g", Default::default(), keyed(1, None), Default::default()));
    shard.add_jobs([job("a"), job("b")]);
    shard.receipts::<1>("c");
    shard
}

#[test]
fn a_job_that_failed_with_fatal_is_exhausted_without_a_policy_from_level_10() {
    let mut shard = Shard::with_records();
    shard.run(set_policy("s", PolicyChange { reset: true, ..Default::default() }));
    shard.add_jobs([job("a")]);
    shard.run(xreadgroup("g", "c", "s", ">"));
    assert_eq!(shard.run(Command::Xnack(xnack("s", "g", NackMode::Fatal, ENTRY))), "1");
    for (rules, state) in [(Rules::Level9, "retrying"), (Rules::Level10, "exhausted")] {
        shard.run(Command::switch_rules(rules));
        assert_eq!(shard.job_states("a"), state);
        assert!(shard.ask(xinfo_entry("g", ENTRY)).contains(&format!("state={state} ")));
    }
}

#[test]
fn validation_finds_a_table_that_a_copy_has_lost() {
    type IsLost = fn(&Change) -> bool;
    let cases: [(IsLost, &str); 3] = [
        (|change| matches!(change, Change::Pending { .. }), "group g: 1000000-0 is leased to consumer 0"),
        (
            |change| matches!(change, Change::Pending { .. } | Change::Jobs { .. } | Change::Flow { .. }),
            "job a: it is unfinished",
        ),
        (
            |change| matches!(change, Change::Pending { .. } | Change::Jobs { .. }),
            "group g: 1000000-0 has the stage Some(InFlight)",
        ),
    ];
    for (is_lost, expected) in cases {
        let mut fragments = with_running_job().keys().chunks(usize::MAX).next().unwrap().unwrap();
        fragments[0].changes.retain(|change| !is_lost(change));
        let mut copy = Shard::new();
        copy.run(Command::switch_rules(Rules::Level9));
        let steps = [
            LoadStep::Open { pause_expiry: false },
            LoadStep::Stage(fragments),
            LoadStep::Merge { replace: false },
        ];
        for (sequence, step) in (0..).zip(steps) {
            copy.machine.apply(
                Stamp { now_ms: copy.now_ms },
                &Command::Transfer(Transfer::Load { id: 1, sequence, step }),
                false,
            );
        }
        let problem = copy.machine.validate().expect_err(expected).to_string();
        assert!(problem.contains(expected), "{problem}");
    }
}

#[test]
fn from_level_10_a_unique_job_does_not_merge_into_one_that_has_expired_while_running() {
    for (rules, states) in [(Rules::Level9, "expired, expired"), (Rules::Level10, "expired, waiting")] {
        let mut shard = Shard::with_records();
        shard.run(Command::switch_rules(rules));
        shard.add_jobs([expiring(unique("a"), 10)]);
        let receipts = shard.receipts::<1>("c");
        shard.wait_ms(20);
        shard.run(submit_job(unique("b")));
        shard.settle(SettleAction::Fail, &receipts);
        assert_eq!(shard.job_states("a b"), states, "{rules:?}");
    }
}
