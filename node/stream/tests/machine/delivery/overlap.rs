//! XSCHEDULE ADD with NOOVERLAP.

use super::*;

const FIRST: &str = "1000101-0";

fn replace(repeat: Repeat) -> Command {
    let (key, token, fields) = (key("s"), key("t"), words("name sync"));
    command(DeliveryCommand::ScheduleSeries { key, token, repeat, first_ms: None, fields, replace: true })
}

fn no_overlap(every_ms: u64) -> Command {
    replace(Repeat::Every(every_ms).without_overlap())
}

fn set_filter(group: &str, patterns: &str) -> Command {
    let selection = SelectionChange { filter: Some(filter("name", patterns)), ..Default::default() };
    set_options(group, Default::default(), Default::default(), selection)
}

/// A series whose entry [`FIRST`] waits for the group `g`.
fn started() -> Shard {
    let mut shard =
        Shard::with_options(Rules::Level9, ack_wait(60_000), Default::default(), Default::default());
    assert_eq!(shard.run(no_overlap(100)), "1");
    shard.lead(101);
    assert_eq!(shard.ask(whole("s")), format!("{FIRST} name sync"));
    shard
}

/// The number of entries that twenty periods add after a restart.
fn added(shard: &mut Shard) -> u64 {
    shard.machine = through_a_snapshot(&shard.machine, 4096);
    let before = shard.length();
    (0..20).for_each(|_| shard.lead(100));
    shard.length() - before
}

#[test]
fn a_series_skips_exactly_while_its_entry_runs_or_can_still_run() {
    let read = || xreadgroup("g", "c", "s", ">");
    let nack = |mode| Command::Xnack(xnack("s", "g", mode, FIRST));
    let ack = || xack("s", "g", FIRST);
    let destroy = || xgroup("s", "g", GroupChange::Destroy);
    let second = |at| xgroup_create("s", "h", at);
    let reset = || set_policy("s", PolicyChange { reset: true, ..Default::default() });
    let letters = set_policy("s", PolicyChange { dead_letter: Some(key("{s}dead")), ..Default::default() });
    for (case, commands, expected) in [
        ("waiting", vec![], 0),
        ("running", vec![read()], 0),
        ("retrying", vec![read(), nack(NackMode::Fail)], 0),
        ("done", vec![read(), ack()], 1),
        ("exhausted", vec![read(), nack(NackMode::Fatal)], 1),
        ("given up without a policy", vec![reset(), read(), nack(NackMode::Fatal)], 1),
        ("dead", vec![letters, read(), nack(NackMode::Fatal)], 1),
        ("trimmed", vec![xtrim("s", maxlen(0))], 1),
        ("deleted while running", vec![read(), xdel("s", FIRST)], 0),
        ("deleted while retrying", vec![reset(), read(), nack(NackMode::Fail), xdel("s", FIRST)], 1),
        ("no group", vec![destroy()], 0),
        ("deleted without a group", vec![destroy(), xdel("s", FIRST)], 1),
        ("passed by the first group", vec![destroy(), second(FIRST)], 1),
        ("waiting in another group", vec![second("0"), read(), ack()], 0),
        ("rejected by another group", vec![second("0"), set_filter("h", "mail"), read(), ack()], 1),
    ] {
        let mut shard = started();
        for command in commands {
            assert!(!shard.run(command).starts_with('!'), "{case}");
        }
        assert_eq!(added(&mut shard), expected, "{case}");
    }
}

#[test]
fn a_series_that_all_filters_reject_waits_until_one_is_widened() {
    let mut shard = started();
    shard.run(set_filter("g", "mail"));
    assert_eq!(added(&mut shard), 0);
    shard.run(set_filter("g", "mail sync"));
    assert_eq!(added(&mut shard), 1);
}

#[test]
fn replacements_keep_the_previous_entry_even_through_one_without_the_option() {
    let mut shard = started();
    shard.run(no_overlap(50));
    assert_eq!(added(&mut shard), 0);
    shard.run(replace(Repeat::Every(50)));
    assert_eq!(added(&mut shard), 20);
    let due_ms = shard.machine.next_sweep_ms();
    shard.run(no_overlap(50));
    assert_eq!(shard.machine.next_sweep_ms(), due_ms);
    assert_eq!(added(&mut shard), 0);
    shard.finish_all();
    assert_eq!(added(&mut shard), 1);
}

#[test]
fn nooverlap_needs_level_9() {
    assert_eq!(no_overlap(100).format(), Format::Level9);
    assert_eq!(replace(Repeat::Every(100)).format(), Format::Corrections);
    let mut shard = Shard::new();
    shard.run(Command::switch_rules(Rules::Level8));
    assert!(shard.run(no_overlap(100)).contains("TRYAGAIN"));
}

#[test]
fn digests_ignore_that_a_series_once_had_the_option() {
    let [once, never] = [no_overlap(100), replace(Repeat::Every(100))].map(|first| {
        let mut shard =
            Shard::with_options(Rules::Level9, ack_wait(60_000), Default::default(), Default::default());
        shard.run(first);
        shard.lead(101);
        shard.run(replace(Repeat::Every(100)));
        shard.machine.served().digests()
    });
    assert_eq!(once, never);
}
