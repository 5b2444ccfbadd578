//! What apply does with a quota, and with the list of policy options.

use super::*;
use crate::transfer::migrate;
use SettleAction::*;

pub(super) fn quota(pending_max: u64) -> Quota {
    Quota {
        pending_max,
        failing_keys_pending_max: pending_max,
        indexed_max: 2,
        long_errors_max: 1,
        error_bytes_max: 1000,
        settled_max: 2,
    }
}

pub(super) fn set_quota(quota: Option<Quota>) -> Command {
    command(DeliveryCommand::SetQuota { key: key("s"), group: key("g"), quota })
}

fn queue(count: u64) -> Shard {
    let mut shard = Shard::with_queue(count);
    shard.run(Command::switch_rules(Rules::Level9));
    shard
}

#[test]
fn a_quota_travels_with_its_group_and_holds_back_only_first_deliveries() {
    let mut shard = queue(4);
    shard.run(set_quota(Some(quota(2))));
    let receipts: [_; 2] = shard.receipts("a");
    shard.settle(Silent, &receipts);
    shard.machine = through_a_snapshot(&shard.machine, 7);
    let mut shard = migrate(&mut shard, vec![Vec::new()], 1);
    assert_eq!(shard.take_due("id"), "1-0, 2-0");
    shard.run(set_quota(None));
    assert_eq!(shard.take_due("id"), "3-0, 4-0");
}

#[test]
fn a_quota_leaves_nothing_behind() {
    let mut shard = queue(1);
    let before = shard.contents();
    shard.run(set_quota(Some(quota(2))));
    shard.run(set_quota(None));
    assert!(shard.contents() == before);
}

#[test]
fn error_texts_lose_their_first_line_last() {
    let mut shard = queue(3);
    for receipt in shard.receipts::<3>("a") {
        shard.run(failure(Fail, receipt, &"€".repeat(60)));
    }
    for (error_bytes_max, kept) in [(1000, [53, 53, 60]), (300, [53, 0, 0])] {
        shard.run(set_quota(Some(Quota { error_bytes_max, ..quota(9) })));
        assert_eq!(["1-0", "2-0", "3-0"].map(|id| shard.entry(id, "error").matches('€').count()), kept);
    }
}

#[test]
fn a_list_of_options_has_the_effect_of_the_older_variants() {
    use PolicyOption::*;
    let all = [Reset, AckWait(9), DeadLetter(key("{s}d")), KeyField(key("k")), PerKey(3), JitterPercent(7)];
    for (count, level) in [(1, 6), (3, 6), (5, 7), (6, 8)] {
        let options = all[..count].to_vec();
        let older = command(DeliveryCommand::set_options(key("s"), key("g"), options.clone()));
        let list = command(DeliveryCommand::SetOptions { key: key("s"), group: key("g"), options });
        assert_eq!([older.format().level(), list.format().level()], [level, 9]);
        assert!(older.keys().eq(list.keys()));
        let [older, list] = [older, list].map(|command| {
            let mut shard = queue(2);
            assert_eq!(shard.run(command), "OK");
            shard.contents()
        });
        assert!(older == list && list != queue(2).contents());
    }
}

#[test]
fn a_dead_letter_keeps_its_reason_when_retries_have_used_up_the_quota() {
    let mut shard = queue(2);
    let spent = set_quota(Some(Quota { error_bytes_max: 0, ..quota(9) }));
    let [retried, dead] = shard.receipts("a");
    shard.run(exec(vec![
        dead_letters(),
        spent.clone(),
        failure(Fatal, dead, "why"),
        failure(Fail, retried, "why"),
        spent,
    ]));
    assert_eq!(["1-0", "2-0"].map(|id| shard.entry(id, "error")), ["nil", "why"]);
}
