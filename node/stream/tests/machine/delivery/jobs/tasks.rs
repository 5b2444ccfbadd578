//! ATTEMPTS gives a job a limit of its own, and TASK sets it aside for the takes that may know its task.

use super::joint::{expire_leases, queues, state_of};
use super::*;
use crate::transfer::migrate;
use SettleAction::*;

fn limited(action: SettleAction, attempts: u32) -> SettleAction {
    action.with(RetryTerms { attempts: Some(attempts), ..RetryTerms::default() }).unwrap()
}

fn aside(task: &str) -> SettleAction {
    Unstarted.with(RetryTerms { task: Some(TaskName::of(task.as_bytes())), ..RetryTerms::default() }).unwrap()
}

fn knowing(tasks: &str, count: u64) -> Command {
    with_tasks(xtake("g", "a", count, None), tasks)
}

#[test]
fn a_job_is_exhausted_at_its_own_limit_even_by_a_timeout() {
    for mut shard in queues(1, 10) {
        let receipts = shard.receipts::<1>("a");
        shard.settle(limited(Fail, 2), &receipts);
        assert_eq!(state_of(&shard, "1-0"), "retrying 1");
        shard.machine = through_a_snapshot(&shard.machine, 7);
        shard.receipts::<1>("a");
        expire_leases(&mut shard);
        assert_eq!(state_of(&shard, "1-0"), "exhausted 2");
        shard.run(set_policy("g", PolicyChange { max_deliver: Some(20), ..Default::default() }));
        assert_eq!(state_of(&shard, "1-0"), "exhausted 2");
    }
}

#[test]
fn the_limit_of_the_group_still_holds_and_a_failure_without_attempts_removes_the_own_one() {
    for mut shard in queues(1, 3) {
        for (action, state) in
            [(limited(Fail, 2), "retrying 1"), (Fail, "retrying 2"), (limited(Fail, 9), "exhausted 3")]
        {
            let receipts = shard.receipts::<1>("a");
            shard.settle(action, &receipts);
            assert_eq!(state_of(&shard, "1-0"), state);
        }
    }
}

#[test]
fn a_job_that_has_passed_its_limit_is_exhausted_when_it_is_returned() {
    for mut shard in queues(1, 10) {
        shard.receipts::<1>("a");
        expire_leases(&mut shard);
        let receipts = shard.receipts::<1>("b");
        shard.settle(limited(Unstarted, 1), &receipts);
        assert_eq!(state_of(&shard, "1-0"), "exhausted 1");
    }
}

#[test]
fn a_job_that_is_set_aside_goes_at_once_to_a_take_that_may_know_its_task_and_to_no_other() {
    for mut shard in queues(4, 10) {
        let [first, second, third, fourth] = shard.receipts("a");
        shard.settle(aside("mail"), &[first, third]);
        shard.settle(aside("resize"), &[second, fourth]);
        shard = migrate(&mut shard, vec![Vec::new()], 1);
        shard.run(Command::switch_rules(Rules::Level10));
        shard.lead(599_000);
        for (tasks, is_empty) in [("", true), ("bill", true), ("bill resize", false)] {
            assert_eq!(shard.machine.is_empty_poll(shard.now_ms, &knowing(tasks, 9)), is_empty, "{tasks}");
        }
        assert_eq!(shard.run(knowing("bill", 9)), "nil-array");
        assert_eq!(shard.taken(knowing("bill resize", 1), "id attempt"), "2-0 1");
        assert_eq!(shard.taken(xtake("g", "released", 1, None), "id attempt"), "1-0 1");
        shard.run(xack("s", "g", "1-0 2-0"));
        shard.lead(1001);
        assert_eq!(shard.jobs(knowing("bill", 9)).len(), 2);
    }
}

#[test]
fn the_oldest_job_goes_first_whatever_the_order_of_the_tasks() {
    for mut shard in queues(3, 10) {
        let [first, second, third] = shard.receipts("a");
        shard.settle(aside("mail"), &[second]);
        shard.settle(aside("resize"), &[first, third]);
        let order = [(); 3].map(|()| shard.taken(knowing("mail resize mail", 1), "id"));
        assert_eq!(order, ["1-0", "2-0", "3-0"]);
    }
}
