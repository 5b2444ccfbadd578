//! SORT, and readers that wait for a value which comes as a whole.

use crate::support::*;
use weir_stream::*;

fn push(name: &str, elements: &str) -> Command {
    let edit = ListEdit::Push { end: End::Right, elements: words(elements), only_if_present: false };
    Command::EditList { keys: vec![key(name)], edit }
}

#[test]
fn readers_of_a_list_are_woken_by_any_command_that_creates_it() {
    let mut shard = Shard::new();
    shard.run(push("from", "2 1"));
    assert_eq!(shard.woken(), ["from"]);
    shard.run(Command::Copy { from: key("from"), to: key("copy"), replace: false });
    assert_eq!(shard.woken(), ["copy"]);
    shard.run(Command::Sort { from: key("from"), to: key("sorted"), sort: Sort::default() });
    assert_eq!(shard.woken(), ["sorted"]);
    shard.run(Command::Rename { from: key("from"), to: key("to"), only_if_absent: false });
    assert_eq!(shard.woken(), ["to"]);
    let Answer::Reply(Reply::Dump(dump)) = shard.machine.query(0, &Query::Dump { key: key("to") }) else {
        panic!()
    };
    let value = load_dump(&dump.payload()).expect("a payload");
    shard.run(Command::Restore { key: key("restored"), value, ends: None, replace: false });
    assert_eq!(shard.woken(), ["restored"]);
    shard.run(Command::EditSet { keys: vec![key("set")], edit: SetEdit::Add { members: words("1") } });
    assert!(shard.woken().is_empty(), "nobody waits for a set");
}

#[test]
fn sort_ignores_expired_keys() {
    let mut shard = Shard::new();
    shard.run(push("l", "1 2"));
    shard.run(set("w-1", "9"));
    shard.run(set("w-2", "8"));
    shard.run(pexpire("w-1", 10));
    let sort = Sort { get: words("w-*"), ..Sort::default() };
    let ask = |shard: &Shard| shard.ask(Query::Sort { key: key("l"), sort: sort.clone() });
    assert_eq!(ask(&shard), "[9 8]");
    shard.wait_ms(10);
    assert_eq!(ask(&shard), "[nil 8]");
}
